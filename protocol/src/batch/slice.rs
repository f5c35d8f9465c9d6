//! Cutting a part out of a stored batch, so that one reader gets only some of its records.

use bytes::BytesMut;

use crate::batch::layout;
use crate::batch::layout::{
    BATCH_HEADER_LEN, BROKER_HEADER_LEN, BatchError, Codec, MESSAGE_ID_LEN, RECORD_BYTES_MIN,
};
use crate::batch::record_batch::RecordBatch;
use crate::batch::run::skip;
use crate::ids::Offset;

impl RecordBatch {
    /// The records in `[from, to)` as a batch of their own, with the same offsets, times and ids.
    ///
    /// `None` if the batch has no record in that range, or if its records are compressed.
    #[must_use]
    pub fn slice(&self, from: Offset, to: Offset) -> Option<Self> {
        self.slices(&[(from, to)]).pop()
    }

    /// As [`Self::slice`], but also of compressed records, which are compressed again. The whole
    /// batch is returned as it is.
    ///
    /// # Errors
    /// The records are damaged.
    pub fn cut(&self, from: Offset, to: Offset) -> Result<Option<Self>, BatchError> {
        let (base, end) = (self.base_offset(), self.next_offset());
        if from.max(base) >= to.min(end) {
            return Ok(None);
        }
        if from <= base && to >= end {
            return Ok(Some(self.clone()));
        }
        let why = "it is longer than the batch";
        let part = self.decompressed()?.slice(from, to);
        let part = part.ok_or(BatchError::Record { index: 0, why })?;
        Ok(Some(match self.attributes().codec {
            Codec::NONE => part,
            _ => part.compressed(),
        }))
    }

    /// The records in each of these ranges as a batch of its own. The ranges are ascending; those
    /// without a record of this batch are left out. Empty if the records are compressed.
    #[must_use]
    pub fn slices(&self, ranges: &[(Offset, Offset)]) -> Vec<Self> {
        let attributes = self.attributes();
        if attributes.control || attributes.codec != Codec::NONE {
            return Vec::new();
        }
        let (base, end) = (self.base_offset(), self.next_offset());
        let ranges = ranges
            .iter()
            .map(|(from, to)| (*from.max(&base), *to.min(&end)));
        let [_, mut rest, _] = self.sections();
        let mut at = base;
        let mut parts = Vec::new();
        for (from, to) in ranges.filter(|(from, to)| from < to) {
            if (from, to) == (base, end) {
                return vec![self.clone()];
            }
            let Some(part) = self.part(&mut rest, at, (from, to)) else {
                break;
            };
            parts.push(part);
            at = to;
        }
        parts
    }

