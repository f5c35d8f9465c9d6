//! Publishing: receipts, order, duplicates and limits.

use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use quorate::{
    AckLevel, BatchReport, Compression, ErrorKind, Message, MessageId, MessageRef, Offset, Outcome,
    ReportSink, Start, TrySendError,
};
use quorate_tests::eventually;

use crate::fake::FakeCluster;
use crate::setup::{BrokerFiles, broker_and_client};

#[quorate_tests::test]
async fn receipt_has_the_offset_and_the_level() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let receipt = client.publish("orders", "hello").await.unwrap();
    assert_eq!((&*receipt.topic, receipt.partition.get()), ("orders", 0));
    assert_eq!(receipt.offset, Some(Offset::ZERO));
    assert_eq!(receipt.level, AckLevel::Quorum);
    assert!(receipt.term.is_some() && receipt.timestamp.is_some() && !receipt.duplicate);
    let second = client.publish("orders", "again").await.unwrap();
    assert_eq!(second.offset, Some(Offset::new(1)));
}

#[quorate_tests::test]
async fn offsets_follow_the_order_of_sending() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let producer = client
        .producer("orders")
        .batch_bytes_max(4096)
        .await
        .unwrap();
    let mut deliveries = Vec::new();
    for n in 0..5_000u32 {
        let message = Message::new(n.to_string())
            .key("k")
            .header("n", n.to_string());
        deliveries.push(producer.send(message).await.unwrap());
    }
    for (n, delivery) in (0..).zip(deliveries) {
        let receipt = delivery.await.unwrap();
        assert_eq!(receipt.offset, Some(Offset::new(n)));
    }
    let mut records = client
        .subscribe("orders")
        .from(Start::Earliest)
        .until(quorate::End::Tail)
        .await
        .unwrap();
    for n in 0..5_000u32 {
        let record = records.next().await.unwrap().unwrap();
        assert_eq!(record.text(), Some(n.to_string().as_str()));
        assert_eq!(record.headers.get("n"), Some(n.to_string().as_bytes()));
    }
    assert!(records.next().await.is_none());
}

#[quorate_tests::test]
async fn compressed_batches_are_read_back_unchanged() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let builder = client.producer("orders").compression(Compression::Lz4);
    let producer = builder.await.unwrap();
    let text = "the same words again and again ".repeat(100);
    for _ in 0..100 {
        producer.send(text.clone()).await.unwrap().detach();
    }
    producer.flush().await.unwrap();
    let page = client.read("orders").limit(1000).await.unwrap();
    assert_eq!(page.records.len(), 100);
    assert!(
        page.records
            .iter()
            .all(|record| record.text() == Some(text.as_str()))
    );
}

#[quorate_tests::test]
async fn second_message_with_an_id_gets_the_first_offset() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let publish = |id: &str| client.publish("orders", "3 apples").id(MessageId::hash(id));
    let first = publish("o-1").await.unwrap();
    publish("o-2").await.unwrap();
    let again = publish("o-1").await.unwrap();
    assert_eq!((again.offset, again.duplicate), (first.offset, true));
    let page = client.read("orders").await.unwrap();
    assert_eq!(page.records.len(), 2);
}

#[quorate_tests::test]
async fn only_new_messages_of_a_partly_known_batch_are_stored() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let id = |n: u64| MessageId::hash(n.to_string());
    for n in [2, 5] {
        client.publish("orders", "known").id(id(n)).await.unwrap();
    }
    let builder = client.producer("orders").linger(Duration::from_millis(20));
    let producer = builder.await.unwrap();
    let mut deliveries = Vec::new();
    for n in 0..8 {
        deliveries.push(producer.send(Message::new("x").id(id(n))).await.unwrap());
    }
    let mut offsets = Vec::new();
    for delivery in deliveries {
        let receipt = delivery.await.unwrap();
        offsets.push((receipt.offset.unwrap().get(), receipt.duplicate));
    }
    let (new, known) = (false, true);
    let expected = [
        (2, new),
        (3, new),
        (0, known),
        (4, new),
        (5, new),
        (1, known),
        (6, new),
        (7, new),
    ];
    assert_eq!(offsets, expected);
    let after = producer.send("after").await.unwrap();
    assert_eq!(after.await.unwrap().offset, Some(Offset::new(8)));
}

