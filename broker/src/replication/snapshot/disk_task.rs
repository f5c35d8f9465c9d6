//! Work on the threads of the disk, and values that are lent to it.

use quorate_storage::IoPool;
use quorate_storage::SnapshotImportError;
use quorate_storage::Storage;
use tokio::sync::oneshot;

/// The work did not end because its thread panicked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("work on the disk panicked; see standard error")]
pub(super) struct WorkerPanicked;

/// Runs work on a lane. The work runs to its end even if the receiver is dropped.
pub(super) fn run<T: Send + 'static>(
    storage: &dyn Storage,
    lane: IoPool,
    work: impl FnOnce() -> T + Send + 'static,
) -> oneshot::Receiver<T> {
    let (sender, done) = oneshot::channel();
    storage.submit(lane, Box::new(move || drop(sender.send(work()))));
    done
}

/// Why staged files could not be written or verified.
#[derive(Debug, thiserror::Error)]
pub(super) enum StagingFailure {
    #[error(transparent)]
    Stage(#[from] SnapshotImportError),
    #[error(transparent)]
    Panicked(#[from] WorkerPanicked),
}

/// A value that is here, or lent to work on the disk that returns it.
#[derive(Debug)]
pub(super) struct Offloaded<T> {
    here: Option<T>,
    lent: Option<oneshot::Receiver<(T, Result<(), SnapshotImportError>)>>,
}

impl<T: Send + 'static> Offloaded<T> {
    pub(super) const fn new(value: T) -> Self {
        Self {
            here: Some(value),
            lent: None,
        }
    }

    /// The value, once the work that borrows it is done. Cancel safe.
    ///
    /// # Errors
    /// If that work failed.
    pub(super) async fn returned(&mut self) -> Result<&mut T, StagingFailure> {
        if let Some(lent) = &mut self.lent {
            let returned = lent.await;
            self.lent = None;
            let (value, outcome) = returned.map_err(|_| WorkerPanicked)?;
            self.here = Some(value);
            outcome?;
        }
        Ok(self.here.as_mut().ok_or(WorkerPanicked)?)
    }

    /// Lends the value to work on the disk. Does nothing if it is lent already.
    pub(super) fn lend(
        &mut self,
        storage: &dyn Storage,
        work: impl FnOnce(&mut T) -> Result<(), SnapshotImportError> + Send + 'static,
    ) {
        let Some(mut value) = self.here.take() else {
            return;
        };
        let work = move || {
            let outcome = work(&mut value);
            (value, outcome)
        };
        self.lent = Some(run(storage, IoPool::Flush, work));
    }

    /// Takes the value out, if it is here.
    pub(super) const fn take(&mut self) -> Option<T> {
        self.here.take()
    }
}
