//! Limits the bytes per second that a broker copies to learners, from its logs and in snapshots.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_protocol::GroupId;

/// The tokens of this many ticks can be saved up.
const TICKS_SAVED_MAX: i64 = 2;

/// A token bucket that the shard's ticks fill. A copy may overdraw it.
#[derive(Debug, Default)]
pub(crate) struct CopyThrottle(Mutex<Tokens>);

#[derive(Debug, Default)]
struct Tokens {
    /// Bytes per second; 0 = no limit.
    rate: u64,
    balance: i64,
    copied: u64,
    copied_by_group: BTreeMap<GroupId, u64>,
}

impl CopyThrottle {
    /// Sets the bytes per second; 0 = no limit.
    pub(crate) fn set_rate(&self, rate: u64) {
        let mut tokens = self.0.lock();
        if std::mem::replace(&mut tokens.rate, rate) != rate {
            tokens.balance = 0;
        }
    }

    /// The bytes copied so far, in all and for each group that `is_moving`. The counts of the other groups are dropped.
    pub(crate) fn copied(
        &self,
        is_moving: impl Fn(&GroupId) -> bool,
    ) -> (u64, BTreeMap<GroupId, u64>) {
        let mut tokens = self.0.lock();
        tokens.copied_by_group.retain(|group, _| is_moving(group));
        (tokens.copied, tokens.copied_by_group.clone())
    }

    pub(super) fn tick(&self, tick: Duration) {
        let mut tokens = self.0.lock();
        let added = u128::from(tokens.rate) * tick.as_micros() / 1_000_000;
        let added = i64::try_from(added).unwrap_or(i64::MAX);
        let most = added.saturating_mul(TICKS_SAVED_MAX);
        tokens.balance = tokens.balance.saturating_add(added).min(most);
    }

    /// Whether a copy may start.
    pub(super) fn is_open(&self) -> bool {
        let tokens = self.0.lock();
        tokens.rate == 0 || tokens.balance > 0
    }

    /// Takes tokens, or returns them if `bytes` is negative. Returns the time until the bucket is no longer overdrawn.
    pub(super) fn take(&self, bytes: i64) -> Duration {
        let mut tokens = self.0.lock();
        if tokens.rate == 0 {
            return Duration::ZERO;
        }
        tokens.balance = tokens.balance.saturating_sub(bytes);
        let debt = tokens.balance.min(0).unsigned_abs();
        Duration::from_micros(debt.saturating_mul(1_000_000) / tokens.rate)
    }

    pub(super) fn count(&self, group: GroupId, bytes: usize) {
        let mut tokens = self.0.lock();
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
    fn overdraft_says_how_long_a_snapshot_waits() {
        let throttle = CopyThrottle::default();
        assert_eq!(throttle.take(PAGE), Duration::ZERO);
        throttle.set_rate(2 << 20);
        assert_eq!(throttle.take(PAGE), Duration::from_millis(500));
    }
}
