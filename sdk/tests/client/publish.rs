//! Publishing: receipts, order, duplicates and limits.

use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use quorate::{
    AckLevel, BatchReport, Compression, ErrorKind, Message, MessageId, MessageRef, Offset, Outcome,
    ReportSink, Start, TrySendError,
};

use crate::setup::{BrokerFiles, broker_and_client, within};

#[tokio::test]
async fn receipt_has_the_offset_and_the_level() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let receipt = within(client.publish("orders", "hello").into_future())
        .await
        .unwrap();
    assert_eq!((&*receipt.topic, receipt.partition.get()), ("orders", 0));
    assert_eq!(receipt.offset, Some(Offset::ZERO));
    assert_eq!(receipt.level, AckLevel::Quorum);
    assert!(receipt.term.is_some() && receipt.timestamp.is_some() && !receipt.duplicate);
    let second = within(client.publish("orders", "again").into_future())
        .await
        .unwrap();
    assert_eq!(second.offset, Some(Offset::new(1)));
}

#[tokio::test]
async fn offsets_follow_the_order_of_sending() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let producer = within(
        client
            .producer("orders")
            .batch_bytes_max(4096)
            .into_future(),
    )
    .await
    .unwrap();
    let mut deliveries = Vec::new();
    for n in 0..5_000u32 {
        let message = Message::new(n.to_string())
            .key("k")
            .header("n", n.to_string());
        deliveries.push(within(producer.send(message)).await.unwrap());
    }
    for (n, delivery) in (0..).zip(deliveries) {
        let receipt = within(delivery).await.unwrap();
        assert_eq!(receipt.offset, Some(Offset::new(n)));
    }
    let mut records = client
        .subscribe("orders")
        .from(Start::Earliest)
        .until(quorate::End::Tail)
        .await
        .unwrap();
    for n in 0..5_000u32 {
        let record = within(records.next()).await.unwrap().unwrap();
        assert_eq!(record.text(), Some(n.to_string().as_str()));
        assert_eq!(record.headers.get("n"), Some(n.to_string().as_bytes()));
    }
    assert!(within(records.next()).await.is_none());
}

#[tokio::test]
async fn compressed_batches_are_read_back_unchanged() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let builder = client.producer("orders").compression(Compression::Lz4);
    let producer = within(builder.into_future()).await.unwrap();
    let text = "the same words again and again ".repeat(100);
    for _ in 0..100 {
        within(producer.send(text.clone())).await.unwrap().detach();
    }
    within(producer.flush()).await.unwrap();
    let page = within(client.read("orders").limit(1000).into_future())
        .await
        .unwrap();
    assert_eq!(page.records.len(), 100);
    assert!(
        page.records
            .iter()
            .all(|record| record.text() == Some(text.as_str()))
    );
}

#[tokio::test]
async fn second_message_with_an_id_gets_the_first_offset() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let publish = |id: &str| client.publish("orders", "3 apples").id(MessageId::hash(id));
    let first = within(publish("o-1").into_future()).await.unwrap();
    within(publish("o-2").into_future()).await.unwrap();
    let again = within(publish("o-1").into_future()).await.unwrap();
    assert_eq!((again.offset, again.duplicate), (first.offset, true));
    let page = within(client.read("orders").into_future()).await.unwrap();
    assert_eq!(page.records.len(), 2);
}

#[tokio::test]
async fn only_new_messages_of_a_partly_known_batch_are_stored() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let id = |n: u64| MessageId::hash(n.to_string());
    for n in [2, 5] {
        within(client.publish("orders", "known").id(id(n)).into_future())
            .await
            .unwrap();
    }
    let builder = client.producer("orders").linger(Duration::from_millis(20));
    let producer = within(builder.into_future()).await.unwrap();
    let mut deliveries = Vec::new();
    for n in 0..8 {
        deliveries.push(producer.send(Message::new("x").id(id(n))).await.unwrap());
    }
    let mut offsets = Vec::new();
    for delivery in deliveries {
        let receipt = within(delivery).await.unwrap();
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
    let after = within(producer.send("after")).await.unwrap();
    assert_eq!(within(after).await.unwrap().offset, Some(Offset::new(8)));
}

#[tokio::test]
async fn receipt_has_the_requested_weaker_level() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let publish = |level| client.publish("orders", "x").ack(level).into_future();
    let leader = within(publish(AckLevel::Leader)).await.unwrap();
    assert_eq!(
        (leader.level, leader.offset.is_some()),
        (AckLevel::Leader, true)
    );
    let none = within(publish(AckLevel::None)).await.unwrap();
    assert_eq!(
        (none.level, none.offset, none.term),
        (AckLevel::None, None, None)
    );
}

