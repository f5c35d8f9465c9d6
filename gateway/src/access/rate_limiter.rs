//! Limits the requests per second of each principal, with a token bucket that refills over time.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_protocol::internal::{TokenBucket, TokenRate};

use crate::host::Caller;
use crate::problem::Problem;

/// Largest number of remembered principals. Full buckets carry no information and are dropped
/// first.
const PRINCIPALS_MAX: usize = 10_000;

/// The buckets of all principals.
#[derive(Debug)]
pub(crate) struct RateLimiter {
    per_second: Option<u32>,
    buckets: Mutex<BTreeMap<String, TokenBucket>>,
}

impl RateLimiter {
    /// `None`: unlimited.
    pub(crate) fn new(per_second: Option<u32>) -> Self {
        Self {
            per_second,
            buckets: Mutex::default(),
        }
    }

    /// Counts a request, or refuses it. `now` is monotonic.
    pub(crate) fn count(&self, caller: &Caller, now: Duration) -> Result<(), Problem> {
        let Some(per_second) = self.per_second else {
            return Ok(());
        };
        let rate = TokenRate::new(per_second, per_second);
        let buckets = &mut *self.buckets.lock();
        if buckets.len() >= PRINCIPALS_MAX && !buckets.contains_key(caller.principal()) {
            buckets.retain(|_, bucket| !bucket.is_full(now, rate));
        }
        let bucket = match buckets.get_mut(caller.principal()) {
            Some(bucket) => bucket,
            None => buckets
                .entry(caller.principal().to_owned())
                .or_insert_with(|| TokenBucket::full(now, rate)),
        };
        let wait = bucket.time_until(now, rate, 1);
        if wait > Duration::ZERO {
            let detail = format!("{caller} may send {per_second} requests per second");
            return Err(Problem::throttled(detail, wait));
        }
        bucket.take(1);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn principal_may_send_a_burst_of_one_second() {
        let rates = RateLimiter::new(Some(10));
        let alice = Caller::new("client/alice", None);
        let bob = Caller::new("client/bob", None);
        let now = Duration::from_secs(100);
        for _ in 0..10 {
            rates.count(&alice, now).unwrap();
        }
        assert_eq!(rates.count(&alice, now).unwrap_err().status(), 429);
        rates.count(&bob, now).unwrap();
        let later = now + Duration::from_millis(100);
        rates.count(&alice, later).unwrap();
        assert!(rates.count(&alice, later).is_err());
        for _ in 0..10 {
            rates.count(&alice, now + Duration::from_secs(9)).unwrap();
        }
    }

    #[test]
    fn limiter_without_limit_remembers_no_principal() {
        let rates = RateLimiter::new(None);
        let caller = Caller::new("client/alice", None);
        (0..1_000).for_each(|_| rates.count(&caller, Duration::ZERO).unwrap());
        assert!(rates.buckets.lock().is_empty());
    }
}
