//! Sorts the waiting messages into batches of their partitions.
//!
//! Invariant: the partition of a message depends only on the message, its number and the saved
//! state. So after a crash, the position of that partition says whether the message is stored.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use quorate_protocol::{
    BatchBuilder, BatchIdentity, COMPACTED_KEY_BYTES_MAX, MessageId, Offset, RECORDS_WITH_IDS_MAX,
    RecordDraft, Sequence, SpoolPosition, TopicInfo, partition_of_key,
};

use crate::error::Result;
use crate::message::MessageRef;
use crate::message::times::with_spooled_durations_resolved;
use crate::producer::Compressor;
use crate::runtime::cluster_clock::ClusterClock;
use crate::spool::contents::MessageFile;
use crate::spool::frame::{FrameAddress, invalid_batch};
use crate::spool::reader::SpoolReader;
use crate::spool::reconcile::ForwardPlan;
use crate::spool::rejected::{RejectedCopy, rejected_copy};

/// Consecutive messages without key and id that go to the same partition, so that their batches are
/// large. Another value would move waiting messages to partitions whose positions say nothing about
/// them.
const RUN_MESSAGES: u64 = 1024;
/// A chunk ends with the frame that reaches this size. With the number of chunks in flight, it
/// bounds the memory of a spool.
const CHUNK_BYTES: usize = 1 << 20;
/// The most messages of a chunk. The numbers and ids of tiny messages take more memory than their
/// bytes.
const CHUNK_MESSAGES: u64 = 16_384;
/// What headers and lengths may add to a message of the allowed size. Within this margin the broker
/// decides.
const FRAMING_BYTES: usize = 1024;

/// The batches of consecutive messages.
#[derive(Debug, Default)]
pub(super) struct RoutedChunk {
    /// The number after its last message.
    pub(super) end: u64,
    /// The address after its last frame.
    pub(super) resume: FrameAddress,
    /// Its messages are damaged or missing.
    pub(super) damaged: bool,
    pub(super) batches: Vec<SpoolBatch>,
    /// The messages that the topic cannot accept.
    pub(super) rejected: Vec<RejectedCopy>,
}

/// A batch that is ready to be sent.
#[derive(Debug)]
pub(super) struct SpoolBatch {
    pub(super) partition: usize,
    pub(super) bytes: Bytes,
    /// The numbers of its messages.
    pub(super) numbers: Vec<u64>,
    pub(super) base: Sequence,
    /// The mark of the position that it follows.
    pub(super) follows: Offset,
    pub(super) position: SpoolPosition,
}

/// What refusals of the brokers have shown about the waiting messages.
#[derive(Debug, Clone, Default)]
pub(super) struct KnownRefusals {
    /// These were in a refused batch, and are sent alone to find the cause.
    pub(super) suspects: BTreeSet<u64>,
    /// These were refused alone, for this reason.
    pub(super) refused: BTreeMap<u64, String>,
}

#[derive(Debug)]
struct UnfinishedBatch {
    builder: BatchBuilder,
    numbers: Vec<u64>,
    ids: HashSet<MessageId>,
}

/// Builds the batches of one plan.
#[derive(Debug)]
pub(super) struct SpoolRouter {
    /// Its positions move with each batch.
    pub(super) plan: ForwardPlan,
    pub(super) topic: Arc<TopicInfo>,
    pub(super) compressor: Compressor,
    /// The size at which a batch ends.
    pub(super) batch_bytes: usize,
    /// `limits.batch_bytes_max` of the brokers.
    pub(super) broker_bytes_max: usize,
    pub(super) clock: ClusterClock,
    pub(super) skipped: BTreeSet<u64>,
    pub(super) refusals: KnownRefusals,
}

/// A chunk while it is built.
#[derive(Default)]
struct ChunkDraft {
    chunk: RoutedChunk,
    open: BTreeMap<usize, UnfinishedBatch>,
}

