//! Idempotent producers: the latest batches of each producer, used to recognize retries.
//!
//! The table is bounded, and only the log decides what is evicted: the producer with the oldest
//! batch if there are too many, and each producer that wrote nothing for a week of log time.
//! The positions of spools have a table of their own.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;

use parking_lot::RwLock;
use quorate_protocol::internal::BATCHES_IN_FLIGHT_MAX;
use quorate_protocol::{HybridTime, LogIndex, ProducerEpoch, ProducerId, Sequence, SpoolPosition};

use crate::partition::codec::{CodecError, Reader, Writer};
use crate::partition::dedup::{BatchFingerprint, BatchPosition, Spools};

/// Producers remembered per partition.
pub(crate) const PRODUCERS_MAX: usize = 10_000;
/// A producer is evicted after this much log time without a batch.
const IDLE_MICROS_MAX: u64 = 7 * 24 * 3_600 * 1_000_000;
/// The memory of one producer without its batches, in maps that are partly empty.
const PRODUCER_BYTES: usize = 168;
const RECENCY_INVARIANT: &str = "each producer in `recency` is in `applied`";

/// How the sequence numbers of a batch relate to its producer's earlier ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SequenceVerdict {
    /// The next batch of its producer.
    Fresh,
    /// Applied before, at this position.
    Duplicate(BatchPosition),
    /// Applied before, and older than the remembered batches.
    DuplicateForgotten,
    /// Appended as entry `index`, not applied yet.
    InFlight {
        index: LogIndex,
        position: BatchPosition,
    },
    /// The producer has a newer epoch.
    Fenced { current: ProducerEpoch },
    /// Batches before this one are missing.
    OutOfOrder { expected: Sequence },
    /// Another batch has these sequence numbers.
    Reused,
    /// The producer is unknown, and this is not its first batch.
    Unknown,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct RememberedBatch {
    base_sequence: Sequence,
    count: u32,
    body_crc: u32,
    position: BatchPosition,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct ProducerState {
    epoch: ProducerEpoch,
    next: Sequence,
    last_index: LogIndex,
    last_time: HybridTime,
    batches: VecDeque<RememberedBatch>,
}

#[derive(Debug, Clone, Copy)]
struct InFlight {
    index: LogIndex,
    fingerprint: BatchFingerprint,
    position: BatchPosition,
}

/// The producers of one partition.
#[derive(Debug, Default)]
pub(crate) struct Producers {
    /// The same on all replicas.
    applied: HashMap<ProducerId, ProducerState>,
    /// The batches that all of these have memory for.
    batch_capacity: usize,
    /// Producers by the index of their latest batch; the first is evicted first.
    recency: BTreeMap<LogIndex, ProducerId>,
    /// Batches that are appended but not applied; on a leader only.
    in_flight: HashMap<ProducerId, VecDeque<InFlight>>,
    /// The same batches in the order of the log.
    order: VecDeque<(LogIndex, ProducerId)>,
    /// The same on all replicas. Sessions read it too.
    pub(super) spools: Arc<RwLock<Spools>>,
}

impl Producers {
    /// An estimate of the bytes of the applied state.
    pub(crate) fn memory(&self) -> usize {
        self.applied.len() * PRODUCER_BYTES
            + self.batch_capacity * size_of::<RememberedBatch>()
            + self.spools.read().memory()
    }

    /// The position of a spool after its batches in flight.
    pub(crate) fn spool_position(&self, producer: ProducerId) -> SpoolPosition {
        let applied = self.spools.read().find(producer).position;
        let in_flight = self.in_flight.get(&producer).into_iter().flatten();
        in_flight.fold(applied, |position, batch| {
            moved(position, &batch.fingerprint)
        })
    }

    pub(crate) fn check_sequence(&self, fingerprint: &BatchFingerprint) -> SequenceVerdict {
        let in_flight = self.in_flight.get(&fingerprint.producer);
        let applied = self.applied.get(&fingerprint.producer);
        let newest = in_flight
            .and_then(VecDeque::back)
            .map(|last| &last.fingerprint);
        let head = match (newest, applied) {
            (Some(last), _) => Some((last.epoch, next_sequence(last))),
            (None, Some(producer)) => Some((producer.epoch, producer.next)),
            (None, None) => None,
        };
        let first = Sequence::new(0);
        let Some((epoch, next)) = head else {
            return if fingerprint.base_sequence == first {
                SequenceVerdict::Fresh
            } else {
                SequenceVerdict::Unknown
            };
        };
        if fingerprint.epoch < epoch {
            return SequenceVerdict::Fenced { current: epoch };
        }
        let expected = if fingerprint.epoch > epoch {
            first
        } else {
            next
        };
        if fingerprint.base_sequence == expected {
            return SequenceVerdict::Fresh;
        }
        if fingerprint.base_sequence > expected {
            return SequenceVerdict::OutOfOrder { expected };
        }
        resent(fingerprint, in_flight, applied)
    }

    pub(crate) fn appended(
        &mut self,
        index: LogIndex,
        fingerprint: BatchFingerprint,
        position: BatchPosition,
    ) {
        let batch = InFlight {
            index,
            fingerprint,
            position,
        };
        self.in_flight
            .entry(fingerprint.producer)
            .or_default()
            .push_back(batch);
        self.order.push_back((index, fingerprint.producer));
    }

    pub(crate) fn has_in_flight(&self) -> bool {
        !self.in_flight.is_empty()
    }

    pub(crate) fn drop_in_flight(&mut self, from: LogIndex) {
        let last_from = |order: &VecDeque<(LogIndex, ProducerId)>| {
            order
                .back()
                .filter(|(index, _)| *index >= from)
                .map(|(_, producer)| *producer)
        };
        while let Some(producer) = last_from(&self.order) {
            self.order.pop_back();
            self.release(producer, VecDeque::pop_back);
        }
    }

    pub(crate) fn apply(
        &mut self,
        index: LogIndex,
        fingerprint: BatchFingerprint,
        position: BatchPosition,
        log_time: HybridTime,
    ) {
        let first_until = |order: &VecDeque<(LogIndex, ProducerId)>| {
            order
                .front()
                .filter(|(appended, _)| *appended <= index)
                .map(|(_, producer)| *producer)
        };
        while let Some(producer) = first_until(&self.order) {
            self.order.pop_front();
            self.release(producer, VecDeque::pop_front);
        }
        if fingerprint.producer.spool_owner().is_some() {
            let mut spools = self.spools.write();
            let before = spools.find(fingerprint.producer).position;
            spools.set(fingerprint.producer, moved(before, &fingerprint));
        } else {
            self.remember(index, fingerprint, position, log_time);
        }
        self.evict(log_time);
    }

    fn release(
        &mut self,
        producer: ProducerId,
        take: fn(&mut VecDeque<InFlight>) -> Option<InFlight>,
    ) {
        if let Some(in_flight) = self.in_flight.get_mut(&producer) {
            take(in_flight);
            if in_flight.is_empty() {
                self.in_flight.remove(&producer);
            }
        }
    }

    fn remember(
        &mut self,
        index: LogIndex,
        fingerprint: BatchFingerprint,
        position: BatchPosition,
        time: HybridTime,
    ) {
        let producer = self
            .applied
            .entry(fingerprint.producer)
            .or_insert_with(|| ProducerState {
                epoch: fingerprint.epoch,
                next: Sequence::new(0),
                last_index: index,
                last_time: time,
                batches: VecDeque::new(),
            });
        // A checkpoint stores only where the remembered batches end, so they must have no gaps.
        if producer.epoch != fingerprint.epoch || producer.next != fingerprint.base_sequence {
            producer.batches.clear();
        }
        if producer.batches.len() == BATCHES_IN_FLIGHT_MAX {
            producer.batches.pop_front();
        }
        let BatchFingerprint {
            base_sequence,
            count,
            body_crc,
            ..
        } = fingerprint;
        self.batch_capacity -= producer.batches.capacity();
        producer.batches.push_back(RememberedBatch {
            base_sequence,
            count,
            body_crc,
            position,
        });
        self.batch_capacity += producer.batches.capacity();
        producer.epoch = fingerprint.epoch;
        producer.next = next_sequence(&fingerprint);
        self.recency.remove(&producer.last_index);
        producer.last_index = index;
        producer.last_time = time;
        self.recency.insert(index, fingerprint.producer);
    }

    fn evict(&mut self, log_time: HybridTime) {
        while let Some(oldest) = self.recency.first_entry() {
            let id = *oldest.get();
            let producer = self.applied.get(&id).expect(RECENCY_INVARIANT);
            let silent = log_time
                .micros()
                .saturating_sub(producer.last_time.micros());
            if silent <= IDLE_MICROS_MAX && self.applied.len() <= PRODUCERS_MAX {
                return;
            }
            oldest.remove();
            self.batch_capacity -= producer.batches.capacity();
            self.applied.remove(&id);
        }
    }

    pub(crate) fn encode(&self, writer: &mut Writer) {
        writer.count(self.recency.len());
        for (index, id) in &self.recency {
            let producer = self.applied.get(id).expect(RECENCY_INVARIANT);
            encode_producer(writer, *index, *id, producer);
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        let mut producers = Self::default();
        let mut last = None;
        for _ in 0..reader.count("producers", PRODUCERS_MAX)? {
            let (id, producer) = decode_producer(reader)?;
            let index = producer.last_index;
            if last.is_some_and(|last| last >= index) {
                return Err(CodecError::Invalid(
                    "producers are not ordered by log index",
                ));
            }
            last = Some(index);
            producers.recency.insert(index, id);
            producers.batch_capacity += producer.batches.capacity();
            if producers.applied.insert(id, producer).is_some() {
                return Err(CodecError::Invalid("a producer appears twice"));
            }
        }
        Ok(producers)
    }
}

fn moved(position: SpoolPosition, batch: &BatchFingerprint) -> SpoolPosition {
    position.after(batch.epoch, batch.base_sequence, batch.count)
}

/// The sequence number after a batch.
fn next_sequence(fingerprint: &BatchFingerprint) -> Sequence {
    let base = fingerprint.base_sequence.get();
    Sequence::new(base.saturating_add(u64::from(fingerprint.count)))
}

/// Looks for the first copy of a batch whose sequence numbers are below the next expected one.
fn resent(
    fingerprint: &BatchFingerprint,
    in_flight: Option<&VecDeque<InFlight>>,
    applied: Option<&ProducerState>,
) -> SequenceVerdict {
    let in_flight = in_flight
        .into_iter()
        .flatten()
        .filter(|batch| batch.fingerprint.epoch == fingerprint.epoch);
    let applied = applied.filter(|producer| producer.epoch == fingerprint.epoch);
    let mut oldest = None;
    for batch in applied.into_iter().flat_map(|producer| &producer.batches) {
        oldest = oldest.or(Some(batch.base_sequence));
        if batch.base_sequence == fingerprint.base_sequence {
            let same = batch.count == fingerprint.count && batch.body_crc == fingerprint.body_crc;
            return if same {
                SequenceVerdict::Duplicate(batch.position)
            } else {
                SequenceVerdict::Reused
            };
        }
    }
    for InFlight {
        index,
        fingerprint: first,
        position,
    } in in_flight.copied()
    {
        oldest = oldest.or(Some(first.base_sequence));
        if first.base_sequence == fingerprint.base_sequence {
            return if first == *fingerprint {
                SequenceVerdict::InFlight { index, position }
            } else {
                SequenceVerdict::Reused
            };
        }
    }
    let before_all = oldest.is_some_and(|oldest| next_sequence(fingerprint) <= oldest);
    if before_all {
        SequenceVerdict::DuplicateForgotten
    } else {
        SequenceVerdict::Reused
    }
}

fn encode_producer(writer: &mut Writer, index: LogIndex, id: ProducerId, producer: &ProducerState) {
    writer.u64(id.get());
    writer.u32(producer.epoch.get());
    writer.u64(producer.next.get());
    writer.u64(index.get());
    writer.u64(producer.last_time.get());
    writer.count(producer.batches.len());
    let mut last = BatchPosition::ZERO;
    for batch in &producer.batches {
        writer.varint(u64::from(batch.count));
        writer.u32(batch.body_crc);
        batch.position.encode(writer, &last);
        last = batch.position;
    }
}

fn decode_producer(reader: &mut Reader<'_>) -> Result<(ProducerId, ProducerState), CodecError> {
    let id = ProducerId::new(reader.u64()?);
    let epoch = ProducerEpoch::new(reader.u32()?);
    let next = Sequence::new(reader.u64()?);
    let last_index = LogIndex::new(reader.u64()?);
    let last_time = HybridTime::new(reader.u64()?);
    let count = reader.count("batches of a producer", BATCHES_IN_FLIGHT_MAX)?;
    let mut batches = VecDeque::with_capacity(count);
    let mut position = BatchPosition::ZERO;
    for _ in 0..count {
        let records = reader.varint_u32()?;
        let body_crc = reader.u32()?;
        position = BatchPosition::decode(reader, &position)?;
        batches.push_back(RememberedBatch {
            base_sequence: Sequence::new(0),
            count: records,
            body_crc,
            position,
        });
    }
    number_backwards(next, &mut batches)?;
    Ok((
        id,
        ProducerState {
            epoch,
            next,
            last_index,
            last_time,
            batches,
        },
    ))
}

/// Restores the sequence numbers: the batches are consecutive, and the last one ends before `next`.
fn number_backwards(
    next: Sequence,
    batches: &mut VecDeque<RememberedBatch>,
) -> Result<(), CodecError> {
    let mut end = next.get();
    for batch in batches.iter_mut().rev() {
        end = end
            .checked_sub(u64::from(batch.count))
            .ok_or(CodecError::Invalid(
                "a producer has more records than sequence numbers",
            ))?;
        batch.base_sequence = Sequence::new(end);
    }
    Ok(())
}
