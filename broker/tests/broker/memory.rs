//! The account of memory: idle clients cost little, work waits, and no client holds everything.

use futures_util::future::join_all;
use quorate_broker::{Broker, Environment};
use quorate_net::memory::{MemoryPermit, Purpose};
use quorate_protocol::{
    AckLevel, ByteSize, ErrorCode, FRAME_HEADER_LEN, Flags, FrameHeader, Kind, Nack,
    PUBLISH_HEADER_LEN, PublishHeader, Rewind, Start, TopicId, Until,
};
use quorate_tests::{eventually, topic};

use crate::client::{Client, Producer};
use crate::world::Site;

/// A broker that gives producers 6 MiB and readers 4 MiB.
async fn small_broker(site: &Site) -> Broker {
    let environment = Environment {
        memory: ByteSize::new(24 << 20),
        ..site.environment()
    };
    site.start_in(environment).await
}

async fn with_topic(site: &Site) -> (Broker, Client, TopicId) {
    let broker = small_broker(site).await;
    let mut client = site.client(broker.client_address()).await;
    let topic = client.create_topic("orders").await;
    (broker, client, topic)
}

fn exhaust(broker: &Broker, purpose: Purpose) -> MemoryPermit {
    let account = broker.memory();
    account.charge(purpose, account.limit(purpose))
}

async fn await_waiter(broker: &Broker, purpose: Purpose) {
    let waits = async || broker.memory().is_awaited(purpose).then_some(());
    eventually("a request that waits for memory", waits).await;
}

async fn await_unused(broker: &Broker, purpose: Purpose) {
    let is_unused = async || (broker.memory().used(purpose) == 0).then_some(());
    eventually("the return of all memory", is_unused).await;
}

const HEADER: PublishHeader = PublishHeader {
    level: AckLevel::QUORUM,
    flags: 0,
    partitions: 0,
    deadline_ms: 60_000,
    expect_offset: None,
};

/// Expects the request to send again from this sequence, and rewinds.
async fn rewind(producer: &mut Producer, from: u64) {
    let nack: Nack = producer.pipe.skip_to().await;
    assert_eq!((nack.code, nack.retry_after_ms), (ErrorCode::OVERLOADED, 1));
    let sequence = nack.from_sequence;
    assert_eq!((sequence.get(), nack.unproposed_sequence), (from, sequence));
    producer.pipe.send(&Rewind { sequence }).await;
    producer.next = from;
}

#[quorate_tests::test]
async fn idle_producers_cost_only_their_bookkeeping() {
    let site = Site::new();
    let (broker, first, topic) = with_topic(&site).await;
    let (mut clients, mut producers) = (vec![first], Vec::new());
    for _ in 0..5 {
        let mut client = site.client(broker.client_address()).await;
        for _ in 0..30 {
            let mut producer = client.producer(topic).await;
            producer.publish(&["hi"]).await;
            producers.push(producer);
        }
        clients.push(client);
    }
    await_unused(&broker, Purpose::Producers).await;
    assert!(broker.memory().used(Purpose::Connections) < 2 << 20);
    drop((clients, producers));
    await_unused(&broker, Purpose::Connections).await;
}

#[quorate_tests::test]
async fn batch_above_8_kib_waits_for_memory_and_is_sent_again() {
    let site = Site::new();
    let (broker, mut client, topic) = with_topic(&site).await;
    let mut first = client.producer(topic).await;
    let overhead = PUBLISH_HEADER_LEN + first.batch(0, &[&"x".repeat(8000)]).len() - 8000;
    let [small, large] = [8192, 8193].map(|bytes| "x".repeat(bytes - overhead));
    let all = exhaust(&broker, Purpose::Producers);
    assert_eq!(first.publish(&[&small]).await, 0);
    // A new stream learns the sequence only from the batch that it cannot keep.
    let mut producer = client.producer_as(topic, first.granted).await;
    for (sequence, value) in [(1, &large), (2, &small)] {
        let batch = producer.batch(sequence, &[value]);
        producer.send_as(&HEADER, &batch).await;
    }
    await_waiter(&broker, Purpose::Producers).await;
    drop(all);
    rewind(&mut producer, 1).await;
    let _all = exhaust(&broker, Purpose::Producers);
    assert_eq!(producer.publish(&[&large]).await, 1);
    assert_eq!(producer.publish(&[&small]).await, 2);
}

#[quorate_tests::test]
async fn batch_is_refused_if_no_memory_comes_in_time() {
    let site = Site::new();
    let (broker, mut client, topic) = with_topic(&site).await;
    let mut producer = client.producer(topic).await;
    let _all = exhaust(&broker, Purpose::Producers);
    let header = PublishHeader {
        deadline_ms: 1,
        ..HEADER
    };
    let batch = producer.batch(0, &[&"x".repeat(10_000)]);
    producer.send_as(&header, &batch).await;
    let nack: Nack = producer.pipe.skip_to().await;
    assert_eq!(nack.code, ErrorCode::OVERLOADED);
    assert_eq!(nack.unproposed_sequence.get(), 0);
    assert_eq!(broker.memory().refusals(Purpose::Producers), 1);
}

