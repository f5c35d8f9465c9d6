//! Which replies have tagged fields, and which clients get them.

use quorate_protocol::{
    Body, Bounded, DedupWindow, DescribeTopic, ErrorCode, Flags, HelloAck, Kind, Op, Request,
    TaggedReply, Text, TopicDescription, TopicOrigin,
};

use crate::client::{Pipe, Received, dial, hello};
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
async fn only_a_client_that_lists_version_2_gets_tagged_fields() {
    let site = Site::new();
    let (broker, mut older) = broker_and_client(&site).await;
    let id = older.create_topic("orders").await;
    // An accepted producer shows that the broker leads the only partition.
    older.producer(id).await;
    let header = describe(&mut older.control, "orders").await.header;
    assert_eq!((header.version, header.flags), (1, Flags::CRITICAL));

    let newer = dial(site.tls(), broker.client_address()).await;
    let mut control = newer.open().await;
    let mut greeting = hello();
    greeting.kinds = Bounded::clipped([(Kind::REPLY, 2)]);
    control.send(&greeting).await;
    let ack: HelloAck = control.expect().await;
    assert_eq!(ack.kinds.to_vec(), [(Kind::REPLY, 2)]);
    let tagged: TaggedReply = describe(&mut control, "orders").await.decode();
    let description = TopicDescription::from_bytes(tagged.reply.body.as_bytes());
    assert_eq!(description.unwrap().summary.id, id);
    assert_eq!(tagged.fields.get(), Ok(Some(TopicOrigin::new(None))));
    assert_eq!(
        tagged.fields.get(),
        Ok(Some(DedupWindow { short_ms: None }))
    );

    let refused = describe(&mut control, "missing").await;
    let tagged = TaggedReply::decode(&refused.header, &refused.body).unwrap();
    assert_eq!(
        (refused.header.version, tagged.reply.code),
        (1, ErrorCode::UNKNOWN_TOPIC)
    );
}
