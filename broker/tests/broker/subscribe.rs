//! SUBSCRIBE streams: start positions, credit, slow subscribers, gaps and the end.

use quorate_protocol::{
    Credit, CreditGrant, DeleteTopic, DescribeTopic, End, ErrorCode, Gap, GapReason, Kind, Offset,
    Op, Progress, SlowPolicy, Start, StreamType, SubscribeParams, Text, TopicDeleted,
    TopicDescription,
};
use quorate_tests::eventually;

use crate::client::Client;
use crate::world::{Site, broker_and_client};

const MIB: u64 = 1 << 20;

async fn five(client: &mut Client) -> quorate_protocol::TopicId {
    let topic = client.create_topic("orders").await;
    let mut producer = client.producer(topic).await;
    for value in ["0", "1", "2", "3", "4"] {
        producer.publish(&[value]).await;
    }
    topic
}

#[quorate_tests::test]
async fn subscription_begins_at_each_kind_of_start() {
    let site = Site::new();
    let (_broker, mut client) = broker_and_client(&site).await;
    let topic = five(&mut client).await;
    for (start, first) in [
        (Start::Earliest, 0),
        (Start::Offset(Offset::new(3)), 3),
        (Start::Last(2), 3),
        (Start::Last(100), 0),
        (Start::Time(0), 0),
    ] {
        let mut subscriber = client.subscribe(topic, start, MIB).await;
        assert_eq!(subscriber.accept.start, Offset::new(first), "{start:?}");
        let count = usize::try_from(5 - first).unwrap();
        let records = subscriber.take(count).await;
        assert_eq!(records.last(), Some(&(4, "4".to_owned())), "{start:?}");
    }
    for start in [
        Start::Latest,
        Start::Offset(Offset::new(5)),
        Start::Time(u64::MAX >> 12),
    ] {
        let mut subscriber = client.subscribe(topic, start, MIB).await;
        assert_eq!(subscriber.accept.start, Offset::new(5), "{start:?}");
        let progress: Progress = subscriber.pipe.expect().await;
        assert_eq!((progress.high_watermark, progress.lag), (Offset::new(5), 0));
    }
}

#[quorate_tests::test]
async fn start_outside_the_log_is_refused_with_the_range() {
    let site = Site::new();
    let (_broker, mut client) = broker_and_client(&site).await;
    let topic = five(&mut client).await;
    let params = SubscribeParams {
        start: Start::Offset(Offset::new(6)).into(),
        slow: SlowPolicy::PAUSE,
        credit: Credit::new(MIB),
    };
    let reject = client
        .rejection(StreamType::SUBSCRIBE, topic, &params)
        .await;
    assert_eq!(reject.code, ErrorCode::OFFSET_OUT_OF_RANGE);
    assert_eq!(reject.range, Some((Offset::ZERO, Offset::new(5))));
}

#[quorate_tests::test]
async fn live_subscriber_gets_new_records_and_its_lag() {
    let site = Site::new();
    let (_broker, mut client) = broker_and_client(&site).await;
    let topic = client.create_topic("orders").await;
    let mut subscriber = client.subscribe(topic, Start::Latest, MIB).await;
    let mut producer = client.producer(topic).await;
    let _: Progress = subscriber.pipe.expect().await;
    for value in ["a", "b", "c"] {
        let offset = producer.publish(&[value]).await;
        assert_eq!(subscriber.records().await, [(offset, value.to_owned())]);
        let progress: Progress = subscriber.pipe.expect().await;
        assert_eq!(progress.lag, 0);
    }
}

#[quorate_tests::test]
async fn records_are_sent_only_within_credit() {
    let site = Site::new();
    let (_broker, mut client) = broker_and_client(&site).await;
    let topic = five(&mut client).await;
    let mut subscriber = client.subscribe(topic, Start::Earliest, 0).await;
    let progress: Progress = subscriber.pipe.expect().await;
    assert_eq!(progress.lag, 5);
    let grant = |bytes, records| CreditGrant {
        bytes: Credit::new(bytes),
        records: Credit::new(records),
    };
    // One byte of credit is enough for one batch, and so is one record.
    subscriber.pipe.send(&grant(1, u64::MAX)).await;
    assert_eq!(subscriber.records().await, [(0, "0".to_owned())]);
    let progress: Progress = subscriber.pipe.expect().await;
    assert_eq!(progress.lag, 4);
    subscriber.pipe.send(&grant(MIB, u64::MAX)).await;
    let rest = subscriber.take(4).await;
    assert_eq!(rest.first(), Some(&(1, "1".to_owned())));
}

