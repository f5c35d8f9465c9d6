//! Timers of the client's runtime. Code that may run on a caller's task uses them, so that any thread and any executor can await
//! the futures of a client.

use std::future::poll_fn;
use std::pin::Pin;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::time::{Sleep, Timeout};

/// The functions of `tokio::time`, for threads outside the runtime too.
pub(crate) trait Timers {
    fn sleep(&self, time: Duration) -> Sleep;

    fn timeout<F: IntoFuture>(&self, limit: Duration, future: F) -> Timeout<F::IntoFuture>;

    /// Awaits a future that makes timers of its own.
    fn within<F: Future>(&self, future: Pin<&mut F>) -> impl Future<Output = F::Output>;
}

impl Timers for Handle {
    fn sleep(&self, time: Duration) -> Sleep {
        let _runtime = self.enter();
        tokio::time::sleep(time)
    }

    fn timeout<F: IntoFuture>(&self, limit: Duration, future: F) -> Timeout<F::IntoFuture> {
        let _runtime = self.enter();
        tokio::time::timeout(limit, future)
    }

    fn within<F: Future>(&self, mut future: Pin<&mut F>) -> impl Future<Output = F::Output> {
        poll_fn(move |cx| {
            let _runtime = self.enter();
            future.as_mut().poll(cx)
        })
    }
}
