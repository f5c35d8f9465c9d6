//! Event streams and WebSockets under a quota.

use std::time::Duration;

use quorate_tests::now;
use serde_json::json;

use crate::live::client;
use crate::live::events::Reader;
use crate::live::socket::Socket;
use crate::server::{TOKEN, TestServer};

#[quorate_tests::test]
async fn streams_wait_for_the_rates_of_their_quota() {
    let server = TestServer::start().await;
    let admin = client(&server).await.admin();
    admin.create_topic("orders").await.unwrap();
    let quota = admin.set_quota("admin/*").publish(100_000).deliver(200_000);
    quota.await.unwrap();
    let mut socket = Socket::admin(&server).await;
    let began = now();
    for _ in 0..4 {
        socket.publish("orders", "x".repeat(40_000)).await;
        assert_eq!(socket.next().await["type"], "ack");
    }
    // The quota has saved 250 ms.
    assert!(now() >= began + Duration::from_millis(1_350));
    let began = now();
    let mut reader = Reader::open(&server, "?from=earliest", None).await.unwrap();
    for _ in 0..4 {
        reader.next().await.unwrap();
    }
    assert!(now() >= began + Duration::from_millis(550));
    let began = now();
    socket
        .subscribe("orders", "one", json!({"last_n": 4}))
        .await;
    for _ in 0..4 {
        assert_eq!(socket.next().await["type"], "event");
    }
    // A WebSocket writes two of these events at once, and then waits.
    assert!(now() >= began + Duration::from_millis(150));
}

#[quorate_tests::test]
async fn streams_count_as_connections_of_their_quota() {
    let server = TestServer::start().await;
    let admin = client(&server).await.admin();
    admin.create_topic("orders").await.unwrap();
    admin.set_quota("*").connections(3).await.unwrap();
    let _reader = Reader::open(&server, "", None).await.unwrap();
    let bearer = format!("Authorization: Bearer {TOKEN}\r\n");
    let _third = Socket::open(&server, "/ws", None, &bearer).await.unwrap();
    let refused = Socket::open(&server, "/ws", None, &bearer).await.err();
    assert!(refused.is_some_and(|line| line.contains("429")));
    Socket::admin(&server).await;
}
