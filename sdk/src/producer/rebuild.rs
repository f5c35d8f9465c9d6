//! Builds a batch again from its bytes: without the records that the log already has, or with
//! another sequence.

use bytes::{Bytes, BytesMut};
use quorate_protocol::{
    BatchBuilder, BatchError, BatchIdentity, Codec, DraftBatch, ProducerEpoch, ProducerId,
    RecordDraft, Sequence, decompress, records,
};

use crate::error::{Error, Result};

/// Returns a batch of the same records under `identity`, without those whose indexes are in `drop`
/// (ascending), and how many records it has. None if no record is left.
pub(super) fn rebuild(
    batch: &Bytes,
    identity: BatchIdentity,
    drop: &[u32],
) -> Result<Option<(Bytes, u32)>> {
    let mut builder = BatchBuilder::new(batch.len());
    let codec = for_each_record(batch, |index, record| match drop.binary_search(&index) {
        Ok(_) => Ok(()),
        Err(_) => append(&mut builder, record),
    })?;
    if builder.is_empty() {
        return Ok(None);
    }
    let left = builder.record_count();
    Ok(Some((finish(builder, identity, codec), left)))
}

/// Calls `visit` with each record of a batch and its index. Returns how they were compressed.
pub(super) fn for_each_record(
    batch: &Bytes,
    mut visit: impl FnMut(u32, &RecordDraft<'_>) -> Result<()>,
) -> Result<Codec> {
    let draft = DraftBatch::parse(BytesMut::from(batch.as_ref())).map_err(broken)?;
    let codec = draft.attributes().codec;
    let payload = Bytes::copy_from_slice(draft.payload());
    let plain = decompress(payload, codec, draft.uncompressed_len()).map_err(broken)?;

    let mut ids = draft.message_ids();
    let all = records(&plain, draft.record_count(), draft.base_timestamp_us());
    for (index, record) in (0..).zip(all) {
        let record = record.map_err(broken)?;
        let headers: Vec<_> = record.headers().collect();
        let record = RecordDraft {
            key: record.key,
            value: record.value,
            headers: &headers,
            timestamp_us: record.timestamp_us,
            id: ids.next(),
        };
        visit(index, &record)?;
    }
    Ok(codec)
}

/// Appends a record that another batch has held.
pub(super) fn append(builder: &mut BatchBuilder, record: &RecordDraft<'_>) -> Result<()> {
    builder.push(record).map(drop).map_err(broken)
}

/// The records of an unfinished batch, for [`for_each_record`].
pub(super) fn bytes_of(builder: &BatchBuilder) -> Bytes {
    let unused = BatchIdentity {
        producer_id: ProducerId::new(1),
        epoch: ProducerEpoch::new(0),
        base_sequence: Sequence::ZERO,
        topic_hash: 0,
    };
    finish(builder.clone(), unused, Codec::NONE)
}

fn broken(error: BatchError) -> Error {
    Error::invalid(error.to_string())
}

/// Completes a batch and compresses it with `codec`.
fn finish(builder: BatchBuilder, identity: BatchIdentity, codec: Codec) -> Bytes {
    match codec {
        Codec::LZ4 => builder.finish_compressed_if(identity, |_, _| true),
        _ => builder.finish(identity),
    }
    .into_bytes()
}

#[cfg(test)]
mod tests {
    use quorate_protocol::MessageId;

    use super::*;

    fn identity(base: u64) -> BatchIdentity {
        BatchIdentity {
            producer_id: ProducerId::new(7),
            epoch: ProducerEpoch::new(1),
            base_sequence: Sequence::new(base),
            topic_hash: 99,
        }
    }

    fn batch(count: u64, codec: Codec) -> Bytes {
        let mut builder = BatchBuilder::new(0);
        for n in 0..count {
            let value = format!("value {n} {}", "x".repeat(50));
            builder
                .push(&RecordDraft {
                    key: Some(b"k"),
                    value: Some(value.as_bytes()),
                    headers: &[("h", Some(b"v"))],
                    timestamp_us: 1_000 + n,
                    id: Some(MessageId::new(u128::from(n))),
                })
                .unwrap();
        }
        finish(builder, identity(10), codec)
    }

    #[test]
    fn rebuilt_batch_lacks_only_the_dropped_records() {
        for codec in [Codec::NONE, Codec::LZ4] {
            let (rebuilt, left) = rebuild(&batch(5, codec), identity(10), &[0, 3])
                .unwrap()
                .unwrap();
            assert_eq!(left, 3);
            let draft = DraftBatch::parse(BytesMut::from(rebuilt.as_ref())).unwrap();
            let ids: Vec<_> = draft.message_ids().map(MessageId::get).collect();
            assert_eq!(ids, [1, 2, 4]);
            assert_eq!(draft.attributes().codec, codec);
        }
    }

    #[test]
    fn rebuilding_changes_only_the_sequence() {
        let before = batch(3, Codec::NONE);
        let (moved, left) = rebuild(&before, identity(4), &[]).unwrap().unwrap();
        assert_eq!(left, 3);
        let (back, _) = rebuild(&moved, identity(10), &[]).unwrap().unwrap();
        assert_eq!(back, before);
    }

    #[test]
    fn rebuilding_without_records_returns_none() {
        let all = [0, 1, 2];
        assert!(
            rebuild(&batch(3, Codec::NONE), identity(0), &all)
                .unwrap()
                .is_none()
        );
    }
}
