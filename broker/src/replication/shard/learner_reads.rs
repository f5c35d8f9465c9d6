//! Paces the disk reads with which leaders fill their learners.
//!
//! A group may read as much as it appends without taking tokens, so that a learner catches up at
//! any rate of the throttle.
//!
//! Reads are not throttled while a voter needs them too.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use quorate_protocol::{GroupId, LogIndex, ReplicaId};
use quorate_storage::Entry;

use crate::replication::copy_throttle::CopyThrottle;
use crate::replication::machine::StateMachine;
use crate::replication::shard::Shard;
use crate::replication::shard::action::Action;
use crate::replication::shard::replica::Replica;

/// The pages that a group can earn in advance by appending.
const PAGES_EARNED_MAX: usize = 16;

/// The groups that read for learners.
#[derive(Debug, Default)]
pub(super) struct LearnerReads {
    throttle: Arc<CopyThrottle>,
    /// The groups that wait for tokens, in the order of their arrival.
    waiting: VecDeque<GroupId>,
    /// The groups with a read in progress, and the tokens that it has taken.
    reading: BTreeMap<GroupId, i64>,
}

impl LearnerReads {
    /// Settles a read that has ended: it has taken the tokens of a whole page.
    pub(super) fn handle_read(&mut self, group: GroupId, entries: &[Entry]) {
        let Some(taken) = self.reading.remove(&group) else {
            return;
        };
        let bytes = bytes_of(entries);
        self.throttle.count(group, bytes);
        if taken > 0 {
            self.throttle
                .take(i64::try_from(bytes).unwrap_or(taken) - taken);
        }
    }
}

impl<M: StateMachine> Shard<M> {
    /// The throttle of copies to learners.
    pub(in crate::replication) fn throttled_by(mut self, throttle: Arc<CopyThrottle>) -> Self {
        self.learner_reads.throttle = throttle;
        self
    }

    /// How many of `free` reads a group may start now. With none, it asks again when there are
    /// tokens, and after each turn.
    pub(super) fn admit_reads(&mut self, group: GroupId, free: usize) -> usize {
        let replica = self.groups.get_mut(&group);
        let Some(replica) =
            replica.filter(|replica| replica.wants_pages() && replica.reads_for_learners_only())
        else {
            return free;
        };
        let reads = &mut self.learner_reads;
        let mut learners = replica.membership.learners.iter();
        if learners.any(|learner| reads.throttle.is_paused(group, *learner)) {
            return 0;
        }
        let page = replica.limits.page;
        let is_next = reads.waiting.front().is_none_or(|first| *first == group);
        let taken = if let Some(rest) = replica.earned_bytes.checked_sub(page) {
            replica.earned_bytes = rest;
            0
        } else if is_next && reads.throttle.is_open() {
            reads.waiting.pop_front();
            i64::try_from(page).unwrap_or(i64::MAX)
        } else {
            if !reads.waiting.contains(&group) {
                reads.waiting.push_back(group);
            }
            return 0;
        };
        reads.throttle.take(taken);
        reads.reading.insert(group, taken);
        1
    }

    /// Adds the tokens of a tick.
    pub(super) fn tick_learner_reads(&mut self, out: &mut Vec<Action<M>>) {
        self.learner_reads.throttle.tick(self.config.tick);
        self.resume_learner_reads(out);
    }

    /// Starts the reads that wait, while there are tokens.
    pub(super) fn resume_learner_reads(&mut self, out: &mut Vec<Action<M>>) {
        while let Some(group) = self.learner_reads.waiting.front().copied()
            && self.learner_reads.throttle.is_open()
        {
            self.awaiting_pages.push_front(group);
            self.fetch(out);
            // It may have stopped leading, or read what it had earned.
            let waiting = &mut self.learner_reads.waiting;
            waiting.pop_front_if(|first| *first == group);
        }
    }
}

impl<M: StateMachine> Replica<M> {
    pub(super) fn earn_reads(&mut self, appended: &[Entry]) {
        self.earned_bytes = if self.membership.learners.is_empty() {
            0
        } else {
            (self.earned_bytes + bytes_of(appended)).min(PAGES_EARNED_MAX * self.limits.page)
        };
    }

    /// Whether this leader has a learner, and no voter that responds needs entries from the disk.
    fn reads_for_learners_only(&self) -> bool {
        let learners = &self.membership.learners;
        if learners.is_empty() || !self.is_leader() {
            return false;
        }
        !self.raw.raft.prs().iter().any(|(id, progress)| {
            let (peer, next) = (ReplicaId::new(*id), LogIndex::new(progress.next_idx));
            peer != self.identity.replica
                && !learners.contains(&peer)
                && self
                    .peers
                    .is_active(peer, self.ticks, self.election_ticks())
                && next <= self.last_index()
                && self.raw.store().tail().entry(next).is_none()
        })
    }
}

fn bytes_of(entries: &[Entry]) -> usize {
    entries.iter().map(|entry| entry.batch.len()).sum()
}
