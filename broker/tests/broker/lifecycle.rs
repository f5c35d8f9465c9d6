//! Draining, and the errors of a broker that cannot start.

use std::time::Duration;

use quorate_broker::{InitMode, StartError};
use quorate_protocol::{End, ErrorCode, GoAway, GoAwayReason, Nack, Start};

use crate::journal::Journal;
use crate::world::{Site, broker_and_client};

#[quorate_tests::test]
async fn drain_acks_sent_batches_and_notifies_all_clients() {
    let site = Site::new();
    let (broker, mut client) = broker_and_client(&site).await;
    let idle = site.client(broker.client_address()).await;
    let topic = client.create_topic("orders").await;
    let mut subscriber = client.subscribe(topic, Start::Latest, 1 << 20).await;
    let mut producer = client.producer(topic).await;
    producer.publish(&["a"]).await;
    let drained = tokio::spawn(broker.drain(Duration::from_secs(10)));
    let nack: Nack = producer.pipe.skip_to().await;
    assert_eq!(
        (nack.code, nack.from_sequence.get()),
        (ErrorCode::DRAINING, 1)
    );
    let end: End = subscriber.pipe.skip_to().await;
    assert_eq!(end.code, ErrorCode::DRAINING);
    for mut client in [client, idle] {
        let go_away: GoAway = client.control.skip_to().await;
        assert_eq!(go_away.reason, GoAwayReason::DRAINING);
        assert_eq!(client.raw.closed().await.0, ErrorCode::OK);
    }
    drained.await.unwrap();
}

#[quorate_tests::test]
async fn drain_ends_although_a_client_does_not_respond() {
    let site = Site::new();
    let (broker, mut client) = broker_and_client(&site).await;
    let topic = client.create_topic("orders").await;
    let mut producer = client.producer(topic).await;
    let value = "x".repeat(900_000);
    producer.publish(&[&value]).await;
    let _unread = client
        .subscribe(topic, Start::Earliest, u64::MAX >> 1)
        .await;
    broker.drain(Duration::from_millis(300)).await;
}

#[quorate_tests::test]
async fn unused_directory_must_be_initialised_first() {
    let site = Site::new();
    let error = site.try_start(InitMode::Open).await.unwrap_err();
    assert!(matches!(error, StartError::NotInitialised(_)));
    let text = error.to_string();
    assert!(text.contains("--init") && text.contains("data"), "{text}");
}

#[quorate_tests::test]
async fn directory_in_use_or_of_another_broker_is_refused() {
    let site = Site::new();
    let broker = site.start().await;
    let error = site.try_start(InitMode::Open).await.unwrap_err();
    assert!(
        error.to_string().contains("held by another process"),
        "{error}"
    );
    broker.drain(Duration::from_secs(5)).await;
    let other = site.with_setting("node.id", "2");
    let error = other.try_start(InitMode::Open).await.unwrap_err();
    assert!(error.to_string().contains("belongs to broker 1"), "{error}");
}

#[quorate_tests::test]
async fn log_has_the_events_an_operator_needs() {
    let journal = Journal::open();
    let site = Site::new();
    let (broker, mut client) = broker_and_client(&site).await;
    client.create_topic("orders").await;
    client.raw.connection.close(7u32.into(), b"\x1b[31mred");
    client.raw.connection.closed().await;
    broker.drain(Duration::from_secs(5)).await;
    journal.find(&["INFO", "data directory initialised", "data"]);
    journal.find(&["INFO", "recovered", "topics=0", "took="]);
    journal.find(&["INFO", "broker is ready", "cluster=", "127.0.0.1:"]);
    let connected = journal.find(&["INFO", "client connected", "spiffe://test/admin/admin"]);
    assert!(connected.contains("broker tests"), "{connected}");
    journal.find(&["INFO", "topic created", "orders"]);
    let gone = journal.find(&["INFO", "client disconnected", "red"]);
    assert!(!gone.contains('\x1b'), "{gone:?}");
    journal.find(&["INFO", "broker has shut down", "took="]);
}
