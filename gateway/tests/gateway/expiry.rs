//! Messages with a time to live.

use std::time::{Duration, UNIX_EPOCH};

use quorate_tests::{eventually, now};
use serde_json::json;

use crate::http_client::HttpClient;
use crate::live::socket::Socket;
use crate::server::TestServer;

const RECORDS: &str = "/v1/topics/orders/records";

#[quorate_tests::test]
async fn ttl_sets_the_time_at_which_a_message_expires() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    assert_eq!(admin.put("/v1/topics/orders", "{}").await.status, 201);
    let mut socket = Socket::admin(&server).await;
    let hour = Duration::from_secs(3600);
    let earliest = now() + hour;
    let forwarded = json!({"quorate-expires":"1"});
    let body = json!({"records":[{"value":1,"ttl_ms":3_600_000,"headers":forwarded}]});
    assert_eq!(admin.post(RECORDS, body.to_string()).await.status, 200);
    let message = json!({"payload":2,"ttl_ms":3_600_000,"headers":forwarded});
    let publish = json!({"type":"publish","topic":"orders","message":message});
    assert_eq!(socket.answer(publish).await["type"], "ack");
    let latest = now() + hour;
    let page = admin.get(RECORDS).await.json();
    for at in 0..2 {
        let header = page["records"][at]["headers"]["quorate-expires"].as_str();
        let time = UNIX_EPOCH + Duration::from_micros(header.unwrap().parse().unwrap());
        assert!((earliest..=latest).contains(&time), "{page}");
    }
}

#[quorate_tests::test]
async fn key_has_no_message_after_its_ttl() {
    let server = TestServer::start().await;
    let mut admin = HttpClient::admin(&server).await;
    let settings = r#"{"storage":"compacted"}"#;
    assert_eq!(admin.put("/v1/topics/locks", settings).await.status, 201);
    let (long, short) = ("/v1/topics/locks/keys/a", "/v1/topics/locks/keys/b");
    let hour = r#"{"value":1,"ttl_ms":3600000}"#;
    assert_eq!(admin.put(long, hour).await.status, 200);
    let moment = r#"{"value":1,"ttl_ms":1}"#;
    assert_eq!(admin.put(short, moment).await.status, 200);
    eventually("the expiry", async || {
        (admin.get(short).await.status == 404).then_some(())
    })
    .await;
    assert_eq!(admin.get(long).await.status, 200);
}
