//! Runs work on the I/O threads, and moves values to that work and back.

use quorate_storage::{IoPool, SnapshotImportError, Storage};
use tokio::sync::oneshot;

/// The work did not complete because its thread panicked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("disk I/O task panicked; see standard error")]
pub(super) struct WorkerPanicked;

/// Runs work on a thread pool. The work runs to completion even if the receiver is dropped.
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

/// A value that is either held here or offloaded to an I/O thread, which returns it.
#[derive(Debug)]
pub(super) struct Offloaded<T> {
    here: Option<T>,
    pending: Option<oneshot::Receiver<(T, Result<(), SnapshotImportError>)>>,
}

impl<T: Send + 'static> Offloaded<T> {
    pub(super) const fn new(value: T) -> Self {
        Self {
            here: Some(value),
            pending: None,
        }
    }

    /// The value, once the offloaded work is done. Cancel safe.
    ///
    /// # Errors
    /// If that work failed.
    pub(super) async fn returned(&mut self) -> Result<&mut T, StagingFailure> {
        if let Some(pending) = &mut self.pending {
            let returned = pending.await;
            self.pending = None;
            let (value, outcome) = returned.map_err(|_| WorkerPanicked)?;
            self.here = Some(value);
            outcome?;
        }
        Ok(self.here.as_mut().ok_or(WorkerPanicked)?)
    }

    /// Moves the value to work on an I/O thread. Does nothing if it is already offloaded.
    pub(super) fn offload(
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
        self.pending = Some(run(storage, IoPool::Flush, work));
    }

    /// Takes the value out, if it is here.
    pub(super) const fn take(&mut self) -> Option<T> {
        self.here.take()
    }
}
