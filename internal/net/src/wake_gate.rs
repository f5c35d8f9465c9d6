//! Polls a future only when that future has woken its task.
//!
//! A task that waits for several things polls all of them whenever one wakes it. For a small
//! message, asking a cancellation token, a timer and a quiet stream costs more than the message:
//! each takes a lock in memory that has left the processor's cache. A [`WakeGate`] gives such a
//! future a waker of its own, and remembers whether that was used.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// Skips the polls of something that was pending, and has not used its waker since.
///
/// What it guards must wake for every change, as [`Future::poll`] demands. An owner that changes it
/// in another way calls [`Self::open`].
#[derive(Debug)]
pub struct WakeGate {
    signal: Arc<Signal>,
    /// Wakes `signal`.
    own: Waker,
    /// A copy of the signal's waker, which can be compared without the lock.
    task: Waker,
}

#[derive(Debug)]
struct Signal {
    is_open: AtomicBool,
    task: Mutex<Waker>,
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_open.store(true, Ordering::Release);
        // Not under the lock, because an executor may poll within its waker.
        let task = self.task.lock().clone();
        task.wake();
    }
}

impl Default for WakeGate {
    fn default() -> Self {
        let signal = Arc::new(Signal {
            is_open: AtomicBool::new(true),
            task: Mutex::new(Waker::noop().clone()),
        });
        Self {
            own: Arc::clone(&signal).into(),
            signal,
            task: Waker::noop().clone(),
        }
    }
}

impl WakeGate {
    /// Calls `poll`, unless its last call was pending and nothing has woken it since.
    #[inline]
    pub fn poll<T>(
        &mut self,
        context: &Context<'_>,
        poll: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        // First, so that a wake after the check below reaches this task.
        if !self.task.will_wake(context.waker()) {
            self.follow(context.waker());
        }
        if !self.signal.is_open.swap(false, Ordering::Acquire) {
            return Poll::Pending;
        }

        let polled = poll(&mut Context::from_waker(&self.own));
        if polled.is_ready() {
            self.open();
        }
        polled
    }

    /// Lets the next poll pass.
    #[inline]
    pub fn open(&self) {
        self.signal.is_open.store(true, Ordering::Relaxed);
    }

    fn follow(&mut self, task: &Waker) {
        self.task.clone_from(task);
        self.signal.task.lock().clone_from(task);
    }
}

/// `future` behind a [`WakeGate`], for one that stays pending during many polls of its task.
pub fn gated<F: Future + Unpin>(mut future: F) -> impl Future<Output = F::Output> + Unpin {
    let mut gate = WakeGate::default();
    poll_fn(move |context| gate.poll(context, |context| Pin::new(&mut future).poll(context)))
}

/// As [`CancellationToken::run_until_cancelled`], for work that is polled for each message.
pub async fn until_cancelled<F: Future + Unpin>(
    token: &CancellationToken,
    mut work: F,
) -> Option<F::Output> {
    if token.is_cancelled() {
        return None;
    }

    let mut cancelled = pin!(token.cancelled());
    let mut gate = WakeGate::default();
    poll_fn(|context| match Pin::new(&mut work).poll(context) {
        Poll::Ready(output) => Poll::Ready(Some(output)),
        Poll::Pending => gate
            .poll(context, |context| cancelled.as_mut().poll(context))
            .map(|()| None),
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};
    use std::sync::atomic::AtomicU32;

    use futures_util::FutureExt;

    use super::*;

    #[derive(Default)]
    struct Task(AtomicU32);

    impl Wake for Task {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Polls something pending for a task. Returns the waker that it got, if the gate let it pass.
    fn poll_pending(gate: &mut WakeGate, task: &Arc<Task>) -> Option<Waker> {
        let mut given = None;
        let waker = Waker::from(Arc::clone(task));
        let polled: Poll<()> = gate.poll(&Context::from_waker(&waker), |context| {
            given = Some(context.waker().clone());
            Poll::Pending
        });
        assert!(polled.is_pending());
        given
    }

    #[test]
    fn pending_future_is_polled_once_for_each_wake() {
        let mut gate = WakeGate::default();
        let task = Arc::default();
        let waker = poll_pending(&mut gate, &task).unwrap();
        assert!(poll_pending(&mut gate, &task).is_none());

        waker.wake();

        assert_eq!(task.0.load(Ordering::Relaxed), 1);
        assert!(poll_pending(&mut gate, &task).is_some());
        assert!(poll_pending(&mut gate, &task).is_none());
    }

    #[test]
    fn wake_reaches_the_task_that_polled_last() {
        let mut gate = WakeGate::default();
        let [earlier, later]: [Arc<Task>; 2] = Default::default();
        let waker = poll_pending(&mut gate, &earlier).unwrap();
        assert!(poll_pending(&mut gate, &later).is_none());

        waker.wake();

        assert_eq!(earlier.0.load(Ordering::Relaxed), 0);
        assert_eq!(later.0.load(Ordering::Relaxed), 1);
    }

    #[test]
    fn gate_stays_open_after_a_result_and_after_a_wake_within_the_poll() {
        let mut gate = WakeGate::default();
        let context = Context::from_waker(Waker::noop());
        assert!(gate.poll(&context, |_| Poll::Ready(())).is_ready());

        let yielded: Poll<()> = gate.poll(&context, |context| {
            context.waker().wake_by_ref();
            Poll::Pending
        });

        assert!(yielded.is_pending());
        assert!(gate.poll(&context, |_| Poll::Ready(())).is_ready());
    }

    #[test]
    fn cancellation_ends_pending_work_and_starts_none() {
        let token = CancellationToken::new();
        let mut waiting = pin!(until_cancelled(&token, pending::<()>()));
        assert_eq!(waiting.as_mut().now_or_never(), None);

        token.cancel();

        assert_eq!(waiting.now_or_never(), Some(None));
        assert_eq!(
            until_cancelled(&token, ready(())).now_or_never(),
            Some(None)
        );
    }
}
