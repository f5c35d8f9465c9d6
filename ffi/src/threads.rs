//! Starts the library's threads, and tells them from those of the program.
//!
//! Invariant: from its first instruction on, a thread of the library blocks every signal that can
//! be sent to the process. Threads that it starts inherit that.

use std::cell::Cell;
use std::io;
use std::mem::MaybeUninit;
use std::num::NonZeroU64;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{Builder, JoinHandle};

/// Signals that a thread's own instruction causes. If they were blocked, the kernel would end the
/// process without calling the program's crash handler.
const FAULTS: [libc::c_int; 6] = [
    libc::SIGBUS,
    libc::SIGFPE,
    libc::SIGILL,
    libc::SIGSEGV,
    libc::SIGSYS,
    libc::SIGTRAP,
];

/// Identifies the threads of one client or spool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ExecutorId(NonZeroU64);

impl ExecutorId {
    pub(crate) fn new() -> Self {
        static ISSUED: AtomicU64 = AtomicU64::new(0);
        Self(NonZeroU64::MIN.saturating_add(ISSUED.fetch_add(1, Ordering::Relaxed)))
    }
}

thread_local! {
    /// Has no destructor, so unlike `std::thread::current` it works until the thread is gone.
    static OWNER: Cell<Option<ExecutorId>> = const { Cell::new(None) };
}

/// The executor that the current thread belongs to. `None` on a thread of the program.
pub(crate) fn owner() -> Option<ExecutorId> {
    OWNER.get()
}

pub(crate) fn set_owner(owner: Option<ExecutorId>) {
    OWNER.set(owner);
}

static HAS_PROGRAM_ENDED: AtomicBool = AtomicBool::new(false);

pub(crate) fn note_end_of_program() {
    HAS_PROGRAM_ENDED.store(true, Ordering::Release);
}

/// Whether the program's objects are destroyed, so that none of its functions may be called.
pub(crate) fn has_program_ended() -> bool {
    HAS_PROGRAM_ENDED.load(Ordering::Acquire)
}

/// Starts the thread of an executor.
pub(crate) fn spawn(
    owner: ExecutorId,
    work: impl FnOnce() + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    let _blocked = BlockedSignals::new();
    builder().spawn(move || {
        set_owner(Some(owner));
        work();
    })
}

/// Whether the current thread's thread-local values were destroyed. That happens before `atexit`
/// functions and the destructors of static objects and of `pthread` keys run, and tokio panics
/// without them.
#[inline]
pub(crate) fn is_exiting() -> bool {
    tokio::runtime::Handle::try_current().is_err_and(|error| error.is_thread_local_destroyed())
}

/// The body of a call, which borrows its arguments from the calling thread.
struct BorrowedWork<'a>(&'a mut dyn FnMut());

// SAFETY: the calling thread waits while the other one runs the body, so they never use a value at
// the same time. Neither the arguments nor the results of a call are bound to a thread.
unsafe impl Send for BorrowedWork<'_> {}

impl BorrowedWork<'_> {
    fn run(self) {
        (self.0)();
    }
}

/// Runs `work` on a new thread in place of the current one, and waits for it.
#[cold]
pub(crate) fn run_on_new_thread(work: &mut dyn FnMut()) -> io::Result<()> {
    // A callback that calls `exit` still must not wait for its own thread.
    let (work, owner) = (BorrowedWork(work), owner());
    let run = move || {
        set_owner(owner);
        work.run();
    };
    let blocked = BlockedSignals::new();
    // SAFETY: the thread is joined below, before the borrow ends.
    let thread = unsafe { builder().spawn_unchecked(run) }?;
    drop(blocked);
    let ended = thread.join();
    ended.map_err(|_| io::Error::other("the thread panicked"))
}

fn builder() -> Builder {
    Builder::new().name("quorate".to_owned())
}

/// Blocks signals in the current thread until it is dropped. Holds the mask from before.
struct BlockedSignals(MaybeUninit<libc::sigset_t>);

impl BlockedSignals {
    fn new() -> Self {
        let (mut all, mut before) = (MaybeUninit::zeroed(), MaybeUninit::zeroed());
        // SAFETY: the pointer is valid for writes of a set.
        unsafe { libc::sigfillset(all.as_mut_ptr()) };
        for fault in FAULTS {
            // SAFETY: the set is initialized.
            unsafe { libc::sigdelset(all.as_mut_ptr(), fault) };
        }
        // SAFETY: the first set is initialized, and the second is valid for writes.
        let failed =
            unsafe { libc::pthread_sigmask(libc::SIG_BLOCK, all.as_ptr(), before.as_mut_ptr()) };
        assert_eq!(failed, 0, "SIG_BLOCK is a valid operation");
        Self(before)
    }
}

impl Drop for BlockedSignals {
    fn drop(&mut self) {
        let before = self.0.as_ptr();
        // SAFETY: `new` has initialized the set.
        unsafe { libc::pthread_sigmask(libc::SIG_SETMASK, before, std::ptr::null_mut()) };
    }
}
