//! The state of a replica after recovery from disk.

use quorate_protocol::{GroupId, LogIndex, Offset};
use quorate_storage::{CheckpointStore, HardState, LogIdentity, LogReader, LogWriter};

use crate::replication::log_end::LogEnd;
use crate::replication::membership::Membership;
use crate::replication::store::Store;

/// A replica as its disk held it, with its state machine restored.
#[derive(Debug)]
pub struct Recovered<M> {
    pub(super) identity: LogIdentity,
    pub(super) store: Store,
    pub(super) machine: M,
    pub(super) membership: Membership,
    /// The end of the replayed part of the log.
    pub(super) applied: LogEnd,
    pub(super) log_start: Offset,
    /// The newest checkpoint on disk.
    pub(super) checkpoint: LogIndex,
    /// Segments up to here can be removed.
    pub(super) trim: Option<LogIndex>,
    /// The hard state in the state log.
    pub(super) saved: HardState,
    /// The end of the log may be missing, with acknowledged entries.
    pub(super) may_have_lost: bool,
}

/// The open files of one replica.
#[derive(Debug)]
pub struct ReplicaFiles {
    /// The only writer.
    pub writer: LogWriter,
    /// A reader, which can be cloned.
    pub reader: LogReader,
    /// The checkpoints.
    pub checkpoints: CheckpointStore,
}

impl<M> Recovered<M> {
    /// The group.
    pub const fn group(&self) -> GroupId {
        self.identity.group
    }

    /// The last replayed entry.
    pub const fn applied(&self) -> LogIndex {
        self.applied.index
    }
}
