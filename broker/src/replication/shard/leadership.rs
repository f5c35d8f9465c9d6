//! Tracks the role last announced to a replica's state machine, and the end of a leadership.
//!
//! In a leadership transfer, the chosen voter campaigns immediately. Proposals wait meanwhile, in
//! order. If no transfer happens within an election timeout, the old leader continues with them.

use quorate_protocol::{LogIndex, ReplicaId, Term};

use crate::replication::machine::RaftRole;
use crate::replication::shard::halt::Halt;

/// The role last announced to a replica's state machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct AnnouncedRole {
    pub(super) role: RaftRole,
    pub(super) term: Term,
    /// A leader that accepts proposals.
    pub(super) ready: bool,
    pub(super) leader: Option<ReplicaId>,
}

/// A transfer to a replica that may be able to read what this one cannot.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReadHandover {
    pub(super) from: LogIndex,
    pub(super) successor: ReplicaId,
    pub(super) term: Term,
    pub(super) tick: u64,
}

/// The role of one replica, and its successor if it is about to stop leading.
#[derive(Debug)]
pub(super) struct Leadership {
    announced: AnnouncedRole,
    /// The target of the last transfer. Refused callers are redirected there while no leader is
    /// known.
    successor: Option<ReplicaId>,
    /// Why the replica has to halt, and the tick at which it does so even if it still leads.
    halt: Option<(Halt, u64)>,
    pub(super) handovers: Vec<ReadHandover>,
}

impl Leadership {
    /// A follower that knows no leader.
    pub(super) const fn new(term: Term) -> Self {
        Self {
            announced: AnnouncedRole {
                role: RaftRole::Follower,
                term,
                ready: false,
                leader: None,
            },
            successor: None,
            halt: None,
            handovers: Vec::new(),
        }
    }

    pub(super) const fn announced(&self) -> AnnouncedRole {
        self.announced
    }

    /// Replaces the announced role; returns the one before.
    pub(super) const fn announce(&mut self, role: AnnouncedRole) -> AnnouncedRole {
        std::mem::replace(&mut self.announced, role)
    }

    /// The replica to which refused callers are redirected.
    pub(super) fn leader_hint(&self) -> Option<ReplicaId> {
        self.announced.leader.or(self.successor)
    }

    pub(super) const fn set_successor(&mut self, successor: Option<ReplicaId>) {
        self.successor = successor;
    }

    pub(super) const fn is_halt_scheduled(&self) -> bool {
        self.halt.is_some()
    }

    pub(super) fn schedule_halt(&mut self, halt: Halt, deadline: u64) {
        self.halt = Some((halt, deadline));
    }

    /// The scheduled halt, once the replica does not lead any more or its deadline has passed.
    pub(super) fn take_due_halt(&mut self, leads: bool, now: u64) -> Option<Halt> {
        let due = self
            .halt
            .take_if(|(_, deadline)| !leads || now >= *deadline);
        due.map(|(halt, _)| halt)
    }
}