#[quorate_tests::test]
async fn subscriber_without_credit_does_not_block_others() {
    let site = Site::new();
    let (_broker, mut client) = broker_and_client(&site).await;
    let topic = client.create_topic("orders").await;
    let mut stuck = Vec::new();
    for _ in 0..8 {
        stuck.push(client.subscribe(topic, Start::Earliest, 0).await);
    }
    let mut live = client.subscribe(topic, Start::Earliest, 64 * MIB).await;
    let mut producer = client.producer(topic).await;
    let value = "x".repeat(100_000);
    for _ in 0..40 {
        producer.publish(&[&value]).await;
    }
    assert_eq!(live.take(40).await.len(), 40);
    // The others never get credit, so a broker that waits for them hangs here.
    producer.publish(&["last"]).await;
    assert_eq!(live.take(1).await, [(40, "last".to_owned())]);
}

#[quorate_tests::test]
async fn unread_streams_do_not_block_the_connection() {
    let site = Site::new();
    let (_broker, mut client) = broker_and_client(&site).await;
    let topic = client.create_topic("orders").await;
    let mut producer = client.producer(topic).await;
    let value = "x".repeat(500_000);
    for _ in 0..10 {
        producer.publish(&[&value]).await;
    }
    // Most of the streams have credit, and the client reads none of them.
    let mut unread = Vec::new();
    for _ in 0..28 {
        unread.push(
            client
                .subscribe(topic, Start::Earliest, u64::MAX >> 1)
                .await,
        );
    }
    assert_eq!(producer.publish(&["still"]).await, 10);
    let description: TopicDescription = client
        .ask(
            Op::DESCRIBE_TOPIC,
            &DescribeTopic {
                name: Text::clipped("orders"),
            },
        )
        .await;
    assert_eq!(description.summary.subscribers, 28);
}

#[quorate_tests::test]
async fn slow_subscriber_is_disconnected_if_it_chose_that() {
    let site = Site::new();
    let (_broker, mut client) = broker_and_client(&site).await;
    let topic = client.create_topic("orders").await;
    let mut slow = client
        .subscribe_as(topic, Start::Latest, 0, SlowPolicy::DISCONNECT)
        .await;
    let mut producer = client.producer(topic).await;
    producer.publish(&["a"]).await;
    let end: End = slow.pipe.skip_to().await;
    assert_eq!(end.code, ErrorCode::SLOW_CONSUMER);
    slow.pipe.expect_end().await;
}

#[quorate_tests::test]
async fn subscriber_overtaken_by_retention_gets_a_gap() {
    let site = Site::with(&[("storage.segment_bytes", "1MiB")]);
    let (_broker, mut client) = broker_and_client(&site).await;
    let settings = quorate_protocol::TopicSettings {
        retention_bytes: 1,
        ..quorate_protocol::TopicSettings::default()
    };
    let topic = client.create_topic_with("orders", 1, settings).await;
    let mut producer = client.producer(topic).await;
    let value = "x".repeat(400_000);
    producer.publish(&[&value]).await;
    let mut subscriber = client.subscribe(topic, Start::Earliest, 0).await;
    for _ in 0..10 {
        producer.publish(&[&value]).await;
    }
    let wanted = DescribeTopic {
        name: Text::clipped("orders"),
    };
    let log_start = eventually("removed records", async || {
        let description: TopicDescription = client.ask(Op::DESCRIBE_TOPIC, &wanted).await;
        let log_start = description.partitions[0].log_start;
        (log_start > Offset::ZERO).then_some(log_start)
    })
    .await;
    let grant = CreditGrant {
        bytes: Credit::new(64 * MIB),
        records: Credit::new(u64::MAX),
    };
    subscriber.pipe.send(&grant).await;
    let gap: Gap = subscriber.pipe.skip_to().await;
    assert_eq!((gap.from, gap.reason), (Offset::ZERO, GapReason::RETENTION));
    assert!(gap.to >= log_start);
    let records = subscriber.records().await;
    assert_eq!(records[0].0, gap.to.get());
}

#[quorate_tests::test]
async fn deleting_a_topic_ends_its_subscriptions() {
    let site = Site::new();
    let (_broker, mut client) = broker_and_client(&site).await;
    let topic = client.create_topic("orders").await;
    let mut subscriber = client.subscribe(topic, Start::Latest, MIB).await;
    let delete = DeleteTopic {
        name: Text::clipped("orders"),
        dry_run: false,
    };
    let _: TopicDeleted = client.ask(Op::DELETE_TOPIC, &delete).await;
    let end: End = subscriber.pipe.skip_to().await;
    assert_eq!(end.code, ErrorCode::UNKNOWN_TOPIC);
    subscriber.pipe.expect_end().await;
}

#[quorate_tests::test]
async fn unexpected_frame_resets_the_stream() {
    let site = Site::new();
    let (_broker, mut client) = broker_and_client(&site).await;
    let topic = client.create_topic("orders").await;
    let mut subscriber = client.subscribe(topic, Start::Latest, MIB).await;
    subscriber
        .pipe
        .send(&quorate_protocol::Ping { nonce: 1 })
        .await;
    assert_eq!(
        subscriber.pipe.expect_reset().await,
        ErrorCode::PROTOCOL_VIOLATION
    );
    let mut other = client.subscribe(topic, Start::Latest, MIB).await;
    assert_eq!(other.pipe.next().await.kind(), Kind::PROGRESS);
}
