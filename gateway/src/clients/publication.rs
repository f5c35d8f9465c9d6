//! A publish that outlives its caller once a producer has accepted its first message.
//!
//! So a request publishes all its messages or none, and its memory stays counted for as long as the
//! producer has them.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use tokio::runtime::Handle;

use crate::tasks::GatewayTasks;

/// Runs in the task of its caller, and gets a task of its own only when that drops it.
pub(crate) struct Publication<T: Send + 'static> {
    work: Option<Pin<Box<dyn Future<Output = T> + Send>>>,
    is_accepted: Arc<AtomicBool>,
    tasks: GatewayTasks,
}

impl<T: Send + 'static> Publication<T> {
    pub(crate) fn new(
        tasks: GatewayTasks,
        is_accepted: Arc<AtomicBool>,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Self {
        Self {
            work: Some(Box::pin(work)),
            is_accepted,
            tasks,
        }
    }
}

impl<T: Send + 'static> Future for Publication<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        // Taken, so that work which has panicked is not continued.
        let Some(mut work) = self.work.take() else {
            unreachable!("a publication is not polled after its outcome");
        };
        let polled = work.as_mut().poll(cx);
        self.work = polled.is_pending().then_some(work);
        polled
    }
}

impl<T: Send + 'static> Drop for Publication<T> {
    fn drop(&mut self) {
        // Without a runtime, the producer has ended too.
        if let Some(work) = self.work.take()
            && self.is_accepted.load(Ordering::Relaxed)
            && Handle::try_current().is_ok()
        {
            self.tasks.start_transient("HTTP publish", work);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn abandoned_publish_continues_only_if_accepted() {
        for is_accepted in [false, true] {
            let (done, outcome) = tokio::sync::oneshot::channel();
            let work = async { done.send(()) };
            drop(Publication::new(
                GatewayTasks::new(|_, _| {}),
                Arc::new(is_accepted.into()),
                work,
            ));
            assert_eq!(outcome.await.is_ok(), is_accepted);
        }
    }
}
