//! Decides from the writes that a disk has completed whether it is slow, and what limits it. No
//! I/O, no clock: time is counted in ticks of a second.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_storage::DiskLoad;

/// The seconds that are remembered. A disk whose flushes take 3 s completes some in five of them.
const HISTORY_SECONDS: usize = 15;
/// A disk is slow after so many slow seconds in its history, until as many in a row were not.
const SLOW_SECONDS: usize = 5;
/// The mean latency of a slow second.
const SLOW_LATENCY: Duration = Duration::from_millis(200);
/// From this mean latency on, writes are queued: one flush of a spinning disk takes less.
const QUEUED_LATENCY: Duration = Duration::from_millis(50);
/// No device has less bandwidth. One that writes less in a second is limited by its flushes.
const BANDWIDTH_MIN: u64 = 1_000_000;
/// Writing bytes twice to save flushes pays if the flushes alone would take this much of a second.
const FLUSH_SHARE: Duration = Duration::from_millis(500);

/// Waits of one kind.
#[derive(Clone, Copy, Debug, Default)]
struct WaitSum {
    count: u32,
    total: Duration,
}

impl WaitSum {
    fn add(&mut self, wait: Duration) {
        self.count = self.count.saturating_add(1);
        self.total = self.total.saturating_add(wait);
    }

    fn mean(self) -> Option<Duration> {
        self.total.checked_div(self.count)
    }
}

/// What has ended in one second.
#[derive(Clone, Copy, Debug, Default)]
struct DiskSecond {
    flushes: WaitSum,
    queued: WaitSum,
    bytes: u64,
    longest_wait: Duration,
    is_slow: bool,
}

/// The completed writes of one disk.
#[derive(Debug, Default)]
pub(super) struct DiskMeter {
    current: DiskSecond,
    /// The newest first.
    history: VecDeque<DiskSecond>,
    /// The lowest mean time of a flush in any second: its cost without bytes and queues.
    flush_cost: Option<Duration>,
    load: DiskLoad,
    is_slow: bool,
}

impl DiskMeter {
    pub(super) const fn load(&self) -> DiskLoad {
        self.load
    }

    pub(super) const fn note_written(&mut self, bytes: u64) {
        self.current.bytes += bytes;
    }

    pub(super) fn note_flush(&mut self, took: Duration) {
        self.load.flushes += 1;
        self.current.flushes.add(took);
        self.note_wait(took);
    }

    /// Work has waited so long for a thread that flushes.
    pub(super) fn note_queued(&mut self, waited: Duration) {
        self.current.queued.add(waited);
        self.note_wait(waited);
    }

    /// A slow probe keeps the verdict, which would otherwise end when the work goes to other
    /// brokers. A fast one proves nothing, because it has no data.
    pub(super) fn note_probe(&mut self, took: Duration) {
        self.current.is_slow |= self.is_slow && took >= SLOW_LATENCY;
    }

    fn note_wait(&mut self, wait: Duration) {
        self.current.longest_wait = self.current.longest_wait.max(wait);
        self.load.longest_wait = self.load.longest_wait.max(wait);
    }

    /// Ends a second. Returns whether the disk is slow.
    pub(super) fn tick(&mut self) -> bool {
        let mut second = std::mem::take(&mut self.current);
        let flush = second.flushes.mean();
        self.flush_cost = self.flush_cost.into_iter().chain(flush).min();
        let latency: Duration = flush.into_iter().chain(second.queued.mean()).sum();
        let are_few = |cost: Duration| cost.saturating_mul(second.flushes.count) < FLUSH_SHARE;
        self.load.is_bandwidth_limited = latency >= QUEUED_LATENCY
            && second.bytes >= BANDWIDTH_MIN
            && self.flush_cost.is_some_and(are_few);
        second.is_slow |= latency >= SLOW_LATENCY || self.load.is_bandwidth_limited;

        self.history.truncate(HISTORY_SECONDS - 1);
        self.history.push_front(second);
        let waits = self.history.iter().map(|second| second.longest_wait);
        self.load.longest_wait = waits.fold(Duration::ZERO, Ord::max);
        let slow_among = |newest| {
            let seconds = self.history.iter().take(newest);
            seconds.filter(|second| second.is_slow).count()
        };
        self.is_slow = slow_among(SLOW_SECONDS) > 0
            && (self.is_slow || slow_among(HISTORY_SECONDS) >= SLOW_SECONDS);
        self.is_slow
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A second with so many flushes of so many milliseconds. Returns whether the disk is slow.
    fn second(meter: &mut DiskMeter, flushes: u32, ms: u64, bytes: u64) -> bool {
        (0..flushes).for_each(|_| meter.note_flush(Duration::from_millis(ms)));
        meter.note_written(bytes);
        meter.tick()
    }

    #[test]
    fn disk_is_slow_after_five_seconds_until_five_are_calm() {
        let meter = &mut DiskMeter::default();
        assert_eq!((1..30).find(|_| second(meter, 3, 199, 100)), None);
        assert_eq!((1..30).find(|_| second(meter, 3, 200, 100)), Some(5));
        assert_eq!((1..30).find(|_| !second(meter, 3, 1, 100)), Some(5));
    }

    #[test]
    fn slow_probes_keep_the_verdict_on_an_idle_disk() {
        let probed = |meter: &mut DiskMeter, ms| {
            meter.note_probe(Duration::from_millis(ms));
            meter.tick()
        };
        let meter = &mut DiskMeter::default();
        assert!(!(1..30).any(|_| probed(meter, 200)));
        assert!((1..30).any(|_| second(meter, 3, 200, 100)));
        assert!((1..30).all(|_| probed(meter, 200)));
        assert_eq!((1..30).find(|_| !probed(meter, 199)), Some(5));
    }

    #[test]
    fn one_long_wait_raises_no_alarm_and_is_forgotten() {
        let (mut meter, wait) = (DiskMeter::default(), Duration::from_secs(9));
        meter.note_queued(wait);
        for _ in 0..=HISTORY_SECONDS {
            assert_eq!(meter.load().longest_wait, wait);
            assert!(!meter.tick());
        }
        assert_eq!(meter.load().longest_wait, Duration::ZERO);
    }

    #[test]
    fn bandwidth_is_the_limit_unless_flushes_explain_the_wait() {
        let is_limited = |flushes, ms, bytes| {
            let mut meter = DiskMeter::default();
            second(&mut meter, 1, 2, 100);
            second(&mut meter, flushes, ms, bytes);
            meter.load().is_bandwidth_limited
        };
        assert!(is_limited(249, 50, BANDWIDTH_MIN));
        assert!(!is_limited(250, 50, BANDWIDTH_MIN));
        assert!(!is_limited(249, 49, BANDWIDTH_MIN));
        assert!(!is_limited(249, 50, BANDWIDTH_MIN - 1));
    }
}
