//! Tracks a replica's in-flight writes, and the messages that wait for them.

use std::collections::VecDeque;

use quorate_protocol::{LogIndex, ReplicaId, Term};
use quorate_storage::HardState;
use raft::{INVALID_ID, eraftpb};

use crate::replication::shard::action::ReadyNumber;

/// Ticks between hints of the commit index, which only shorten recovery. A second, at the default
/// tick.
pub(super) const HINT_TICKS: u64 = 20;

/// A `Ready` of the engine that is not persisted yet.
#[derive(Debug)]
pub(super) struct UnpersistedReady {
    pub(super) number: ReadyNumber,
    /// Whether there is a write job for it. Otherwise it only waits for those before it.
    pub(super) writes: bool,
    /// Messages that may be sent once it is persisted.
    pub(super) messages: Vec<eraftpb::Message>,
}

/// The writes of one replica. Times are in ticks.
#[derive(Debug)]
pub(super) struct Persistence {
    unpersisted: VecDeque<UnpersistedReady>,
    /// When the disk last finished a write, or got one after it had none.
    progressed_at: u64,
    /// How long after `progressed_at` the other voters were first seen ahead of this leader.
    overtaken_after: Option<u64>,
    disk_full: bool,
    is_hung: bool,
    /// The newest write job.
    number: ReadyNumber,
    /// The term and vote of the newest write job that had a hard state.
    vote: (Term, ReplicaId),
    vote_number: ReadyNumber,
    /// The commit index that was last written or hinted.
    hinted: LogIndex,
    ticks_since_hint: u64,
}

impl Persistence {
    pub(super) const fn new(saved: &HardState) -> Self {
        Self {
            unpersisted: VecDeque::new(),
            progressed_at: 0,
            overtaken_after: None,
            disk_full: false,
            is_hung: false,
            number: ReadyNumber(0),
            vote: (saved.term, saved.vote),
            vote_number: ReadyNumber(0),
            hinted: LogIndex::ZERO,
            ticks_since_hint: 0,
        }
    }

    /// Whether everything that the engine asked for is persisted.
    pub(super) fn is_idle(&self) -> bool {
        self.unpersisted.is_empty()
    }

    /// Number of write jobs in progress.
    pub(super) fn writes(&self) -> usize {
        self.unpersisted.iter().filter(|ready| ready.writes).count()
    }

    pub(super) const fn is_disk_full(&self) -> bool {
        self.disk_full
    }

    pub(super) const fn disk_is_full(&mut self) {
        self.disk_full = true;
    }

    pub(super) const fn note_hung(&mut self) {
        self.is_hung = true;
    }

    /// Whether the writes that wait can be expected to complete.
    pub(super) const fn is_working(&self) -> bool {
        !self.disk_full && !self.is_hung
    }

    /// For how long writes have waited while the disk finished none of them.
    pub(super) fn waited(&self, now: u64) -> u64 {
        if self.is_idle() {
            return 0;
        }
        now.saturating_sub(self.progressed_at)
    }

    /// Notes that the other voters are ahead. Returns how long they took for that.
    pub(super) fn note_overtaken(&mut self, now: u64) -> u64 {
        let waited = self.waited(now);
        *self.overtaken_after.get_or_insert(waited)
    }

    /// Whether a vote for this replica or another one is not durable yet.
    pub(super) fn is_saving_vote(&self) -> bool {
        let oldest = self.unpersisted.front();
        self.vote.1.get() != INVALID_ID
            && oldest.is_some_and(|ready| ready.number <= self.vote_number)
    }

    /// The number of the newest write job.
    pub(super) const fn number(&self) -> ReadyNumber {
        self.number
    }

    /// Records a new write job.
    pub(super) fn write(&mut self, number: ReadyNumber, hard: Option<&HardState>) {
        self.number = number;
        if let Some(hard) = hard {
            if self.is_new_vote(hard) {
                self.vote_number = number;
            }
            self.vote = (hard.term, hard.vote);
            self.hinted = hard.commit;
        }
    }

    /// Whether the term or the vote differs from the newest write job's.
    pub(super) fn is_new_vote(&self, hard: &HardState) -> bool {
        (hard.term, hard.vote) != self.vote
    }

    pub(super) fn push(&mut self, ready: UnpersistedReady, now: u64) {
        if self.unpersisted.is_empty() {
            self.progressed_at = now;
        }
        self.unpersisted.push_back(ready);
    }

    /// The write job `number` and all before it are durable. Returns the newest `Ready` that is
    /// persisted by that, and the messages that may be sent now.
    pub(super) fn persisted(
        &mut self,
        number: ReadyNumber,
        now: u64,
    ) -> Option<(ReadyNumber, Vec<eraftpb::Message>)> {
        self.disk_full = false;
        self.is_hung = false;
        self.overtaken_after = None;
        self.progressed_at = now;
        let done = |ready: &mut UnpersistedReady| ready.number <= number || !ready.writes;
        let first = self.unpersisted.pop_front_if(done)?;
        let mut last = first.number;
        let mut messages = first.messages;
        while let Some(ready) = self.unpersisted.pop_front_if(done) {
            last = ready.number;
            messages.extend(ready.messages);
        }
        Some((last, messages))
    }

    /// Counts a tick; true if the commit index should be hinted.
    pub(super) const fn tick(&mut self) -> bool {
        self.ticks_since_hint += 1;
        self.ticks_since_hint >= HINT_TICKS
    }

    /// Ticks until this commit index is hinted; none if it has been.
    pub(super) fn until_hint(&self, commit: LogIndex) -> Option<u64> {
        (commit > self.hinted).then(|| HINT_TICKS.saturating_sub(self.ticks_since_hint))
    }

    /// Counts ticks at which there was nothing to hint.
    pub(super) const fn skip_ticks(&mut self, ticks: u64) {
        self.ticks_since_hint = (self.ticks_since_hint + ticks) % HINT_TICKS;
    }

    /// Whether the commit index is worth a hint now: it has moved, and no write job is in progress
    /// that could carry it.
    pub(super) fn hint(&mut self, commit: LogIndex) -> bool {
        self.ticks_since_hint = 0;
        let useful = commit > self.hinted && !self.unpersisted.iter().any(|ready| ready.writes);
        if useful {
            self.hinted = commit;
        }
        useful
    }
}
