//! The cluster time, which timestamps records: the machine's clock, corrected if it is wrong.
//! Log messages call it the "time of records".

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_protocol::internal::micros;

use crate::clock::selector::{Readings, TimeSelector};
use crate::clock::{Clock, signed_difference};

/// Time between two checks whether the clock has settled.
const SETTLING: Duration = Duration::from_millis(10);

/// A clock that ignores jumps of the machine's clock, and its difference from the clocks of a
/// majority of the brokers.
///
/// Between two calls of [`check`](Self::check) it advances with the monotonic clock.
#[derive(Debug)]
pub struct CheckedClock {
    machine: Arc<dyn Clock>,
    selector: Mutex<TimeSelector>,
    /// The time at which the monotonic clock was 0, in microseconds since the Unix epoch. It may
    /// lie before 1970, so arithmetic on it wraps.
    origin: AtomicU64,
    settled: AtomicBool,
}

impl CheckedClock {
    /// Starts with the time of the machine's clock.
    #[must_use]
    pub fn new(machine: Arc<dyn Clock>) -> Self {
        let selector = TimeSelector::new(machine.monotonic(), machine.now_micros());
        Self {
            machine,
            origin: AtomicU64::new(selector.origin()),
            selector: Mutex::new(selector),
            settled: AtomicBool::new(false),
        }
    }

    /// Compares the machine's clock with those of other brokers. `other_origins`: for each known
    /// clock, its time when this broker's monotonic clock was 0. `brokers`: the size of the
    /// cluster, this broker included.
    pub fn check(&self, other_origins: &[u64], brokers: usize) {
        let monotonic = self.machine.monotonic();
        let shown = |origin: &u64| origin.wrapping_add(micros(monotonic));
        let others: Vec<_> = other_origins.iter().map(shown).collect();
        let mut selector = self.selector.lock();
        selector.update(&Readings {
            monotonic,
            own: self.machine.now_micros(),
            others: &others,
            brokers,
        });
        self.origin.store(selector.origin(), Ordering::Relaxed);
        self.settled.store(selector.is_settled(), Ordering::Relaxed);
    }
}

impl Clock for CheckedClock {
    fn now_micros(&self) -> u64 {
        let origin = self.origin.load(Ordering::Relaxed);
        origin.wrapping_add(micros(self.machine.monotonic()))
    }

    fn monotonic(&self) -> Duration {
        self.machine.monotonic()
    }

    fn machine_ahead_micros(&self) -> i64 {
        signed_difference(self.machine.now_micros(), self.now_micros())
    }

    fn is_settled(&self) -> bool {
        self.settled.load(Ordering::Relaxed)
    }

    fn interval(&self, usual: Duration) -> Duration {
        self.machine.interval(usual)
    }
}

/// Waits until the clock may timestamp records.
pub(crate) async fn settled(clock: &Arc<dyn Clock>) {
    while !clock.is_settled() {
        tokio::time::sleep(SETTLING).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000_000;
    const START: u64 = 1_767_225_600_000_000;

    /// A machine's wall clock and monotonic clock, in microseconds.
    #[derive(Debug, Default)]
    struct Machine {
        wall: AtomicU64,
        runs: AtomicU64,
    }

    impl Clock for Machine {
        fn now_micros(&self) -> u64 {
            self.wall.load(Ordering::Relaxed)
        }

        fn monotonic(&self) -> Duration {
            Duration::from_micros(self.runs.load(Ordering::Relaxed))
        }
    }

    #[test]
    fn checked_clock_reports_lead_of_a_wrong_machine_clock() {
        let machine = Arc::new(Machine::default());
        machine.wall.store(START, Ordering::Relaxed);
        let clock = CheckedClock::new(machine.clone());
        assert!(!clock.is_settled());
        clock.check(&[], 1);
        assert!(clock.is_settled());
        assert_eq!(
            (clock.now_micros(), clock.machine_ahead_micros()),
            (START, 0)
        );
        machine.runs.store(10, Ordering::Relaxed);
        machine.wall.fetch_add(3_600_000_010, Ordering::Relaxed);
        clock.check(&[], 1);
        assert_eq!(clock.now_micros(), START + 10);
        assert_eq!(clock.machine_ahead_micros(), HOUR);
    }

    #[test]
    fn checked_clock_follows_the_majority_of_brokers() {
        let machine = Arc::new(Machine::default());
        machine.wall.store(START, Ordering::Relaxed);
        let clock = CheckedClock::new(machine.clone());
        let others = [START - 3_600_000_000; 2];
        clock.check(&others, 3);
        assert_eq!(clock.now_micros(), START - 3_600_000_000);
        assert_eq!(clock.machine_ahead_micros(), HOUR);
        machine.wall.store(START * 2, Ordering::Relaxed);
        clock.check(&others, 3);
        assert_eq!(clock.now_micros(), START - 3_600_000_000);
    }
}
