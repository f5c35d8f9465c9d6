//! Compressing the records of a batch, and decompressing them.
//!
//! Invariant: the length that a batch claims is checked before memory is allocated, and the result
//! has exactly that length.

use bytes::Bytes;

use crate::batch::layout;
use crate::batch::layout::{
    Attributes, BROKER_HEADER_LEN, BatchError, COMPRESSION_RATIO_MAX, Codec, UNCOMPRESSED_BYTES_MAX,
};
use crate::batch::record_batch::RecordBatch;

/// Compresses records with LZ4.
pub fn compress(plain: &[u8]) -> Vec<u8> {
    lz4_flex::block::compress(plain)
}

/// Compresses records with LZ4, into a buffer that begins with `before` zeros.
pub(super) fn compress_after(before: usize, plain: &[u8]) -> Vec<u8> {
    let mut bytes = vec![0; before + lz4_flex::block::get_maximum_output_size(plain.len())];
    let (_, block) = bytes.split_at_mut(before);
    let Ok(length) = lz4_flex::block::compress_into(plain, block) else {
        unreachable!("the buffer has the largest length of a block");
    };
    bytes.truncate(before + length);
    bytes
}

/// Decompresses records. `claimed` is their length according to the batch.
///
/// # Errors
/// This version does not support the codec, or the records do not have the claimed length.
pub fn decompress(packed: Bytes, codec: Codec, claimed: u32) -> Result<Bytes, BatchError> {
    match codec {
        Codec::NONE => Ok(packed),
        codec => decompress_after(&[], &packed, codec, claimed).map(Bytes::from),
    }
}

/// Decompresses records into a buffer that begins with `before`.
fn decompress_after(
    before: &[u8],
    packed: &[u8],
    codec: Codec,
    claimed: u32,
) -> Result<Vec<u8>, BatchError> {
    let wrong_length = BatchError::UncompressedLength {
        uncompressed: claimed,
        stored: packed.len() as u64,
    };
    if codec != Codec::LZ4 {
        return Err(BatchError::UnsupportedCodec { codec: codec.get() });
    }
    let plausible = (packed.len() as u64).saturating_mul(COMPRESSION_RATIO_MAX);
    if claimed > UNCOMPRESSED_BYTES_MAX || u64::from(claimed) > plausible {
        return Err(wrong_length);
    }
    let mut bytes = vec![0; before.len() + claimed as usize];
    let (start, plain) = bytes.split_at_mut(before.len());
    start.copy_from_slice(before);
    match lz4_flex::block::decompress_into(packed, plain) {
        Ok(length) if length == claimed as usize => Ok(bytes),
        Ok(_) => Err(wrong_length),
        Err(_) => Err(BatchError::Decompression),
    }
}

impl RecordBatch {
    /// The most memory that decompressing one of these consecutive batches takes, by their headers.
    /// No checksum confirms it.
    #[must_use]
    pub fn unchecked_decompressed_max(mut batches: &[u8]) -> u32 {
        let mut most = 0;
        while let Ok(len) = layout::whole_len(batches) {
            if layout::attributes(batches).codec != Codec::NONE {
                most = most.max(layout::u32_at(batches, layout::UNCOMPRESSED_LEN));
            }
            batches = batches.split_at(len).1;
        }
        most.min(UNCOMPRESSED_BYTES_MAX)
    }

    /// The same batch without compression. It may be larger than a batch on the wire can be.
    ///
    /// # Errors
    /// This version does not support the codec, or the records are damaged.
    pub fn decompressed(&self) -> Result<Self, BatchError> {
        let codec = self.attributes().codec;
        if codec == Codec::NONE {
            return Ok(self.clone());
        }
        let [before, packed, trailer] = self.sections();
        let mut bytes = decompress_after(before, packed, codec, self.uncompressed_len())?;
        bytes.reserve_exact(trailer.len());
        bytes.extend_from_slice(trailer);
        Ok(self.with_codec(bytes, Codec::NONE))
    }

    /// The same batch, which is not compressed, with LZ4 if that is shorter.
    pub(crate) fn compressed(self) -> Self {
        let [before, plain, trailer] = self.sections();
        let packed = compress(plain);
        if packed.len() < plain.len() {
            self.with_codec([before, &packed, trailer].concat(), Codec::LZ4)
        } else {
            self
        }
    }

    /// `bytes` are those of this batch, with its records in another codec.
    fn with_codec(&self, mut bytes: Vec<u8>, codec: Codec) -> Self {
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
        Self::stamped(bytes.into())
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
            _ => builder.finish_compressed_if(identity, |_, _| true),
        };
        draft.stamp(Stamp {
            base_offset: Offset::new(100),
            term: Term::new(3),
            append_time: HybridTime::from_parts(5, 6),
            group: GroupId::new(7),
        })
    }
}
