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

impl BatchReceipt {
    /// Writes it with the difference from the position before it. Checkpoints have this form too.
    pub(super) fn encode(&self, writer: &mut Writer, before: &BatchPosition) {
        writer.varint(u64::from(self.count));
        writer.u32(self.body_crc);
        self.position.encode(writer, before);
    }

    pub(super) fn decode(
        reader: &mut Reader<'_>,
        before: &BatchPosition,
    ) -> Result<Self, CodecError> {
        Ok(Self {
            count: reader.varint_u32()?,
            body_crc: reader.u32()?,
            position: BatchPosition::decode(reader, before)?,
        })
    }
}

/// At most [`BATCHES_IN_FLIGHT_MAX`] receipts, oldest first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Receipts {
    bytes: Vec<u8>,
    len: usize,
    /// The position from which the oldest receipt differs.
    base: BatchPosition,
    /// The position from which the next receipt will differ.
    last: BatchPosition,
}

impl Receipts {
    pub(super) const NONE: Self = Self {
        bytes: Vec::new(),
        len: 0,
        base: BatchPosition::ZERO,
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
            self.drop_oldest();
        }

        let mut writer = Writer::from(std::mem::take(&mut self.bytes));
        receipt.encode(&mut writer, &self.last);
        self.bytes = writer.into_bytes();
        self.last = receipt.position;
        self.len += 1;
    }

    fn drop_oldest(&mut self) {
        let mut reader = Reader::new(&self.bytes);
        let oldest = BatchReceipt::decode(&mut reader, &self.base).expect(VALID);
        let end = self.bytes.len() - reader.rest().len();
        self.bytes.drain(..end);
        self.base = oldest.position;
        self.len -= 1;
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = BatchReceipt> {
        let mut reader = Reader::new(&self.bytes);
        let mut before = self.base;
        (0..self.len).map(move |_| {
            let receipt = BatchReceipt::decode(&mut reader, &before).expect(VALID);
            before = receipt.position;
            receipt
        })
    }

    /// Writes the end of an entry of the packed queue.
    pub(super) fn pack(&self, writer: &mut Writer) {
        writer.count(self.len);
        self.base.encode(writer, &BatchPosition::ZERO);
        self.last.encode(writer, &self.base);
        writer.raw(&self.bytes);
    }

    pub(super) fn unpack(mut reader: Reader<'_>) -> Result<Self, CodecError> {
        let len = reader.count("receipts", BATCHES_IN_FLIGHT_MAX)?;
        let base = BatchPosition::decode(&mut reader, &BatchPosition::ZERO)?;
        let last = BatchPosition::decode(&mut reader, &base)?;

        // A producer is unpacked for its next batch.
        let mut bytes = Vec::with_capacity(reader.rest().len() + RECEIPT_BYTES);
        bytes.extend_from_slice(reader.rest());
        Ok(Self {
            bytes,
            len,
            base,
            last,
        })
    }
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
