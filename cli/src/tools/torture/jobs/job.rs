//! What a job tells its worker to do.

use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// How often workers look for jobs that have ended.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The jobs that a worker runs at a time: so many that no job waits for another.
pub(super) const SLOTS: usize = 64;

/// The value of a job, as JSON.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct TestJob {
    /// The job runs at least this long.
    pub(super) ms: u64,
    /// It also runs until this file is removed, so that it outlasts a restart of any length.
    pub(super) while_exists: Option<PathBuf>,
}

impl TestJob {
    pub(super) fn is_over(&self, elapsed: Duration) -> bool {
        elapsed >= Duration::from_millis(self.ms)
            && self.while_exists.as_ref().is_none_or(|file| !file.exists())
    }
}