#[quorate_tests::test]
async fn receipt_has_the_requested_weaker_level() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let publish = |level| client.publish("orders", "x").ack(level).into_future();
    let leader = publish(AckLevel::Leader).await.unwrap();
    assert_eq!(
        (leader.level, leader.offset.is_some()),
        (AckLevel::Leader, true)
    );
    let none = publish(AckLevel::None).await.unwrap();
    assert_eq!(
        (none.level, none.offset, none.term),
        (AckLevel::None, None, None)
    );
}

#[quorate_tests::test]
async fn level_none_is_not_limited_by_the_window() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let builder = client
        .producer("orders")
        .ack(AckLevel::None)
        .batch_bytes_max(4096);
    let producer = builder.await.unwrap();
    for n in 0..2_000u32 {
        producer
            .send(vec![0; 100 + n as usize % 7])
            .await
            .unwrap()
            .detach();
    }
    producer.flush().await.unwrap();
    let mut all = client
        .subscribe("orders")
        .from(Start::Earliest)
        .await
        .unwrap();
    for _ in 0..2_000 {
        all.next().await.unwrap().unwrap();
    }
}

#[quorate_tests::test]
async fn key_determines_the_partition_unless_one_is_given() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let create = client.admin().create_topic("orders").partitions(4);
    create.await.unwrap();
    let publish = |key: &'static str| client.publish("orders", "x").key(key).into_future();
    let first = publish("c1").await.unwrap();
    let second = publish("c1").await.unwrap();
    assert_eq!(first.partition, second.partition);
    let third = client
        .publish("orders", "x")
        .key("c1")
        .partition(3)
        .into_future();
    assert_eq!(third.await.unwrap().partition.get(), 3);
    let missing = client.publish("orders", "x").partition(4).await;
    assert_eq!(missing.unwrap_err().kind(), ErrorKind::UnknownPartition);
}

#[quorate_tests::test]
async fn message_above_the_limit_is_refused() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let error = client.publish("orders", vec![0; 2 << 20]).await;
    let error = error.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::BatchTooLarge);
    assert_eq!(error.outcome(), Outcome::NotApplied);
}

#[quorate_tests::test]
async fn full_buffer_refuses_or_waits_and_drops_nothing() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let builder = client.producer("orders").in_flight_bytes_max(1 << 16);
    let producer = builder.await.unwrap();
    let mut accepted = 0;
    let refused = loop {
        match producer.try_send(vec![0; 1000]) {
            Ok(delivery) => delivery.detach(),
            Err(error) => break error,
        }
        accepted += 1;
    };
    assert!(matches!(refused, TrySendError::Full(message) if message.value_bytes().len() == 1000));
    assert!(accepted >= 50, "{accepted}");
    for _ in 0..200 {
        producer.send(vec![0; 1000]).await.unwrap().detach();
    }
    producer.flush().await.unwrap();
    let stats = client.stats();
    assert_eq!(stats.messages_acked, accepted + 200);
    assert_eq!(stats.in_flight_bytes, 0);
}

#[quorate_tests::test]
async fn permit_reserves_space_for_one_message() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let producer = client.producer("orders").await.unwrap();
    let permit = producer.reserve(100).await.unwrap();
    assert!(client.stats().in_flight_bytes >= 100);
    permit.send("small").await.unwrap();
    let permit = producer.reserve(10).await.unwrap();
    assert!(permit.send(vec![0; 5000]).await.is_err());
    drop(producer.reserve(100).await.unwrap());
    assert_eq!(client.stats().in_flight_bytes, 0);
}

#[quorate_tests::test]
async fn newer_producer_of_the_same_name_fences_the_older() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let open = || client.producer("orders").name("till-7").into_future();
    let old = open().await.unwrap();
    old.send("1").await.unwrap().await.unwrap();
    let new = open().await.unwrap();
    new.send("2").await.unwrap().await.unwrap();
    let fenced = old.send("3").await.unwrap().await.unwrap_err();
    assert_eq!(fenced.kind(), ErrorKind::ProducerFenced);
    assert!(old.is_closed());
    assert!(matches!(old.try_send("4"), Err(TrySendError::Closed(_))));
}

