//! Makes a loop over prefetched records yield, so that the program's other tasks run.

use std::pin::pin;
use std::task::{Context, Poll};
use std::time::Duration;

use crate::core::Core;
use crate::runtime::client_runtime::ClientRuntime;
use crate::runtime::clock::Clock;

/// How long a task gets records without yielding. tokio's own budget counts polls, of which each
/// may be followed by any amount of work.
const SLICE_MICROS: u64 = 10_000;
/// One step of tokio's timers.
const YIELD_TIME_MAX: Duration = Duration::from_millis(1);

/// The time for which a consumer has returned records without waiting.
#[derive(Debug)]
pub(crate) struct TimeSlice {
    /// None if the consumer never yields.
    clock: Option<Clock>,
    /// By the wall clock, which is the cheapest to read. A change of it causes one early yield.
    began: Option<u64>,
    executor: ClientRuntime,
}

impl TimeSlice {
    pub(crate) fn new(core: &Core) -> Self {
        Self {
            clock: core.consumers_yield.then_some(core.clock),
            executor: core.executor.clone(),
            began: None,
        }
    }

    #[inline]
    pub(crate) fn is_used_up(&mut self) -> bool {
        let Some(clock) = &self.clock else {
            return false;
        };
        let now = clock.wall_micros_coarse();
        now.abs_diff(*self.began.get_or_insert(now)) > SLICE_MICROS
    }

    /// Pending once if the slice is used up.
    #[inline]
    pub(crate) fn poll_proceed(&mut self, cx: &Context<'_>) -> Poll<()> {
        if !self.is_used_up() {
            return Poll::Ready(());
        }
        self.end();

        // tokio wakes the task after it has served the program's timers and signals. In another
        // executor's `block_on` inside a tokio task it never does, so the client wakes it too.
        let waker = cx.waker().clone();
        self.executor.spawn(async move {
            tokio::time::sleep(YIELD_TIME_MAX).await;
            waker.wake();
        });
        pin!(tokio::task::yield_now()).poll(&mut Context::from_waker(cx.waker()))
    }

    /// Notes that the consumer waits. The next record begins a new slice.
    pub(crate) fn end(&mut self) {
        self.began = None;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::sync::{Arc, mpsc};
    use std::task::{Wake, Waker};

    use super::*;

    #[tokio::test]
    async fn slice_yields_once_when_it_is_used_up() {
        static NOW: AtomicU64 = AtomicU64::new(0);
        let mut slice = TimeSlice {
            clock: Some(Clock::start(Some(|| NOW.load(Ordering::Relaxed)))),
            executor: ClientRuntime::current().unwrap(),
            began: None,
        };
        let cx = Context::from_waker(Waker::noop());
        let yields = [0, SLICE_MICROS, 1, 0].map(|elapsed| {
            NOW.fetch_add(elapsed, Ordering::Relaxed);
            slice.poll_proceed(&cx).is_pending()
        });
        assert_eq!(yields, [false, false, true, false]);
        slice.end();
        NOW.fetch_add(2 * SLICE_MICROS, Ordering::Relaxed);
        assert!(!slice.is_used_up());
    }

    struct WakeSender(mpsc::Sender<()>);

    impl Wake for WakeSender {
        fn wake(self: Arc<Self>) {
            self.0.send(()).unwrap();
        }
    }

    #[tokio::test]
    async fn yield_wakes_an_executor_that_is_nested_in_tokio() {
        let mut slice = TimeSlice {
            clock: Some(Clock::start(Some(|| 2 * SLICE_MICROS))),
            began: Some(0),
            executor: ClientRuntime::on_client_thread().unwrap(),
        };
        let (wakes, woken) = mpsc::channel();
        let waker = Waker::from(Arc::new(WakeSender(wakes)));
        assert!(
            slice
                .poll_proceed(&Context::from_waker(&waker))
                .is_pending()
        );
        woken.recv_timeout(Duration::from_secs(60)).unwrap();
    }
}
