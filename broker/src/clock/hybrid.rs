//! Hybrid logical time: close to wall time, but always strictly increasing.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_protocol::HybridTime;

use crate::clock::Clock;

/// Returns hybrid timestamps. Each is greater than every one returned or observed before.
///
/// To keep this true after a restart, [`observe`](Self::observe) the last append time of each
/// opened log before the first call of [`tick`](Self::tick).
#[derive(Debug)]
pub struct HybridClock {
    wall: Arc<dyn Clock>,
    last: AtomicU64,
}

impl HybridClock {
    /// A hybrid clock that has not observed any time.
    #[must_use]
    pub fn new(wall: Arc<dyn Clock>) -> Self {
        Self {
            wall,
            last: AtomicU64::new(0),
        }
    }

    /// The next timestamp: wall time, or one logical step after the last timestamp if that is
    /// later.
    #[must_use]
    pub fn tick(&self) -> HybridTime {
        let wall = self.wall.now_micros();
        let mut seen = self.last.load(Ordering::Relaxed);
        loop {
            let next = HybridTime::new(seen).next_after(wall);
            match self.last.compare_exchange_weak(
                seen,
                next.get(),
                Ordering::Relaxed,
                Ordering::Relaxed,
            ) {
                Ok(_) => return next,
                Err(newer) => seen = newer,
            }
        }
    }

    /// Makes every later timestamp greater than `time`.
    pub fn observe(&self, time: HybridTime) {
        self.last.fetch_max(time.get(), Ordering::Relaxed);
    }

    /// The greatest timestamp returned or observed.
    #[must_use]
    pub fn last(&self) -> HybridTime {
        HybridTime::new(self.last.load(Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[derive(Debug, Default)]
    struct ManualClock(AtomicU64);

    impl Clock for ManualClock {
        fn now_micros(&self) -> u64 {
            self.0.load(Ordering::Relaxed)
        }

        fn monotonic(&self) -> Duration {
            Duration::from_micros(self.now_micros())
        }
    }

    #[test]
    fn timestamps_increase_when_wall_time_stops_or_goes_back() {
        let wall = Arc::new(ManualClock(AtomicU64::new(1_000)));
        let clock = HybridClock::new(wall.clone());
        let mut last = clock.tick();
        assert_eq!(last.micros(), 1_000);
        wall.0.store(10, Ordering::Relaxed);
        for _ in 0..10_000 {
            let next = clock.tick();
            assert!(next > last);
            last = next;
        }
        wall.0.store(9_000, Ordering::Relaxed);
        assert_eq!(clock.tick().micros(), 9_000);
    }

    #[test]
    fn timestamps_exceed_any_observed_time() {
        let clock = HybridClock::new(Arc::new(ManualClock(AtomicU64::new(5))));
        let floor = HybridTime::from_parts(7_000, 3);
        clock.observe(floor);
        assert!(clock.tick() > floor);
        clock.observe(HybridTime::from_parts(1, 0));
        assert!(clock.tick() > floor);
    }
}
