//! Subscribers that do not keep up, for each policy.

use std::time::Duration;

use quorate_gateway::Limits;
use quorate_tests::eventually;
use serde_json::{Value, json};

use crate::http_client::HttpClient;
use crate::live::client;
use crate::live::socket::Socket;
use crate::server::TestServer;

/// More than the socket buffers at both ends of a connection can hold.
const FLOOD: u64 = 4_000;
const VALUE_BYTES: usize = 10_000;

/// A subscriber that has read nothing while the topic was flooded, and a client that observes it.
async fn flooded(server: &TestServer, policy: &str) -> (Socket, HttpClient) {
    let mut admin = HttpClient::admin(server).await;
    assert_eq!(admin.put("/v1/topics/orders", "{}").await.status, 201);
    let mut socket = Socket::admin(server).await;
    socket
        .subscribe("orders", "slow", json!({"policy":policy}))
        .await;
    let client = client(server).await;
    let producer = client.producer("orders").await.unwrap();
    for _ in 0..FLOOD {
        let sent = producer.send(vec![b'x'; VALUE_BYTES]).await;
        sent.unwrap().detach();
    }
    producer.flush().await.unwrap();
    (socket, admin)
}

fn small_queue() -> Limits {
    Limits {
        subscriber_queue_messages_max: 10,
        ..Limits::default()
    }
}

/// Reads events until another message arrives. Returns the next offset and that message.
async fn events(socket: &mut Socket, mut next: u64) -> (u64, Value) {
    loop {
        let message = socket.next().await;
        if message["type"] != "event" {
            return (next, message);
        }
        assert_eq!(message["offset"], next);
        next += 1;
    }
}

#[quorate_tests::test]
async fn slow_subscriber_is_disconnected_and_can_resume() {
    let server = TestServer::with(small_queue()).await;
    let (mut socket, mut admin) = flooded(&server, "disconnect").await;
    let cut_off = eventually("no subscriber", async || {
        let topics = admin.get("/topics").await.json();
        (topics["topics"][0]["subscribers"] == 0).then_some(())
    });
    cut_off.await;
    let (next, error) = events(&mut socket, 0).await;
    assert_eq!(error["error"]["code"], "SLOW_CONSUMER", "{error}");
    assert_eq!(error["resume"], json!({"0":next}));
    assert!(next < FLOOD);
    assert_eq!(socket.closed().await, 1013);
    let mut socket = Socket::admin(&server).await;
    let more = json!({"resume":error["resume"]});
    socket.subscribe("orders", "slow", more).await;
    let (next, info) = events(&mut socket, next).await;
    assert_eq!((next, &info["msg"]), (FLOOD, &json!("caught_up")));
}

#[quorate_tests::test]
async fn slow_subscriber_with_pause_policy_gets_all_records() {
    let server = TestServer::with(small_queue()).await;
    let (mut socket, _admin) = flooded(&server, "pause").await;
    let mut next = 0;
    while next < FLOOD {
        let event = socket.next().await;
        assert_eq!(event["offset"], next, "{}", event["type"]);
        next += 1;
    }
}

#[quorate_tests::test]
async fn subscriber_with_skip_policy_is_notified_of_gaps() {
    let server = TestServer::with(small_queue()).await;
    let (mut socket, _admin) = flooded(&server, "skip_to_latest").await;
    let (mut next, mut gaps) = (0, 0);
    while next < FLOOD {
        let message = socket.next().await;
        if message["type"] == "event" {
            assert_eq!(message["offset"], next);
            next += 1;
            // The delay makes this the slow reader that the test needs.
            tokio::time::sleep(Duration::from_millis(5)).await;
        } else {
            assert_eq!(
                (&message["msg"], &message["reason"]),
                (&json!("gap"), &json!("slow"))
            );
            assert_eq!(message["from"], next);
            next = message["to"].as_u64().unwrap();
            gaps += 1;
        }
    }
    assert!(gaps > 0);
}
