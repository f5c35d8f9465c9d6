//! Fork safety: lets a child open its own clients, and detects handles inherited from its parent.
//!
//! A child has a copy of every lock, but only the thread that called `fork`. So during a fork, the
//! library's threads pause between two tasks, and no thread changes the tables of handles.
//!
//! Invariant: a child never uses or drops an object of its parent, whose sockets it shares.
#![expect(
    clippy::disallowed_types,
    reason = "unlocking a lock of parking_lot in a child may hand it to a thread of the parent"
)]

use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Once, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard, mpsc};
use std::thread::ThreadId;
use std::time::Duration;

use tokio::runtime::Handle;

/// How long a fork waits for a thread of the library, which may be in a callback that blocks.
const PAUSE_WAIT_MAX: Duration = Duration::from_millis(250);

type Threads = Vec<(ThreadId, Handle)>;

static DEPTH: AtomicUsize = AtomicUsize::new(0);
/// The library's threads in this process. Locked for writing during a fork.
static THREADS: RwLock<Threads> = RwLock::new(Vec::new());

/// The locks that the forking thread holds during the fork.
struct Forking {
    threads: RwLockWriteGuard<'static, Threads>,
    /// Dropping one resumes a paused thread.
    paused: Vec<mpsc::SyncSender<()>>,
}

thread_local! {
    static FORKING: Cell<Option<Forking>> = const { Cell::new(None) };
}

/// Registers a thread of the library. The first call registers the fork handlers.
pub(crate) fn add_thread(id: ThreadId, runtime: Handle) {
    static REGISTERED: Once = Once::new();
    REGISTERED.call_once(|| {
        // SAFETY: the handlers are safe functions, and the library is never unloaded.
        let failed =
            unsafe { libc::pthread_atfork(Some(prepare), Some(in_parent), Some(in_child)) };
        if failed != 0 {
            tracing::warn!(
                "cannot register fork handlers; forked children must not use the library"
            );
        }
    });
    lock_threads().push((id, runtime));
}

/// Unregisters a thread that is about to exit.
pub(crate) fn remove_thread(id: ThreadId) {
    lock_threads().retain(|(known, _)| *known != id);
}

/// How many forks lie between this process and the first one that had a client.
#[inline]
pub(crate) fn depth() -> usize {
    DEPTH.load(Ordering::Relaxed)
}

/// Makes forks wait until the result is dropped. Must not be nested, or held while waiting.
pub(crate) fn postpone() -> RwLockReadGuard<'static, Threads> {
    THREADS.read().unwrap_or_else(PoisonError::into_inner)
}

fn lock_threads() -> RwLockWriteGuard<'static, Threads> {
    THREADS.write().unwrap_or_else(PoisonError::into_inner)
}

/// Blocks a thread of the library between two tasks, until the result is dropped.
fn pause(runtime: &Handle) -> mpsc::SyncSender<()> {
    let (resume, resumed) = mpsc::sync_channel(1);
    let (arrive, arrived) = mpsc::sync_channel::<()>(1);
    runtime.spawn(async move {
        drop(arrive);
        let _resumed = resumed.recv().is_err();
    });
    let _in_time = arrived.recv_timeout(PAUSE_WAIT_MAX) != Err(mpsc::RecvTimeoutError::Timeout);
    resume
}

extern "C" fn prepare() {
    let threads = postpone().clone();
    let own = std::thread::current().id();
    let others = threads.iter().filter(|(id, _)| *id != own);
    let paused = others.map(|(_, runtime)| pause(runtime)).collect();
    let threads = lock_threads();
    FORKING.set(Some(Forking { threads, paused }));
}

extern "C" fn in_parent() {
    drop(FORKING.take());
}

extern "C" fn in_child() {
    DEPTH.fetch_add(1, Ordering::Relaxed);
    if let Some(mut forking) = FORKING.take() {
        std::mem::forget((std::mem::take(&mut *forking.threads), forking.paused));
    }
}
