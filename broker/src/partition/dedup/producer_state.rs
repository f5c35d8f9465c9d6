//! What a partition remembers of one producer: its next sequence number, and the receipts of its
//! last batches.

use quorate_protocol::internal::BATCHES_IN_FLIGHT_MAX;
use quorate_protocol::{HybridTime, ProducerEpoch, ProducerId, Sequence};

use crate::partition::codec::{CodecError, Reader, Writer};
use crate::partition::dedup::fingerprint::BatchFingerprint;
use crate::partition::dedup::position::BatchPosition;
use crate::partition::dedup::receipts::{BatchReceipt, Receipts};

const MICROS_PER_SECOND: u64 = 1_000_000;

/// A log time in seconds. It is rounded up, so that nothing expires early.
pub(super) const fn log_second(time: HybridTime) -> u64 {
    time.micros().div_ceil(MICROS_PER_SECOND)
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ProducerState {
    pub(super) id: ProducerId,
    pub(super) epoch: ProducerEpoch,
    pub(super) next: Sequence,
    /// The [`log_second`] of its last batch.
    pub(super) last_second: u64,
    /// They have no gaps, and end at `next`. Empty once they have expired.
    pub(super) receipts: Receipts,
}

impl ProducerState {
    /// A producer before its first batch.
    pub(super) const fn new(id: ProducerId) -> Self {
        Self {
            id,
            epoch: ProducerEpoch::new(0),
            next: Sequence::ZERO,
            last_second: 0,
            receipts: Receipts::NONE,
        }
    }

    pub(super) const fn memory(&self) -> usize {
        size_of::<Self>() + self.receipts.heap_bytes()
    }

    pub(super) fn add(
        &mut self,
        batch: BatchFingerprint,
        position: BatchPosition,
        time: HybridTime,
    ) {
        if self.epoch != batch.epoch || self.next != batch.base_sequence {
            self.receipts = Receipts::NONE;
        }

        if !batch.is_takeover() {
            self.receipts.push(BatchReceipt {
                count: batch.count,
                body_crc: batch.body_crc,
                position,
            });
        }
        self.epoch = batch.epoch;
        self.next = batch.next_sequence();
        self.last_second = log_second(time);
    }

    /// Writes it for a checkpoint, in which the producers have ascending ranks. Releases up to 0.6
    /// take the rank for the log index of the last batch, so it must not be above that index.
    pub(super) fn encode(&self, writer: &mut Writer, rank: u64) {
        writer.u64(self.id.get());
        writer.u32(self.epoch.get());
        writer.u64(self.next.get());
        writer.u64(rank);
        writer.u64(HybridTime::from_parts(self.last_second * MICROS_PER_SECOND, 0).get());
        self.encode_receipts(writer);
    }

    /// Returns a producer and its rank.
    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<(Self, u64), CodecError> {
        let mut producer = Self::new(ProducerId::new(reader.u64()?));
        producer.epoch = ProducerEpoch::new(reader.u32()?);
        producer.next = Sequence::new(reader.u64()?);
        let rank = reader.u64()?;
        producer.last_second = log_second(HybridTime::new(reader.u64()?));
        producer.decode_receipts(reader)?;
        Ok((producer, rank))
    }

    /// The remembered batches with their first sequence numbers, oldest first.
    pub(super) fn batches(&self) -> impl Iterator<Item = (Sequence, BatchReceipt)> {
        let mut next = self.next.get().wrapping_sub(self.remembered_records());
        self.receipts.iter().map(move |receipt| {
            let base = Sequence::new(next);
            next = next.wrapping_add(u64::from(receipt.count));
            (base, receipt)
        })
    }

    fn remembered_records(&self) -> u64 {
        let counts = self.receipts.iter().map(|receipt| u64::from(receipt.count));
        counts.sum()
    }

    fn encode_receipts(&self, writer: &mut Writer) {
        writer.count(self.receipts.len());
        let mut before = BatchPosition::ZERO;
        for receipt in self.receipts.iter() {
            writer.varint(u64::from(receipt.count));
            writer.u32(receipt.body_crc);
            receipt.position.encode(writer, &before);
            before = receipt.position;
        }
    }

    /// The sequence numbers are not stored. They follow from `next`, which must be set.
    fn decode_receipts(&mut self, reader: &mut Reader<'_>) -> Result<(), CodecError> {
        let mut before = BatchPosition::ZERO;
        for _ in 0..reader.count("batches of a producer", BATCHES_IN_FLIGHT_MAX)? {
            let receipt = BatchReceipt {
                count: reader.varint_u32()?,
                body_crc: reader.u32()?,
                position: BatchPosition::decode(reader, &before)?,
            };
            before = receipt.position;
            self.receipts.push(receipt);
        }

        if self.remembered_records() > self.next.get() {
            return Err(CodecError::Invalid(
                "a producer has more records than sequence numbers",
            ));
        }
        Ok(())
    }
}
