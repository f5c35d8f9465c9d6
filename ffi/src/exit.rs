//! Delays the exit of the process until brokers have confirmed the messages and answers of its
//! clients.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::time::Duration;

use crate::boundary::Wait;
use crate::failure::Failure;
use crate::handle::{Kind, Table};
use crate::threads::ExecutorId;
use crate::{boundary, log, threads};

/// How much longer than its wait the library may delay the exit.
const LOG_TIME_MAX: Duration = Duration::from_secs(1);

/// The clients of this process, including those whose handle a deferred close has freed.
static RUNNING: Table<(), quorate::Client> = Table::new(Kind::Client);
/// Whether a wait has timed out, so that the exit does not wait and warn again.
static HAS_GIVEN_UP: AtomicBool = AtomicBool::new(false);

// Unlike a function given to `atexit`, this runs after all of the program's `atexit` functions and
// static destructors, which may still send messages and close its producers.
#[used]
#[cfg_attr(target_os = "linux", unsafe(link_section = ".fini_array"))]
#[cfg_attr(target_os = "macos", unsafe(link_section = "__DATA,__mod_term_func"))]
static AT_EXIT: extern "C" fn() = wait_at_exit;

extern "C" fn wait_at_exit() {
    threads::note_end_of_program();
    log::forget_warning_fd();
    wait(quorate::Client::EXIT_WAIT_MAX);
}

/// Makes the exit wait for a client, until this value is dropped.
#[derive(Debug)]
pub(crate) struct ExitEntry(usize);

impl ExitEntry {
    pub(crate) fn new(client: &quorate::Client) -> Result<Self, Failure> {
        Ok(Self(RUNNING.insert(client.clone())?.addr()))
    }
}

impl Drop for ExitEntry {
    fn drop(&mut self) {
        // This fails only in a forked child, whose exit ignores the clients of its parent.
        let _ = RUNNING.remove(std::ptr::without_provenance(self.0));
    }
}

/// For bindings whose runtime ends before the process, or ends it with `_exit`: does now what the
/// library does at exit. It waits until the messages and acknowledgements of all clients are
/// confirmed, and logs the rest. It closes nothing. If it times out, the exit does not wait again.
/// Waits at most `timeout_ms`, and never more than 5 s. Call it from any thread; in a callback it
/// does not wait.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_wait_before_exit(timeout_ms: i32) {
    let limit = Wait::new(timeout_ms).map_or(Duration::ZERO, Wait::limit);
    wait(limit.min(quorate::Client::EXIT_WAIT_MAX));
}

fn wait(limit: Duration) {
    if HAS_GIVEN_UP.load(Ordering::Relaxed) || RUNNING.unlocked_objects().next().is_none() {
        return;
    }
    // A callback that calls `exit` has stopped the thread that would do the work.
    let limit = match threads::owner() {
        Some(_) => Duration::ZERO,
        None => limit,
    };

    boundary::guard_status(|| {
        // A signal handler may have called `exit` while this thread holds a producer's lock.
        let (done, ended) = mpsc::sync_channel::<()>(0);
        let waiting = threads::spawn(ExecutorId::new(), move || {
            let _done = done;
            let running = RUNNING.unlocked_objects();
            let clients: Vec<_> = running.map(|client| (*client).clone()).collect();
            if !quorate::Client::wait_before_exit(&clients, limit) {
                HAS_GIVEN_UP.store(true, Ordering::Relaxed);
            }
        });

        // The process ends in any case, so no failure can be returned.
        match waiting {
            Ok(thread) => {
                let waited = ended.recv_timeout(limit + LOG_TIME_MAX);
                if waited == Err(mpsc::RecvTimeoutError::Disconnected) {
                    let _ = thread.join();
                }
            }
            Err(error) => {
                tracing::warn!(%error, "cannot wait for the brokers at exit; messages may be lost");
            }
        }
        Ok(())
    });
}
