//! Limits the total rate of outgoing snapshot transfers.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_protocol::internal::{TokenBucket, TokenRate};
use quorate_protocol::{ByteSize, HybridTime};

/// The longest wait. It keeps transfers going after the clock is set back.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// A limit of bytes per second that all transfers share.
pub(super) struct RateLimiter {
    now: Arc<dyn Fn() -> HybridTime + Send + Sync>,
    rate: TokenRate,
    bucket: Mutex<TokenBucket>,
}

impl RateLimiter {
    pub(super) fn new(
        now: Arc<dyn Fn() -> HybridTime + Send + Sync>,
        per_second: ByteSize,
    ) -> Self {
        Self {
            now,
            rate: TokenRate::with_burst_time(per_second.get().max(1), Duration::ZERO),
            bucket: Mutex::default(),
        }
    }

    /// Waits until this many bytes may be sent.
    pub(super) async fn wait_for(&self, bytes: usize) {
        let wait = self.reserve(bytes);
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
    }

    fn reserve(&self, bytes: usize) -> Duration {
        let now = Duration::from_micros((self.now)().micros());
        let mut bucket = self.bucket.lock();
        // Bytes wait for the earlier ones only, so an idle limiter delays nothing.
        let wait = bucket.time_until(now, self.rate, 0);
        if wait > WAIT_MAX {
            *bucket = TokenBucket::empty(now + WAIT_MAX);
        }
        bucket.take(bytes as u64);
        wait.min(WAIT_MAX)
    }
}

impl fmt::Debug for RateLimiter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RateLimiter")
            .field("bytes_per_second", &self.rate.per_second())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    const SECOND: u64 = 1_000_000;

    #[test]
    fn idle_time_allows_no_burst_above_the_rate() {
        let micros = Arc::new(AtomicU64::new(5 * SECOND));
        let clock = Arc::clone(&micros);
        let now = Arc::new(move || HybridTime::from_parts(clock.load(Ordering::Relaxed), 0));
        let limiter = RateLimiter::new(now, ByteSize::new(1_000_000));
        let millis = |wait: Duration| wait.as_millis();
        assert_eq!(millis(limiter.reserve(100_000)), 0);
        assert_eq!(millis(limiter.reserve(100_000)), 100);
        micros.fetch_add(150_000, Ordering::Relaxed);
        assert_eq!(millis(limiter.reserve(100_000)), 50);
        micros.fetch_add(60 * SECOND, Ordering::Relaxed);
        assert_eq!(millis(limiter.reserve(1_000)), 0);
        assert_eq!(millis(limiter.reserve(1_000)), 1);
        micros.store(SECOND, Ordering::Relaxed);
        assert_eq!(
            millis(limiter.reserve(1_000)),
            1000,
            "the clock was set back"
        );
    }
}
