//! The Rust client with a complete broker.

use std::time::Duration;

use quorate::{Client, End, ErrorKind, Message, MessageId, Outcome, Start};
use quorate_broker::InitMode;

use crate::world::{Site, broker_with, connect};

#[quorate_tests::test]
async fn published_records_are_delivered_once_and_in_order() {
    let site = Site::new();
    let broker = site.start().await;
    let client = connect(&site, broker.client_address()).await;
    client
        .admin()
        .create_topic("orders")
        .partitions(1)
        .await
        .unwrap();
    let receipt = client.publish("orders", "first").await.unwrap();
    assert_eq!(receipt.offset.map(|offset| offset.get()), Some(0));
    let producer = client.producer("orders").await.unwrap();
    let mut deliveries = Vec::new();
    for number in 0..1000 {
        let message = Message::new(format!("message {number}"));
        deliveries.push(producer.send(message).await.unwrap());
    }
    for delivery in deliveries {
        delivery.await.unwrap();
    }
    let subscribed = client
        .subscribe("orders")
        .from(Start::Earliest)
        .until(End::Tail);
    let mut subscription = subscribed.await.unwrap();
    let mut texts = Vec::new();
    while let Some(record) = subscription.next().await {
        texts.push(record.unwrap().text().unwrap().to_owned());
    }
    assert_eq!(texts.len(), 1001);
    assert_eq!(texts[0], "first");
    assert!(
        texts[1..]
            .iter()
            .zip(0..)
            .all(|(text, number)| *text == format!("message {number}"))
    );
    client.close(Duration::from_secs(5)).await.unwrap();
    broker.drain(Duration::from_secs(5)).await;
}

#[quorate_tests::test]
async fn message_with_an_id_is_stored_once() {
    let site = Site::new();
    let (_broker, client) = broker_with(&site, &["orders"]).await;
    let id = MessageId::new(42);
    let first = client.publish("orders", "pay 5").id(id).await.unwrap();
    let second = client.publish("orders", "pay 5").id(id).await.unwrap();
    assert!(!first.duplicate && second.duplicate);
    assert_eq!(first.offset, second.offset);
}

#[quorate_tests::test]
async fn message_is_stored_only_at_the_expected_end() {
    let site = Site::new();
    let (_broker, client) = broker_with(&site, &["orders"]).await;
    let publish = |value: &'static str| client.publish("orders", value);
    publish("first").expect_end(0).await.unwrap();
    let refused = publish("late").expect_end(0).await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::PreconditionFailed, "{refused}");
    assert_eq!(refused.outcome(), Outcome::NotApplied);
    // A refused message does not stop those after it.
    let producer = client.producer("orders").await.unwrap();
    let mut deliveries = Vec::new();
    for offset in [1, 7, 2, 3] {
        let message = Message::new("chained").expect_end(offset);
        deliveries.push(producer.send(message).await.unwrap());
    }
    let mut stored = Vec::new();
    for delivery in deliveries {
        stored.push(delivery.await.is_ok());
    }
    assert_eq!(stored, [true, false, true, true]);
    let spread = client.admin().create_topic("spread").partitions(2);
    spread.await.unwrap();
    let unclear = client.publish("spread", "x").expect_end(0).await;
    assert!(unclear.unwrap_err().to_string().contains("partition"));
}

/// Adds one to the number in the last record, until no other writer comes between.
async fn count_up(client: &Client) {
    loop {
        let page = client.read("counter").last(1).await.unwrap();
        let last = page.records.last();
        let next = last.map_or(0, |record| record.offset.get() + 1);
        let count = last.map_or(0, |record| record.text().unwrap().parse::<u32>().unwrap());
        let added = client.publish("counter", (count + 1).to_string());
        match added.expect_end(next).await {
            Ok(_) => return,
            Err(error) => assert_eq!(error.kind(), ErrorKind::PreconditionFailed, "{error}"),
        }
    }
}

#[quorate_tests::test]
async fn expected_end_loses_no_update_of_several_writers() {
    let site = Site::new();
    let (broker, client) = broker_with(&site, &["counter"]).await;
    let mut writers = tokio::task::JoinSet::new();
    for _ in 0..5 {
        let client = connect(&site, broker.client_address()).await;
        writers.spawn(async move {
            for _ in 0..8 {
                count_up(&client).await;
            }
        });
    }
    while let Some(ended) = writers.join_next().await {
        ended.unwrap();
    }
    let page = client.read("counter").last(1).await.unwrap();
    assert_eq!(page.records[0].text(), Some("40"));
    assert_eq!(page.records[0].offset.get(), 39);
}

#[quorate_tests::test]
async fn reader_returns_a_page_of_history() {
    let site = Site::new();
    let (_broker, client) = broker_with(&site, &["orders"]).await;
    for number in 0..20 {
        client.publish("orders", number.to_string()).await.unwrap();
    }
    let page = client.read("orders").offsets(5..9).await.unwrap();
    let offsets: Vec<_> = page
        .records
        .iter()
        .map(|record| record.offset.get())
        .collect();
    assert_eq!(offsets, [5, 6, 7, 8]);
    let page = client.read("orders").last(3).await.unwrap();
    assert_eq!(page.records.len(), 3);
}

#[quorate_tests::test]
async fn client_survives_a_restart_of_its_broker() {
    let site = Site::new().with_fixed_address();
    let (broker, client) = broker_with(&site, &["orders"]).await;
    let producer = client.producer("orders").await.unwrap();
    let mut subscription = client
        .subscribe("orders")
        .from(Start::Earliest)
        .await
        .unwrap();
    let delivery = producer.send("before").await.unwrap();
    delivery.await.unwrap();
    broker.drain(Duration::from_secs(5)).await;
    let delivery = producer.send("after").await.unwrap();
    let _broker = site.try_start(InitMode::Open).await.unwrap();
    let receipt = delivery.await.unwrap();
    assert_eq!(receipt.offset.map(|offset| offset.get()), Some(1));
    for expected in ["before", "after"] {
        let record = subscription.next().await.unwrap().unwrap();
        assert_eq!(record.text(), Some(expected));
    }
}
