//! The limit of `--rate`.

use std::num::NonZeroU64;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::clock;

/// A limit of bytes per second that several readers share.
#[derive(Debug)]
pub(crate) struct RateLimit {
    bytes_per_second: Option<NonZeroU64>,
    due: Mutex<Instant>,
}

impl RateLimit {
    /// Unused time counts for this long, so that the timer's coarse steps do not lower the rate.
    const BURST: Duration = Duration::from_millis(50);

    pub(crate) fn new(bytes_per_second: Option<NonZeroU64>) -> Self {
        Self {
            bytes_per_second,
            due: Mutex::new(clock::now()),
        }
    }

    /// Waits until `bytes` more may pass.
    pub(crate) async fn pass(&self, bytes: usize) {
        let Some(rate) = self.bytes_per_second else {
            return;
        };
        let now = clock::now();
        let cost = Duration::from_nanos((bytes as u64).saturating_mul(1_000_000_000) / rate);
        let due = {
            let mut due = self.due.lock();
            *due = now.checked_sub(Self::BURST).unwrap_or(now).max(*due) + cost;
            *due
        };
        if due > now {
            tokio::time::sleep_until(due).await;
        }
    }
}