#[quorate_tests::test]
async fn closing_waits_for_receipts_and_counts_them() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let producer = client.producer("orders").await.unwrap();
    for _ in 0..100 {
        producer.send("x").await.unwrap().detach();
    }
    let report = client.close(Duration::from_secs(10)).await.unwrap();
    assert_eq!((report.flushed, report.abandoned), (100, 0));
    let refused = producer.send("late").await;
    assert_eq!(refused.unwrap_err().kind(), ErrorKind::Closed);
    let again = client.close(Duration::from_secs(10)).await.unwrap();
    assert_eq!((again.flushed, again.abandoned), (0, 0));
}

/// Stores the reported results: the tag, and the offset or the outcome of the failure.
#[derive(Debug, Default)]
struct StoredReports(parking_lot::Mutex<Vec<(u64, Result<u64, Outcome>)>>);

impl ReportSink for StoredReports {
    fn batch_ended(&self, report: BatchReport) {
        let mut stored = self.0.lock();
        for index in 0..report.len() {
            let Some(tag) = report.tag(index) else {
                continue;
            };
            let ended = report.receipt(index);
            let ended = ended.map(|receipt| receipt.offset.unwrap().get());
            stored.push((tag.get(), ended.map_err(|error| error.outcome())));
        }
    }
}

#[quorate_tests::test]
async fn borrowed_messages_are_reported_once_each() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let reports = Arc::new(StoredReports::default());
    let sink: Arc<dyn ReportSink> = Arc::<StoredReports>::clone(&reports);
    let builder = client.producer("orders").reports_to(sink);
    let producer = builder.await.unwrap();
    let sender = producer.clone();
    let sending = tokio::task::spawn_blocking(move || {
        for n in 0..1000u64 {
            let text = n.to_string();
            let message = MessageRef {
                value: Some(text.as_bytes()),
                key: Some(b"k"),
                headers: &[("n", Some(b"1"))],
                ..MessageRef::default()
            };
            let tag = NonZeroU64::new(n);
            sender.try_send_ref(&message, tag).unwrap();
        }
    });
    sending.await.unwrap();
    producer.flush().await.unwrap();
    assert_eq!(producer.in_flight(), 0);
    let expected: Vec<_> = (1..1000).map(|n| (n, Ok(n))).collect();
    assert_eq!(*reports.0.lock(), expected);
    let page = client
        .read("orders")
        .set("read.from", "last:1")
        .await
        .unwrap();
    assert_eq!(page.records[0].text(), Some("999"));
    assert_eq!(page.records[0].headers.get("n"), Some(b"1".as_slice()));
}

#[quorate_tests::test]
async fn messages_without_an_answer_fail_when_closing_times_out() {
    let (setup, client) = broker_and_client(BrokerFiles::new()).await;
    let reports = Arc::new(StoredReports::default());
    let sink: Arc<dyn ReportSink> = Arc::<StoredReports>::clone(&reports);
    let builder = client.producer("orders").reports_to(sink);
    let builder = builder.set("producer.in_flight_bytes_max", "64KiB");
    let producer = builder.await.unwrap();
    setup.broker.drain(Duration::ZERO).await;
    let body = vec![0; 10_000];
    let message = MessageRef {
        value: Some(&body),
        ..MessageRef::default()
    };
    let mut accepted = 0;
    let full = loop {
        match producer.try_send_ref(&message, NonZeroU64::new(accepted + 1)) {
            Ok(()) => accepted += 1,
            Err(error) => break error,
        }
    };
    assert_eq!(full.kind(), ErrorKind::WouldBlock);
    assert_eq!(producer.in_flight(), accepted);
    let closing = producer.close_within(Duration::from_millis(10));
    let report = closing.await.unwrap();
    assert_eq!((report.flushed, report.abandoned), (0, accepted));
    let stored = reports.0.lock();
    assert_eq!(u64::try_from(stored.len()).unwrap(), accepted);
    assert!(stored.iter().all(|(_, ended)| ended.is_err()));
    assert_eq!(client.stats().in_flight_bytes, 0);
}

