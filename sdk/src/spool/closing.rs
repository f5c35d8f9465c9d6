//! Lets a program open a spool again right after it has dropped it, although a client thread
//! releases the lock only later.

use std::path::Path;
use std::process;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio_util::sync::{CancellationToken, DropGuard};

static SPOOLS: Mutex<Vec<LockedSpool>> = Mutex::new(Vec::new());

struct LockedSpool {
    /// A forked child must not wait for the threads of its parent.
    process: u32,
    path: Arc<Path>,
    closing: CancellationToken,
    unlocked: CancellationToken,
}

/// Lists a spool until the result is dropped, which must follow the release of its lock.
pub(super) fn register(path: Arc<Path>, closing: CancellationToken) -> DropGuard {
    let process = process::id();
    let unlocked = CancellationToken::new();
    let guard = unlocked.clone().drop_guard();

    let mut spools = SPOOLS.lock();
    spools.retain(|spool| spool.process == process && !spool.unlocked.is_cancelled());
    spools.push(LockedSpool {
        process,
        path,
        closing,
        unlocked,
    });
    guard
}

/// Waits if the last spool of this process with this path is closing. Cancel-safe.
pub(super) async fn wait_for(path: &Path) {
    let process = process::id();
    let unlocked = SPOOLS
        .lock()
        .iter()
        .rfind(|spool| spool.process == process && *spool.path == *path)
        .filter(|spool| spool.closing.is_cancelled())
        .map(|spool| spool.unlocked.clone());

    if let Some(unlocked) = unlocked {
        unlocked.cancelled().await;
    }
}
