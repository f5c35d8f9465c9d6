//! What callers receive when their topic is deleted or the gateway shuts down.

use std::time::Duration;

use quorate_gateway::Limits;
use serde_json::json;

use crate::http_client::HttpClient;
use crate::live::client;
use crate::live::socket::Socket;
use crate::server::TestServer;

#[quorate_tests::test]
async fn deleted_topic_ends_only_its_own_subscriptions() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    let mut socket = Socket::admin(&server).await;
    for topic in ["orders", "lines"] {
        let path = format!("/v1/topics/{topic}");
        assert_eq!(admin.put(&path, "{}").await.status, 201);
        socket.subscribe(topic, "s", json!({})).await;
    }
    assert_eq!(admin.delete("/v1/topics/orders").await.status, 200);
    let info = socket.next().await;
    assert_eq!(
        (&info["msg"], &info["topic"]),
        (&json!("topic_deleted"), &json!("orders"))
    );
    socket.publish("orders", 1).await;
    assert_eq!(socket.next().await["error"]["code"], "TOPIC_NOT_FOUND");
    // A new topic of the same name works like any other.
    assert_eq!(admin.put("/v1/topics/orders", "{}").await.status, 201);
    socket.subscribe("orders", "s", json!({})).await;
    for topic in ["orders", "lines"] {
        socket.publish(topic, topic).await;
        let (first, second) = (socket.next().await, socket.next().await);
        let event = [&first, &second]
            .into_iter()
            .find(|message| message["type"] == "event");
        assert_eq!(event.unwrap()["message"]["payload"], topic);
    }
}

#[quorate_tests::test]
async fn recreated_topic_accepts_messages() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    let mut socket = Socket::admin(&server).await;
    for _ in 0..3 {
        assert_eq!(admin.put("/v1/topics/orders", "{}").await.status, 201);
        for offset in 0..2 {
            socket.publish("orders", 1).await;
            assert_eq!(socket.next().await["offset"], offset);
        }
        assert_eq!(admin.delete("/v1/topics/orders").await.status, 200);
    }
}

#[quorate_tests::test]
async fn closing_gateway_notifies_subscribers() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    assert_eq!(admin.put("/v1/topics/orders", "{}").await.status, 201);
    drop(admin);
    let mut socket = Socket::admin(&server).await;
    socket.subscribe("orders", "s", json!({})).await;
    let TestServer {
        gateway, broker, ..
    } = server;
    let closing = gateway.close(Duration::from_secs(30));
    let leaving = async {
        let info = socket.next().await;
        assert_eq!(
            (&info["msg"], &info["topic"]),
            (&json!("draining"), &json!("orders"))
        );
        assert_eq!(socket.closed().await, 1001);
        drop(socket);
    };
    tokio::join!(closing, leaving);
    drop(broker);
}

#[quorate_tests::test]
async fn closed_client_of_the_gateway_permits_a_retry() {
    let server = TestServer::start().await;
    let cluster = client(&server).await;
    let stopping = TestServer::in_front_of(Limits::default(), Some(cluster.clone())).await;
    cluster.close(quorate_tests::PATIENCE).await.unwrap();

    let refused = HttpClient::admin(&stopping).await.get("/v1/topics").await;

    assert_eq!(refused.status, 503);
    assert_eq!(refused.json()["code"], "QRT-0805");
    assert_eq!(refused.json()["retryable"], true);
    assert_eq!(refused.headers["retry-after"], "1");
}
