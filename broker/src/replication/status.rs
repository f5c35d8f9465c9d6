//! The status that a replica publishes continuously, and the details that it reports on request.

use quorate_protocol::{LogIndex, ReplicaId, Term};

use crate::replication::machine::RaftRole;
use crate::replication::membership::Membership;

/// A replica's role and progress.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupStatus {
    /// Its role.
    pub role: RaftRole,
    /// Its term.
    pub term: Term,
    /// A leader that accepts proposals.
    pub ready: bool,
    /// The leader, if one is known.
    pub leader: Option<ReplicaId>,
    /// The first index that is not removed.
    pub first: LogIndex,
    /// The last index.
    pub last: LogIndex,
    /// The last committed entry.
    pub commit: LogIndex,
    /// The last applied entry.
    pub applied: LogIndex,
    /// Writes wait because the disk is full.
    pub disk_full: bool,
    /// The replica has halted and accepts nothing until it is opened again.
    pub poisoned: bool,
}

/// The state of a replica and, on a leader, of the other members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inspection {
    /// Its role.
    pub role: RaftRole,
    /// Its term.
    pub term: Term,
    /// A leader that accepts proposals.
    pub ready: bool,
    /// The last entry.
    pub last: LogIndex,
    /// The last committed entry.
    pub commit: LogIndex,
    /// The last applied entry.
    pub applied: LogIndex,
    /// The members as of the last applied entry.
    pub membership: Membership,
    /// The progress of all members, this replica included; empty unless it leads.
    pub progress: Vec<MemberProgress>,
}

/// A member's progress as its leader knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberProgress {
    /// The member.
    pub replica: ReplicaId,
    /// The last entry up to which its durable log matches the leader's.
    pub matched: LogIndex,
    /// The leader has heard from it within the last election timeout.
    pub active: bool,
    /// It needs a snapshot and gets no entries until it has one.
    pub snapshot: bool,
}
