//! Tells a busy disk from one that hangs. Times are in ticks.
//!
//! How long one group has waited says little, because its write may be queued behind those of
//! others. So the flushes of the whole broker count, and how long they have taken lately.

use std::time::Duration;

use quorate_storage::DiskLoad;

/// Election timeouts without any flush after which a disk that was fast counts as stalled.
pub(super) const STALL_TIMEOUTS: u64 = 3;
/// A slower disk gets this many times its longest recent wait.
const WAIT_FACTOR: u64 = 3;
/// Election timeouts without any flush after which every disk counts as hung.
const HUNG_TIMEOUTS: u64 = 12;
/// Election timeouts after which one write counts as hung, although other flushes complete.
const HUNG_WRITE_TIMEOUTS: u64 = 40;

/// What a shard knows about its broker's disk.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DiskProgress {
    flushes: u64,
    /// The time since a flush was last seen to complete.
    quiet: u64,
    longest_wait: u64,
}

impl DiskProgress {
    pub(super) fn update(&mut self, load: DiskLoad, tick: Duration) {
        if std::mem::replace(&mut self.flushes, load.flushes) != load.flushes {
            self.quiet = 0;
        }
        let ticks = load.longest_wait.as_micros() / tick.as_micros().max(1);
        self.longest_wait = u64::try_from(ticks).unwrap_or(u64::MAX);
    }

    pub(super) const fn tick(&mut self) {
        self.quiet += 1;
    }

    /// Whether a write that has `waited` is unusually late for this disk.
    pub(super) fn is_stalled(self, waited: u64, timeout: u64) -> bool {
        let usual = self.longest_wait.saturating_mul(WAIT_FACTOR);
        waited.min(self.quiet) >= usual.max(STALL_TIMEOUTS * timeout)
            || self.is_hung(waited, timeout)
    }

    /// Whether a write that has `waited` is late for any disk.
    pub(super) fn is_hung(self, waited: u64, timeout: u64) -> bool {
        waited.min(self.quiet) >= HUNG_TIMEOUTS * timeout || waited >= HUNG_WRITE_TIMEOUTS * timeout
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The tick at which a write counts as stalled.
    fn stalls_at(longest_wait_ms: u64, flushes_per_tick: u64) -> Option<u64> {
        let mut disk = DiskProgress::default();
        (1..1_000).find(|waited| {
            let load = DiskLoad {
                flushes: waited * flushes_per_tick,
                longest_wait: Duration::from_millis(longest_wait_ms),
                is_bandwidth_limited: false,
            };
            disk.update(load, Duration::from_millis(50));
            disk.tick();
            disk.is_stalled(*waited, 10)
        })
    }

    #[test]
    fn slow_or_working_disk_gets_more_time_up_to_a_limit() {
        let without_flushes = [0, 500, 1_000, 2_050].map(|ms| stalls_at(ms, 0));
        assert_eq!(without_flushes, [30, 30, 60, 120].map(Some));
        assert_eq!(stalls_at(0, 1), Some(400));
    }
}