    /// The records in `[from, to)`. `rest` begins at the record `at`, and afterwards at `to`.
    fn part(&self, rest: &mut &[u8], at: Offset, (from, to): (Offset, Offset)) -> Option<Self> {
        let count = usize::try_from(to.distance_from(from)).ok()?;
        skip(rest, usize::try_from(from.distance_from(at)).ok()?)?;
        let after = *rest;
        skip(rest, count)?;
        let records = after.get(..after.len() - rest.len())?;
        // Malformed records can be too short for a valid batch. A reader would refuse the frame
        // with such a part, and never learn which offsets it cannot decode.
        if (records.len() as u64) < to.distance_from(from) * RECORD_BYTES_MIN {
            return None;
        }
        let skipped = usize::try_from(from.distance_from(self.base_offset())).ok()?;
        let ids = if self.attributes().has_ids {
            let start = BATCH_HEADER_LEN + skipped * MESSAGE_ID_LEN;
            self.bytes().get(start..start + count * MESSAGE_ID_LEN)?
        } else {
            &[]
        };
        let [.., trailer] = self.sections();
        let capacity = BATCH_HEADER_LEN + ids.len() + records.len() + trailer.len();
        let mut bytes = BytesMut::with_capacity(capacity);
        bytes.extend_from_slice(self.bytes().get(..BATCH_HEADER_LEN)?);
        bytes.extend_from_slice(ids);
        bytes.extend_from_slice(records);
        bytes.extend_from_slice(trailer);
        let length = |length: usize| u32::try_from(length).unwrap_or(u32::MAX).to_le_bytes();
        let batch_len = length(bytes.len() - BROKER_HEADER_LEN);
        let sequence = self.base_sequence().get() + u64::try_from(skipped).ok()?;
        layout::put(&mut bytes, layout::BASE_OFFSET, &from.get().to_le_bytes());
        layout::put(&mut bytes, layout::BATCH_LEN, &batch_len);
        layout::put(&mut bytes, layout::RECORD_COUNT, &length(count));
        layout::put(&mut bytes, layout::BASE_SEQUENCE, &sequence.to_le_bytes());
        layout::put(&mut bytes, layout::UNCOMPRESSED_LEN, &length(records.len()));
        layout::put_checksums(&mut bytes);
        Some(Self::stamped(bytes.freeze()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{BatchBuilder, BatchIdentity, RecordDraft, Stamp, records};
    use crate::ids::{GroupId, HybridTime, MessageId, ProducerEpoch, ProducerId, Sequence, Term};

    fn batch(with_ids: bool) -> RecordBatch {
        let mut builder = BatchBuilder::new(0);
        for number in 0..10_u8 {
            let value = vec![number; usize::from(number) * 40];
            let draft = RecordDraft {
                key: None,
                value: Some(&value),
                headers: &[("n", Some(b"v"))],
                timestamp_us: 1_000 + u64::from(number),
                id: with_ids.then(|| MessageId::new(u128::from(number))),
            };
            builder.push(&draft).unwrap();
        }
        let identity = BatchIdentity {
            producer_id: ProducerId::new(1),
            epoch: ProducerEpoch::new(2),
            base_sequence: Sequence::new(70),
            topic_hash: 4,
        };
        let stamp = Stamp {
            base_offset: Offset::new(100),
            term: Term::new(3),
            append_time: HybridTime::from_parts(5, 6),
            group: GroupId::new(7),
        };
        builder.finish(identity).stamp(stamp)
    }

    #[test]
    fn slice_is_a_valid_batch_with_the_same_records() {
        for with_ids in [false, true] {
            let whole = batch(with_ids);
            let all = |batch: &RecordBatch| {
                let payload = batch.payload();
                let records = records(&payload, batch.record_count(), batch.base_timestamp_us())
                    .map(|record| {
                        let record = record.unwrap();
                        (record.value.unwrap().to_vec(), record.timestamp_us)
                    });
                let ids: Vec<_> = batch.message_ids().collect();
                (records.collect::<Vec<_>>(), ids)
            };
            let (expected, ids) = all(&whole);
            for from in 0..10 {
                for to in from + 1..=10 {
                    let range = (Offset::new(100 + from as u64), Offset::new(100 + to as u64));
                    let cut = whole.slice(range.0, range.1).unwrap();
                    let cut = RecordBatch::parse(cut.into_bytes()).unwrap();
                    assert_eq!((cut.base_offset(), cut.next_offset()), range);
                    assert_eq!(cut.base_sequence().get(), 70 + from as u64);
                    let (records, own) = all(&cut);
                    assert_eq!(records, expected[from..to]);
                    assert!(!with_ids || own == ids[from..to]);
                }
            }
        }
    }

    #[test]
    fn several_slices_are_the_same_as_single_ones() {
        for with_ids in [false, true] {
            let whole = batch(with_ids);
            let ranges = [(90, 101), (103, 104), (104, 107), (109, 115), (120, 130)];
            let ranges = ranges.map(|(from, to)| (Offset::new(from), Offset::new(to)));
            let single = ranges
                .iter()
                .filter_map(|(from, to)| whole.slice(*from, *to));
            let single: Vec<_> = single.map(RecordBatch::into_bytes).collect();
            let several = whole.slices(&ranges).into_iter();
            assert_eq!(
                several.map(RecordBatch::into_bytes).collect::<Vec<_>>(),
                single
            );
            assert_eq!(single.len(), 4);
        }
    }

    #[test]
    fn slice_without_records_is_none() {
        let whole = batch(false);
        assert!(whole.slice(Offset::ZERO, Offset::new(100)).is_none());
        assert!(whole.slice(Offset::new(110), Offset::new(120)).is_none());
    }
}