impl SpoolRouter {
    /// Reads the next chunk of the messages `from..until`. It ends before missing messages, or has
    /// only those.
    pub(super) fn read(
        &mut self,
        reader: &mut SpoolReader,
        files: &[MessageFile],
        from: u64,
        until: u64,
    ) -> Result<RoutedChunk> {
        let mut draft = ChunkDraft::default();
        let (mut next, mut bytes) = (from, 0);
        let (now_us, uptime) = (self.clock.micros(), self.clock.own.uptime());
        while next < until && bytes < CHUNK_BYTES && next - from < CHUNK_MESSAGES {
            let found = reader.peek(files, next)?;
            let first = found.map_or(until, |frame| frame.numbers.first.min(until));
            if first > next {
                // Missing messages get a chunk of their own, so that they are counted exactly.
                if next == from {
                    draft.chunk.damaged = true;
                    next = first;
                }
                break;
            }
            let Some(frame) = reader.take() else { break };
            frame.for_each(|number, record| {
                if number < next {
                    return Ok(());
                }
                with_spooled_durations_resolved(record.headers, now_us, uptime, |headers| {
                    let record = RecordDraft { headers, ..*record };
                    self.route(&mut draft, number, &record, frame.partition)
                })
            })?;
            next = frame.end();
            bytes += frame.batch.len();
        }
        for (partition, batch) in draft.open {
            draft.chunk.batches.extend(self.seal(partition, batch));
        }
        Ok(RoutedChunk {
            end: next,
            resume: reader.taken,
            ..draft.chunk
        })
    }

    /// The messages from `from` on that the partitions have, by their positions.
    pub(super) fn find_stored(
        &self,
        reader: &mut SpoolReader,
        files: &[MessageFile],
        from: u64,
    ) -> Result<Vec<u64>> {
        let positions = self.plan.binding.positions.iter();
        let until = positions.map(|at| at.next.get()).max().unwrap_or(0);
        let (mut next, mut stored) = (from, Vec::new());
        while next < until
            && reader.peek(files, next)?.is_some()
            && let Some(frame) = reader.take()
        {
            frame.for_each(|number, record| {
                let partition = self.partition_of(number, record, frame.partition);
                if self.is_stored(number, partition) {
                    stored.push(number);
                }
                Ok(())
            })?;
            next = frame.end();
        }
        Ok(stored)
    }

    fn is_stored(&self, number: u64, partition: usize) -> bool {
        let position = self.plan.binding.positions.get(partition);
        position.is_some_and(|position| number < position.next.get())
    }

    fn partition_of(&self, number: u64, record: &RecordDraft<'_>, named: Option<u32>) -> usize {
        let chosen = named.unwrap_or_else(|| self.choose(number, record));
        usize::try_from(chosen).unwrap_or(usize::MAX)
    }

    fn choose(&self, number: u64, record: &RecordDraft<'_>) -> u32 {
        let spread = self.plan.binding.spread.max(1);
        match (record.key, record.id) {
            _ if spread == 1 => 0,
            (Some(key), _) => partition_of_key(key, spread),
            // Each partition knows only its own ids, so a repeated id has to reach the same one.
            (None, Some(id)) => partition_of_key(&id.get().to_be_bytes(), spread),
            (None, None) => {
                // The spool's random id keeps many spools from beginning at the same partition.
                let run = u64::from(self.plan.spool) + number / RUN_MESSAGES;
                u32::try_from(run % u64::from(spread)).unwrap_or(0)
            }
        }
    }

