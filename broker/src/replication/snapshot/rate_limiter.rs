//! Limits the total rate of outgoing snapshot transfers.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_protocol::{ByteSize, HybridTime};

const SECOND: u64 = 1_000_000;

/// A limit of bytes per second that all transfers share.
pub(super) struct RateLimiter {
    now: Arc<dyn Fn() -> HybridTime + Send + Sync>,
    bytes_per_second: u64,
    /// When the bytes that were allowed so far will have been sent, in microseconds.
    busy_until: Mutex<u64>,
}

impl RateLimiter {
    pub(super) fn new(
        now: Arc<dyn Fn() -> HybridTime + Send + Sync>,
        per_second: ByteSize,
    ) -> Self {
        Self {
            now,
            bytes_per_second: per_second.get().max(1),
            busy_until: Mutex::new(0),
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
        let now = (self.now)().micros();
        let bytes = u64::try_from(bytes).unwrap_or(u64::MAX);
        let duration = bytes.saturating_mul(SECOND) / self.bytes_per_second;
        let mut busy_until = self.busy_until.lock();
        // After the clock is set back, transfers wait for at most a second.
        let begins = (*busy_until).clamp(now, now.saturating_add(SECOND));
        *busy_until = begins.saturating_add(duration);
        Duration::from_micros(begins - now)
    }
}

impl fmt::Debug for RateLimiter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RateLimiter")
            .field("bytes_per_second", &self.bytes_per_second)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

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
