//! A state machine for tests. The number of a batch decides its content, and the state is a hash of
//! all entries.

use bytes::Bytes;
use quorate_protocol::internal::mix_bits;
use quorate_protocol::{
    BatchBuilder, BatchIdentity, ControlRecord, GroupId, HybridTime, LogIndex, Offset,
    ProducerEpoch, ProducerId, RecordBatch, RecordDraft, ReplicaId, Sequence, Term, control_batch,
    records,
};
use quorate_storage::{CheckpointStore, Entry, EntryKind};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::replication::machine::{
    Admission, Applied, EntrySlot, RaftRole, RestoreError, StateMachine,
};

#[derive(Clone, Debug)]
pub(super) enum TestProposal {
    /// Append a batch of `records` with the content for `number`.
    Write {
        number: u64,
        records: u32,
        len: usize,
    },
    /// As `Write`, with a reply as soon as the entry is in the leader's log.
    WriteEarly { number: u64 },
    /// As `Write`, with a reply when the entry is applied.
    WriteAtApply { number: u64 },
    /// Join the newest entry that is not applied.
    Again,
    /// Reply at once.
    Peek,
    /// Record a loss.
    Loss,
    /// Remove the entries up to here.
    Trim(LogIndex),
}

/// The reply to a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Receipt {
    pub(super) index: LogIndex,
    pub(super) offset: Offset,
}

/// The state: a hash of all applied entries, and the number of records.
#[derive(Debug, Default)]
pub(super) struct TestMachine {
    pub(super) hash: u64,
    pub(super) count: u64,
    pub(super) applied: LogIndex,
    pub(super) overlay: BTreeMap<LogIndex, Offset>,
    pub(super) published: (LogIndex, Offset, Offset),
    pub(super) role: (RaftRole, Term, bool, Option<ReplicaId>),
    /// Offsets of recorded losses since the last restore.
    pub(super) losses: Vec<Offset>,
    /// Digests of the entries that were applied since the last restore.
    pub(super) digests: BTreeMap<u64, u64>,
    pub(super) is_damaged: AtomicBool,
    pub(super) lacks_listener: AtomicBool,
    /// With so many records, the state does not fit into a checkpoint.
    pub(super) too_large_at: Option<u64>,
}

fn value(number: u64, len: usize) -> Vec<u8> {
    let mut value = number.to_le_bytes().to_vec();
    // Longer values repeat these bytes, because computing all would dominate the tests' time.
    let pattern = (0..len.min(251) as u64).map(|at| mix_bits(number ^ (at << 32)) as u8);
    value.extend_from_slice(&Vec::from_iter(pattern).repeat(len.div_ceil(251))[..len]);
    value
}

fn batch(number: u64, count: u32, len: usize, slot: EntrySlot) -> RecordBatch {
    let mut builder = BatchBuilder::new(256 + len);
    let value = value(number, len);
    for _ in 0..count {
        let value = Some(&value[..]);
        let draft = RecordDraft {
            key: None,
            value,
            headers: &[],
            timestamp_us: 1,
            id: None,
        };
        builder.push(&draft).unwrap();
    }
    let identity = BatchIdentity {
        producer_id: ProducerId::new(1),
        epoch: ProducerEpoch::new(0),
        base_sequence: Sequence::new(number),
        topic_hash: 0,
    };
    builder.finish(identity).stamp(slot.stamp())
}

/// Checks that a data entry has the content for its number.
fn verify(entry: &Entry) {
    let batch = &entry.batch;
    let payload = entry.batch.payload();
    let number = batch.base_sequence().get();
    for record in records(&payload, batch.record_count(), batch.base_timestamp_us()) {
        let found = record.unwrap().value.unwrap();
        assert_eq!(found, value(number, found.len() - 8), "content damaged");
    }
}

impl TestMachine {
    fn write(&mut self, batch: RecordBatch, slot: EntrySlot, now: bool) -> Admission<Receipt> {
        self.overlay.insert(slot.index, slot.next_offset);
        let receipt = Receipt {
            index: slot.index,
            offset: slot.next_offset,
        };
        Admission::Append {
            batch,
            reply: now.then_some(receipt),
            early: false,
        }
    }
}

impl StateMachine for TestMachine {
    type Proposal = TestProposal;
    type Reply = Receipt;

    const FOLLOWERS_APPLY_AT_ONCE: bool = false;

    fn is_damaged(&self) -> bool {
        self.is_damaged.load(Ordering::Relaxed)
    }

    fn serves_clients(&self) -> bool {
        !self.lacks_listener.load(Ordering::Relaxed)
    }

    fn size(proposal: &TestProposal) -> usize {
        match proposal {
            TestProposal::Write { records, len, .. } => 160 + *records as usize * (len + 32),
            _ => 160,
        }
    }

