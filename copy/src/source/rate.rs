//! The limit of `--rate`.

use std::num::NonZeroU64;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_protocol::internal::{TokenBucket, TokenRate};
use tokio::time::Instant;

use crate::clock;

/// A limit of bytes per second that several readers share.
#[derive(Debug)]
pub(crate) struct RateLimit {
    rate: Option<TokenRate>,
    start: Instant,
    bucket: Mutex<TokenBucket>,
}

impl RateLimit {
    /// Unused time counts for this long, so that the timer's coarse steps do not lower the rate.
    const BURST: Duration = Duration::from_millis(50);

    pub(crate) fn new(bytes_per_second: Option<NonZeroU64>) -> Self {
        Self {
            rate: bytes_per_second.map(|rate| TokenRate::with_burst_time(rate.get(), Self::BURST)),
            start: clock::now(),
            bucket: Mutex::default(),
        }
    }

    /// Waits until `bytes` more may pass.
    pub(crate) async fn pass(&self, bytes: usize) {
        let Some(rate) = self.rate else {
            return;
        };
        let now = clock::now().duration_since(self.start);
        let wait = {
            let mut bucket = self.bucket.lock();
            bucket.refill(now, rate);
            bucket.take(bytes as u64);
            bucket.time_until(now, rate, 0)
        };
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
    }
}
