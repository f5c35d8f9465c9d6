//! Checks at the start that the system allows the threads of a broker.
//!
//! Most of them start when there is work. Without the check, those of the disk could take all that
//! are allowed, and tokio panics if it then gets none for a name lookup.

use std::{io, thread};

use parking_lot::RwLock;

use crate::failure::Failure;
use crate::process::cores;

/// The main thread, 21 for the disk, the log, the audit log, the gateway, and one in each of two
/// runtimes for blocking calls.
const THREADS_MIN: usize = 27;
/// What the pools leave for further blocking calls, and for the check before a restart.
const SPARE_THREADS: usize = 8;
const HELP: &str = "raise TasksMax in systemd, --pids-limit in Docker, or `ulimit -u`";

/// The value of `node.threads` to run with: `wanted`, or 1 if the system allows no pools.
pub(super) fn allowed(wanted: usize) -> Result<usize, Failure> {
    allowed_by(wanted, try_threads)
}

/// The system has refused a thread.
struct ThreadShortage {
    running: usize,
    error: io::Error,
}

fn allowed_by(
    wanted: usize,
    try_threads: impl FnOnce(usize) -> Result<(), ThreadShortage>,
) -> Result<usize, Failure> {
    match try_threads(needed(wanted)) {
        Ok(()) => Ok(wanted),
        Err(shortage) if shortage.running >= THREADS_MIN => Ok(1),
        Err(shortage) => {
            let what = format!("cannot start the {THREADS_MIN} threads of a broker");
            Err(Failure::system(&what, &shortage.error).with_help(HELP))
        }
    }
}

/// Logs that the broker runs without the pools of `wanted` threads.
pub(super) fn warn_of_one_thread(wanted: usize) {
    tracing::warn!(
        needed = needed(wanted),
        "the system allows too few threads, so node.threads is 1 instead of {wanted}; {HELP}"
    );
}

/// All threads of a broker with this value of `node.threads`.
fn needed(node_threads: usize) -> usize {
    if node_threads == 1 {
        return THREADS_MIN;
    }

    let quic = 2 * (node_threads - 1);
    THREADS_MIN + quic + cores::gateway_threads(node_threads) + SPARE_THREADS
}

/// Starts threads until the process has `count`, and ends them. Only an attempt covers all limits:
/// those of the user, of control groups and of the address space.
fn try_threads(count: usize) -> Result<(), ThreadShortage> {
    let gate = RwLock::new(());
    thread::scope(|scope| {
        let closed = gate.write();
        let mut threads = Vec::new();
        let started = (1..count).try_for_each(|running| {
            let thread = thread::Builder::new().spawn_scoped(scope, || drop(gate.read()));
            threads.push(thread.map_err(|error| ThreadShortage { running, error })?);
            Ok(())
        });

        // The scope alone would return while the threads still count against the limit.
        drop(closed);
        for thread in threads {
            assert!(thread.join().is_ok(), "waiting for a lock cannot panic");
        }
        started
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allowed_within(limit: usize, wanted: usize) -> Option<usize> {
        let shortage = ThreadShortage {
            running: limit,
            error: io::ErrorKind::WouldBlock.into(),
        };
        allowed_by(wanted, |count| {
            (count <= limit).then_some(()).ok_or(shortage)
        })
        .ok()
    }

    #[test]
    fn broker_falls_back_to_one_thread_before_it_fails() {
        assert_eq!(allowed_within(53, 8), Some(8));
        assert_eq!(allowed_within(52, 8), Some(1));

        for wanted in [1, 8] {
            assert_eq!(allowed_within(27, wanted), Some(1));
            assert_eq!(allowed_within(26, wanted), None);
        }
    }
}
