//! The state that a replica reports on request.

use quorate_protocol::{LogIndex, ReplicaId, Term};

use crate::replication::machine::{RaftRole, StateMachine};
use crate::replication::membership::Membership;
use crate::replication::shard::replica::Replica;
use crate::replication::status::{Inspection, MemberProgress};

/// The state of a replica, for tests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaView {
    /// The replica.
    pub replica: ReplicaId,
    /// Its role.
    pub role: RaftRole,
    /// Its term.
    pub term: Term,
    /// A leader that accepts proposals.
    pub ready: bool,
    /// The retention point: the entry before the first one of the log.
    pub point: LogIndex,
    /// The last entry.
    pub last: LogIndex,
    /// The last entry that the engine knows to be durable.
    pub persisted: LogIndex,
    /// The last committed entry.
    pub committed: LogIndex,
    /// The last applied entry.
    pub applied: LogIndex,
    /// The members as of the last applied entry.
    pub membership: Membership,
    /// Number of write jobs in progress.
    pub writes: usize,
    /// How often the engine got entries without their content.
    pub headers_only: u64,
    /// How often the engine's record of a peer's progress was repaired.
    pub repaired_progress: u64,
}

impl<M: StateMachine> Replica<M> {
    pub(super) fn view(&self) -> ReplicaView {
        ReplicaView {
            replica: self.identity.replica,
            role: self.role(),
            term: self.term(),
            ready: self.leadership.announced().ready,
            point: self.raw.store().point().index,
            last: self.last_index(),
            persisted: self.persisted_index(),
            committed: self.committed(),
            applied: self.applying.index(),
            membership: self.membership.clone(),
            writes: self.persistence.writes(),
            headers_only: self.raw.store().headers_only(),
            repaired_progress: self.repaired_progress,
        }
    }

    pub(super) fn inspect(&self) -> Inspection {
        let progress = |(id, progress): (&u64, &raft::Progress)| {
            let replica = ReplicaId::new(*id);
            MemberProgress {
                replica,
                matched: LogIndex::new(progress.matched),
                active: self.is_active(replica),
                snapshot: progress.state == raft::ProgressState::Snapshot,
            }
        };
        let mut members: Vec<_> = if self.is_leader() {
            self.raw.raft.prs().iter().map(progress).collect()
        } else {
            Vec::new()
        };
        members.sort_unstable_by_key(|member| member.replica);
        Inspection {
            role: self.role(),
            term: self.term(),
            ready: self.leadership.announced().ready,
            last: self.last_index(),
            commit: self.committed(),
            applied: self.applying.index(),
            membership: self.membership.clone(),
            progress: members,
        }
    }

    pub(super) fn is_active(&self, peer: ReplicaId) -> bool {
        peer == self.identity.replica
            || self
                .peers
                .is_active(peer, self.ticks, self.election_ticks())
    }
}
