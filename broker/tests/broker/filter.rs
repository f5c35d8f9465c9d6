//! SUBSCRIBE streams with a filter: what is sent, and what the subscriber learns about the rest.

use quorate_protocol::{
    AckLevel, BatchBuilder, BatchIdentity, Blob, Credit, CreditGrant, DescribeTopic, ErrorCode,
    Gap, GapReason, Kind, Offset, Op, Progress, RecordDraft, RecordFilter, Sequence, Start, Text,
    TopicDescription, TopicId, TopicSettings,
};
use quorate_tests::eventually;

use crate::client::{Client, Producer, Subscriber, values};
use crate::world::{Site, broker_and_client};

const KIB: usize = 1 << 10;

/// Publishes one batch with a record of `len` bytes for each key.
async fn publish(producer: &mut Producer, keys: &str, len: usize) {
    let mut builder = BatchBuilder::new(0);
    for key in keys.as_bytes() {
        let record = RecordDraft {
            key: Some(std::slice::from_ref(key)),
            value: Some(&vec![*key; len]),
            headers: &[],
            timestamp_us: 1,
            id: None,
        };
        builder.push(&record).unwrap();
    }
    let identity = BatchIdentity {
        producer_id: producer.granted.producer,
        epoch: producer.granted.epoch,
        base_sequence: Sequence::new(producer.next),
        topic_hash: producer.topic.hash32(),
    };
    producer.next += u64::try_from(keys.len()).unwrap();
    let batch = builder.finish(identity).into_bytes();
    producer.send_batch(&batch, AckLevel::QUORUM).await;
    producer.acks().await;
}

fn only(key: &'static str) -> RecordFilter {
    RecordFilter {
        key: Some(Blob::new(key).unwrap()),
        ..RecordFilter::default()
    }
}

fn credit(bytes: usize) -> CreditGrant {
    CreditGrant {
        bytes: Credit::new(u64::try_from(bytes).unwrap()),
        records: Credit::new(u64::MAX),
    }
}

/// A subscriber from the first record on that wants the records with the key `a`.
async fn subscribe(client: &Client, topic: TopicId, bytes: usize) -> Subscriber {
    let mut subscriber = client.subscribe(topic, Start::Earliest, 0).await;
    subscriber.pipe.send(&only("a")).await;
    subscriber.pipe.send(&credit(bytes)).await;
    subscriber
}

/// What arrives until the subscriber knows about all records before `end`: offsets of records, and
/// skipped ranges.
async fn received(subscriber: &mut Subscriber, end: u64) -> (Vec<u64>, Vec<(u64, u64)>) {
    let (mut records, mut skipped, mut next) = (Vec::new(), Vec::new(), 0);
    while next < end {
        let frame = subscriber.pipe.next().await;
        match frame.kind() {
            Kind::RECORDS => {
                let sent = values(&frame.batches()).into_iter();
                records.extend(sent.map(|(offset, _)| offset));
                next = records.last().unwrap() + 1;
            }
            Kind::GAP => {
                let gap: Gap = frame.decode();
                assert_eq!((gap.from.get(), gap.reason), (next, GapReason::FILTERED));
                next = gap.to.get();
                skipped.push((gap.from.get(), next));
            }
            _ => {
                let _: Progress = frame.decode();
            }
        }
    }
    (records, skipped)
}

#[quorate_tests::test]
async fn subscriber_gets_matching_records_and_learns_of_others() {
    let site = Site::new();
    let (_broker, mut client) = broker_and_client(&site).await;
    let topic = client.create_topic("orders").await;
    let mut producer = client.producer(topic).await;
    publish(&mut producer, "abba", KIB).await;
    publish(&mut producer, "bbb", KIB).await;
    let mut subscriber = subscribe(&client, topic, KIB * KIB).await;
    let expected = (vec![0, 3], vec![(1, 3), (4, 7)]);
    assert_eq!(received(&mut subscriber, 7).await, expected);
    publish(&mut producer, "ba", KIB).await;
    let frame: Gap = subscriber.pipe.skip_to().await;
    assert_eq!((frame.from, frame.to), (Offset::new(7), Offset::new(8)));
    assert_eq!(subscriber.records().await.len(), 1);
    let progress: Progress = subscriber.pipe.skip_to().await;
    assert_eq!((progress.high_watermark, progress.lag), (Offset::new(9), 0));
}

#[quorate_tests::test]
async fn skipped_records_cost_the_subscriber_no_credit() {
    let site = Site::new();
    let (_broker, mut client) = broker_and_client(&site).await;
    let topic = client.create_topic("orders").await;
    let mut producer = client.producer(topic).await;
    for _ in 0..20 {
        publish(&mut producer, "bbbb", 100 * KIB).await;
    }
    publish(&mut producer, "aa", 100 * KIB).await;
    publish(&mut producer, "a", KIB).await;
    // One byte of credit is enough for the first batch that matches.
    let mut subscriber = subscribe(&client, topic, 1).await;
    let (records, skipped) = received(&mut subscriber, 82).await;
    assert_eq!(records, [80, 81]);
    // The subscriber learned on the way how far the broker was.
    assert!(
        skipped.len() > 1 && skipped.last().unwrap().1 == 80,
        "{skipped:?}"
    );
    let progress: Progress = subscriber.pipe.expect().await;
    assert_eq!(progress.lag, 1);
    subscriber.pipe.send(&credit(KIB * KIB)).await;
    assert_eq!(subscriber.records().await.len(), 1);
}

#[quorate_tests::test]
async fn skipped_range_begins_after_what_retention_removed() {
    let site = Site::with(&[("storage.segment_bytes", "1MiB")]);
    let (_broker, mut client) = broker_and_client(&site).await;
    let settings = TopicSettings {
        retention_bytes: 1,
        ..TopicSettings::default()
    };
    let topic = client.create_topic_with("orders", 1, settings).await;
    let mut producer = client.producer(topic).await;
    publish(&mut producer, "a", KIB).await;
    let mut subscriber = subscribe(&client, topic, 0).await;
    for _ in 0..10 {
        publish(&mut producer, "b", 400 * KIB).await;
    }
    publish(&mut producer, "a", KIB).await;
    let wanted = DescribeTopic {
        name: Text::clipped("orders"),
    };
    eventually("removed records", async || {
        let description: TopicDescription = client.ask(Op::DESCRIBE_TOPIC, &wanted).await;
        (description.partitions[0].log_start > Offset::ZERO).then_some(())
    })
    .await;
    subscriber.pipe.send(&credit(KIB * KIB)).await;
    let (mut next, mut reasons) = (0, Vec::new());
    while next < 11 {
        let gap: Gap = subscriber.pipe.skip_to().await;
        assert_eq!(gap.from.get(), next);
        next = gap.to.get();
        reasons.push(gap.reason);
    }
    assert_eq!(reasons.first(), Some(&GapReason::RETENTION));
    assert_eq!(reasons.last(), Some(&GapReason::FILTERED));
    assert_eq!(subscriber.records().await[0].0, 11);
}

#[quorate_tests::test]
async fn second_filter_is_a_violation_of_the_protocol() {
    let site = Site::new();
    let (_broker, mut client) = broker_and_client(&site).await;
    let topic = client.create_topic("orders").await;
    let mut subscriber = subscribe(&client, topic, KIB).await;
    subscriber.pipe.send(&only("b")).await;
    let code = subscriber.pipe.expect_reset().await;
    assert_eq!(code, ErrorCode::PROTOCOL_VIOLATION);
}