#[tokio::test]
async fn level_none_is_not_limited_by_the_window() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let builder = client
        .producer("orders")
        .ack(AckLevel::None)
        .batch_bytes_max(4096);
    let producer = within(builder.into_future()).await.unwrap();
    for n in 0..2_000u32 {
        within(producer.send(vec![0; 100 + n as usize % 7]))
            .await
            .unwrap()
            .detach();
    }
    within(producer.flush()).await.unwrap();
    let mut all = client
        .subscribe("orders")
        .from(Start::Earliest)
        .await
        .unwrap();
    for _ in 0..2_000 {
        within(all.next()).await.unwrap().unwrap();
    }
}

#[tokio::test]
async fn key_determines_the_partition_unless_one_is_given() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let create = client.admin().create_topic("orders").partitions(4);
    within(create.into_future()).await.unwrap();
    let publish = |key: &'static str| client.publish("orders", "x").key(key).into_future();
    let first = within(publish("c1")).await.unwrap();
    let second = within(publish("c1")).await.unwrap();
    assert_eq!(first.partition, second.partition);
    let third = within(
        client
            .publish("orders", "x")
            .key("c1")
            .partition(3)
            .into_future(),
    );
    assert_eq!(third.await.unwrap().partition.get(), 3);
    let missing = within(client.publish("orders", "x").partition(4).into_future()).await;
    assert_eq!(missing.unwrap_err().kind(), ErrorKind::UnknownPartition);
}

#[tokio::test]
async fn message_above_the_limit_is_refused() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let error = within(client.publish("orders", vec![0; 2 << 20]).into_future()).await;
    let error = error.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::BatchTooLarge);
    assert_eq!(error.outcome(), Outcome::NotApplied);
}

#[tokio::test]
async fn full_buffer_refuses_or_waits_and_drops_nothing() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let builder = client.producer("orders").in_flight_bytes_max(1 << 16);
    let producer = within(builder.into_future()).await.unwrap();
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
        within(producer.send(vec![0; 1000])).await.unwrap().detach();
    }
    within(producer.flush()).await.unwrap();
    let stats = client.stats();
    assert_eq!(stats.messages_acked, accepted + 200);
    assert_eq!(stats.in_flight_bytes, 0);
}

#[tokio::test]
async fn permit_reserves_space_for_one_message() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let producer = within(client.producer("orders").into_future())
        .await
        .unwrap();
    let permit = within(producer.reserve(100)).await.unwrap();
    assert!(client.stats().in_flight_bytes >= 100);
    within(permit.send("small")).await.unwrap();
    let permit = within(producer.reserve(10)).await.unwrap();
    assert!(within(permit.send(vec![0; 5000])).await.is_err());
    drop(within(producer.reserve(100)).await.unwrap());
    assert_eq!(client.stats().in_flight_bytes, 0);
}

#[tokio::test]
async fn newer_producer_of_the_same_name_fences_the_older() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let open = || client.producer("orders").name("till-7").into_future();
    let old = within(open()).await.unwrap();
    within(within(old.send("1")).await.unwrap()).await.unwrap();
    let new = within(open()).await.unwrap();
    within(within(new.send("2")).await.unwrap()).await.unwrap();
    let fenced = within(within(old.send("3")).await.unwrap())
        .await
        .unwrap_err();
    assert_eq!(fenced.kind(), ErrorKind::ProducerFenced);
    assert!(old.is_closed());
    assert!(matches!(old.try_send("4"), Err(TrySendError::Closed(_))));
}

#[tokio::test]
async fn closing_waits_for_receipts_and_counts_them() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let producer = within(client.producer("orders").into_future())
        .await
        .unwrap();
    for _ in 0..100 {
        producer.send("x").await.unwrap().detach();
    }
    let report = within(client.close(Duration::from_secs(10))).await.unwrap();
    assert_eq!((report.flushed, report.abandoned), (100, 0));
    let refused = within(producer.send("late")).await;
    assert_eq!(refused.unwrap_err().kind(), ErrorKind::Closed);
    let again = within(client.close(Duration::from_secs(10))).await.unwrap();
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

#[tokio::test]
async fn borrowed_messages_are_reported_once_each() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let reports = Arc::new(StoredReports::default());
    let sink: Arc<dyn ReportSink> = Arc::<StoredReports>::clone(&reports);
    let builder = client.producer("orders").reports_to(sink);
    let producer = within(builder.into_future()).await.unwrap();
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
    within(sending).await.unwrap();
    within(producer.flush()).await.unwrap();
    assert_eq!(producer.in_flight(), 0);
    let expected: Vec<_> = (1..1000).map(|n| (n, Ok(n))).collect();
    assert_eq!(*reports.0.lock(), expected);
    let page = within(
        client
            .read("orders")
            .set("read.from", "last:1")
            .into_future(),
    )
    .await
    .unwrap();
    assert_eq!(page.records[0].text(), Some("999"));
    assert_eq!(page.records[0].headers.get("n"), Some(b"1".as_slice()));
}

