//! Batches with a position in the log.

use std::fmt;

use bytes::{Buf, Bytes};

use crate::batch::layout;
use crate::batch::layout::{BatchError, producer_section};
use crate::ids::{GroupId, HybridTime, Offset, Term};

/// A batch that was stamped by a leader, with checked structure and checksums. Clones share the
/// bytes.
#[derive(Clone, PartialEq, Eq)]
pub struct RecordBatch(Bytes);

producer_section!(RecordBatch);

impl RecordBatch {
    /// Checks `bytes`, which must be exactly one batch.
    ///
    /// # Errors
    /// The bytes are not one batch, or a checksum does not match.
    pub fn parse(bytes: Bytes) -> Result<Self, BatchError> {
        layout::check_whole(&bytes)?;
        check_stamp(&bytes)?;
        layout::check_producer_section(&bytes)?;
        Ok(Self(bytes))
    }

    /// Checks the first batch of `bytes` and removes it from them. After an error, `bytes` is
    /// unchanged.
    ///
    /// # Errors
    /// The bytes do not begin with a complete batch, or a checksum does not match.
    pub fn split_first(bytes: &mut Bytes) -> Result<Self, BatchError> {
        let len = layout::whole_len(bytes)?;
        let first = Self::parse(bytes.slice(..len))?;
        bytes.advance(len);
        Ok(first)
    }

    /// Wraps bytes that were just stamped.
    pub(crate) const fn stamped(bytes: Bytes) -> Self {
        Self(bytes)
    }

    /// The bytes of the batch.
    pub const fn bytes(&self) -> &Bytes {
        &self.0
    }

    /// The bytes of the batch, owned.
    pub fn into_bytes(self) -> Bytes {
        self.0
    }

    /// Offset of the first record; for a control batch, the offset of the next record.
    pub fn base_offset(&self) -> Offset {
        Offset::new(layout::u64_at(&self.0, layout::BASE_OFFSET))
    }

    /// Offset after the last record. A control batch takes no offsets, unless it skips some.
    pub fn next_offset(&self) -> Offset {
        let records = if self.attributes().control {
            self.base_sequence().get()
        } else {
            u64::from(self.record_count())
        };
        let next = self.base_offset().checked_add(records);
        next.unwrap_or(Offset::new(u64::MAX))
    }

    /// Term of the leader that appended it.
    pub fn term(&self) -> Term {
        Term::new(layout::u64_at(&self.0, layout::TERM))
    }

    /// Time at which the leader appended it.
    pub fn append_time(&self) -> HybridTime {
        HybridTime::new(layout::u64_at(&self.0, layout::APPEND_TIME))
    }

    /// CRC32C of the part of the header that the leader set.
    pub fn header_crc(&self) -> u32 {
        layout::u32_at(&self.0, layout::HEADER_CRC)
    }

    /// The Raft group that it belongs to.
    pub fn group(&self) -> GroupId {
        GroupId::new(layout::u32_at(&self.0, layout::GROUP))
    }

    /// The records, compressed with the codec in the attributes.
    pub fn payload(&self) -> Bytes {
        let end = self.sent_len();
        self.0.slice(layout::records_at(&self.0).min(end)..end)
    }

    /// The header with the message ids, the records, and the publisher.
    pub(super) fn sections(&self) -> [&[u8]; 3] {
        let (sent, trailer) = self.0.split_at(self.sent_len());
        let (before, records) = sent.split_at(layout::records_at(&self.0));
        [before, records, trailer]
    }
}

fn check_stamp(bytes: &[u8]) -> Result<(), BatchError> {
    let stored = layout::u32_at(bytes, layout::HEADER_CRC);
    let computed = layout::header_checksum(bytes);
    if stored != computed {
        return Err(BatchError::HeaderChecksum { stored, computed });
    }
    Ok(())
}

impl fmt::Debug for RecordBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RecordBatch")
            .field("group", &self.group())
            .field("term", &self.term())
            .field("base_offset", &self.base_offset())
            .field("records", &self.record_count())
            .field("attributes", &self.attributes())
            .field("bytes", &self.len())
            .finish_non_exhaustive()
    }
}
