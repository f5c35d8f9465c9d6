//! Batches as producers send them, before the leader assigns their position in the log.

use std::fmt;

use bytes::{Bytes, BytesMut};

use crate::batch::layout::{BATCH_BYTES_MAX, BatchError, producer_section};
use crate::batch::record_batch::RecordBatch;
use crate::batch::{layout, publisher};
use crate::ids::{GroupId, HybridTime, Offset, Term};

/// A batch of a producer, with checked structure and body checksum.
pub struct DraftBatch(BytesMut);

/// The fields of a batch that the leader sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// Offset of the first record.
    pub base_offset: Offset,
    /// Term of the leader.
    pub term: Term,
    /// Time at which the leader appends the batch.
    pub append_time: HybridTime,
    /// The Raft group of the partition.
    pub group: GroupId,
}

producer_section!(DraftBatch);

impl DraftBatch {
    /// The base sequence in the first bytes of a batch. No checksum confirms it.
    #[must_use]
    pub fn unchecked_base_sequence(start: &[u8]) -> Option<crate::ids::Sequence> {
        let bytes = start.get(layout::BASE_SEQUENCE..)?.first_chunk()?;
        Some(crate::ids::Sequence::new(u64::from_le_bytes(*bytes)))
    }

    /// Checks `bytes`, which must be exactly one batch with zeros in the fields that the leader
    /// sets.
    ///
    /// # Errors
    /// The bytes are not such a batch, or its body checksum does not match.
    pub fn parse(bytes: BytesMut) -> Result<Self, BatchError> {
        layout::check_whole(&bytes)?;
        let unset = |from: usize, to: usize| bytes.get(from..to).is_some_and(is_zero);
        if !unset(0, layout::BATCH_LEN)
            || !unset(layout::GROUP, layout::MAGIC)
            || !unset(layout::PUBLISHER_LEN, layout::PRODUCER_ID)
        {
            return Err(BatchError::AlreadyStamped);
        }
        layout::check_producer_section(&bytes)?;
        Ok(Self(bytes))
    }

    /// Wraps the bytes of a builder.
    pub(crate) const fn built(bytes: BytesMut) -> Self {
        Self(bytes)
    }

    /// Adds the principal that the leader has verified.
    ///
    /// # Errors
    /// The batch would be too large, or the name is empty or too long.
    ///
    /// # Panics
    /// The batch has a publisher.
    pub fn with_publisher(mut self, name: &str) -> Result<Self, BatchError> {
        if !publisher::is_valid(name) {
            return Err(BatchError::Publisher);
        }
        let sent_crc = self.body_crc();
        publisher::append(&mut self.0, sent_crc, name);
        if self.len() > BATCH_BYTES_MAX {
            let len = self.len() as u64;
            return Err(BatchError::TooLarge { len });
        }

        let checksum = layout::body_checksum(&self.0);
        layout::put(&mut self.0, layout::BODY_CRC, &checksum.to_le_bytes());
        Ok(self)
    }

    /// Sets the fields of the leader.
    pub fn stamp(mut self, stamp: Stamp) -> RecordBatch {
        let bytes = &mut self.0;
        layout::put(
            bytes,
            layout::BASE_OFFSET,
            &stamp.base_offset.get().to_le_bytes(),
        );
        layout::put(bytes, layout::TERM, &stamp.term.get().to_le_bytes());
        layout::put(
            bytes,
            layout::APPEND_TIME,
            &stamp.append_time.get().to_le_bytes(),
        );
        layout::put(bytes, layout::GROUP, &stamp.group.get().to_le_bytes());
        let checksum = layout::header_checksum(bytes);
        layout::put(bytes, layout::HEADER_CRC, &checksum.to_le_bytes());
        RecordBatch::stamped(self.0.freeze())
    }

    /// The records, compressed with the codec in the attributes.
    pub fn payload(&self) -> &[u8] {
        self.0
            .get(layout::records_at(&self.0)..self.sent_len())
            .unwrap_or_default()
    }

    /// The bytes of the batch. Clones share them, so that the batch can be sent again.
    pub fn into_bytes(self) -> Bytes {
        self.0.freeze()
    }
}

impl RecordBatch {
    /// The batch as a draft for a copy in the topic with this hash. The id of its producer becomes
    /// 0, because the target may give that id to another producer. The id of a spool stays.
    pub fn into_copy(self, topic_hash: u32) -> DraftBatch {
        let is_spool = self.producer_id().spool_owner().is_some();
        let mut bytes = BytesMut::from(self.into_bytes());
        layout::put(&mut bytes, 0, &[0; layout::BATCH_LEN]);
        layout::put(&mut bytes, layout::GROUP, &[0; 4]);
        layout::put(&mut bytes, layout::TOPIC_HASH, &topic_hash.to_le_bytes());
        if !is_spool {
            layout::put(&mut bytes, layout::PRODUCER_ID, &[0; 8]);
            layout::put(&mut bytes, layout::PRODUCER_EPOCH, &[0; 4]);
            layout::put(&mut bytes, layout::BASE_SEQUENCE, &[0; 8]);
        }
        let checksum = layout::body_checksum(&bytes);
        layout::put(&mut bytes, layout::BODY_CRC, &checksum.to_le_bytes());
        DraftBatch::built(bytes)
    }
}

fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte == 0)
}

impl fmt::Debug for DraftBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DraftBatch")
            .field("producer_id", &self.producer_id())
            .field("base_sequence", &self.base_sequence())
            .field("records", &self.record_count())
            .field("attributes", &self.attributes())
            .field("bytes", &self.len())
            .finish_non_exhaustive()
    }
}
