//! The inputs of a shard: requests, completions of its actions, and events from other replicas.

use std::fmt;

use quorate_protocol::{GroupId, LogIndex, Offset, PeerMessage, ReplicaId};
use quorate_storage::Entry;
use tokio::sync::{oneshot, watch};

use crate::replication::config::ElectionWindow;
use crate::replication::machine::StateMachine;
use crate::replication::membership::Change;
use crate::replication::recovered::Recovered;
use crate::replication::shard::action::{Epoch, Install, ReadyNumber};
use crate::replication::shard::halt::Halt;
use crate::replication::status::{GroupStatus, Inspection};
use crate::replication::ticket::Responder;

/// One input of a shard.
#[derive(Debug)]
pub enum Input<M: StateMachine> {
    /// One step of the engine's clock.
    Tick,
    /// A request of this broker.
    Request(GroupRequest<M>),
    /// The outcome of an [`Action`](super::action::Action).
    Completion(Completion),
    /// A message of another replica, or the loss of messages to one.
    Peer(PeerEvent),
}

/// A request of this broker.
pub enum GroupRequest<M: StateMachine> {
    /// Add a recovered replica to the shard.
    Open(Box<ReplicaSetup<M>>),
    /// Drop a group's replica.
    Close(GroupId),
    /// Append to the log, if this replica leads.
    Propose {
        /// The group.
        group: GroupId,
        /// The proposal.
        proposal: M::Proposal,
        /// Receives the outcome.
        responder: Responder<M::Reply>,
    },
    /// Change the members. An empty list of changes leaves the joint state.
    Change {
        /// The group.
        group: GroupId,
        /// Two or more form one joint change.
        changes: Vec<Change>,
        /// Settled when the change is applied here.
        responder: Responder<()>,
    },
    /// Transfer the leadership.
    Transfer {
        /// The group.
        group: GroupId,
        /// The next leader.
        to: ReplicaId,
    },
    /// Start an election now.
    Campaign(GroupId),
    /// Remove the segments that end below an offset. The start of the log stays. `resume` also uses
    /// this variant.
    Discard {
        /// The group.
        group: GroupId,
        /// The offset.
        below: Offset,
    },
    /// Wait until everything that is committed now is applied here, if this replica still leads.
    Read {
        /// The group.
        group: GroupId,
        /// Settled once it is applied.
        responder: Responder<()>,
    },
    /// Report the state of one group; none if it is not open here.
    Inspect {
        /// The group.
        group: GroupId,
        /// Receives the state.
        reply: oneshot::Sender<Option<Inspection>>,
    },
    /// Report the state of all groups that are led here.
    InspectLed(oneshot::Sender<Vec<(GroupId, Inspection)>>),
}

/// Marks a `Discard` as a request to resume: no segment ends below this offset. [`GroupRequest`]
/// was released as an exhaustive enum, so a further variant would break programs.
pub(super) const RESUME_MARK: Offset = Offset::ZERO;

impl<M: StateMachine> GroupRequest<M> {
    /// A request to resume the work for which a group's state machine was not ready.
    pub(in crate::replication) const fn resume(group: GroupId) -> Self {
        Self::Discard {
            group,
            below: RESUME_MARK,
        }
    }
}

/// The outcome of an action.
#[derive(Debug)]
pub enum Completion {
    /// A [`WriteJob`](super::action::WriteJob) and all before it are durable.
    Persisted {
        /// The job's group.
        group: GroupId,
        /// The job's epoch.
        epoch: Epoch,
        /// The job's number.
        number: ReadyNumber,
    },
    /// The disk is too full for a [`WriteJob`](super::action::WriteJob), which stays queued and is
    /// retried.
    DiskFull {
        /// The job's group.
        group: GroupId,
        /// The job's epoch.
        epoch: Epoch,
    },
    /// A [`FetchJob`](super::action::FetchJob) has completed.
    Fetched {
        /// The job's group.
        group: GroupId,
        /// The job's epoch.
        epoch: Epoch,
        /// The job's first index.
        from: LogIndex,
        /// Contiguous entries from there; empty if they were removed meanwhile.
        entries: Result<Vec<Entry>, Halt>,
    },
    /// The checkpoint of a [`CheckpointJob`](super::action::CheckpointJob) is durable.
    Checkpointed {
        /// The job's group.
        group: GroupId,
        /// The job's epoch.
        epoch: Epoch,
        /// The checkpoint's index.
        index: LogIndex,
    },
    /// The transfer for an [`Action::Install`](super::action::Action::Install) has ended.
    Staged {
        /// The snapshot that was requested.
        install: Install,
        /// All files are here and verified.
        staged: bool,
    },
    /// An [`Action::Swap`](super::action::Action::Swap) has ended. If the replica could be opened,
    /// its [`GroupRequest::Open`] came before.
    Swapped {
        /// The snapshot that was requested.
        install: Install,
        /// The staged files are the replica's now.
        finished: bool,
    },
    /// A replica's files do not match its state, or it could not be opened after a swap.
    Broken {
        /// The group.
        group: GroupId,
        /// Why.
        halt: Halt,
    },
}

/// A message of another replica, or the loss of messages to one.
#[derive(Debug)]
pub enum PeerEvent {
    /// A message arrived.
    Message(PeerMessage),
    /// Messages to a replica were lost.
    Unreachable {
        /// The group.
        group: GroupId,
        /// The replica.
        peer: ReplicaId,
    },
    /// Messages to these replicas may be lost, offers of snapshots among them.
    Lost(Vec<(GroupId, ReplicaId)>),
    /// A snapshot transfer to a replica has ended. The engine sends nothing else to the replica
    /// until then.
    SnapshotReport {
        /// The group.
        group: GroupId,
        /// The replica.
        peer: ReplicaId,
        /// The replica has the snapshot, or newer entries.
        finished: bool,
    },
}

/// A recovered replica, ready to be added to the shard.
pub struct ReplicaSetup<M> {
    /// The state that recovery found on disk.
    pub recovered: Recovered<M>,
    /// The replica's election window.
    pub window: ElectionWindow,
    /// The channel on which the replica publishes its status.
    pub status: watch::Sender<GroupStatus>,
}

impl<M> fmt::Debug for ReplicaSetup<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReplicaSetup")
            .field("window", &self.window)
            .finish_non_exhaustive()
    }
}

impl<M: StateMachine> fmt::Debug for GroupRequest<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, group) = match self {
            Self::Open(setup) => ("Open", setup.recovered.group()),
            Self::Close(group) => ("Close", *group),
            Self::Propose { group, .. } => ("Propose", *group),
            Self::Change { group, .. } => ("Change", *group),
            Self::Transfer { group, .. } => ("Transfer", *group),
            Self::Campaign(group) => ("Campaign", *group),
            Self::Discard { group, .. } => ("Discard", *group),
            Self::Read { group, .. } => ("Read", *group),
            Self::Inspect { group, .. } => ("Inspect", *group),
            Self::InspectLed(_) => return f.write_str("InspectLed"),
        };
        f.debug_tuple(name).field(&group).finish()
    }
}
