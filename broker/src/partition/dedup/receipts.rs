//! The receipts of a producer's last batches, which stay encoded in memory.
//!
//! Every batch adds one, but only a retry reads them. With more producers than are unpacked, each
//! batch moves its producer out of the packed queue and another one into it, which copies these
//! bytes. The layout is never stored.

use quorate_protocol::internal::BATCHES_IN_FLIGHT_MAX;

use crate::partition::codec::{CodecError, Reader, Writer};
use crate::partition::dedup::position::BatchPosition;

/// Enough for a usual receipt, which has about 12 bytes.
const RECEIPT_BYTES: usize = 24;
const VALID: &str = "the bytes are those of `len` receipts";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct BatchReceipt {
    pub(super) count: u32,
    pub(super) body_crc: u32,
    pub(super) position: BatchPosition,
}

/// At most [`BATCHES_IN_FLIGHT_MAX`] receipts, oldest first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Receipts {
    /// The count and the checksum of each, and between two the difference of their positions.
    bytes: Vec<u8>,
    len: usize,
    /// The position of the newest one. The others follow from it, so dropping one changes none.
    last: BatchPosition,
}

impl Receipts {
    pub(super) const NONE: Self = Self {
        bytes: Vec::new(),
        len: 0,
        last: BatchPosition::ZERO,
    };

    pub(super) const fn len(&self) -> usize {
        self.len
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(super) const fn heap_bytes(&self) -> usize {
        self.bytes.capacity()
    }

    /// Adds the newest receipt. If there is no room for it, the oldest one is dropped.
    pub(super) fn push(&mut self, receipt: BatchReceipt) {
        if self.len == BATCHES_IN_FLIGHT_MAX {
            let mut reader = Reader::new(&self.bytes);
            let mut position = BatchPosition::ZERO;
            read(&mut reader, &mut position).expect(VALID);
            let end = self.bytes.len() - reader.rest().len();
            self.bytes.drain(..end);
            self.len -= 1;
        }

        let mut writer = Writer::from(std::mem::take(&mut self.bytes));
        if !self.is_empty() {
            receipt.position.encode(&mut writer, &self.last);
        }
        writer.varint(u64::from(receipt.count));
        writer.u32(receipt.body_crc);
        self.bytes = writer.into_bytes();
        self.last = receipt.position;
        self.len += 1;
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = BatchReceipt> {
        let newest = self.starting_at(BatchPosition::ZERO).last();
        let distance = newest.map_or(BatchPosition::ZERO, |newest| newest.position);
        self.starting_at(self.last.wrapping_sub(&distance))
    }

    fn starting_at(&self, mut position: BatchPosition) -> impl Iterator<Item = BatchReceipt> {
        let mut reader = Reader::new(&self.bytes);
        (0..self.len).map(move |_| read(&mut reader, &mut position).expect(VALID))
    }

    /// Writes the end of an entry of the packed queue.
    pub(super) fn pack(&self, writer: &mut Writer) {
        writer.count(self.len);
        self.last.encode(writer, &BatchPosition::ZERO);
        writer.raw(&self.bytes);
    }

    pub(super) fn unpack(mut reader: Reader<'_>) -> Result<Self, CodecError> {
        let len = reader.count("receipts", BATCHES_IN_FLIGHT_MAX)?;
        let last = BatchPosition::decode(&mut reader, &BatchPosition::ZERO)?;

        // A producer is unpacked for its next batch.
        let mut bytes = Vec::with_capacity(reader.rest().len() + RECEIPT_BYTES);
        bytes.extend_from_slice(reader.rest());
        Ok(Self { bytes, len, last })
    }
}

/// Reads the receipt at `position`, and moves that to the next one if there is one.
fn read(reader: &mut Reader<'_>, position: &mut BatchPosition) -> Result<BatchReceipt, CodecError> {
    let receipt = BatchReceipt {
        count: reader.varint_u32()?,
        body_crc: reader.u32()?,
        position: *position,
    };
    if !reader.is_empty() {
        *position = BatchPosition::decode(reader, position)?;
    }
    Ok(receipt)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::any;
    use quorate_protocol::{HybridTime, Offset, Term};

    use super::*;

    proptest::proptest! {
        #![proptest_config(proptest::test_runner::Config::with_cases(32))]

        #[test]
        fn newest_receipts_survive_packing(
            added in proptest::collection::vec(any::<(u32, u32, [u64; 3])>(), 0..50),
        ) {
            let mut receipts = Receipts::NONE;
            let mut list = Vec::new();
            for (count, body_crc, [offset, term, time]) in added {
                let position = BatchPosition {
                    base_offset: Offset::new(offset),
                    term: Term::new(term),
                    append_time: HybridTime::new(time),
                };
                let receipt = BatchReceipt { count, body_crc, position };
                list.push(receipt);
                receipts.push(receipt);

                let mut packed = Writer::default();
                receipts.pack(&mut packed);
                receipts = Receipts::unpack(Reader::new(packed.written())).unwrap();

                let newest = &list[list.len().saturating_sub(BATCHES_IN_FLIGHT_MAX)..];
                assert_eq!(Vec::from_iter(receipts.iter()), newest);
            }
        }
    }
}
