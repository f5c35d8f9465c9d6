//! Which replies have tagged fields.

use quorate_protocol::{
    Body, DedupWindow, DescribeTopic, ErrorCode, Kind, Op, Request, TaggedReply, Text,
    TopicDescription, TopicOrigin,
};

use crate::client::{Pipe, Received};
use crate::world::{Site, broker_and_client};

async fn describe(control: &mut Pipe, topic: &str) -> Received {
    let name = Text::clipped(topic);
    let request = Request {
        correlation: 1,
        deadline_ms: 0,
        op: Op::DESCRIBE_TOPIC,
        body: DescribeTopic { name }.to_blob().unwrap(),
    };
    control.send(&request).await;
    loop {
        let frame = control.next().await;
        if frame.kind() == Kind::REPLY {
            return frame;
        }
    }
}

#[quorate_tests::test]
async fn only_a_successful_reply_has_tagged_fields() {
    let site = Site::new();
    let (_broker, mut client) = broker_and_client(&site).await;
    let id = client.create_topic("orders").await;
    // An accepted producer shows that the broker leads the only partition.
    client.producer(id).await;

    let tagged: TaggedReply = describe(&mut client.control, "orders").await.decode();
    let description = TopicDescription::from_bytes(tagged.reply.body.as_bytes());
    assert_eq!(description.unwrap().summary.id, id);
    assert_eq!(tagged.fields.get(), Ok(Some(TopicOrigin::new(None))));
    assert_eq!(
        tagged.fields.get(),
        Ok(Some(DedupWindow { short_ms: None }))
    );

    let refused = describe(&mut client.control, "missing").await;
    let tagged = TaggedReply::decode(&refused.header, &refused.body).unwrap();
    assert_eq!(
        (refused.header.version, tagged.reply.code),
        (1, ErrorCode::UNKNOWN_TOPIC)
    );
}
