//! Limits for how long the tasks of clients delay the other tasks of their thread.
//!
//! Tokio polls tasks in the order in which they were woken. A heartbeat passes through seven tasks
//! of two brokers, so waiting behind a fleet of clients at each would cause elections. When the
//! tasks of clients have used up a time slice, each therefore goes to the back of the queue once.
//! That keeps their order, and lets all other tasks run.
//!
//! A handshake costs far more CPU time than a request, so the other tasks run twice between two
//! handshakes.

use std::cell::RefCell;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::time::Instant;

/// Far below the election timeout, and enough to gather the requests of hundreds of clients.
const SLICE: Duration = Duration::from_millis(10);
/// A very long queue gets a longer slice, so that moving its tasks takes a small part of the time.
const SLICE_PER_TASK: Duration = Duration::from_micros(2);

thread_local! {
    static CURRENT: RefCell<TimeSlice> = const { RefCell::new(TimeSlice::FIRST) };
}

struct TimeSlice {
    number: u64,
    left: Duration,
    postponed_tasks: u32,
}

impl TimeSlice {
    const FIRST: Self = Self {
        number: 0,
        left: SLICE,
        postponed_tasks: 0,
    };

    /// Whether a task may run. `postponed_in` is the last slice that had no time left for it.
    fn admit(&mut self, postponed_in: &mut Option<u64>) -> bool {
        if !self.left.is_zero() {
            return true;
        }
        if postponed_in.replace(self.number) != Some(self.number) {
            self.postponed_tasks += 1;
            return false;
        }

        // This task has passed through the whole queue, so all others have had their turn.
        *self = Self {
            number: self.number + 1,
            left: SLICE.max(SLICE_PER_TASK * self.postponed_tasks),
            postponed_tasks: 0,
        };
        true
    }
}

pin_project_lite::pin_project! {
    /// A task that keeps to the time slices if it works for a client.
    pub(super) struct Sliced<F> {
        #[pin]
        work: F,
        is_limited: bool,
        postponed_in: Option<u64>,
    }
}

impl<F> Sliced<F> {
    /// For the current runtime. A pool of threads needs no slices: it serves only one plane.
    pub(super) fn new(work: F, is_for_client: bool) -> Self {
        let is_shared = || Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread;
        Self {
            work,
            is_limited: is_for_client && is_shared(),
            postponed_in: None,
        }
    }
}

impl<F: Future> Future for Sliced<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let task = self.project();
        if !*task.is_limited {
            return task.work.poll(context);
        }
        if !CURRENT.with_borrow_mut(|slice| slice.admit(task.postponed_in)) {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }

        #[expect(
            clippy::disallowed_methods,
            reason = "simulated time stands still during a poll, so a simulation stays repeatable"
        )]
        let began = Instant::now();
        let polled = task.work.poll(context);
        CURRENT.with_borrow_mut(|slice| slice.left = slice.left.saturating_sub(began.elapsed()));
        polled
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::FutureExt;
    use parking_lot::Mutex;
    use tokio_util::task::TaskTracker;

    use super::*;
    use crate::metrics::{Metrics, Task};

    #[tokio::test(start_paused = true)]
    async fn other_task_runs_after_each_slice_of_the_clients() {
        let metrics = Arc::new(Metrics::default());
        let tracker = TaskTracker::new();
        let order = Arc::new(Mutex::new(String::new()));

        for client in 'a'..='f' {
            let order = Arc::clone(&order);
            let task = Task::transient("session").for_client(true);
            metrics.start_task(&tracker, task, async move {
                // The first poll moves the clock.
                tokio::time::advance(SLICE / 2).now_or_never();
                order.lock().push(client);
            });
        }
        let heartbeats = Arc::clone(&order);
        let beating = std::future::poll_fn(move |context| {
            let mut order = heartbeats.lock();
            if order.ends_with('f') {
                return Poll::Ready(());
            }
            order.push('|');
            context.waker().wake_by_ref();
            Poll::Pending
        });
        metrics.start_task(&tracker, Task::essential("heartbeats"), beating);
        tracker.close();
        tracker.wait().await;

        assert_eq!(*order.lock(), "ab|cd|ef");
    }

    #[test]
    fn slice_grows_only_with_a_very_long_queue() {
        for (tasks, expected) in [(5_000, SLICE), (5_001, SLICE + SLICE_PER_TASK)] {
            let mut slice = TimeSlice::FIRST;
            slice.left = Duration::ZERO;
            let mut queue = vec![None; tasks];

            assert!(!queue.iter_mut().any(|task| slice.admit(task)));
            assert!(slice.admit(&mut queue[0]));
            assert_eq!(slice.left, expected);
        }
    }
}
