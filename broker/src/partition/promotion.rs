//! Records the promotion of a copy in the log of each of its partitions.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use crate::partition::copy::{CopyEntry, TopicCopies};
use crate::partition::handle::Partition;
use crate::partition::registry::Registry;

/// How long a round waits for its entries, and the longest pause while a promotion is not recorded.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest pause between two rounds. Each looks at all partitions, and elections come in
/// bursts.
const PAUSE: Duration = Duration::from_millis(20);

impl Registry {
    /// Adopts the copies of a topology.
    pub(crate) fn set_copies(&self, copies: &Arc<TopicCopies>) {
        let replace = |known: &mut Arc<TopicCopies>| {
            !Arc::ptr_eq(&std::mem::replace(known, Arc::clone(copies)), copies)
        };
        self.copies().send_if_modified(replace);
    }

    /// Never returns.
    pub(super) async fn promote_copies(self) {
        let (mut copies, mut leaderships) = (self.copies().subscribe(), self.leadership_changes());
        loop {
            leaderships.mark_unchanged();
            let known = Arc::clone(&copies.borrow_and_update());
            let any = known.values().any(|copy| copy.promoted);
            let mut due = if any { self.all() } else { Vec::new() };
            due.retain(|partition| {
                let status = partition.copy_status();
                status.follow(known.get(&partition.spec().topic));
                status.is_promoting() && partition.is_ready_leader()
            });
            let promoted = timeout(RETRY_INTERVAL, join_all(due.iter().map(promote))).await;
            let has_failed = !promoted.is_ok_and(|all| all.into_iter().all(|done| done));
            drop(due);
            tokio::select! {
                biased;
                Ok(()) = copies.changed() => {}
                Ok(()) = leaderships.changed(), if any => sleep(PAUSE).await,
                () = sleep(RETRY_INTERVAL), if has_failed => {}
            }
        }
    }
}

async fn promote(partition: &Partition) -> bool {
    let promoted = async { partition.copy(CopyEntry::Promote, None).await?.await };
    let promoted = promoted.await.inspect_err(|error| {
        let partition = partition.spec().label();
        tracing::debug!(partition, %error, "could not record the promotion of a copy; will retry");
    });
    promoted.is_ok()
}
