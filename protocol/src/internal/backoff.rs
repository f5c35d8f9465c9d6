//! Exponential backoff, with or without jitter.

use std::time::Duration;

use crate::internal::durations::micros;

/// `first`, doubled this many times, but at most `max`. For a caller that counts attempts itself.
pub fn doubled(first: Duration, times: u32, max: Duration) -> Duration {
    first.saturating_mul(2_u32.saturating_pow(times)).min(max)
}

/// The waits of one series of attempts: the first is `min`, and each is twice the one before, up
/// to `max`.
#[derive(Debug, Clone)]
pub struct Backoff {
    min: Duration,
    max: Duration,
    next: Duration,
    attempts: u32,
}

impl Backoff {
    /// A `max` below `min` counts as `min`.
    pub fn new(min: Duration, max: Duration) -> Self {
        Self {
            min,
            max: max.max(min),
            next: min,
            attempts: 0,
        }
    }

    /// The number of waits since the last reset.
    pub fn attempts(&self) -> u32 {
        self.attempts
    }

    /// Begins again with the shortest wait.
    pub fn reset(&mut self) {
        self.next = self.min;
        self.attempts = 0;
    }

    /// Continues with the longest wait.
    pub fn skip_to_max(&mut self) {
        self.next = self.max;
    }

    /// The next wait.
    pub fn next_wait(&mut self) -> Duration {
        let wait = self.next;
        self.next = wait.saturating_mul(2).min(self.max);
        self.attempts = self.attempts.saturating_add(1);
        wait
    }

    /// A time between zero and the next wait, which spreads the attempts of many clients widely.
    pub fn full_jitter(&mut self, random: u32) -> Duration {
        self.next_wait()
            .mul_f64(f64::from(random) / f64::from(u32::MAX))
    }

    /// A time between half of the next wait and all of it, so that no attempt follows at once.
    pub fn equal_jitter(&mut self, random: u128) -> Duration {
        let half = self.next_wait() / 2;
        let part = random % (u128::from(micros(half)) + 1);
        half + Duration::from_micros(u64::try_from(part).unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const MIN: Duration = Duration::from_millis(50);
    const MAX: Duration = Duration::from_secs(1);

    #[test]
    fn waits_double_up_to_the_maximum_until_reset() {
        let (min, max) = (Duration::from_millis(200), Duration::from_secs(10));
        let mut backoff = Backoff::new(min, max);
        let waits: Vec<_> = (0..8)
            .map(|_| backoff.full_jitter(u32::MAX).as_millis())
            .collect();
        assert_eq!(waits, [200, 400, 800, 1600, 3200, 6400, 10_000, 10_000]);
        backoff.reset();
        assert_eq!(backoff.full_jitter(u32::MAX), min);
        assert_eq!(backoff.full_jitter(0), Duration::ZERO);
        backoff.skip_to_max();
        assert_eq!(backoff.next_wait(), max);
    }

    proptest! {
        #[test]
        fn wait_doubles_with_each_failure_up_to_the_maximum(randoms in prop::collection::vec(any::<u128>(), 1..20)) {
            let mut backoff = Backoff::new(MIN, MAX);
            let mut most = MIN;
            for random in randoms {
                let wait = backoff.equal_jitter(random);
                prop_assert!(wait >= most / 2 && wait <= most, "{wait:?}");
                most = (most * 2).min(MAX);
            }
            backoff.reset();
            prop_assert!(backoff.equal_jitter(0) <= MIN);
        }
    }
}
