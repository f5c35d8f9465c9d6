//! The library's thread: one per client. Other threads wait here for its results.

use std::sync::Arc;
use std::thread::{JoinHandle, ThreadId};

use parking_lot::Mutex;
use quorate::{ErrorCode, Outcome};
use tokio::runtime::{Builder, EnterGuard, Handle};
use tokio_util::sync::CancellationToken;

use crate::boundary::Wait;
use crate::failure::Failure;
use crate::fork;

/// The thread that serves a client's connections. It ends when this value is dropped.
#[derive(Debug)]
pub(crate) struct Executor {
    handle: Handle,
    stop: CancellationToken,
    thread: Mutex<Option<JoinHandle<()>>>,
    id: ThreadId,
}

impl Executor {
    pub(crate) fn start() -> Result<Arc<Self>, Failure> {
        let failed = |error: std::io::Error| {
            let text = format!("cannot start the library's thread: {error}");
            Failure::new(ErrorCode::INTERNAL, text)
        };
        let runtime = Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(failed)?;
        let handle = runtime.handle().clone();
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let thread = std::thread::Builder::new()
            .name("quorate".to_owned())
            .spawn(move || runtime.block_on(stopped.cancelled()))
            .map_err(failed)?;
        fork::add_thread(thread.thread().id(), handle.clone());
        Ok(Arc::new(Self {
            handle,
            stop,
            id: thread.thread().id(),
            thread: Mutex::new(Some(thread)),
        }))
    }

    /// Whether the current thread is the library's own, which must not wait for itself.
    pub(crate) fn is_library_thread(&self) -> bool {
        std::thread::current().id() == self.id
    }

    /// Refuses a call that waits if it comes from a callback, which runs on the library's thread.
    pub(crate) fn refuse_in_callback(&self) -> Result<(), Failure> {
        match self.is_library_thread() {
            true => Err(Failure::would_block(
                "this call may wait, so it must not be called from a callback",
            )),
            false => Ok(()),
        }
    }

    /// Allows the current thread to use the library's timers.
    pub(crate) fn enter(&self) -> EnterGuard<'_> {
        self.handle.enter()
    }

    /// Runs `work` on the library's thread.
    pub(crate) fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.handle.spawn(work);
    }

    /// Runs `work` on the current thread until it is done, `closed` is cancelled or `wait` is over.
    /// The library's thread does the I/O meanwhile.
    pub(crate) fn wait<T, E: Into<Failure>>(
        &self,
        wait: Wait,
        closed: &CancellationToken,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<T, Failure> {
        if wait != Wait::Try {
            self.refuse_in_callback()?;
        }
        let limited = async {
            tokio::select! {
                biased;
                done = work => done.map_err(E::into),
                () = closed.cancelled() => Err(Failure::closed("handle")),
                failure = timeout(wait) => Err(failure),
            }
        };
        match self.is_library_thread() {
            // On the library's thread, `work` is polled once; it must not wait.
            true => poll_once(limited),
            false => self.handle.block_on(limited),
        }
    }
}

/// Completes when the wait is over. Callers that have started something replace the outcome
/// `NotApplied` if it may still take effect.
async fn timeout(wait: Wait) -> Failure {
    match wait {
        Wait::Try => Failure::would_block("this call would have to wait"),
        Wait::For(limit) => {
            tokio::time::sleep(limit).await;
            let text = format!("timed out after {limit:?}");
            Failure::new(ErrorCode::WAIT_TIMEOUT, text).with_outcome(Outcome::NotApplied)
        }
        Wait::Forever => std::future::pending().await,
    }
}

/// The result of a future that must be ready at its first poll.
fn poll_once<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let mut context = std::task::Context::from_waker(std::task::Waker::noop());
    match std::pin::pin!(work).poll(&mut context) {
        std::task::Poll::Ready(done) => done,
        std::task::Poll::Pending => Err(Failure::would_block("this call would have to wait")),
    }
}

impl Drop for Executor {
    fn drop(&mut self) {
        fork::remove_thread(self.id);
        self.stop.cancel();
        let thread = self.thread.lock().take();
        if let Some(thread) = thread.filter(|_| !self.is_library_thread()) {
            // If the thread panicked, the panic was already reported there.
            let _ended = thread.join().is_ok();
        }
    }
}
