//! The state machine of a Raft group: the trait through which replication calls higher layers.
//!
//! Replication orders and stores entries; only the state machine knows what is in them.

use bytes::Bytes;
use quorate_protocol::{
    GroupId, HybridTime, LogIndex, Offset, RecordBatch, ReplicaId, Stamp, Term,
};
use quorate_storage::{Entry, LogReader, OpenError};

use crate::replication::shard::halt::Halt;

/// The state machine of one Raft group. One task makes all calls, never two at a time.
///
/// On a leader, `admit` is called in log order. On every replica, `apply` is called once for each
/// committed entry, in order, and `committed` after the commit index or the applied index has
/// moved. State that only `admit` has set is invalid as soon as `role_changed` names another role
/// or term.
pub trait StateMachine: Send + 'static {
    /// A request to the leader.
    type Proposal: Send + 'static;
    /// The reply to a proposal once its outcome is known.
    type Reply: Send + 'static;

    /// Whether followers apply an entry as soon as it is committed. Otherwise they learn of it with
    /// the next entry or heartbeat, which saves each of them a message and its answer per entry.
    const FOLLOWERS_APPLY_AT_ONCE: bool;

    /// Whether followers should learn of commits at once for now, because they serve readers.
    fn followers_have_readers(&self) -> bool {
        false
    }

    /// Whether stored records are known to be damaged, so that another replica should lead.
    fn is_damaged(&self) -> bool {
        false
    }

    /// Whether clients can reach this replica. If not, it leads only if no other replica does.
    fn serves_clients(&self) -> bool {
        true
    }

    /// Takes the error of a read for another replica.
    fn note_unreadable(&self, _error: &Halt) {}

    /// Bytes of memory that a proposal holds until its outcome is known.
    fn size(proposal: &Self::Proposal) -> usize;

    /// Leader only: whether `admit` can decide on this proposal without waiting for the disk. If
    /// not, no later proposal overtakes it, and the machine calls the
    /// [`resumer`](super::Group::resumer) of its group when the wait is over.
    fn prepare(&mut self, _proposal: &Self::Proposal, _slot: EntrySlot) -> bool {
        true
    }

    /// Leader only: turns a proposal into the batch of the entry at `slot`, or replies at once.
    fn admit(&mut self, proposal: Self::Proposal, slot: EntrySlot) -> Admission<Self::Reply>;

    /// Whether new entries take the time of the entry before them. Only `admit` moves the time of
    /// the log then.
    fn clock_stands(&self) -> bool {
        false
    }

    /// Whether the machine has memory for the next entry. If not, it calls the resumer of its group
    /// once it has.
    fn can_apply(&mut self) -> bool {
        true
    }

    /// Does what `can_apply` waits for on this thread, while the replica is being opened. Blocks on
    /// disk I/O.
    fn catch_up(&mut self) {}

    /// Applies one committed entry. Must lead to the same state on every replica.
    fn apply(&mut self, entry: &Entry) -> Applied<Self::Reply>;

    /// Reports the commit index, the end of what readers may see, and the start of the log.
    fn committed(&mut self, commit: LogIndex, high_watermark: Offset, log_start: Offset);

    /// Reports the end of the committed records while that is beyond the local disk. Other replicas
    /// may serve them already.
    fn committed_elsewhere(&mut self, _end: Offset) {}

    /// Reports the replica's role. `ready`: it leads and has applied the first entry of its term.
    fn role_changed(&mut self, role: RaftRole, term: Term, ready: bool, leader: Option<ReplicaId>);

    /// The proposal that a new leader appends first if acknowledged entries may have been lost.
    fn loss(&self) -> Option<Self::Proposal> {
        None
    }

    /// The state after exactly the entries applied so far.
    fn checkpoint(&self) -> Bytes;

    /// Replaces the state by one that `checkpoint` returned. An empty slice is the initial state.
    ///
    /// # Errors
    /// If the bytes are not a state of this machine.
    fn restore(&mut self, state: &[u8]) -> Result<(), RestoreError>;

    /// Hands the log to a machine that keeps a part of its state in the log's files, after
    /// `restore`. Blocks on disk I/O.
    ///
    /// # Errors
    /// If files that the restored state needs are missing or damaged.
    fn attach(&mut self, _log: &LogReader) -> Result<(), OpenError> {
        Ok(())
    }
}

/// The position in the log that a proposal's entry would get.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntrySlot {
    /// The group.
    pub group: GroupId,
    /// The entry's index.
    pub index: LogIndex,
    /// The leader's term.
    pub term: Term,
    /// The base offset of its batch.
    pub next_offset: Offset,
    /// Its append time, never earlier than that of the entry before.
    pub append_time: HybridTime,
}

impl EntrySlot {
    /// The position fields for the header of the entry's batch.
    pub const fn stamp(&self) -> Stamp {
        Stamp {
            base_offset: self.next_offset,
            term: self.term,
            append_time: self.append_time,
            group: self.group,
        }
    }
}

/// The state machine's decision on a proposal.
#[derive(Debug)]
pub enum Admission<R> {
    /// Append a batch.
    Append {
        /// The batch, stamped with its slot.
        batch: RecordBatch,
        /// The reply, sent when the entry is committed. Without one, `apply` gives it.
        reply: Option<R>,
        /// Send the reply as soon as the entry is in the leader's log, though it may still be lost.
        early: bool,
    },
    /// Append nothing: the proposal repeats one whose entry is not committed yet.
    Join {
        /// That entry.
        index: LogIndex,
        /// The reply, sent when that entry is committed.
        reply: R,
    },
    /// Append nothing and reply at once.
    Answer(R),
}

/// The outcome of applying one entry.
#[derive(Debug)]
pub struct Applied<R> {
    /// The reply to the entry's proposal, if `admit` gave none.
    pub reply: Option<R>,
    /// Entries up to here may be removed. Only whole segments are.
    pub trim: Option<LogIndex>,
}

/// A replica's role in its Raft group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RaftRole {
    /// Appends and acknowledges entries.
    Leader,
    /// Follows a leader, or knows none.
    #[default]
    Follower,
    /// Asks for votes.
    Candidate,
}

/// A checkpoint that its state machine does not accept.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct RestoreError(pub String);
