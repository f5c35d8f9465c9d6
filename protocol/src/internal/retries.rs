//! What members and brokers agree on about retries.
//!
//! A `FailedRecord` has a delay, but no field that says who has chosen it. So the delay shows that:
//! it is either 0 or one of the group's backoffs, and then the attempt has *failed*, or it is
//! another time, and then the handler has asked to *wait*.

use std::time::Duration;

use crate::internal::backoff::doubled;
use crate::internal::durations::millis;

/// The stored reason of an attempt during which the member has crashed.
pub const CRASH_REASON: &str = "the member ended while it handled the record";
/// The stored reason of an attempt whose handler may still be running.
pub const TIMEOUT_REASON: &str = "the program took longer than group.handle_timeout_ms";
/// After so many failures, the shortest backoff of 1 ms has doubled to its limit.
const FAILURES_TO_LONGEST_BACKOFF: u32 = 17;

/// The longest wait before a record is redelivered, unless the backoff of the group is longer.
const BACKOFF_MAX: Duration = Duration::from_secs(60);

/// The wait before the next attempt, after this many have failed: `backoff`, which doubles each
/// time.
pub fn retry_wait(backoff: Duration, failed: u32) -> Duration {
    doubled(backoff, failed.saturating_sub(1), BACKOFF_MAX.max(backoff))
}

/// Whether a delay is the backoff after some number of failures. `first` is that after one.
#[must_use]
pub fn is_backoff(first: Duration, delay_ms: u64) -> bool {
    (1..=FAILURES_TO_LONGEST_BACKOFF)
        .any(|failures| millis(retry_wait(first, failures)) == delay_ms)
}

/// A delay that a handler has asked for, as it is reported. It is up to 2 ms longer where it would
/// look like a backoff.
#[must_use]
pub fn requested_delay_ms(first_backoff: Duration, mut delay_ms: u64) -> u64 {
    while (1..u64::MAX).contains(&delay_ms) && is_backoff(first_backoff, delay_ms) {
        delay_ms += 1;
    }
    delay_ms
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requested_delay_is_no_backoff_and_hardly_longer() {
        for first in [1, 1_000, 59_999, 90_000].map(Duration::from_millis) {
            for failures in 1..=FAILURES_TO_LONGEST_BACKOFF + 1 {
                let backoff_ms = millis(retry_wait(first, failures));
                let reported = requested_delay_ms(first, backoff_ms);

                assert!(is_backoff(first, backoff_ms));
                assert!(!is_backoff(first, reported));
                assert!((1..=2).contains(&(reported - backoff_ms)));
            }
        }
    }

    #[test]
    fn other_delays_are_reported_unchanged() {
        for (first_ms, delay_ms) in [(1_000, 0), (0, 0), (1_000, 5_000), (u64::MAX, u64::MAX)] {
            let first = Duration::from_millis(first_ms);
            assert_eq!(requested_delay_ms(first, delay_ms), delay_ms);
        }
    }
}
