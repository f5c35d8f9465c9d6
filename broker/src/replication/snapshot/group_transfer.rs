//! The snapshot transfer state of one open Raft group, including its incoming transfer.

use std::sync::Arc;

use parking_lot::Mutex;
use quorate_storage::{CheckpointStore, LogIdentity, LogReader, VerifiedSnapshot};
use tokio::sync::{OwnedMutexGuard, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::replication::config::{ElectionWindow, GroupSpec};
use crate::replication::shard::action::Install;
use crate::replication::status::GroupStatus;

/// One open group.
#[derive(Debug)]
pub(in crate::replication) struct GroupTransfer {
    pub(super) spec: GroupSpec,
    pub(super) window: ElectionWindow,
    pub(super) reader: LogReader,
    pub(super) checkpoints: CheckpointStore,
    pub(super) status: watch::Receiver<GroupStatus>,
    /// Cancelled when the group closes.
    pub(super) stop: CancellationToken,
    /// All tasks that use the group's directory for a transfer.
    pub(super) tasks: TaskTracker,
    /// Held by the one task that may change the staged files.
    pub(super) staging_lock: Arc<tokio::sync::Mutex<()>>,
    incoming: Mutex<Incoming>,
}

/// The newest transfer to this replica.
#[derive(Debug, Default)]
struct Incoming {
    current: Option<(Install, CancellationToken)>,
    /// The current transfer has not ended.
    running: bool,
    /// Complete files that the shard has not accepted or discarded yet.
    arrived: Option<(Install, VerifiedSnapshot, StagingGuard)>,
}

/// Exclusive access to the staged files.
pub(super) type StagingGuard = OwnedMutexGuard<()>;

impl GroupTransfer {
    pub(in crate::replication) fn new(
        spec: GroupSpec,
        window: ElectionWindow,
        reader: LogReader,
        checkpoints: CheckpointStore,
        status: watch::Receiver<GroupStatus>,
    ) -> Self {
        Self {
            spec,
            window,
            reader,
            checkpoints,
            status,
            stop: CancellationToken::new(),
            tasks: TaskTracker::new(),
            staging_lock: Arc::default(),
            incoming: Mutex::default(),
        }
    }

    pub(super) const fn identity(&self) -> LogIdentity {
        self.spec.identity()
    }

    /// Begins a transfer and cancels the one before. None if the same transfer is in progress, or
    /// if the group closes.
    pub(super) fn begin(&self, install: &Install) -> Option<CancellationToken> {
        let mut incoming = self.incoming.lock();
        if self.stop.is_cancelled() {
            return None;
        }
        if let Some((current, stop)) = &incoming.current {
            if incoming.running && current == install {
                return None;
            }
            stop.cancel();
        }
        let stop = self.stop.child_token();
        incoming.current = Some((*install, stop.clone()));
        incoming.running = true;
        Some(stop)
    }

    /// Ends a transfer. Complete files are kept until the shard decides about them.
    pub(super) fn end(&self, install: &Install, arrived: Option<(VerifiedSnapshot, StagingGuard)>) {
        let mut incoming = self.incoming.lock();
        if incoming
            .current
            .as_ref()
            .is_some_and(|(current, _)| current == install)
        {
            incoming.running = false;
        }
        if let Some((arrived, guard)) = arrived {
            incoming.arrived = Some((*install, arrived, guard));
        }
    }

    /// Takes the complete files of this transfer.
    pub(super) fn take_arrived(
        &self,
        install: &Install,
    ) -> Option<(VerifiedSnapshot, StagingGuard)> {
        let mut incoming = self.incoming.lock();
        let wanted = incoming.arrived.take_if(|(of, ..)| of == install);
        wanted.map(|(_, arrived, guard)| (arrived, guard))
    }
}
