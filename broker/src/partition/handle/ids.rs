//! The deduplication window of a partition, seen from outside its state machine.

use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_protocol::Offset;

use crate::partition::dedup::WindowLimits;
use crate::partition::handle::Partition;

/// How long after its ids have expired a table may wait for the next entry, which removes it.
const EXPIRED_MICROS_MAX: u64 = 60_000_000;

impl Partition {
    fn window_limits(&self) -> WindowLimits {
        WindowLimits::of_topic(&self.shared.settings.get())
    }

    /// How far back this replica remembers message ids, if that is less than the window of its
    /// topic.
    pub(crate) fn short_dedup_window(&self, now_micros: u64) -> Option<Duration> {
        let limits = self.window_limits();
        let cut = self.shared.progress.ids.cut_micros.load(Ordering::Relaxed);
        let is_short = !limits.is_closed() && cut > limits.since(now_micros);
        is_short.then(|| Duration::from_micros(now_micros.saturating_sub(cut)))
    }

    /// Whether expired ids stay on disk because nothing is appended. Only the time of entries
    /// removes them, so that a wrong clock of one replica does not.
    pub(super) fn keeps_expired_ids(&self, now_micros: u64) -> bool {
        let since = self
            .window_limits()
            .since(now_micros.saturating_sub(EXPIRED_MICROS_MAX));
        let oldest = self.log().ids().tables().extents().next();
        oldest.is_some_and(|(_, _, newest)| newest.micros() < since)
    }

    /// Retries failed work on the tables of message ids, and reports damage that it has found.
    pub(crate) fn maintain_ids(&self) {
        let files = self.log().ids();
        files.retry();
        if let Err(damage) = files.require(Offset::ZERO) {
            self.health().note_damage(damage.to_string());
        }
    }
}
