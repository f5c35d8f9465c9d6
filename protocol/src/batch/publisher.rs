//! The verified publisher of a batch, which its leader appends behind the records.
//!
//! The body checksum covers it, so that storage and replication need not know of it. The checksum
//! of the producer is kept beside it: a retry must be recognised also by a leader that has another
//! setting.

use bytes::BytesMut;

use crate::batch::layout;
use crate::batch::layout::{BROKER_HEADER_LEN, BatchError};

/// Maximum length of a publisher's name in bytes.
const NAME_BYTES_MAX: usize = 256;
const SENT_CRC_LEN: usize = size_of::<u32>();

#[inline]
fn name_len(batch: &[u8]) -> usize {
    layout::u16_at(batch, layout::PUBLISHER_LEN).into()
}

/// The number of bytes behind the records.
#[inline]
pub(super) fn trailer_len(batch: &[u8]) -> usize {
    match name_len(batch) {
        0 => 0,
        len => SENT_CRC_LEN + len,
    }
}

/// The checksum of the producer and the name. `None` if the batch has no publisher.
#[inline]
fn trailer(batch: &[u8]) -> Option<(&[u8; SENT_CRC_LEN], &[u8])> {
    batch.get(layout::records_end(batch)..)?.split_first_chunk()
}

#[inline]
pub(super) fn name(batch: &[u8]) -> Option<&str> {
    str::from_utf8(trailer(batch)?.1).ok()
}

#[inline]
pub(super) fn sent_crc(batch: &[u8]) -> Option<u32> {
    trailer(batch).map(|(crc, _)| u32::from_le_bytes(*crc))
}

pub(super) fn is_valid(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len())
}

pub(super) fn check(batch: &[u8]) -> Result<(), BatchError> {
    if name_len(batch) == 0 || name(batch).is_some_and(is_valid) {
        Ok(())
    } else {
        Err(BatchError::Publisher)
    }
}

/// Appends a publisher to a batch that has none. The caller writes the checksums.
pub(super) fn append(batch: &mut BytesMut, sent_crc: u32, name: &str) {
    assert!(
        is_valid(name) && name_len(batch) == 0,
        "a batch gets one valid publisher"
    );
    batch.extend_from_slice(&sent_crc.to_le_bytes());
    batch.extend_from_slice(name.as_bytes());

    let name_len = u16::try_from(name.len()).unwrap_or(u16::MAX);
    layout::put(batch, layout::PUBLISHER_LEN, &name_len.to_le_bytes());
    let batch_len = u32::try_from(batch.len() - BROKER_HEADER_LEN).unwrap_or(u32::MAX);
    layout::put(batch, layout::BATCH_LEN, &batch_len.to_le_bytes());
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::batch::layout::BATCH_BYTES_MAX;
    use crate::batch::{
        BatchBuilder, BatchIdentity, DraftBatch, RecordBatch, RecordDraft, RecordRun, RunPosition,
        Stamp, records,
    };
    use crate::ids::{GroupId, HybridTime, MessageId, Offset, Term};

    const PRESS: &str = "client/press-7";
    const VALUE: &[u8] = b"a reading that is the same in each record";
    const COUNT: u32 = 20;

    fn draft(value: &[u8], count: u32, is_compressed: bool) -> DraftBatch {
        let mut builder = BatchBuilder::new(0);
        for number in 0..count {
            let record = RecordDraft {
                key: None,
                value: Some(value),
                headers: &[],
                timestamp_us: 1,
                id: Some(MessageId::new(number.into())),
            };
            builder.push(&record).unwrap();
        }
        if is_compressed {
            builder.finish_compressed_if(BatchIdentity::default(), |_, _| true)
        } else {
            builder.finish(BatchIdentity::default())
        }
    }

    fn stamped(draft: DraftBatch) -> RecordBatch {
        draft.stamp(Stamp {
            base_offset: Offset::ZERO,
            term: Term::new(1),
            append_time: HybridTime::from_parts(5, 0),
            group: GroupId::new(7),
        })
    }

    /// The publisher and the number of records, for a reader that gets these bytes.
    fn received(batch: RecordBatch) -> (Option<String>, usize) {
        let batch = RecordBatch::parse(batch.into_bytes()).unwrap();
        let plain = batch.decompressed().unwrap().payload();
        let values = records(&plain, batch.record_count(), 0).map(|one| one.unwrap().value);
        let count = values.inspect(|value| assert_eq!(*value, Some(VALUE)));
        (batch.publisher().map(str::to_owned), count.count())
    }

    #[test]
    fn every_form_of_a_batch_keeps_its_publisher() {
        let (from, to) = (Offset::new(3), Offset::new(15));
        for is_compressed in [false, true] {
            let sent = draft(VALUE, COUNT, is_compressed);
            let whole = stamped(sent.with_publisher(PRESS).unwrap());
            let plain = whole.decompressed().unwrap();
            let mut block = Vec::new();
            plain.runs(&[(from, to)])[0].encode(&mut block, &RunPosition::default());
            let run = RecordRun::decode(&mut &*block, &mut RunPosition::default()).unwrap();

            let forms = [
                (whole.clone(), 20),
                (stamped(whole.clone().into_copy(9)), 20),
                (whole.cut(from, to).unwrap().unwrap(), 12),
                (plain.slice(from, Offset::new(20)).unwrap(), 17),
                (run.to_batch(whole.origin()), 12),
                (run.split(1).1.unwrap().to_batch(whole.origin()), 11),
            ];

            for (batch, count) in forms {
                assert_eq!(received(batch), (Some(PRESS.to_owned()), count));
            }
        }
    }

    #[test]
    fn retry_has_the_checksum_of_its_stored_original() {
        let retry = draft(VALUE, COUNT, false);
        let stored = stamped(draft(VALUE, COUNT, false).with_publisher(PRESS).unwrap());

        assert_eq!(stored.sent_crc(), retry.sent_crc());
        assert_eq!(stored.sent_len(), retry.len());
    }

    #[test]
    fn producer_cannot_send_a_publisher() {
        let forged = draft(VALUE, COUNT, false).with_publisher(PRESS).unwrap();

        let refused = DraftBatch::parse(forged.into_bytes().into()).unwrap_err();

        assert_eq!(refused, BatchError::AlreadyStamped);
    }

    #[test]
    fn publisher_does_not_make_a_batch_longer_than_readers_accept() {
        let largest = draft(&vec![0; BATCH_BYTES_MAX - 200], 1, false);

        let refused = largest.with_publisher(&"n".repeat(200)).unwrap_err();

        assert!(matches!(refused, BatchError::TooLarge { .. }));
    }

    #[test]
    fn malformed_publisher_is_refused_despite_its_checksums() {
        let whole = stamped(draft(VALUE, COUNT, false).with_publisher(PRESS).unwrap());
        let parsed = |at: usize, field: &[u8]| {
            let mut bytes = whole.bytes().to_vec();
            layout::put(&mut bytes, at, field);
            layout::put_checksums(&mut bytes);
            RecordBatch::parse(Bytes::from(bytes))
        };

        assert_eq!(parsed(whole.len() - 1, &[0xff]), Err(BatchError::Publisher));
        for len in [0_u16, 1, 257, u16::MAX] {
            assert!(parsed(layout::PUBLISHER_LEN, &len.to_le_bytes()).is_err());
        }
    }
}