    fn admit(&mut self, proposal: TestProposal, slot: EntrySlot) -> Admission<Receipt> {
        assert!(self.role.2, "only a ready leader admits");
        match proposal {
            TestProposal::Write {
                number,
                records,
                len,
            } => self.write(batch(number, records, len, slot), slot, true),
            TestProposal::WriteEarly { number } => {
                let mut admission = self.write(batch(number, 1, 8, slot), slot, true);
                if let Admission::Append { early, .. } = &mut admission {
                    *early = true;
                }
                admission
            }
            TestProposal::WriteAtApply { number } => {
                self.write(batch(number, 1, 8, slot), slot, false)
            }
            TestProposal::Again => match self.overlay.last_key_value() {
                Some((&index, &offset)) => Admission::Join {
                    index,
                    reply: Receipt { index, offset },
                },
                None => Admission::Answer(Receipt {
                    index: self.applied,
                    offset: Offset::ZERO,
                }),
            },
            TestProposal::Peek => Admission::Answer(Receipt {
                index: self.applied,
                offset: slot.next_offset,
            }),
            TestProposal::Trim(_) | TestProposal::Loss => {
                let record = match proposal {
                    TestProposal::Trim(up_to) => ControlRecord::Trim { up_to },
                    _ => ControlRecord::DataLoss {
                        from: slot.next_offset,
                    },
                };
                let batch = control_batch(&record, slot.stamp()).unwrap();
                let receipt = Receipt {
                    index: slot.index,
                    offset: slot.next_offset,
                };
                Admission::Append {
                    batch,
                    reply: Some(receipt),
                    early: false,
                }
            }
        }
    }

    fn apply(&mut self, entry: &Entry) -> Applied<Receipt> {
        assert!(
            self.applied.get() == 0 || entry.index == self.applied.next(),
            "applied once, in order"
        );
        self.applied = entry.index;
        let digest = u64::from(entry.batch.header_crc()) << 32 | u64::from(entry.batch.body_crc());
        self.digests.insert(
            entry.index.get(),
            mix_bits(digest ^ u64::from(entry.kind.to_byte())),
        );
        self.hash = mix_bits(
            self.hash ^ mix_bits(entry.index.get()) ^ digest ^ u64::from(entry.kind.to_byte()),
        );
        self.overlay.remove(&entry.index);
        let mut trim = None;
        match entry.kind {
            EntryKind::Data => {
                verify(entry);
                self.count += u64::from(entry.batch.record_count());
            }
            EntryKind::Control => match ControlRecord::decode(&entry.batch).unwrap() {
                ControlRecord::Trim { up_to } => trim = Some(up_to),
                ControlRecord::DataLoss { from } => self.losses.push(from),
                _ => {}
            },
            EntryKind::Blank | EntryKind::Membership => {}
        }
        let reply = Some(Receipt {
            index: entry.index,
            offset: entry.batch.base_offset(),
        });
        Applied { reply, trim }
    }

    fn committed(&mut self, commit: LogIndex, high_watermark: Offset, log_start: Offset) {
        assert!(commit >= self.published.0, "commit never moves back");
        assert!(
            high_watermark >= self.published.1,
            "the high watermark never moves back"
        );
        assert!(
            log_start >= self.published.2,
            "the log start never moves back"
        );
        self.published = (commit, high_watermark, log_start);
    }

    fn role_changed(&mut self, role: RaftRole, term: Term, ready: bool, leader: Option<ReplicaId>) {
        if role != RaftRole::Leader || term != self.role.1 {
            self.overlay.clear();
        }
        self.role = (role, term, ready, leader);
    }

    fn loss(&self) -> Option<TestProposal> {
        Some(TestProposal::Loss)
    }

    fn checkpoint(&self) -> Bytes {
        if self.too_large_at == Some(self.count) {
            return vec![0; CheckpointStore::CONTENT_BYTES_MAX as usize + 1].into();
        }
        let mut out = self.hash.to_le_bytes().to_vec();
        out.extend(self.count.to_le_bytes());
        out.extend(self.applied.get().to_le_bytes());
        out.into()
    }

    fn restore(&mut self, state: &[u8]) -> Result<(), RestoreError> {
        *self = Self {
            too_large_at: self.too_large_at,
            ..Self::default()
        };
        if state.is_empty() {
            return Ok(());
        }
        let number = |at: usize| u64::from_le_bytes(state[at..at + 8].try_into().unwrap());
        self.hash = number(0);
        self.count = number(8);
        self.applied = LogIndex::new(number(16));
        Ok(())
    }
}

/// The group of all tests.
pub(super) const GROUP: GroupId = GroupId::new(7);

/// A hybrid time.
pub(super) fn time(micros: u64) -> HybridTime {
    HybridTime::from_parts(micros, 0)
}
