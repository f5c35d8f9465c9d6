//! Lets the volume look for files that another program has deleted, and passes on what it could not
//! restore.

use std::io;
use std::sync::Arc;

use quorate_storage::{DeletedFiles, IoPool, RestoringStorage, Storage};
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

use crate::replication::Poison;

/// Ticks of a second between two checks.
const CHECK_TICKS: u64 = 2;
/// The logs of one check. Each costs about three look-ups of a name, which the kernel has cached.
const DIRS_PER_CHECK: usize = 2_048;

/// Runs one check at a time.
#[derive(Debug)]
pub(crate) struct DeletedFileWatch {
    restoring: Arc<RestoringStorage>,
    /// Takes the reports of lost files.
    volume: Arc<dyn Storage>,
    ticks: u64,
    running: Option<oneshot::Receiver<DeletedFiles>>,
    alarm: Option<String>,
}

impl DeletedFileWatch {
    pub(super) fn new(restoring: Arc<RestoringStorage>, volume: Arc<dyn Storage>) -> Self {
        Self {
            restoring,
            volume,
            ticks: 0,
            running: None,
            alarm: None,
        }
    }

    /// The text of the alarm, while a file is not restored or a directory has moved.
    pub(super) fn alarm(&self) -> Option<String> {
        self.alarm.clone()
    }

    pub(super) fn tick(&mut self) {
        self.ticks += 1;
        match self.running.as_mut().map(oneshot::Receiver::try_recv) {
            Some(Err(TryRecvError::Empty)) => return,
            Some(Ok(found)) => self.pass_on(found),
            Some(Err(TryRecvError::Closed)) | None => {}
        }
        let is_due = self.ticks.is_multiple_of(CHECK_TICKS);
        self.running = is_due.then(|| self.begin(|volume| volume.check_next(DIRS_PER_CHECK)));
    }

    /// Restores all files before the logs are closed. Returns a path at which the next start would
    /// not find what was written.
    pub(crate) async fn restore_all(&self) -> Option<Poison> {
        let found = self.begin(RestoringStorage::check_all).await.ok()?;
        if let Some(path) = found.moved {
            let error = "the directory was moved, unmounted or deleted".to_owned();
            return Some(Poison { path, error });
        }

        let (path, why) = found.unrestored?;
        let error = format!("the file was deleted, and could not be restored: {why}");
        Some(Poison { path, error })
    }

    fn begin(
        &self,
        check: fn(&RestoringStorage) -> DeletedFiles,
    ) -> oneshot::Receiver<DeletedFiles> {
        let (sender, found) = oneshot::channel();
        let restoring = Arc::clone(&self.restoring);
        // The broker may have stopped.
        let work = move || drop(sender.send(check(&restoring)));
        // Readers may occupy all threads of their pool, and a stop must not wait for them.
        self.restoring.submit(IoPool::Flush, Box::new(work));
        found
    }

    fn pass_on(&mut self, found: DeletedFiles) {
        for path in found.lost {
            tracing::error!(path = %path.display(), "another program has deleted a file that cannot be restored");
            self.volume
                .report_unreadable(&path, &io::ErrorKind::NotFound.into());
        }

        let moved = found.moved.map(|dir| {
            format!(
                "{} was moved, unmounted or deleted, so writes wait: put it back, or restart this \
                 broker with the new path",
                dir.display()
            )
        });
        let unrestored = found.unrestored.map(|(path, why)| {
            format!(
                "another program has deleted {}, which cannot be restored yet ({why}): do not \
                 stop this broker; free space or repair the disk",
                path.display()
            )
        });
        self.alarm = moved.or(unrestored);
    }
}
