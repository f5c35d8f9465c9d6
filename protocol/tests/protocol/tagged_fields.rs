//! Replies with tagged fields, between peers that know different tags or none.

use quorate_protocol::{
    Blob, Bounded, DedupWindow, ErrorCode, FrameHeader, Limits, Message, Reply, TaggedField,
    TaggedReply, Text, TopicOrigin,
};

const WINDOW: DedupWindow = DedupWindow { short_ms: Some(7) };

fn reply(body_bytes: usize) -> Reply {
    Reply {
        correlation: u64::MAX,
        code: ErrorCode::OK,
        detail: Text::clipped(&"x".repeat(1024)),
        retry_after_ms: u32::MAX,
        body: Blob::new(vec![1; body_bytes]).unwrap(),
    }
}

/// Also checks the length of the frame against the limit of its kind.
fn split(frame: &[u8]) -> (FrameHeader, &[u8]) {
    let limits = Limits {
        batch_bytes_max: 0,
        established: true,
    };
    let (header, body) = frame.split_first_chunk().unwrap();
    (FrameHeader::parse(header, &limits).unwrap(), body)
}

fn received(sent: &TaggedReply) -> TaggedReply {
    let frame = sent.encode();
    let (header, body) = split(&frame);
    TaggedReply::decode(&header, body).unwrap()
}

#[test]
fn reply_without_fields_has_the_bytes_of_version_1() {
    let tagged = TaggedReply::new(reply(3));
    assert_eq!(tagged.encode(), reply(3).to_frame());
    assert_eq!(received(&tagged), tagged);
}

#[test]
fn decoder_of_version_1_ignores_the_fields() {
    let mut tagged = TaggedReply::new(reply(3));
    tagged.add(&WINDOW);
    let frame = tagged.encode();
    let (header, body) = split(&frame);
    assert_eq!(header.version, 2);
    assert_eq!(Reply::decode_frame(&header, body), Ok(reply(3)));
}

#[test]
fn field_is_found_after_an_unknown_tag() {
    let mut tagged = TaggedReply::new(reply(3));
    tagged.fields.values = Bounded::clipped([(u16::MAX, Blob::new(vec![0xff; 9]).unwrap())]);
    tagged.add(&WINDOW);
    let fields = received(&tagged).fields;
    assert_eq!(fields.get(), Ok(Some(WINDOW)));
    assert_eq!(fields.get::<TopicOrigin>(), Ok(None));
}

#[test]
fn malformed_value_of_a_known_tag_is_an_error() {
    let mut tagged = TaggedReply::new(reply(3));
    tagged.fields.values = Bounded::clipped([(DedupWindow::TAG, Blob::new(vec![2]).unwrap())]);
    let refused = received(&tagged).fields.get::<DedupWindow>().unwrap_err();
    assert_eq!(refused.code(), ErrorCode::MALFORMED);
}

#[test]
fn field_is_left_out_when_the_frame_is_full() {
    // The origin has one byte, and the window two.
    let mut tagged = TaggedReply::new(reply(999_998));
    tagged.add(&WINDOW);
    tagged.add(&TopicOrigin::new(None));
    let fields = received(&tagged).fields;
    assert_eq!(fields.get(), Ok(Some(WINDOW)));
    assert_eq!(fields.get::<TopicOrigin>(), Ok(None));
}
