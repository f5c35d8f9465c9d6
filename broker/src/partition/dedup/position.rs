//! The position of a batch in the log.

use quorate_protocol::{HybridTime, Offset, RecordBatch, Stamp, Term};

use crate::partition::codec::{CodecError, Reader, Writer};

/// The position of a batch, or of consecutive messages of one term.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BatchPosition {
    pub(crate) base_offset: Offset,
    pub(crate) term: Term,
    pub(crate) append_time: HybridTime,
}

impl From<&Stamp> for BatchPosition {
    fn from(stamp: &Stamp) -> Self {
        Self {
            base_offset: stamp.base_offset,
            term: stamp.term,
            append_time: stamp.append_time,
        }
    }
}

impl From<&RecordBatch> for BatchPosition {
    fn from(batch: &RecordBatch) -> Self {
        Self {
            base_offset: batch.base_offset(),
            term: batch.term(),
            append_time: batch.append_time(),
        }
    }
}

impl BatchPosition {
    pub(super) const ZERO: Self = Self {
        base_offset: Offset::ZERO,
        term: Term::new(0),
        append_time: HybridTime::new(0),
    };

    /// The difference of each number.
    pub(super) const fn wrapping_sub(&self, other: &Self) -> Self {
        let offset = self.base_offset.get().wrapping_sub(other.base_offset.get());
        let term = self.term.get().wrapping_sub(other.term.get());
        let time = self.append_time.get().wrapping_sub(other.append_time.get());
        Self {
            base_offset: Offset::new(offset),
            term: Term::new(term),
            append_time: HybridTime::new(time),
        }
    }

    /// Writes the differences from `last`, which are small for consecutive positions.
    pub(super) fn encode(&self, writer: &mut Writer, last: &Self) {
        writer.varint(zigzag(last.base_offset.get(), self.base_offset.get()));
        writer.varint(zigzag(last.term.get(), self.term.get()));
        writer.varint(zigzag(last.append_time.get(), self.append_time.get()));
    }

    pub(super) fn decode(reader: &mut Reader<'_>, last: &Self) -> Result<Self, CodecError> {
        Ok(Self {
            base_offset: Offset::new(unzigzag(last.base_offset.get(), reader.varint()?)),
            term: Term::new(unzigzag(last.term.get(), reader.varint()?)),
            append_time: HybridTime::new(unzigzag(last.append_time.get(), reader.varint()?)),
        })
    }
}

pub(super) fn zigzag(from: u64, to: u64) -> u64 {
    let difference = to.wrapping_sub(from);
    let sign = if difference >> 63 == 1 { u64::MAX } else { 0 };
    (difference << 1) ^ sign
}

pub(super) fn unzigzag(from: u64, distance: u64) -> u64 {
    let sign = if distance & 1 == 1 { u64::MAX } else { 0 };
    from.wrapping_add((distance >> 1) ^ sign)
}
