//! A broker that stops and starts again: no message is lost, repeated or reordered.

use std::time::Duration;

use quorate::{ErrorKind, Event, Outcome, Start, State};
use quorate_broker::InitMode;
use quorate_tests::RunningBroker;

use crate::setup::BrokerFiles;

#[quorate_tests::test]
async fn producer_and_subscription_survive_a_broker_restart() {
    let files = BrokerFiles::new().with_fixed_address();
    let broker = files.start().await;
    let address = broker.client_address();
    let client = files.client(address).await;
    let mut events = client.events();
    let producer = client.producer("orders").await.unwrap();
    let subscribe = client.subscribe("orders").from(Start::Earliest);
    let mut subscription = subscribe.await.unwrap();

    let mut deliveries = Vec::new();
    for n in 0..1000u32 {
        deliveries.push(producer.send(n.to_string()).await.unwrap());
    }
    broker.drain(Duration::from_secs(1)).await;
    for n in 1000..2000u32 {
        deliveries.push(producer.send(n.to_string()).await.unwrap());
    }
    let _broker = files.start().await;

    for (n, delivery) in (0..).zip(deliveries) {
        let receipt = delivery.await.unwrap();
        assert_eq!(receipt.offset.unwrap().get(), n);
    }
    for n in 0..2000u32 {
        let record = subscription.next().await.unwrap().unwrap();
        assert_eq!(record.text(), Some(n.to_string().as_str()));
    }
    let mut lost = false;
    while let Some(event) = events.next().await {
        match event {
            Event::Disconnected { .. } => lost = true,
            Event::Connected { .. } => break,
            _ => {}
        }
    }
    assert!(lost);
    assert_eq!(client.state(), State::Connected);
}

#[quorate_tests::test]
async fn message_expires_as_not_applied_without_a_broker() {
    let files = BrokerFiles::new();
    let broker = files.start().await;
    let client = files.client(broker.client_address()).await;
    let builder = client
        .producer("orders")
        .delivery_timeout(Duration::from_millis(500));
    let producer = builder.await.unwrap();
    producer.send("1").await.unwrap().await.unwrap();
    broker.drain(Duration::from_secs(1)).await;
    let error = producer.send("2").await.unwrap().await.unwrap_err();
    // The draining broker may have refused the message; that error is more exact than the timeout.
    let kinds = [ErrorKind::Timeout, ErrorKind::Draining];
    assert!(kinds.contains(&error.kind()), "{error}");
    assert_eq!(error.outcome(), Outcome::NotApplied, "{error}");
    let mut events = client.events();
    producer.send("3").await.unwrap().detach();
    while let Some(event) = events.next().await {
        if let Event::DeliveryFailed { messages, .. } = event {
            assert_eq!(messages, 1);
            break;
        }
    }
    assert_eq!(client.stats().in_flight_bytes, 0);
}

#[quorate_tests::test]
async fn order_is_kept_over_many_broker_restarts() {
    let files = BrokerFiles::new().with_fixed_address();
    let broker = files.start().await;
    let address = broker.client_address();
    let client = files
        .builder(address)
        .set("client.reconnect_ms_min", "20")
        .set("client.reconnect_ms_max", "100");
    let client = client.await.unwrap();
    let producer = client.producer("orders").batch_bytes_max(4096);
    let producer = producer.await.unwrap();
    let mut broker = Some(broker);
    let mut deliveries = Vec::new();
    for round in 0..5u32 {
        for n in 0..400u32 {
            let message = (round * 400 + n).to_string();
            deliveries.push(producer.send(message).await.unwrap());
            tokio::task::yield_now().await;
        }
        if let Some(broker) = broker.take() {
            broker.drain(Duration::ZERO).await;
        }
        broker = Some(files.start().await);
    }
    for (n, delivery) in (0..).zip(deliveries) {
        assert_eq!(delivery.await.unwrap().offset.unwrap().get(), n);
    }
    let page = client.read("orders").limit(10_000);
    let page = page.await.unwrap();
    let texts: Vec<_> = page
        .records
        .iter()
        .map(|record| record.text().unwrap())
        .collect();
    let expected: Vec<_> = (0..2000).map(|n: u32| n.to_string()).collect();
    assert_eq!(texts, expected);
}

/// Starts a broker in a thread of its own, so that it can stop without closing its connections.
async fn start_in_thread(files: &BrokerFiles) -> RunningBroker {
    let mut run = files.begin(1, InitMode::Init, &[]);
    run.ready().await.unwrap();
    run
}

#[quorate_tests::test]
async fn no_message_is_lost_or_repeated_when_a_broker_vanishes() {
    let files = BrokerFiles::new().with_fixed_address();
    let broker = start_in_thread(&files).await;
    let client = files.client(files.fixed_address()).await;
    let producer = client.producer("orders").await.unwrap();
    let mut deliveries = Vec::new();
    for n in 0..500u32 {
        deliveries.push(producer.send(n.to_string()).await.unwrap());
        tokio::task::yield_now().await;
    }
    broker.kill();
    for n in 500..1000u32 {
        deliveries.push(producer.send(n.to_string()).await.unwrap());
    }
    let _broker = start_in_thread(&files).await;
    for (n, delivery) in (0..).zip(deliveries) {
        assert_eq!(delivery.await.unwrap().offset.unwrap().get(), n);
    }
    let page = client.read("orders").limit(10_000).await.unwrap();
    let texts: Vec<_> = page
        .records
        .iter()
        .map(|record| record.text().unwrap())
        .collect();
    let expected: Vec<_> = (0..1000).map(|n: u32| n.to_string()).collect();
    assert_eq!(texts, expected);
}
