//! Timers of the client's runtime. Code that may run on a caller's task uses them, so that any
//! thread and any executor can await the futures of a client, also after that runtime has ended.

use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use pin_project_lite::pin_project;
use tokio::runtime::Handle;
use tokio::task::coop;
use tokio_util::task::AbortOnDropHandle;

use crate::runtime::any_executor::{OnAnyExecutor, on_any_executor};
use crate::runtime::client_runtime::ClientRuntime;

/// The functions of `tokio::time`, for threads outside the runtime too.
pub(crate) trait Timers {
    fn sleep(&self, time: Duration) -> Sleep;

    fn timeout<F: IntoFuture>(
        &self,
        limit: Duration,
        future: F,
    ) -> OnAnyExecutor<Timeout<F::IntoFuture>> {
        on_any_executor(Timeout {
            work: future.into_future(),
            timer: self.sleep(limit),
        })
    }
}

impl Timers for ClientRuntime {
    fn sleep(&self, time: Duration) -> Sleep {
        let _runtime = self.handle().enter();
        on_any_executor(RuntimeTimer {
            timer: tokio::time::sleep(time),
            runtime: self.clone(),
            remote: RemoteSleep::NotStarted,
        })
    }
}

/// Ready after a time, or when the runtime has ended.
pub(crate) type Sleep = OnAnyExecutor<RuntimeTimer>;

pin_project! {
    /// The timer of a [`Sleep`].
    #[derive(Debug)]
    pub(crate) struct RuntimeTimer {
        #[pin]
        timer: tokio::time::Sleep,
        runtime: ClientRuntime,
        remote: RemoteSleep,
    }
}

/// A task that sleeps for a caller outside a runtime of the program. tokio panics if a timer is
/// polled after its runtime has ended, and only code inside that runtime knows that it has not.
#[derive(Debug)]
enum RemoteSleep {
    NotStarted,
    Running(AbortOnDropHandle<()>),
    Over,
}

impl Future for RuntimeTimer {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = self.project();
        loop {
            match this.remote {
                RemoteSleep::NotStarted if is_running(this.runtime) => return this.timer.poll(cx),
                RemoteSleep::NotStarted => {
                    let deadline = this.timer.deadline();
                    let sleeping = async move { tokio::time::sleep_until(deadline).await };
                    let task = AbortOnDropHandle::new(this.runtime.handle().spawn(sleeping));
                    *this.remote = RemoteSleep::Running(task);
                }
                RemoteSleep::Running(task) => {
                    let has_runtime_ended = ready!(Pin::new(task).poll(cx)).is_err();
                    *this.remote = RemoteSleep::Over;
                    if has_runtime_ended {
                        // Yields once, so that a loop that sleeps cannot keep its caller from
                        // seeing the end.
                        cx.waker().wake_by_ref();
                        return Poll::Pending;
                    }
                }
                RemoteSleep::Over => return Poll::Ready(()),
            }
        }
    }
}

fn is_running(runtime: &ClientRuntime) -> bool {
    runtime.is_client_thread()
        || Handle::try_current().is_ok_and(|current| current.id() == runtime.handle().id())
}

/// The time of a [`Timeout`] is over.
#[derive(Debug)]
pub(crate) struct TimedOut;

pin_project! {
    /// A future with a time limit.
    pub(crate) struct Timeout<F> {
        #[pin]
        work: F,
        #[pin]
        timer: Sleep,
    }
}

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, TimedOut>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        let had_budget = coop::has_budget_remaining();
        if let Poll::Ready(done) = this.work.poll(cx) {
            return Poll::Ready(Ok(done));
        }
        let over = if had_budget {
            // Work that uses up the task's budget in every poll must still time out.
            pin!(coop::unconstrained(this.timer)).poll(cx)
        } else {
            this.timer.poll(cx)
        };
        over.map(|()| Err(TimedOut))
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::runtime::{Builder, Runtime};

    use super::*;

    fn runtime() -> Runtime {
        Builder::new_current_thread().enable_time().build().unwrap()
    }

    #[test]
    fn timers_are_over_when_their_runtime_has_ended() {
        let (own, other) = (runtime(), runtime());
        let handle = ClientRuntime::of_program(own.handle().clone());
        let mut waiting = Box::pin(handle.sleep(Duration::MAX));
        let polled = own.block_on(handle.timeout(Duration::ZERO, &mut waiting));
        assert!(polled.is_err());
        drop(own);
        other.block_on(waiting);
        let endless = handle.timeout(Duration::MAX, pending::<()>());
        assert!(other.block_on(endless).is_err());
    }

    #[tokio::test]
    async fn work_that_uses_up_its_budget_times_out() {
        let busy = async {
            loop {
                coop::consume_budget().await;
            }
        };
        let limit = Duration::from_millis(1);
        let ended: Result<(), _> = ClientRuntime::current().unwrap().timeout(limit, busy).await;
        assert!(ended.is_err());
    }
}
