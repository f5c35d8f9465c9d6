//! Checks at the start that the system allows the threads of a broker.
//!
//! Most of them start when there is work. Without the check, those of the disk could take all that
//! are allowed, and tokio panics if it then gets none for a name lookup.

use std::{io, thread};

use parking_lot::RwLock;
use quorate_broker::config::Config;

use crate::failure::Failure;

/// Beside `node.threads`: 21 for the disk, the log, the audit log, the gateway, and one in each of
/// two runtimes for blocking calls.
const OTHER_THREADS: usize = 26;

/// Starts as many threads as the broker needs, and ends them. Only an attempt covers all limits:
/// those of the user, of control groups and of the address space.
pub(super) fn check(config: &Config) -> Result<(), Failure> {
    let needed = config.node.threads + OTHER_THREADS;
    let gate = RwLock::new(());
    let started: io::Result<()> = thread::scope(|scope| {
        let _closed = gate.write();
        let start = |_| thread::Builder::new().spawn_scoped(scope, || drop(gate.read()));
        (1..needed)
            .map(start)
            .try_for_each(|thread| thread.map(drop))
    });
    started.map_err(|error| {
        Failure::system(
            format_args!("cannot start the {needed} threads of a broker"),
            &error,
        )
        .with_help("raise TasksMax in systemd, --pids-limit in Docker, or `ulimit -u`")
    })
}
