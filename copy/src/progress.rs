//! How far a copy has come, for progress bars and metrics.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::clock;

/// The counters of a copy. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct CopyProgress(Arc<Mutex<Counters>>);

/// The counters of a copy at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// The work of the current round or run: offsets when a cluster is read, otherwise bytes.
    pub total: u64,
    /// The finished part of `total`.
    pub done: u64,
    /// Records copied since the start of the process.
    pub records: u64,
    /// Bytes of batches copied since the start of the process.
    pub bytes: u64,
    /// Finished rounds.
    pub rounds: u64,
    /// Rounds that ended with an error.
    pub failed_rounds: u64,
    /// Partitions that the last finished round could not read to their end.
    pub incomplete_partitions: u64,
    /// How often files of a backup were found missing or damaged.
    pub lost_files: u64,
    /// Offsets that the source deleted before they were copied.
    pub missed_records: u64,
    /// Offsets that `group.release` deleted before they were copied, because all groups had
    /// finished them.
    pub released_records: u64,
    /// The copy has everything that was acknowledged before this time, in microseconds since 1970.
    pub complete_until_us: Option<u64>,
}

impl CopyProgress {
    /// The current values.
    #[must_use]
    pub fn get(&self) -> Counters {
        *self.0.lock()
    }

    /// Changes the values.
    pub fn update(&self, change: impl FnOnce(&mut Counters)) {
        change(&mut self.0.lock());
    }

    /// The age of the newest state that the copy has completely.
    #[must_use]
    pub fn lag(&self) -> Option<Duration> {
        self.get().complete_until_us.map(clock::age_of)
    }

    /// Begins a round or run of this size.
    pub fn begin(&self, total: u64) {
        self.update(|counters| {
            counters.total = total;
            counters.done = 0;
        });
    }
}
