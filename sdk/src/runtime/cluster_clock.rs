//! The cluster's clock, by which a client makes and judges every time that other hosts see.
//!
//! It advances with the client's monotonic clock, so a change of the wall clock has no effect. Each
//! report of a broker bounds it: the broker has read its clock between the question and the
//! answer. An estimate within those bounds stays, which keeps a right clock exact and makes a late
//! report harmless. Any other one becomes the lower bound, so that nothing expires early.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_protocol::internal::micros;
use tokio::time::sleep;

use crate::runtime::clock::Clock;

/// The longest sleep before the clock is read again. Timers stand during a suspend.
const SLEEP_MAX: Duration = Duration::from_secs(60);
/// The origin until a broker has reported its time.
const UNKNOWN: u64 = u64::MAX;

/// Clones share what the brokers have reported. Times are microseconds since the Unix epoch.
#[derive(Debug, Clone)]
pub(crate) struct ClusterClock {
    pub(crate) own: Clock,
    /// The cluster's time when the monotonic clock was zero.
    origin_us: Arc<AtomicU64>,
}

impl ClusterClock {
    pub(crate) fn new(own: Clock) -> Self {
        Self {
            own,
            origin_us: Arc::new(AtomicU64::new(UNKNOWN)),
        }
    }

    /// `None` before the first connection.
    pub(crate) fn known_micros(&self) -> Option<u64> {
        let origin_us = self.origin_us.load(Ordering::Relaxed);
        (origin_us != UNKNOWN).then(|| origin_us.saturating_add(micros(self.own.monotonic())))
    }

    /// Before the first connection, this is the wall clock.
    pub(crate) fn micros(&self) -> u64 {
        self.known_micros()
            .unwrap_or_else(|| self.own.wall_micros())
    }

    /// Notes the time that a broker has just reported, in answer to a question that was sent at
    /// the monotonic time `asked`.
    pub(crate) fn observe(&self, broker_us: u64, asked: Duration) {
        let now = self.own.monotonic();
        let estimate_us = self.micros();
        let latest_us = broker_us.saturating_add(micros(now.saturating_sub(asked)));

        let is_possible = (broker_us..=latest_us).contains(&estimate_us);
        if is_possible && self.known_micros().is_some() {
            return;
        }
        let now_us = if is_possible { estimate_us } else { broker_us };
        let origin_us = now_us.saturating_sub(micros(now));
        self.origin_us.store(origin_us, Ordering::Relaxed);
    }

    /// Waits until the clock shows this time. Notices a jump within a minute.
    pub(crate) async fn reaches(&self, time_us: u64) {
        loop {
            let left = Duration::from_micros(time_us.saturating_sub(self.micros()));
            if left.is_zero() {
                return;
            }
            sleep(left.min(SLEEP_MAX)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const NOON_US: u64 = 1_800_000_000_000_000;
    const SECOND_US: u64 = 1_000_000;
    const SECOND: Duration = Duration::from_secs(1);

    /// A clock that has got the answer `NOON_US` a second after its question.
    async fn greeted(wall: fn() -> u64) -> ClusterClock {
        let clock = ClusterClock::new(Clock::start(Some(wall)));
        assert_eq!((clock.known_micros(), clock.micros()), (None, wall()));
        advance(SECOND).await;
        clock.observe(NOON_US, Duration::ZERO);
        clock
    }

    #[tokio::test(start_paused = true)]
    async fn wrong_clock_takes_the_time_of_the_broker() {
        let walls: [fn() -> u64; 2] = [|| 0, || NOON_US + 600 * SECOND_US];
        for wall in walls {
            let clock = greeted(wall).await;
            advance(SECOND).await;
            assert_eq!(clock.known_micros(), Some(NOON_US + SECOND_US));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn right_clock_stays_exact() {
        assert_eq!(greeted(|| NOON_US + 7).await.micros(), NOON_US + 7);
    }

    #[tokio::test(start_paused = true)]
    async fn report_that_was_read_late_does_not_set_the_clock_back() {
        let clock = greeted(|| 0).await;
        let asked = clock.own.monotonic();

        advance(30 * SECOND).await;
        clock.observe(NOON_US, asked);

        assert_eq!(clock.micros(), NOON_US + 30 * SECOND_US);
    }

    #[tokio::test(start_paused = true)]
    async fn drift_is_corrected_in_both_directions() {
        let clock = greeted(|| 0).await;
        for broker_us in [NOON_US + SECOND_US, NOON_US - SECOND_US] {
            clock.observe(broker_us, clock.own.monotonic());
            assert_eq!(clock.micros(), broker_us);
        }
    }
}
