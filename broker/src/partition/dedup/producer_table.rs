//! The producers that a partition remembers, and for how long. Only the log decides that, so the
//! table is the same on all replicas.
//!
//! A partition cannot tell a producer that has ended from one that is idle or cut off. Forgetting
//! one could store its retry twice, or admit an epoch that was fenced. So the epoch and the next
//! sequence stay for a week, in a few bytes. The receipts, which are far larger and only give a
//! retry its offset, stay for an hour.
//!
//! All but the 32 newest producers are packed. 10,000 take about 0.1 MB once their receipts have
//! expired, and up to about 2.5 MB if each has sent 16 batches within the last hour of the log.

use std::borrow::Cow;
use std::collections::{BTreeSet, VecDeque};

use quorate_protocol::{HybridTime, ProducerId};

use crate::partition::codec::{CodecError, Reader, Writer};
use crate::partition::dedup::fingerprint::BatchFingerprint;
use crate::partition::dedup::packed_producers::PackedProducers;
use crate::partition::dedup::position::BatchPosition;
use crate::partition::dedup::producer_state::{ProducerState, log_second};

/// Producers remembered per partition.
const PRODUCERS_MAX: usize = 10_000;
/// A producer is evicted after this much log time without a batch.
const IDLE_SECONDS_MAX: u64 = 7 * 24 * 3_600;
/// So many producers that wrote last are not packed, and keep their receipts.
const NEWEST_MAX: usize = 32;
/// A packed producer loses its receipts after this much log time without a batch.
const RECEIPT_SECONDS_MAX: u64 = 3_600;

/// Producers in the order of their last batches.
#[derive(Debug, Default)]
pub(super) struct ProducerTable {
    /// Empty unless `newest` is full.
    older: PackedProducers,
    newest: VecDeque<ProducerState>,
}

impl ProducerTable {
    fn len(&self) -> usize {
        self.older.len() + self.newest.len()
    }

    pub(super) fn memory(&self) -> usize {
        let newest: usize = self.newest.iter().map(ProducerState::memory).sum();
        self.older.memory() + newest
    }

    pub(super) fn get(&self, id: ProducerId) -> Option<Cow<'_, ProducerState>> {
        match self.newest.iter().rfind(|producer| producer.id == id) {
            Some(producer) => Some(Cow::Borrowed(producer)),
            None => self.older.get(id).map(Cow::Owned),
        }
    }

    pub(super) fn remember(
        &mut self,
        batch: BatchFingerprint,
        position: BatchPosition,
        log_time: HybridTime,
    ) {
        let known = self.remove(batch.producer);
        let mut producer = known.unwrap_or_else(|| ProducerState::new(batch.producer));
        producer.add(batch, position, log_time);
        self.push(producer);
    }

    fn remove(&mut self, id: ProducerId) -> Option<ProducerState> {
        match self.newest.iter().rposition(|producer| producer.id == id) {
            Some(index) => self.newest.remove(index),
            None => self.older.remove(id),
        }
    }

    fn push(&mut self, producer: ProducerState) {
        if self.newest.len() == NEWEST_MAX
            && let Some(displaced) = self.newest.pop_front()
        {
            self.older.push(&displaced);
        }
        self.newest.push_back(producer);
    }

    /// The id and the last second of the producer that is evicted next.
    fn oldest(&self) -> Option<(ProducerId, u64)> {
        let first = self
            .newest
            .front()
            .map(|producer| (producer.id, producer.last_second));
        self.older.first().or(first)
    }

    pub(super) fn evict(&mut self, log_time: HybridTime) {
        let since = log_second(log_time).saturating_sub(IDLE_SECONDS_MAX);
        while let Some((id, last_second)) = self.oldest()
            && (last_second < since || self.len() > PRODUCERS_MAX)
        {
            self.remove(id)
                .expect("the oldest producer is in the table");
        }
    }

    /// Returns whether memory may have been freed by this [`log_second`].
    pub(super) fn expire_receipts(&mut self, second: u64) -> bool {
        self.older
            .drop_receipts_before(second.saturating_sub(RECEIPT_SECONDS_MAX))
    }

    pub(super) fn encode(&self, writer: &mut Writer) {
        writer.count(self.len());
        let producers = self.older.iter().chain(self.newest.iter().cloned());
        for (rank, producer) in (1..).zip(producers) {
            producer.encode(writer, rank);
        }
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        let mut table = Self::default();
        let mut ids = BTreeSet::new();
        let mut last_rank = None;
        for _ in 0..reader.count("producers", PRODUCERS_MAX)? {
            let (producer, rank) = ProducerState::decode(reader)?;
            if last_rank.replace(rank) >= Some(rank) {
                return Err(CodecError::Invalid(
                    "producers are not in the order of their last batches",
                ));
            }
            if !ids.insert(producer.id) {
                return Err(CodecError::Invalid("a producer appears twice"));
            }
            table.push(producer);
        }

        // Releases up to 0.6 have stored all receipts.
        if let Some(last) = table.newest.back() {
            table.expire_receipts(last.last_second);
        }
        Ok(table)
    }
}
