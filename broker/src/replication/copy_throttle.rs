//! Limits the bytes per second that a broker copies to learners, from its logs and in snapshots,
//! and pauses the copies to brokers that are short of disk space.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_protocol::internal::{TokenBucket, TokenRate};
use quorate_protocol::{BrokerId, GroupId, ReplicaId};

use crate::replication::routes::Routes;

/// The tokens of this many ticks can be saved up.
const TICKS_SAVED_MAX: u32 = 2;
/// A broker repeats its request for a pause every second. The pause ends after this time, in case
/// its end is not reported.
const PAUSE_TIME_MAX: Duration = Duration::from_secs(10);

/// A token bucket that the shard's ticks fill. A copy may overdraw it.
#[derive(Debug, Default)]
pub(crate) struct CopyThrottle {
    tokens: Mutex<Tokens>,
    /// The brokers to which nothing is copied, and for how much longer.
    paused: Mutex<BTreeMap<BrokerId, Duration>>,
    routes: Arc<Routes>,
}

#[derive(Debug, Default)]
struct Tokens {
    /// Bytes per second; 0 = no limit.
    rate: TokenRate,
    bucket: TokenBucket,
    /// The sum of all ticks, which is the time of the bucket.
    now: Duration,
    copied: u64,
    copied_by_group: BTreeMap<GroupId, u64>,
}

impl CopyThrottle {
    pub(super) fn new(routes: Arc<Routes>) -> Self {
        Self {
            routes,
            ..Self::default()
        }
    }

    /// Begins, extends or ends the pause of the copies to a broker.
    pub(crate) fn set_paused(&self, broker: BrokerId, paused: bool) {
        if paused {
            self.paused.lock().insert(broker, PAUSE_TIME_MAX);
        } else {
            self.paused.lock().remove(&broker);
        };
    }

    /// Whether nothing may be copied to a learner.
    pub(super) fn is_paused(&self, group: GroupId, learner: ReplicaId) -> bool {
        let broker = self.routes.broker_of(group, learner);
        broker.is_some_and(|broker| self.paused.lock().contains_key(&broker))
    }

    /// Sets the bytes per second; 0 = no limit.
    pub(crate) fn set_rate(&self, rate: u64) {
        let mut tokens = self.tokens.lock();
        if tokens.rate.per_second() != rate {
            // The next tick sets the burst, which depends on its length.
            tokens.rate = TokenRate::with_burst_time(rate, Duration::ZERO);
            tokens.bucket = TokenBucket::empty(tokens.now);
        }
    }

    /// The bytes copied so far, in all and for each group that `is_moving`. The counts of the other
    /// groups are dropped.
    pub(crate) fn copied(
        &self,
        is_moving: impl Fn(&GroupId) -> bool,
    ) -> (u64, BTreeMap<GroupId, u64>) {
        let mut tokens = self.tokens.lock();
        tokens.copied_by_group.retain(|group, _| is_moving(group));
        (tokens.copied, tokens.copied_by_group.clone())
    }

    pub(super) fn tick(&self, tick: Duration) {
        self.paused.lock().retain(|_, left| {
            *left = left.saturating_sub(tick);
            !left.is_zero()
        });
        let Tokens {
            rate, bucket, now, ..
        } = &mut *self.tokens.lock();
        *now += tick;
        *rate = TokenRate::with_burst_time(rate.per_second(), tick * TICKS_SAVED_MAX);
        bucket.refill(*now, *rate);
        // Returned tokens are not saved for longer than others.
        bucket.limit_to(*rate);
    }

    /// Whether a copy may start.
    pub(super) fn is_open(&self) -> bool {
        let tokens = self.tokens.lock();
        tokens.rate.per_second() == 0 || tokens.bucket.holds(1)
    }

    /// Takes tokens, or returns them if `bytes` is negative. Returns the time until the bucket is
    /// no longer overdrawn.
    pub(super) fn take(&self, bytes: i64) -> Duration {
        let Tokens {
            rate, bucket, now, ..
        } = &mut *self.tokens.lock();
        if rate.per_second() == 0 {
            return Duration::ZERO;
        }
        bucket.take(bytes);
        bucket.time_until(*now, *rate, 0)
    }

    /// Changes the count of a group, by which the balancer sees that its move has not stalled.
    pub(crate) fn note_progress(&self, group: GroupId) {
        self.count(group, 1);
    }

    pub(super) fn count(&self, group: GroupId, bytes: usize) {
        let mut tokens = self.tokens.lock();
        tokens.copied = tokens.copied.saturating_add(bytes as u64);
        let of_group = tokens.copied_by_group.entry(group).or_default();
        *of_group = of_group.saturating_add(bytes as u64);
    }

    /// Waits until a chunk of a snapshot may be sent.
    pub(super) async fn wait_for(&self, group: GroupId, bytes: usize) {
        self.count(group, bytes);
        let wait = self.take(i64::try_from(bytes).unwrap_or(i64::MAX));
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK: Duration = Duration::from_millis(50);
    const PAGE: i64 = 1 << 20;

    fn pages_in(throttle: &CopyThrottle, ticks: usize) -> usize {
        let mut pages = 0;
        for _ in 0..ticks {
            throttle.tick(TICK);
            while throttle.is_open() {
                throttle.take(PAGE);
                pages += 1;
            }
        }
        pages
    }

    #[test]
    fn copies_have_the_rate_whatever_the_size_of_a_page() {
        for mebibytes in [1, 7, 100] {
            let throttle = CopyThrottle::default();
            throttle.set_rate(mebibytes << 20);
            assert_eq!(pages_in(&throttle, 200) as u64, 10 * mebibytes);
        }
    }

    #[test]
    fn idle_time_is_saved_up_for_two_ticks_only() {
        let throttle = CopyThrottle::default();
        throttle.set_rate(100 << 20);
        (0..1_000).for_each(|_| throttle.tick(TICK));
        assert_eq!(pages_in(&throttle, 1), 10);
    }

    #[test]
    fn pause_concerns_one_broker_and_ends_unless_it_is_repeated() {
        let (group, [short, ample]) = (GroupId::new(1), [4, 5].map(BrokerId::new));
        let learners = [40, 50].map(ReplicaId::new);
        let throttle = CopyThrottle::default();
        throttle
            .routes
            .set(group, learners.into_iter().zip([short, ample]).collect());
        let paused = || learners.map(|learner| throttle.is_paused(group, learner));
        for _ in 0..2 {
            throttle.set_paused(short, true);
            throttle.tick(PAUSE_TIME_MAX.checked_sub(TICK).unwrap());
            assert_eq!(paused(), [true, false]);
        }
        throttle.tick(TICK);
        assert_eq!(paused(), [false, false]);
        throttle.set_paused(short, true);
        throttle.set_paused(short, false);
        assert_eq!(paused(), [false, false]);
    }

    #[test]
    fn overdraft_says_how_long_a_snapshot_waits() {
        let throttle = CopyThrottle::default();
        assert_eq!(throttle.take(PAGE), Duration::ZERO);
        throttle.set_rate(2 << 20);
        assert_eq!(throttle.take(PAGE), Duration::from_millis(500));
    }
}