#[quorate_tests::test]
async fn raised_limit_applies_to_an_open_producer() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let admin = client.admin();
    admin
        .create_topic("files")
        .record_bytes_max(1024)
        .await
        .unwrap();
    let producer = client.producer("files").await.unwrap();
    let large = vec![7; 8 << 10];
    let refused = producer.send(large.clone()).await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::BatchTooLarge);
    assert_eq!(refused.topic(), Some("files"));
    let help = refused.help().unwrap();
    assert!(help.contains("topic set files --record-bytes"), "{help}");
    assert!(help.contains("limits.batch_bytes_max (1048576)"), "{help}");
    admin
        .alter_topic("files")
        .record_bytes_max(16 << 10)
        .await
        .unwrap();
    // The broker tells its clients about the change right after it.
    let sent = eventually("an accepted message", async || {
        let delivery = producer.send(large.clone()).await.ok()?;
        Some(delivery.await)
    });
    sent.await.unwrap();
}

#[quorate_tests::test]
async fn records_stay_readable_after_a_limit_was_lowered() {
    let files = BrokerFiles::new();
    let large = vec![7; 600 << 10];
    let broker = files.start().await;
    let client = files.client(broker.client_address()).await;
    client.publish("files", large.clone()).await.unwrap();
    client.close(Duration::from_secs(5)).await.unwrap();
    broker.drain(Duration::from_secs(5)).await;
    let lowered = files.with_setting("limits.batch_bytes_max", "64KiB");
    let lowered = lowered.with_setting("limits.record_bytes_max", "64KiB");
    let broker = lowered.start().await;
    let client = lowered.client(broker.client_address()).await;
    let page = client.read("files").await.unwrap();
    assert_eq!(page.records[0].value_bytes(), large);
}

#[quorate_tests::test]
async fn undelivered_message_comes_back_with_its_error() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let producer = client.producer("seats").await.unwrap();
    let first = Message::new("Ada").expect_end(0);
    let delivery = producer.send(first.clone()).await.unwrap();
    let receipt = delivery.or_message(first).await.unwrap();
    assert_eq!(receipt.offset, Some(Offset::new(0)));

    let late = Message::new("Bob").expect_end(0);
    let delivery = producer.send(late.clone()).await.unwrap();
    let undelivered = delivery.or_message(late).await.unwrap_err();
    assert_eq!(undelivered.error.outcome(), Outcome::NotApplied);
    assert_eq!(undelivered.to_string(), undelivered.error.to_string());

    let again = undelivered.message.expect_end(1);
    client.publish("seats", again).await.unwrap();
    let seats = client.subscribe("seats").from(Start::Offset(1));
    let mut seats = seats.await.unwrap();
    let record = seats.next().await.unwrap().unwrap();
    assert_eq!(record.text(), Some("Bob"));
}

#[cfg(feature = "uuid")]
#[quorate_tests::test]
async fn uuid_is_the_id_of_its_record() {
    const TEXT: &str = "886313e1-3b8a-5372-9b90-0c9aee199e5d";
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let id = MessageId::from(uuid::Uuid::parse_str(TEXT).unwrap());
    assert_eq!(id.to_string(), TEXT);
    let message = Message::new("hello").id(id);
    client.publish("orders", message).await.unwrap();
    let orders = client.subscribe("orders").from(Start::Earliest);
    let mut orders = orders.await.unwrap();
    let record = orders.next().await.unwrap().unwrap();
    assert_eq!(uuid::Uuid::from(record.id.unwrap()).to_string(), TEXT);
}

#[quorate_tests::test]
async fn one_connection_of_a_broker_follows_the_topics() {
    let cluster = FakeCluster::start(1).await;
    let client = cluster.client().await;
    let mut producers = Vec::new();
    while cluster.connections().len() < 3 {
        let producer = client.producer("orders").await.unwrap();
        producer.send("x").await.unwrap().await.unwrap();
        producers.push(producer);
    }
    assert_eq!(cluster.interested(), 1);
}
