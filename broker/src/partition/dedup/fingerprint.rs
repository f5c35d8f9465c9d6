//! The header fields that identify a producer's batch.

use quorate_protocol::{DraftBatch, ProducerEpoch, ProducerId, RecordBatch, Sequence};

/// Two batches with equal fingerprints are the same batch, sent twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BatchFingerprint {
    pub(crate) producer: ProducerId,
    pub(crate) epoch: ProducerEpoch,
    pub(crate) base_sequence: Sequence,
    /// The number of records.
    pub(crate) count: u32,
    pub(crate) body_crc: u32,
}

impl BatchFingerprint {
    /// The sequence number after the batch.
    pub(super) fn next_sequence(&self) -> Sequence {
        Sequence::new(
            self.base_sequence
                .get()
                .saturating_add(u64::from(self.count)),
        )
    }

    /// A batch without records that begins an epoch.
    pub(crate) const fn of_takeover(producer: ProducerId, epoch: ProducerEpoch) -> Self {
        Self {
            producer,
            epoch,
            base_sequence: Sequence::ZERO,
            count: 0,
            body_crc: 0,
        }
    }

    /// A takeover has no receipt, and shares its sequence with the first batch of its epoch.
    pub(super) const fn is_takeover(&self) -> bool {
        self.count == 0
    }

    pub(crate) fn of_draft(draft: &DraftBatch) -> Self {
        Self {
            producer: draft.producer_id(),
            epoch: draft.producer_epoch(),
            base_sequence: draft.base_sequence(),
            count: draft.record_count(),
            body_crc: draft.sent_crc(),
        }
    }

    pub(crate) fn of_batch(batch: &RecordBatch) -> Self {
        Self {
            producer: batch.producer_id(),
            epoch: batch.producer_epoch(),
            base_sequence: batch.base_sequence(),
            count: batch.record_count(),
            body_crc: batch.sent_crc(),
        }
    }
}
