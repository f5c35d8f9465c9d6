//! Idempotent producers: compares a batch with the applied and the appended ones of its producer,
//! to recognize retries. The positions of spools have a table of their own.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use parking_lot::RwLock;
use quorate_protocol::{HybridTime, LogIndex, ProducerEpoch, ProducerId, Sequence, SpoolPosition};

use crate::partition::dedup::producer_state::ProducerState;
use crate::partition::dedup::producer_table::ProducerTable;
use crate::partition::dedup::{BatchFingerprint, BatchPosition, Spools};

/// How the sequence numbers of a batch relate to its producer's earlier ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SequenceVerdict {
    /// The next batch of its producer.
    Fresh,
    /// Applied before, at this position.
    Duplicate(BatchPosition),
    /// Applied before, and its receipt is not remembered.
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

#[derive(Debug, Clone, Copy)]
struct InFlight {
    index: LogIndex,
    fingerprint: BatchFingerprint,
    position: BatchPosition,
}

/// The producers of one partition.
#[derive(Debug, Default)]
pub(crate) struct Producers {
    /// The producers of the applied batches, equal on all replicas.
    pub(super) applied: ProducerTable,
    /// Batches that are appended but not applied; on a leader only.
    in_flight: HashMap<ProducerId, VecDeque<InFlight>>,
    /// The same batches in the order of the log.
    order: VecDeque<(LogIndex, ProducerId)>,
    /// The positions of spools, equal on all replicas. Sessions read them too.
    pub(super) spools: Arc<RwLock<Spools>>,
}

impl Producers {
    /// An estimate of the bytes of the applied state.
    pub(crate) fn memory(&self) -> usize {
        self.applied.memory() + self.spools.read().memory()
    }

    /// The position of a spool after its batches in flight.
    pub(crate) fn spool_position(&self, producer: ProducerId) -> SpoolPosition {
        let applied = self.spools.read().find(producer).position;
        let in_flight = self.in_flight.get(&producer).into_iter().flatten();
        in_flight.fold(applied, |position, batch| {
            moved(position, &batch.fingerprint)
        })
    }

    /// The epoch of a producer's last batch, and the entry of that batch unless it is applied.
    pub(crate) fn newest_epoch(
        &self,
        producer: ProducerId,
    ) -> Option<(ProducerEpoch, Option<LogIndex>)> {
        match self.in_flight.get(&producer).and_then(VecDeque::back) {
            Some(last) => Some((last.fingerprint.epoch, Some(last.index))),
            None => Some((self.applied.get(producer)?.epoch, None)),
        }
    }

    pub(crate) fn check_sequence(&self, fingerprint: &BatchFingerprint) -> SequenceVerdict {
        let in_flight = self.in_flight.get(&fingerprint.producer);
        let applied = self.applied.get(fingerprint.producer);
        let applied = applied.as_deref();
        let newest = in_flight
            .and_then(VecDeque::back)
            .map(|last| &last.fingerprint);
        let head = match (newest, applied) {
            (Some(last), _) => Some((last.epoch, last.next_sequence())),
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
            self.applied.remember(fingerprint, position, log_time);
        }
        self.applied.evict(log_time);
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
}

fn moved(position: SpoolPosition, batch: &BatchFingerprint) -> SpoolPosition {
    position.after(batch.epoch, batch.base_sequence, batch.count)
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
        .filter(|batch| batch.fingerprint.epoch == fingerprint.epoch)
        .filter(|batch| !batch.fingerprint.is_takeover());
    let applied = applied.filter(|producer| producer.epoch == fingerprint.epoch);

    let mut oldest = None;
    for (base_sequence, batch) in applied.into_iter().flat_map(ProducerState::batches) {
        oldest = oldest.or(Some(base_sequence));
        if base_sequence == fingerprint.base_sequence {
            let same = batch.count == fingerprint.count && batch.body_crc == fingerprint.body_crc;
            return if same {
                SequenceVerdict::Duplicate(batch.position)
            } else {
                SequenceVerdict::Reused
            };
        }
    }
    // Without receipts, the next sequence still shows which batches are in the log.
    oldest = oldest.or_else(|| applied.map(|producer| producer.next));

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

    let before_all = oldest.is_some_and(|oldest| fingerprint.next_sequence() <= oldest);
    if before_all {
        SequenceVerdict::DuplicateForgotten
    } else {
        SequenceVerdict::Reused
    }
}
