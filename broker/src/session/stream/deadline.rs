//! Request deadlines, and a timer that is cheap for deadlines that are rarely reached.

use std::future::pending;
use std::pin::Pin;
use std::time::Duration;

use tokio::time::Sleep;

/// The default deadline of a request.
const DEFAULT: Duration = Duration::from_secs(5);
/// The maximum deadline of a request.
const MAX: Duration = Duration::from_secs(60);

/// The time that a request may take, from the deadline in its frame; 0 means none.
pub(crate) fn limited(deadline_ms: u32) -> Duration {
    match deadline_ms {
        0 => DEFAULT,
        stated => Duration::from_millis(u64::from(stated)).min(MAX),
    }
}

/// One timer for many deadlines. It expires at the earliest one or before it.
#[derive(Debug, Default)]
pub(crate) struct DeadlineTimer {
    armed: Option<(Duration, Pin<Box<Sleep>>)>,
}

impl DeadlineTimer {
    /// Makes the timer expire by `deadline`. Creates no timer if the current one expires before it.
    pub(crate) fn arm(&mut self, now: Duration, deadline: Duration) {
        if self.armed.as_ref().is_some_and(|(at, _)| *at <= deadline) {
            return;
        }
        let sleep = Box::pin(tokio::time::sleep(deadline.saturating_sub(now)));
        self.armed = Some((deadline, sleep));
    }

    /// Waits until the timer expires; forever if it is not armed. Cancel-safe.
    pub(crate) async fn expired(&mut self) {
        match &mut self.armed {
            None => pending().await,
            Some((_, sleep)) => {
                sleep.as_mut().await;
                self.armed = None;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_deadline_is_5_s_and_a_long_one_is_60_s() {
        assert_eq!(limited(0), Duration::from_secs(5));
        assert_eq!(limited(1), Duration::from_millis(1));
        assert_eq!(limited(u32::MAX), Duration::from_secs(60));
    }

    #[test]
    fn timer_keeps_the_earliest_deadline() {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build();
        let runtime = runtime.expect("a runtime");
        runtime.block_on(async {
            let mut timer = DeadlineTimer::default();
            timer.arm(Duration::ZERO, Duration::from_secs(3600));
            timer.arm(Duration::ZERO, Duration::from_millis(1));
            timer.arm(Duration::ZERO, Duration::from_secs(60));
            timer.expired().await;
            assert!(timer.armed.is_none());
        });
    }
}