    fn route(
        &mut self,
        draft: &mut ChunkDraft,
        number: u64,
        record: &RecordDraft<'_>,
        named: Option<u32>,
    ) -> Result<()> {
        let partition = self.partition_of(number, record, named);
        if self.is_stored(number, partition) || self.skipped.contains(&number) {
            return Ok(());
        }
        let cost = MessageRef {
            key: record.key,
            value: record.value,
            headers: record.headers,
            ..MessageRef::default()
        }
        .cost();
        if let Some(reason) = self.refusal(number, record, partition, cost) {
            let copy = rejected_copy(number, record, named, &reason)?;
            draft.chunk.rejected.extend(copy);
            return Ok(());
        }
        let is_suspect = |number: &u64| self.refusals.suspects.contains(number);
        // In a batch, all messages have distinct ids or none has one, and a suspect is alone.
        let is_full = draft.open.get(&partition).is_some_and(|batch| {
            batch.builder.len() + cost > self.batch_bytes
                || batch.ids.is_empty() == record.id.is_some()
                || record.id.is_some_and(|id| {
                    batch.ids.contains(&id) || batch.builder.record_count() >= RECORDS_WITH_IDS_MAX
                })
                || is_suspect(&number)
                || batch.numbers.first().is_some_and(is_suspect)
        });
        if is_full && let Some(batch) = draft.open.remove(&partition) {
            draft.chunk.batches.extend(self.seal(partition, batch));
        }
        let batch = draft
            .open
            .entry(partition)
            .or_insert_with(|| UnfinishedBatch {
                builder: BatchBuilder::new(0),
                numbers: Vec::new(),
                ids: HashSet::new(),
            });
        batch.builder.push(record).map_err(invalid_batch)?;
        batch.numbers.push(number);
        if let Some(id) = record.id {
            batch.ids.insert(id);
        }
        Ok(())
    }

    /// Why the topic does not accept a message, if that is known.
    fn refusal(
        &self,
        number: u64,
        record: &RecordDraft<'_>,
        partition: usize,
        cost: usize,
    ) -> Option<String> {
        let settings = &self.topic.settings;
        let record_max = usize::try_from(settings.record_bytes_max).unwrap_or(usize::MAX);
        let (partitions, broker_max) = (self.topic.partitions.len(), self.broker_bytes_max);
        if partition >= partitions {
            Some(format!(
                "there is no partition {partition}; the topic has {partitions}"
            ))
        } else if cost > record_max.saturating_add(FRAMING_BYTES) {
            Some(format!(
                "a message of about {cost} bytes exceeds the topic's record_bytes_max, {record_max}"
            ))
        } else if cost > broker_max.saturating_add(FRAMING_BYTES) {
            Some(format!(
                "a message of about {cost} bytes exceeds limits.batch_bytes_max of the brokers, {broker_max}"
            ))
        } else if settings.is_compacted()
            && record
                .key
                .is_none_or(|key| key.len() > COMPACTED_KEY_BYTES_MAX)
        {
            Some(format!(
                "the topic is compacted, so a message needs a key of at most {COMPACTED_KEY_BYTES_MAX} bytes"
            ))
        } else {
            self.refusals.refused.get(&number).cloned()
        }
    }

    fn seal(&mut self, partition: usize, batch: UnfinishedBatch) -> Option<SpoolBatch> {
        let UnfinishedBatch {
            builder, numbers, ..
        } = batch;
        let (count, binding) = (builder.record_count(), &mut self.plan.binding);
        let identity = BatchIdentity {
            producer_id: binding.producer,
            epoch: self.plan.epoch,
            // The numbers have gaps. Counted back from the last, the position after the batch is
            // right.
            base_sequence: Sequence::new(numbers.last()? + 1 - u64::from(count)),
            topic_hash: binding.topic.hash32(),
        };
        let position = binding.positions.get_mut(partition)?;
        let follows = position.mark();
        *position = position.after(identity.epoch, identity.base_sequence, count);
        let record_bytes_max = || self.topic.settings.record_bytes_max;
        let finished = self.compressor.finish(builder, identity, record_bytes_max);
        Some(SpoolBatch {
            partition,
            bytes: finished.into_bytes(),
            numbers,
            base: identity.base_sequence,
            follows,
            position: *position,
        })
    }
}
