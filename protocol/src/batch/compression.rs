//! Compressing the records of a batch, and decompressing them.
//!
//! Invariant: the length that a batch claims is checked before memory is allocated, and the result
//! has exactly that length.

use bytes::{Bytes, BytesMut};

use crate::batch::layout;
use crate::batch::layout::{
    Attributes, BROKER_HEADER_LEN, BatchError, COMPRESSION_RATIO_MAX, Codec, UNCOMPRESSED_BYTES_MAX,
};
use crate::batch::record_batch::RecordBatch;

/// Compresses records with LZ4.
pub fn compress(plain: &[u8]) -> Vec<u8> {
    lz4_flex::block::compress(plain)
}

/// Decompresses records. `claimed` is their length according to the batch.
///
/// # Errors
/// This version does not support the codec, or the records do not have the claimed length.
pub fn decompress(packed: Bytes, codec: Codec, claimed: u32) -> Result<Bytes, BatchError> {
    let wrong_length = BatchError::UncompressedLength {
        uncompressed: claimed,
        stored: packed.len() as u64,
    };
    match codec {
        Codec::NONE => return Ok(packed),
        Codec::LZ4 => {}
        codec => return Err(BatchError::UnsupportedCodec { codec: codec.get() }),
    }
    let plausible = (packed.len() as u64).saturating_mul(COMPRESSION_RATIO_MAX);
    if claimed > UNCOMPRESSED_BYTES_MAX || u64::from(claimed) > plausible {
        return Err(wrong_length);
    }
    let mut plain = vec![0; claimed as usize];
    match lz4_flex::block::decompress_into(&packed, &mut plain) {
        Ok(length) if length == plain.len() => Ok(Bytes::from(plain)),
        Ok(_) => Err(wrong_length),
        Err(_) => Err(BatchError::Decompression),
    }
}

impl RecordBatch {
    /// The same batch without compression. It may be larger than a batch on the wire can be.
    ///
    /// # Errors
    /// This version does not support the codec, or the records are damaged.
    pub fn decompressed(&self) -> Result<Self, BatchError> {
        let attributes = self.attributes();
        if attributes.codec == Codec::NONE {
            return Ok(self.clone());
        }
        let plain = decompress(self.payload(), attributes.codec, self.uncompressed_len())?;
        Ok(self.with_records(&plain, Codec::NONE))
    }

    /// The same batch, which is not compressed, with LZ4 if that is shorter.
    pub(crate) fn compressed(self) -> Self {
        let packed = compress(&self.payload());
        if packed.len() < self.payload().len() {
            self.with_records(&packed, Codec::LZ4)
        } else {
            self
        }
    }

    fn with_records(&self, records: &[u8], codec: Codec) -> Self {
        let before = self.bytes().len() - self.payload().len();
        let mut bytes = BytesMut::with_capacity(before + records.len());
        bytes.extend_from_slice(self.bytes().get(..before).unwrap_or_default());
        bytes.extend_from_slice(records);
        let attributes = Attributes {
            codec,
            ..self.attributes()
        };
        let length = u32::try_from(bytes.len() - BROKER_HEADER_LEN).unwrap_or(u32::MAX);
        layout::put(&mut bytes, layout::BATCH_LEN, &length.to_le_bytes());
        layout::put(
            &mut bytes,
            layout::ATTRIBUTES,
            &attributes.bits().to_le_bytes(),
        );
        layout::put_checksums(&mut bytes);
        Self::stamped(bytes.freeze())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{BatchBuilder, BatchIdentity, RecordDraft, Stamp};
    use crate::ids::{
        GroupId, HybridTime, MessageId, Offset, ProducerEpoch, ProducerId, Sequence, Term,
    };

    #[test]
    fn records_survive_compression() {
        let plain = b"abcabcabcabcabcabc".repeat(100);
        let packed = Bytes::from(compress(&plain));
        let claimed = u32::try_from(plain.len()).unwrap();
        assert_eq!(decompress(packed, Codec::LZ4, claimed).unwrap(), plain);
    }

    #[test]
    fn compression_bomb_is_refused_before_allocation() {
        let packed = Bytes::from(compress(&[0; 100_000]));
        for claimed in [u32::MAX, 64 << 20, 99_999, 100_001] {
            let refused = decompress(packed.clone(), Codec::LZ4, claimed).unwrap_err();
            assert_eq!(refused.code(), crate::ErrorCode::CORRUPT_BATCH, "{claimed}");
        }
    }

    #[test]
    fn decompressed_batch_is_valid_and_has_the_same_records() {
        let packed = batch(Codec::LZ4).decompressed().unwrap();
        let packed = RecordBatch::parse(packed.into_bytes()).unwrap();
        let plain = batch(Codec::NONE);
        assert_eq!(packed.payload(), plain.payload());
        assert!(packed.message_ids().eq(plain.message_ids()));
        assert_eq!(packed.next_offset(), plain.next_offset());
    }

    fn batch(codec: Codec) -> RecordBatch {
        let mut builder = BatchBuilder::new(0);
        for number in 0..50 {
            let draft = RecordDraft {
                key: Some(b"key"),
                value: Some(b"the same value"),
                headers: &[],
                timestamp_us: number,
                id: Some(MessageId::new(u128::from(number))),
            };
            builder.push(&draft).unwrap();
        }
        let identity = BatchIdentity {
            producer_id: ProducerId::new(1),
            epoch: ProducerEpoch::new(2),
            base_sequence: Sequence::new(70),
            topic_hash: 4,
        };
        let draft = match codec {
            Codec::NONE => builder.finish(identity),
            _ => builder.finish_with(identity, codec, compress),
        };
        draft.stamp(Stamp {
            base_offset: Offset::new(100),
            term: Term::new(3),
            append_time: HybridTime::from_parts(5, 6),
            group: GroupId::new(7),
        })
    }
}
