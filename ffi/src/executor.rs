//! The library's thread: one per client. Other threads wait here for its results.

use std::io;
use std::sync::{Arc, Condvar, PoisonError, mpsc};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::Mutex;
use quorate::{ErrorCode, Outcome};
use tokio::runtime::{Builder, EnterGuard, Handle, Runtime};
use tokio_util::sync::CancellationToken;

use crate::boundary::Wait;
use crate::failure::Failure;
use crate::threads::ExecutorId;
use crate::{fork, threads};

/// How long closing waits for the lookup of a host name, which cannot be cancelled.
const LOOKUP_WAIT_MAX: Duration = Duration::from_secs(1);

/// The thread that serves a client's connections. It ends when this value is dropped.
#[derive(Debug)]
pub(crate) struct Executor {
    handle: Handle,
    stop: CancellationToken,
    thread: Mutex<Option<JoinHandle<()>>>,
    id: ExecutorId,
}

impl Executor {
    pub(crate) fn start() -> Result<Arc<Self>, Failure> {
        let failed = |error: io::Error| {
            let text = format!("cannot start the library's thread: {error}");
            Failure::new(ErrorCode::INTERNAL, text)
        };
        let id = ExecutorId::new();
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let (report, started) = mpsc::sync_channel(1);
        // Built on its own thread: tokio calls `std::thread::current`, which panics in the last
        // destructors of a caller's thread.
        let serve = move || {
            let (runtime, handle) = match build_runtime(id) {
                Ok(runtime) => {
                    let handle = runtime.handle().clone();
                    (Some(runtime), Ok(handle))
                }
                Err(error) => (None, Err(error)),
            };
            if let (Ok(()), Some(runtime)) = (report.send(handle), runtime) {
                runtime.block_on(stopped.cancelled());
                runtime.shutdown_timeout(LOOKUP_WAIT_MAX);
            }
        };
        let thread = threads::spawn(id, serve).map_err(failed)?;
        let handle = started.recv().map_err(io::Error::other).flatten();
        let handle = handle.map_err(failed)?;
        fork::add_thread(id, handle.clone());
        Ok(Arc::new(Self {
            handle,
            stop,
            id,
            thread: Mutex::new(Some(thread)),
        }))
    }

    /// Whether the current thread is the library's own, which must not wait for itself.
    pub(crate) fn is_library_thread(&self) -> bool {
        threads::owner() == Some(self.id)
    }

    /// Refuses a call that waits if it comes from a callback, which runs on the thread of this
    /// client or of another one.
    pub(crate) fn refuse_in_callback(&self) -> Result<(), Failure> {
        if threads::owner().is_some() {
            Err(Failure::would_block(
                "this call may wait, so it must not be called from a callback",
            ))
        } else {
            Ok(())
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
        let limited = limited(wait, closed, work);
        let _runtime = self.enter();
        match wait {
            Wait::Try => poll_once(limited),
            _ => block_on(limited),
        }
    }
}

/// Runs `work` until it is done, `closed` is cancelled or `wait` is over.
pub(crate) async fn limited<T, E: Into<Failure>>(
    wait: Wait,
    closed: &CancellationToken,
    work: impl Future<Output = Result<T, E>>,
) -> Result<T, Failure> {
    tokio::select! {
        biased;
        done = work => done.map_err(E::into),
        () = closed.cancelled() => Err(Failure::closed("handle")),
        failure = timeout(wait) => Err(failure),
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
    let mut context = Context::from_waker(Waker::noop());
    match std::pin::pin!(work).poll(&mut context) {
        Poll::Ready(done) => done,
        Poll::Pending => Err(Failure::would_block("this call would have to wait")),
    }
}

/// The runtime's threads for files and host names inherit the signal mask of its main thread,
/// because the client starts them only from tasks.
fn build_runtime(id: ExecutorId) -> io::Result<Runtime> {
    Builder::new_current_thread()
        .enable_all()
        .thread_name("quorate-io")
        .on_thread_start(move || threads::set_owner(Some(id)))
        .build()
}

/// Polls a future on the current thread until it is ready. tokio's `block_on` needs a thread-local
/// value that may be destroyed before the program's own `thread_local` objects are.
fn block_on<T>(work: impl Future<Output = T>) -> T {
    let sleeper = Arc::new(SleepingCaller::default());
    let waker = Waker::from(Arc::clone(&sleeper));
    let mut work = std::pin::pin!(work);
    loop {
        match work.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(done) => return done,
            Poll::Pending => sleeper.sleep(),
        }
    }
}

/// A thread of the program that waits in a call.
#[derive(Default)]
#[expect(
    clippy::disallowed_types,
    reason = "parking_lot lists waiting threads in a global table, which a forked child would inherit"
)]
struct SleepingCaller {
    is_woken: std::sync::Mutex<bool>,
    woken: Condvar,
}

impl SleepingCaller {
    fn sleep(&self) {
        let is_woken = self.is_woken.lock().unwrap_or_else(PoisonError::into_inner);
        let woken = self.woken.wait_while(is_woken, |is_woken| !*is_woken);
        *woken.unwrap_or_else(PoisonError::into_inner) = false;
    }
}

impl Wake for SleepingCaller {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        *self.is_woken.lock().unwrap_or_else(PoisonError::into_inner) = true;
        self.woken.notify_one();
    }
}

impl Drop for Executor {
    fn drop(&mut self) {
        fork::remove_thread(self.id);
        self.stop.cancel();
        let thread = self.thread.lock().take();
        if let Some(thread) = thread.filter(|_| !self.is_library_thread()) {
            // If the thread panicked, the panic was already reported there.
            let _ = thread.join();
        }
    }
}
