//! Batches with valid checksums whose records cannot be decoded.

use bytes::{BufMut, BytesMut};
use quorate_protocol::{
    Codec, DraftBatch, GroupId, HybridTime, Offset, RecordBatch, Stamp, Term, TopicId, crc32c,
};

/// A valid record with the key `k` and the value `hello`.
pub(crate) const RECORD: &[u8] = b"\x0b\0\0\x02k\x06hello\0";

/// A batch with any payload. If it is compressed, it claims the length of `count` times [`RECORD`].
pub(crate) fn draft(topic: TopicId, codec: Codec, count: u32, payload: &[u8]) -> DraftBatch {
    let length = |bytes: &[u8]| u32::try_from(bytes.len()).unwrap();
    let mut body = BytesMut::new();
    body.put_u32_le(u32::from(codec.get()));
    body.put_bytes(0, 12);
    body.put_u32_le(count);
    body.put_bytes(0, 24);
    body.put_u32_le(match codec {
        Codec::NONE => length(payload),
        _ => count * length(RECORD),
    });
    body.put_u32_le(topic.hash32());
    body.put_slice(payload);
    let mut bytes = BytesMut::zeroed(28);
    bytes.put_u32_le(length(&body) + 4);
    bytes.put_slice(b"\0\0\0\0QB\x01\0");
    bytes.put_u32_le(crc32c(&body));
    bytes.put_slice(&body);
    DraftBatch::parse(bytes).unwrap()
}

/// One stored batch for each kind of defect, with the offsets 0 to 2.
pub(crate) fn batches() -> [RecordBatch; 6] {
    let payloads = [
        (Codec::ZSTD, vec![1; 20]),
        (Codec::LZ4, vec![1; 20]),
        (Codec::NONE, vec![0xff; 20]),
        (Codec::NONE, [RECORD, b"\0".as_slice(), RECORD].concat()),
        (Codec::NONE, RECORD.repeat(2)),
        (Codec::NONE, RECORD.repeat(4)),
    ];
    payloads.map(|(codec, payload)| {
        let batch = draft(TopicId::new(1), codec, 3, &payload).stamp(Stamp {
            base_offset: Offset::ZERO,
            term: Term::new(1),
            append_time: HybridTime::new(1),
            group: GroupId::new(1),
        });
        // Followers, recovery and restores accept a batch in this way.
        RecordBatch::parse(batch.into_bytes()).unwrap()
    })
}
