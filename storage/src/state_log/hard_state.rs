//! The durable state of a replica that Raft requires, and how two records of it are merged.

use std::collections::BTreeMap;

use quorate_protocol::{LogIndex, ReplicaId, Term};

/// The state that a replica must never lose (Raft's hard state).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HardState {
    /// Current term.
    pub term: Term,
    /// The replica that it voted for in that term; 0 if it has not voted.
    pub vote: ReplicaId,
    /// A commit index that was reached; a hint, the true one may be higher.
    pub commit: LogIndex,
}

impl HardState {
    /// Merges two records of one replica: the higher term wins, within one term the record with a
    /// vote, and the higher commit hint.
    #[must_use]
    pub fn merge(self, other: Self) -> Self {
        let (newer, older) = if other.term > self.term {
            (other, self)
        } else {
            (self, other)
        };
        let unvoted = newer.term == older.term && newer.vote.get() == 0;
        let vote = if unvoted { older.vote } else { newer.vote };
        Self {
            term: newer.term,
            vote,
            commit: newer.commit.max(older.commit),
        }
    }
}

/// The hard states of the replicas of a shard.
pub type HardStates = BTreeMap<ReplicaId, HardState>;
