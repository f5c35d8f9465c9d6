//! A token bucket. The rate is an argument, so that many buckets can share one.

use std::time::Duration;

/// Amounts are in billionths of a token, which is what a rate of 1 per second adds in a
/// nanosecond. So frequent refills lose nothing to rounding.
const UNITS_PER_TOKEN: i128 = 1_000_000_000;

/// How fast a bucket fills, and how much it holds.
#[derive(Debug, Clone, Copy, Default)]
pub struct TokenRate {
    per_second: u64,
    capacity: i128,
}

impl TokenRate {
    /// A full bucket holds `burst` tokens.
    pub const fn new(per_second: u32, burst: u32) -> Self {
        Self {
            per_second: per_second as u64,
            capacity: burst as i128 * UNITS_PER_TOKEN,
        }
    }

    /// A full bucket holds the tokens of the time `burst`.
    pub fn with_burst_time(per_second: u64, burst: Duration) -> Self {
        Self {
            per_second,
            capacity: units_in(burst, per_second),
        }
    }

    /// Tokens per second.
    #[inline]
    pub const fn per_second(self) -> u64 {
        self.per_second
    }
}

#[inline]
fn units_in(time: Duration, per_second: u64) -> i128 {
    let units = time.as_nanos().saturating_mul(u128::from(per_second));
    i128::try_from(units).unwrap_or(i128::MAX)
}

/// Allows a burst, then a steady rate. It can be overdrawn, and then holds a negative number of
/// tokens. Time that goes backwards adds none.
#[derive(Debug, Clone, Copy, Default)]
pub struct TokenBucket {
    level: i128,
    refilled_at: Duration,
}

impl TokenBucket {
    /// A bucket that begins to fill at `start`.
    pub const fn empty(start: Duration) -> Self {
        Self {
            level: 0,
            refilled_at: start,
        }
    }

    /// A bucket that allows a whole burst.
    pub const fn full(now: Duration, rate: TokenRate) -> Self {
        Self {
            level: rate.capacity,
            refilled_at: now,
        }
    }

    /// Adds the tokens of the time since the last refill, until the bucket is full.
    #[inline]
    pub fn refill(&mut self, now: Duration, rate: TokenRate) {
        let gained = units_in(now.saturating_sub(self.refilled_at), rate.per_second);
        self.refilled_at = self.refilled_at.max(now);
        if self.level < rate.capacity {
            self.level = self.level.saturating_add(gained).min(rate.capacity);
        }
    }

    /// Drops the tokens beyond one burst, which were returned or saved at a higher rate.
    pub fn limit_to(&mut self, rate: TokenRate) {
        self.level = self.level.min(rate.capacity);
    }

    /// Takes tokens, even if that overdraws the bucket. A negative number returns them.
    #[inline]
    pub fn take(&mut self, tokens: impl Into<i128>) {
        self.level = self.level.saturating_sub(tokens.into() * UNITS_PER_TOKEN);
    }

    /// Whether the bucket holds at least this many tokens, without a refill.
    #[inline]
    pub const fn holds(&self, tokens: i128) -> bool {
        self.level >= tokens * UNITS_PER_TOKEN
    }

    /// Takes one token. Returns whether there was one.
    pub fn try_take(&mut self, now: Duration, rate: TokenRate) -> bool {
        let has_token = self.has_token(now, rate);
        if has_token {
            self.take(1);
        }
        has_token
    }

    /// Whether there is a token. Takes none.
    pub fn has_token(&mut self, now: Duration, rate: TokenRate) -> bool {
        self.refill(now, rate);
        self.holds(1)
    }

    /// Whether the bucket allows a whole burst.
    pub fn is_full(&mut self, now: Duration, rate: TokenRate) -> bool {
        self.refill(now, rate);
        self.level >= rate.capacity
    }

    /// The time from `now` until the bucket holds this many tokens.
    pub fn time_until(&mut self, now: Duration, rate: TokenRate, tokens: i128) -> Duration {
        self.refill(now, rate);
        if self.holds(tokens) {
            return Duration::ZERO;
        }
        let missing = self.level.abs_diff(tokens * UNITS_PER_TOKEN);
        // Rounded up, so that a caller that has waited finds the tokens.
        let nanos = missing.div_ceil(u128::from(rate.per_second.max(1)));
        let filling = Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX));
        filling.saturating_add(self.refilled_at.saturating_sub(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_allows_a_burst_and_then_the_rate() {
        let rate = TokenRate::new(20, 50);
        let mut bucket = TokenBucket::full(Duration::ZERO, rate);
        let mut taken = 0;
        for millis in 0..10_000 {
            taken += u32::from(bucket.try_take(Duration::from_millis(millis), rate));
        }
        assert!((248..=250).contains(&taken), "{taken}");
    }

    #[test]
    fn frequent_checks_do_not_stop_the_refill() {
        let rate = TokenRate::new(1, 1);
        let mut bucket = TokenBucket::full(Duration::ZERO, rate);
        assert!(bucket.try_take(Duration::ZERO, rate));
        for micros in 0..999_999 {
            assert!(!bucket.has_token(Duration::from_micros(micros), rate));
        }
        assert!(bucket.try_take(Duration::from_secs(1), rate));
    }

    #[test]
    fn bucket_gains_no_token_while_time_stands_still() {
        let rate = TokenRate::new(20, 2);
        let mut bucket = TokenBucket::full(Duration::from_secs(5), rate);
        assert!(bucket.try_take(Duration::from_secs(5), rate));
        assert!(bucket.try_take(Duration::from_secs(4), rate));
        assert!(!bucket.try_take(Duration::from_secs(5), rate));
    }

    #[test]
    fn overdraft_is_repaid_after_the_announced_time() {
        let rate = TokenRate::with_burst_time(3, Duration::ZERO);
        let mut bucket = TokenBucket::empty(Duration::ZERO);
        bucket.take(1);
        let wait = bucket.time_until(Duration::ZERO, rate, 0);
        assert_eq!(wait, Duration::from_nanos(333_333_334));
        assert_eq!(bucket.time_until(wait, rate, 0), Duration::ZERO);
    }
}
