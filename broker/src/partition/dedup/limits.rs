//! How many message ids a partition remembers, and for how long.

use quorate_protocol::{HybridTime, StorageMode, TopicSettings};
use quorate_storage::IdMergeLimits;

/// The largest cap on message ids that a partition keeps in memory alone. A topic with a larger
/// cap, or with none, writes older ids to files.
pub const DEDUP_IDS_MAX: u32 = 131_072;

/// The limits of a deduplication window.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct WindowLimits {
    ids_max: u32,
    micros_max: u64,
}

impl WindowLimits {
    pub(crate) const fn new(ids_max: u32, window_ms: u64) -> Self {
        Self {
            ids_max,
            micros_max: window_ms.saturating_mul(1_000),
        }
    }

    /// The limits of a topic. One in memory has no files for older ids.
    pub(crate) fn of_topic(settings: &TopicSettings) -> Self {
        let ids_max = match settings.storage {
            StorageMode::MEMORY => settings.dedup_ids_max.min(DEDUP_IDS_MAX),
            _ => settings.dedup_ids_max,
        };
        Self::new(ids_max, settings.dedup_window_ms)
    }

    /// Whether no ids are remembered.
    pub(crate) const fn is_closed(self) -> bool {
        self.ids_max == 0 || self.micros_max == 0
    }

    pub(crate) const fn uses_files(self) -> bool {
        self.ids_max > DEDUP_IDS_MAX && !self.is_closed()
    }

    /// The number of ids from which on older ones may be forgotten.
    pub(crate) fn cap(self) -> u64 {
        match self.ids_max {
            TopicSettings::NO_DEDUP_CAP => u64::MAX,
            cap => cap.into(),
        }
    }

    /// The time of the oldest ids that count at `now`. Both are Unix times in microseconds.
    pub(crate) const fn since(self, now: u64) -> u64 {
        now.saturating_sub(self.micros_max)
    }

    pub(super) fn expired(self, appended: HybridTime, now: HybridTime) -> bool {
        appended.micros() < self.since(now.micros())
    }

    /// With these limits, ids stay on disk at most a quarter longer than they are needed.
    pub(super) fn merging(self) -> IdMergeLimits {
        IdMergeLimits {
            ids: self.cap() / 4,
            micros: self.micros_max / 4,
        }
    }
}
