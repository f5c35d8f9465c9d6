//! Test batches, and a pair of replicas that append and apply them.

use std::sync::Arc;

use quorate_protocol::{
    BatchBuilder, BatchIdentity, ByteSize, DraftBatch, ErrorCode, GroupId, HybridTime, LogIndex,
    MessageId, Offset, ProducerEpoch, ProducerId, RecordDraft, Sequence, Term, TopicId,
    TopicSettings,
};
use quorate_storage::{Entry, EntryKind};

use crate::partition::batch_cache::BatchCache;
use crate::partition::progress::Progress;
use crate::partition::rules::Rules;
use crate::partition::{PartitionMachine, Proposal, Receipt, Reply};
use crate::replication::{Admission, EntrySlot, RaftRole, StateMachine};

const TOPIC: TopicId = TopicId::new(77);

pub(super) fn machine(settings: &TopicSettings) -> PartitionMachine {
    let rules = Rules::new(TOPIC, settings, ByteSize::new(1 << 16));
    let cache = Arc::new(BatchCache::default());
    let progress = Arc::new(Progress::new(GroupId::new(1), Arc::default()));
    PartitionMachine::new(rules, Arc::default(), progress, cache)
}

#[derive(Debug, Clone)]
pub(super) struct Batch {
    pub(super) producer: u64,
    pub(super) epoch: u32,
    pub(super) base: u64,
    pub(super) values: Vec<u8>,
    pub(super) ids: Option<Vec<u128>>,
}

impl Batch {
    pub(super) fn draft(&self) -> DraftBatch {
        let mut builder = BatchBuilder::new(1024);
        for (position, value) in self.values.iter().enumerate() {
            let record = RecordDraft {
                key: None,
                value: Some(std::slice::from_ref(value)),
                headers: &[],
                timestamp_us: 5,
                id: self.ids.as_ref().map(|ids| MessageId::new(ids[position])),
            };
            builder.push(&record).unwrap();
        }
        builder.finish(BatchIdentity {
            producer_id: ProducerId::new(self.producer),
            epoch: ProducerEpoch::new(self.epoch),
            base_sequence: Sequence::new(self.base),
            topic_hash: TOPIC.hash32(),
        })
    }
}

pub(super) fn batch(producer: u64, epoch: u32, base: u64, count: u8) -> Batch {
    Batch {
        producer,
        epoch,
        base,
        values: (0..count).collect(),
        ids: None,
    }
}

pub(super) fn with_ids(base: u64, ids: &[u128]) -> Batch {
    Batch {
        values: (0..=u8::MAX).cycle().take(ids.len()).collect(),
        ids: Some(ids.to_vec()),
        ..batch(1, 0, base, 0)
    }
}

/// A leader and a follower without disk or network. The leader appends; both apply entries when the
/// test commits them; the test can swap their roles.
pub(super) struct Pair {
    pub(super) settings: TopicSettings,
    pub(super) machine: PartitionMachine,
    pub(super) follower: PartitionMachine,
    pub(super) log: Vec<Entry>,
    pub(super) applied: usize,
    pub(super) term: u64,
    pub(super) micros: u64,
}

/// The answer to a proposal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Answer {
    /// Sent at once.
    Now(Reply),
    /// Sent when the entry with this index commits.
    AtCommit(u64, Reply),
}

impl Pair {
    pub(super) fn new(settings: TopicSettings) -> Self {
        let mut machine = machine(&settings);
        machine.role_changed(RaftRole::Leader, Term::new(1), true, None);
        let follower = self::machine(&settings);
        Self {
            settings,
            machine,
            follower,
            log: Vec::new(),
            applied: 0,
            term: 1,
            micros: 1_000_000,
        }
    }

    fn next_offset(&self) -> Offset {
        self.log
            .last()
            .map_or(Offset::ZERO, |entry| entry.batch.next_offset())
    }

    pub(super) fn slot(&self) -> EntrySlot {
        let last = self
            .log
            .last()
            .map_or(HybridTime::new(0), |entry| entry.batch.append_time());
        EntrySlot {
            group: GroupId::new(3),
            index: LogIndex::new(self.log.len() as u64 + 1),
            term: Term::new(self.term),
            next_offset: self.next_offset(),
            append_time: last.next_after(self.micros),
        }
    }

    pub(super) fn propose(&mut self, proposal: Proposal) -> Answer {
        let slot = self.slot();
        match self.machine.admit(proposal, slot) {
            Admission::Append { batch, reply, .. } => {
                let control = batch.attributes().control;
                let kind = if control {
                    EntryKind::Control
                } else {
                    EntryKind::Data
                };
                self.log.push(Entry {
                    index: slot.index,
                    kind,
                    batch,
                });
                Answer::AtCommit(slot.index.get(), reply.unwrap())
            }
            Admission::Join { index, reply } => Answer::AtCommit(index.get(), reply),
            Admission::Answer(reply) => Answer::Now(reply),
        }
    }

    pub(super) fn publish(&mut self, batch: &Batch) -> Answer {
        self.propose(Proposal::Publish {
            route: crate::partition::BatchRoute::default(),
            draft: batch.draft(),
            condition: None,
            early: false,
        })
    }

    pub(super) fn commit(&mut self, entries: usize) {
        for _ in 0..entries.min(self.log.len() - self.applied) {
            self.machine.apply(&self.log[self.applied]);
            self.follower.apply(&self.log[self.applied]);
            self.applied += 1;
        }
    }

    pub(super) fn commit_all(&mut self) {
        self.commit(usize::MAX);
    }

    /// Drops the uncommitted entries and makes the other replica the leader.
    pub(super) fn lose_leadership(&mut self) {
        self.log.truncate(self.applied);
        self.term += 1;
        let term = Term::new(self.term);
        self.machine
            .role_changed(RaftRole::Follower, term, false, None);
        self.follower
            .role_changed(RaftRole::Leader, term, true, None);
        let states = [self.machine.checkpoint(), self.follower.checkpoint()];
        assert_eq!(states[0], states[1], "replicas agree");
        std::mem::swap(&mut self.machine, &mut self.follower);
    }

    /// Replaces the leader by a replica restored from a checkpoint after `at` entries and the
    /// entries that follow it, then makes the other replica the leader.
    pub(super) fn restart(&mut self, at: usize) {
        let at = at.min(self.applied);
        let mut first = machine(&self.settings);
        self.log[..at]
            .iter()
            .for_each(|entry| drop(first.apply(entry)));
        let state = first.checkpoint();
        let mut second = machine(&self.settings);
        second.restore(&state).unwrap();
        assert_eq!(
            second.checkpoint(),
            state,
            "a restored state is encoded as before"
        );
        self.log[at..self.applied]
            .iter()
            .for_each(|entry| drop(second.apply(entry)));
        assert_eq!(
            second.checkpoint(),
            self.machine.checkpoint(),
            "replicas agree"
        );
        self.machine = second;
        self.lose_leadership();
    }
}

pub(super) fn refusal(answer: &Answer) -> Option<ErrorCode> {
    match answer {
        Answer::Now(Reply::Refused(refusal)) | Answer::AtCommit(_, Reply::Refused(refusal)) => {
            Some(refusal.code)
        }
        _ => None,
    }
}

pub(super) fn receipt(answer: &Answer) -> Receipt {
    match answer {
        Answer::Now(Reply::Published(receipt)) | Answer::AtCommit(_, Reply::Published(receipt)) => {
            *receipt
        }
        other => panic!("no receipt: {other:?}"),
    }
}
