//! Subscriptions on a WebSocket that are ordered by time.

use std::ops::Range;

use serde_json::json;

use crate::http_client::HttpClient;
use crate::live::socket::Socket;
use crate::server::TestServer;

async fn create(admin: &mut HttpClient, topic: &str, settings: &'static str) {
    let created = admin.put(&format!("/v1/topics/{topic}"), settings).await;
    assert_eq!(created.status, 201, "{created:?}");
}

async fn publish(admin: &mut HttpClient, topic: &str, partition: u32, value: u32) {
    let body = json!({"records":[{"value":value,"partition":partition}]});
    let path = format!("/v1/topics/{topic}/records");
    assert_eq!(admin.post(&path, body.to_string()).await.status, 200);
}

/// Publishes numbers to the three partitions of `orders`, in an order that reading them in turn
/// does not give.
pub(super) async fn publish_in_turn(admin: &mut HttpClient, numbers: Range<u32>) {
    for number in numbers {
        publish(admin, "orders", 2 - number / 2 % 3, number).await;
    }
}

#[quorate_tests::test]
async fn events_of_all_partitions_come_in_the_order_of_time() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    create(&mut admin, "orders", r#"{"partitions":3}"#).await;
    publish_in_turn(&mut admin, 0..12).await;
    let mut sockets = Vec::new();
    for topic in ["orders", "ord*"] {
        let mut socket = Socket::admin(&server).await;
        let options = json!({"from":"earliest","ordered_within_ms":30_000});
        socket.subscribe(topic, "all", options).await;
        for number in 0..12 {
            let event = socket.next().await;
            assert_eq!(event["message"]["payload"], number, "{event}");
            assert!(event.get("late").is_none(), "{event}");
        }
        assert_eq!(socket.next().await["msg"], "caught_up");
        sockets.push(socket);
    }
    let mut newest = Socket::admin(&server).await;
    let options = json!({"ordered_within_ms":30_000});
    newest.subscribe("orders", "new", options).await;
    publish_in_turn(&mut admin, 12..18).await;
    for socket in sockets.iter_mut().chain([&mut newest]) {
        for number in 12..18 {
            assert_eq!(socket.next().await["message"]["payload"], number);
        }
    }
    assert_eq!(admin.delete("/v1/topics/orders").await.status, 200);
    assert_eq!(newest.next().await["msg"], "topic_deleted");
}

#[quorate_tests::test]
async fn event_of_a_topic_that_joins_afterwards_is_late() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    create(&mut admin, "p.first", "{}").await;
    let mut socket = Socket::admin(&server).await;
    let options = json!({"ordered_within_ms":50});
    socket.subscribe("p.*", "all", options).await;
    // While too many partitions match, no topic joins.
    let crowd = r#"{"partitions":1024,"storage":"memory","retention_bytes":1024}"#;
    socket
        .keep_alive_during(create(&mut admin, "p.crowd", crowd))
        .await;
    let error = socket.next().await.to_string();
    assert!(error.contains("at most 1024"), "{error}");
    socket
        .keep_alive_during(create(&mut admin, "p.second", "{}"))
        .await;
    publish(&mut admin, "p.second", 0, 1).await;
    publish(&mut admin, "p.first", 0, 2).await;
    assert_eq!(socket.next().await["message"]["payload"], 2);
    let deletion = admin.delete("/v1/topics/p.crowd");
    assert_eq!(socket.keep_alive_during(deletion).await.status, 200);
    let event = socket.next().await;
    assert_eq!(event["message"]["payload"], 1, "{event}");
    assert_eq!(event["late"], true, "{event}");
}