#[quorate_tests::test]
async fn half_sent_batches_lose_their_memory_to_others() {
    let site = Site::new();
    let (broker, mut client, topic) = with_topic(&site).await;
    let value = "x".repeat(1_000_000);
    let mut stopped = Vec::new();
    for _ in 0..6 {
        let mut client = site.client(broker.client_address()).await;
        let mut producer = client.producer(topic).await;
        let batch = producer.batch(0, &[&value]);
        let prefix = HEADER.frame_prefix(u32::try_from(batch.len()).unwrap());
        let start = [&prefix[..], &batch[..1000]].concat();
        producer.pipe.send.write_all(&start).await.unwrap();
        stopped.push((client, producer));
    }
    await_waiter(&broker, Purpose::Producers).await;
    let mut producer = client.producer(topic).await;
    let batch = producer.batch(0, &[&value]);
    producer.send_as(&HEADER, &batch).await;
    rewind(&mut producer, 0).await;
    assert_eq!(producer.publish(&[&value]).await, 0);
}

#[quorate_tests::test]
async fn half_sent_requests_leave_memory_for_other_connections() {
    let site = Site::new();
    let (broker, mut client, topic) = with_topic(&site).await;
    let other = site.client(broker.client_address()).await;
    let header = FrameHeader {
        body_len: 60_000,
        kind: Kind::REQUEST,
        flags: Flags::CRITICAL,
        version: 1,
    };
    let header: [u8; FRAME_HEADER_LEN] = header.encode();
    let mut streams = Vec::new();
    for _ in 0..30 {
        let mut stream = other.subscribe(topic, Start::Earliest, 0).await;
        stream.pipe.send.write_all(&header).await.unwrap();
        streams.push(stream);
    }
    await_waiter(&broker, Purpose::Requests).await;
    assert_eq!(client.topic_id("orders").await, topic);
    assert!(broker.memory().is_awaited(Purpose::Requests));
}

#[quorate_tests::test]
async fn client_that_does_not_read_loses_its_pages_to_others() {
    let site = Site::new();
    let (broker, mut client, topic) = with_topic(&site).await;
    let mut producer = client.producer(topic).await;
    for _ in 0..3 {
        producer.publish(&[&"x".repeat(1_000_000)]).await;
    }

    let mut stuck = Vec::new();
    for _ in 0..4 {
        let reader = site.client(broker.client_address()).await;
        let unread = reader.subscribe(topic, Start::Earliest, u64::MAX).await;
        stuck.push((reader, unread));
    }

    let ends = stuck
        .iter()
        .map(|(reader, _)| Box::pin(reader.raw.closed()));
    let ((code, _), ..) = futures_util::future::select_all(ends).await;
    assert_eq!(code, ErrorCode::OVERLOADED);
    assert!(broker.memory().used(Purpose::Readers) <= 4 << 20);
    let mut subscriber = client.subscribe(topic, Start::Earliest, u64::MAX).await;
    assert_eq!(subscriber.take(3).await.len(), 3);

    drop(stuck);
    await_unused(&broker, Purpose::Readers).await;
}

#[quorate_tests::test]
async fn lasting_wait_for_memory_raises_the_alarm() {
    let site = Site::new();
    let (broker, mut client, topic) = with_topic(&site).await;
    let operator = site.builder(broker.client_address()).await.unwrap();
    let has_alarm = async || {
        let status = operator.admin().cluster_status().await.unwrap();
        status
            .alarms
            .iter()
            .any(|alarm| alarm.code == "memory_full")
    };
    client.producer(topic).await.publish(&["hi"]).await;

    let all = exhaust(&broker, Purpose::Readers);
    let _subscriber = client.subscribe(topic, Start::Earliest, 1000).await;
    eventually("the alarm", async || has_alarm().await.then_some(())).await;
    assert_eq!(broker.memory().refusals(Purpose::Readers), 0);

    drop(all);
    eventually("its end", async || (!has_alarm().await).then_some(())).await;
}

#[quorate_tests::test]
async fn subscriber_waits_for_memory_and_a_read_is_refused() {
    let site = Site::new();
    let (broker, mut client, topic) = with_topic(&site).await;
    client.producer(topic).await.publish(&["hi"]).await;
    let all = exhaust(&broker, Purpose::Readers);
    let mut subscriber = client.subscribe(topic, Start::Earliest, 1000).await;
    let mut read = client.read(topic, Start::Earliest, Until::Never, 1).await;
    assert_eq!(read.expect_reset().await, ErrorCode::OVERLOADED);
    drop(all);
    assert_eq!(subscriber.records().await, [(0, "hi".to_owned())]);
}

#[quorate_tests::test]
async fn messages_far_beyond_the_account_are_stored_in_order() {
    let site = Site::new();
    let broker = small_broker(&site).await;
    let client = site.builder(broker.client_address()).await.unwrap();
    topic::create(&client, 12).await;
    broker.memory().set_bytes_max(Purpose::Producers, 200_000);
    let publish = |partition| topic::publish(&client, partition, 0..15, 100_000);
    for receipts in join_all((0..12).map(publish)).await {
        assert_eq!(topic::offsets(&receipts), Vec::from_iter(0..15));
    }
    assert!(broker.memory().refusals(Purpose::Producers) > 0);
    await_unused(&broker, Purpose::Producers).await;
}
