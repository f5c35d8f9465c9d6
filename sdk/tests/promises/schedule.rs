//! How an application treats its futures and its thread.

use std::future::poll_fn;
use std::ops::Range;
use std::task::Poll;
use std::time::Duration;

use quorate_protocol::internal::{SplitMix, split_mix};

/// A cancellation point that no future reaches.
pub(crate) const NEVER: u64 = u64::MAX;

/// Drops the future at this point, unless it is ready before. Point 0 is before the first poll, 1
/// right after it, 2 after the wake-up for the second poll, and so on.
pub(crate) async fn cancel_at<F: Future>(mut point: u64, future: F) -> Option<F::Output> {
    let mut future = Box::pin(future);
    poll_fn(|cx| {
        if point == 0 {
            return Poll::Ready(None);
        }
        match future.as_mut().poll(cx) {
            Poll::Ready(output) => Poll::Ready(Some(output)),
            Poll::Pending if point == 1 => Poll::Ready(None),
            Poll::Pending => {
                point -= 2;
                Poll::Pending
            }
        }
    })
    .await
}

/// Blocks the only thread of the test's runtime.
#[expect(clippy::disallowed_methods, reason = "blocking is the fault")]
pub(crate) fn block(time: Duration) {
    std::thread::sleep(time);
}

pub(crate) fn seeds(count: u64) -> Range<u64> {
    let first = std::env::var("SEED").map_or(0, |seed| seed.parse().unwrap());
    first..first + count
}

/// The random choices of one task in one round.
pub(crate) struct Choices(SplitMix);

impl Choices {
    pub(crate) fn new(seed: u64, round: u64, task: u64) -> Self {
        Self(SplitMix::new(split_mix(split_mix(seed) ^ round) ^ task))
    }

    pub(crate) fn below(&mut self, end: u64) -> u64 {
        self.0.draw() % end
    }

    /// Half of all futures are not cancelled.
    pub(crate) fn point(&mut self) -> u64 {
        let point = self.below(10);
        if point < 5 { point } else { NEVER }
    }

    /// Blocks, yields or continues at once.
    pub(crate) async fn interrupt(&mut self) {
        match self.below(8) {
            0 => block(Duration::from_millis(2)),
            1..4 => tokio::task::yield_now().await,
            _ => {}
        }
    }
}
