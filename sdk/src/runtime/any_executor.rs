//! Lets a future of tokio finish in another executor's `block_on` inside a tokio task.
//!
//! tokio's channels, locks, timers and `select!` use up a budget of the current task. Without
//! budget they are pending, and leave the wake-up to tokio's scheduler, which such a `block_on`
//! has blocked. So each of them that a caller awaits is inside [`on_any_executor`]. The client's
//! timers and timeouts include it.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};

use pin_project_lite::pin_project;
use tokio::task::coop;

/// Yields when the task's budget is used up, as `work` itself does. If the next poll has no new
/// budget, `work` continues without one.
pub(crate) fn on_any_executor<F: Future>(work: F) -> OnAnyExecutor<F> {
    OnAnyExecutor {
        work,
        has_yielded: false,
    }
}

pin_project! {
    /// The future of [`on_any_executor`].
    #[derive(Debug)]
    pub(crate) struct OnAnyExecutor<F> {
        #[pin]
        work: F,
        has_yielded: bool,
    }
}

impl<F: Future> Future for OnAnyExecutor<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let mut this = self.project();
        if *this.has_yielded && !coop::has_budget_remaining() {
            let mut polled = Poll::Pending;
            without_budget(cx, &mut |cx| polled = this.work.as_mut().poll(cx));
            return polled;
        }

        let polled = this.work.poll(cx);
        *this.has_yielded = polled.is_pending() && !coop::has_budget_remaining();
        if *this.has_yielded {
            cx.waker().wake_by_ref();
        }
        polled
    }
}

/// Whether the caller is such a `block_on`, where a task that it spawns might never run. Only
/// there does a budget stay used up after a yield. Call it outside [`on_any_executor`].
pub(crate) async fn is_scheduler_blocked() -> bool {
    // tokio's budget is 128. An unconstrained task has none to use up.
    const BUDGET_MAX: usize = 1_024;
    // Combinators such as `FuturesUnordered` poll again a few times before the task yields.
    const YIELDS_MAX: usize = 64;

    for _ in (0..BUDGET_MAX).take_while(|_| coop::has_budget_remaining()) {
        coop::consume_budget().await;
    }

    let mut yields = 0..YIELDS_MAX;
    poll_fn(|cx| {
        let has_budget = coop::has_budget_remaining();
        if has_budget || yields.next().is_none() {
            return Poll::Ready(!has_budget);
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await
}

/// Not generic, so that tokio's part is compiled once, and not for each call of the client.
#[cold]
fn without_budget(cx: &mut Context<'_>, poll: &mut dyn FnMut(&mut Context<'_>)) {
    let once = poll_fn(|cx| {
        poll(cx);
        Poll::Ready(())
    });
    let polled = pin!(coop::unconstrained(once)).poll(cx);
    assert!(polled.is_ready(), "`once` is ready at its first poll");
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt;
    use futures_util::stream::FuturesUnordered;

    use super::*;

    #[tokio::test]
    async fn ordinary_task_does_not_count_as_blocked() {
        let mut combined = FuturesUnordered::from_iter([(); 3].map(|()| is_scheduler_blocked()));

        assert!(!is_scheduler_blocked().await);
        assert!(!coop::unconstrained(is_scheduler_blocked()).await);
        while let Some(is_blocked) = combined.next().await {
            assert!(!is_blocked);
        }
    }

    #[tokio::test]
    async fn loop_of_ready_calls_lets_other_tasks_run() {
        let other = tokio::spawn(async {});

        for _ in 0..100_000 {
            on_any_executor(coop::consume_budget()).await;
        }

        assert!(other.is_finished());
    }
}