#[tokio::test]
async fn messages_without_an_answer_fail_when_closing_times_out() {
    let (setup, client) = broker_and_client(BrokerFiles::new()).await;
    let reports = Arc::new(StoredReports::default());
    let sink: Arc<dyn ReportSink> = Arc::<StoredReports>::clone(&reports);
    let builder = client.producer("orders").reports_to(sink);
    let builder = builder.set("producer.in_flight_bytes_max", "64KiB");
    let producer = within(builder.into_future()).await.unwrap();
    within(setup.broker.drain(Duration::ZERO)).await;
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
    let report = within(closing).await.unwrap();
    assert_eq!((report.flushed, report.abandoned), (0, accepted));
    let stored = reports.0.lock();
    assert_eq!(u64::try_from(stored.len()).unwrap(), accepted);
    assert!(stored.iter().all(|(_, ended)| ended.is_err()));
    assert_eq!(client.stats().in_flight_bytes, 0);
}

#[tokio::test]
async fn raised_limit_applies_to_an_open_producer() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let admin = client.admin();
    within(
        admin
            .create_topic("files")
            .record_bytes_max(1024)
            .into_future(),
    )
    .await
    .unwrap();
    let producer = within(client.producer("files").into_future())
        .await
        .unwrap();
    let large = vec![7; 8 << 10];
    let refused = within(producer.send(large.clone())).await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::BatchTooLarge);
    assert_eq!(refused.topic(), Some("files"));
    let help = refused.help().unwrap();
    assert!(help.contains("topic set files --record-bytes"), "{help}");
    assert!(help.contains("limits.batch_bytes_max (1048576)"), "{help}");
    within(
        admin
            .alter_topic("files")
            .record_bytes_max(16 << 10)
            .into_future(),
    )
    .await
    .unwrap();
    // The broker tells its clients about the change right after it.
    let sent = async {
        loop {
            match producer.send(large.clone()).await {
                Ok(delivery) => return delivery.await,
                Err(_) => tokio::task::yield_now().await,
            }
        }
    };
    within(sent).await.unwrap();
}

#[tokio::test]
async fn records_stay_readable_after_a_limit_was_lowered() {
    let files = BrokerFiles::new();
    let large = vec![7; 600 << 10];
    let broker = files.start().await;
    let client = files.client(broker.client_address()).await;
    within(client.publish("files", large.clone()).into_future())
        .await
        .unwrap();
    within(client.close(Duration::from_secs(5))).await.unwrap();
    within(broker.drain(Duration::from_secs(5))).await;
    let lowered = files.with_setting("limits.batch_bytes_max", "64KiB");
    let lowered = lowered.with_setting("limits.record_bytes_max", "64KiB");
    let broker = lowered.start().await;
    let client = lowered.client(broker.client_address()).await;
    let page = within(client.read("files").into_future()).await.unwrap();
    assert_eq!(page.records[0].value_bytes(), large);
}

#[tokio::test]
async fn undelivered_message_comes_back_with_its_error() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let producer = within(client.producer("seats").into_future())
        .await
        .unwrap();
    let first = Message::new("Ada").expect_end(0);
    let delivery = within(producer.send(first.clone())).await.unwrap();
    let receipt = within(delivery.or_message(first)).await.unwrap();
    assert_eq!(receipt.offset, Some(Offset::new(0)));

    let late = Message::new("Bob").expect_end(0);
    let delivery = within(producer.send(late.clone())).await.unwrap();
    let undelivered = within(delivery.or_message(late)).await.unwrap_err();
    assert_eq!(undelivered.error.outcome(), Outcome::NotApplied);
    assert_eq!(undelivered.to_string(), undelivered.error.to_string());

    let again = undelivered.message.expect_end(1);
    within(client.publish("seats", again).into_future())
        .await
        .unwrap();
    let seats = client.subscribe("seats").from(Start::Offset(1));
    let mut seats = within(seats.into_future()).await.unwrap();
    let record = within(seats.next()).await.unwrap().unwrap();
    assert_eq!(record.text(), Some("Bob"));
}

#[cfg(feature = "uuid")]
#[tokio::test]
async fn uuid_is_the_id_of_its_record() {
    const TEXT: &str = "886313e1-3b8a-5372-9b90-0c9aee199e5d";
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let id = MessageId::from(uuid::Uuid::parse_str(TEXT).unwrap());
    assert_eq!(id.to_string(), TEXT);
    let message = Message::new("hello").id(id);
    within(client.publish("orders", message).into_future())
        .await
        .unwrap();
    let orders = client.subscribe("orders").from(Start::Earliest);
    let mut orders = within(orders.into_future()).await.unwrap();
    let record = within(orders.next()).await.unwrap().unwrap();
    assert_eq!(uuid::Uuid::from(record.id.unwrap()).to_string(), TEXT);
}
