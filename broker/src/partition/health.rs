//! Whether a replica can read its log, and what its readers are told if it cannot.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use quorate_storage::{ReadError, Storage};
use tokio::sync::watch;

use crate::metrics::Counter;
use crate::partition::progress::Progress;
use crate::replication::unreadable::report_read_error;

/// How long a reader still waits on a stalled disk. It may need no part of the disk that hangs.
const STALLED_WAIT_MAX: Duration = Duration::from_secs(1);

/// What a stalled disk does not complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DiskStall {
    pub(crate) reads: bool,
    /// Without flushes, the replicas of this broker cannot vote.
    pub(crate) flushes: bool,
}

/// The health of one replica and of its disk.
#[derive(Debug)]
pub(crate) struct ReplicaHealth {
    label: String,
    /// Counts replicas whose stored records are damaged.
    damages: Counter,
    progress: Arc<Progress>,
    storage: Arc<dyn Storage>,
    stall: watch::Receiver<Option<DiskStall>>,
    is_replicated: AtomicBool,
    /// Whether the scrubber has read all of this replica for a move, since it was opened.
    is_checked: AtomicBool,
    /// The term in which no other replica could take over from this one; zero if there is none.
    irreplaceable_in: AtomicU64,
}

impl ReplicaHealth {
    pub(crate) const fn new(
        label: String,
        damages: Counter,
        progress: Arc<Progress>,
        storage: Arc<dyn Storage>,
        stall: watch::Receiver<Option<DiskStall>>,
    ) -> Self {
        Self {
            label,
            damages,
            progress,
            storage,
            stall,
            is_replicated: AtomicBool::new(false),
            is_checked: AtomicBool::new(false),
            irreplaceable_in: AtomicU64::new(0),
        }
    }

    /// Reports that stored records are damaged, so that this replica is rebuilt from its peers.
    pub(crate) fn note_damage(&self, why: String) {
        if self.progress.note_damage(why.clone()) {
            self.damages.increment();
            let partition = &self.label;
            tracing::error!(partition, why, "a replica's stored records are damaged");
        }
    }

    /// Passes the error of any read of the log on to the repair. Returns whether it means damage.
    pub(crate) fn note_read_error(&self, error: &ReadError) -> bool {
        let is_damage = report_read_error(&*self.storage, error);
        if is_damage {
            self.note_damage(error.to_string());
        }
        is_damage
    }

    /// Whether the replica is not known to be damaged, and its disk responds.
    pub(crate) fn is_good(&self) -> bool {
        self.progress.damage().is_none() && self.stall.borrow().is_none()
    }

    pub(super) fn set_checked(&self) {
        self.is_checked.store(true, Ordering::Relaxed);
    }

    /// Whether the check is still to be made. A damaged replica needs none.
    pub(super) fn needs_check(&self) -> bool {
        !self.is_checked.load(Ordering::Relaxed) && self.progress.damage().is_none()
    }

    pub(crate) fn are_reads_stalled(&self) -> bool {
        self.stall.borrow().is_some_and(|stall| stall.reads)
    }

    /// Waits for work that may need the disk; `None` if the disk is stalled. Cancel safe.
    pub(crate) async fn unless_stalled<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let stalled = async {
            let is_watched = self.stall.clone().wait_for(Option::is_some).await.is_ok();
            if is_watched {
                tokio::time::sleep(STALLED_WAIT_MAX).await
            } else {
                std::future::pending().await
            }
        };
        tokio::select! {
            biased;
            done = work => Some(done),
            () = stalled => None,
        }
    }

    pub(crate) fn set_replicated(&self, is_replicated: bool) {
        self.is_replicated.store(is_replicated, Ordering::Relaxed);
    }

    /// Records whether another replica can take over the leadership, which this one should give up.
    pub(crate) fn set_has_successor(&self, has_successor: bool) {
        let term = if has_successor || self.is_good() {
            0
        } else {
            self.progress.current_leadership().term.get()
        };
        self.irreplaceable_in.store(term, Ordering::Relaxed);
    }

    /// Whether a reader that this replica cannot serve will soon find one that can.
    pub(crate) fn can_redirect(&self) -> bool {
        let now = self.progress.current_leadership();
        let stays = now.ready && now.term.get() == self.irreplaceable_in.load(Ordering::Relaxed);
        self.is_replicated.load(Ordering::Relaxed) && !stays
    }
}
