//! A gateway whose account of memory is small or exhausted.

use http_body_util::BodyExt;
use quorate_net::memory::Purpose;
use quorate_tests::eventually;
use serde_json::json;

use crate::http_client::HttpClient;
use crate::live::client;
use crate::live::socket::Socket;
use crate::server::TestServer;

const RECORDS: &str = "/v1/topics/orders/records";

async fn topic(server: &TestServer) -> HttpClient {
    let mut admin = HttpClient::admin(server).await;
    assert_eq!(admin.put("/v1/topics/orders", "{}").await.status, 201);
    admin
}

async fn until_unused(server: &TestServer, purpose: Purpose) {
    let unused = async || (server.broker.memory().used(purpose) == 0).then_some(());
    eventually("the memory is returned", unused).await;
}

#[quorate_tests::test]
async fn publishes_wait_for_memory_while_others_are_served() {
    let server = TestServer::start().await;
    let (mut admin, account) = (topic(&server).await, server.broker.memory());
    let mut socket = Socket::admin(&server).await;
    account.set_bytes_max(Purpose::HttpBodies, 1 << 20);
    for length in [1, 30_000] {
        let all = account.charge(Purpose::HttpBodies, 1 << 20);
        socket.publish("orders", "x".repeat(length)).await;
        let waits = async || account.is_awaited(Purpose::HttpBodies).then_some(());
        eventually("the publish waits", waits).await;
        assert_eq!(admin.put("/v1/topics/orders", "{}").await.status, 200);
        drop(all);
        assert_eq!(socket.next().await["type"], "ack");
        until_unused(&server, Purpose::HttpBodies).await;
    }
}

#[quorate_tests::test]
async fn pages_of_compressed_records_end_by_decoded_size() {
    let server = TestServer::start().await;
    let mut admin = topic(&server).await;
    server
        .broker
        .memory()
        .set_bytes_max(Purpose::HttpPages, 8 << 20);
    let client = client(&server).await;
    let producer = client.producer("orders").set("producer.compression", "lz4");
    let producer = producer.await.unwrap();
    for _ in 0..4 {
        producer
            .send(vec![b'x'; 300_000])
            .await
            .unwrap()
            .await
            .unwrap();
    }
    let first = admin.get(RECORDS).await.json();
    assert_eq!(first["records"].as_array().unwrap().len(), 3);
    assert_eq!(first["tail"], 4);
    let cursor = first["next"].as_str().unwrap();
    let last = admin
        .get(&format!("{RECORDS}?cursor={cursor}"))
        .await
        .json();
    assert_eq!(last["records"][0]["offset"], 3);
    assert!(last["next"].is_null());
    until_unused(&server, Purpose::HttpPages).await;
}

#[quorate_tests::test]
async fn history_waits_for_memory_and_returns_it_at_the_end() {
    let server = TestServer::start().await;
    let mut admin = topic(&server).await;
    server
        .broker
        .memory()
        .set_bytes_max(Purpose::HttpPages, 1 << 20);
    assert_eq!(
        admin
            .post(RECORDS, r#"{"records":[{"value":1}]}"#)
            .await
            .status,
        200
    );
    let (mut socket, account) = (Socket::admin(&server).await, server.broker.memory());
    let most = account.charge(Purpose::HttpPages, 900 << 10);
    let freeing = async {
        let waits = async || account.is_awaited(Purpose::HttpPages).then_some(());
        eventually("the reader waits", waits).await;
        drop(most);
    };
    tokio::join!(
        socket.subscribe("orders", "a", json!({"from":"earliest"})),
        freeing
    );
    assert_eq!(socket.next().await["offset"], 0);
    until_unused(&server, Purpose::HttpPages).await;
}

#[quorate_tests::test]
async fn operator_is_served_without_memory_for_connections() {
    let server = TestServer::start().await;
    let account = server.broker.memory();
    let _all = account.charge(Purpose::Connections, account.total());
    for (path, status) in [("/readyz", 200), ("/metrics", 200), (RECORDS, 503)] {
        let answer = HttpClient::admin(&server).await.get(path).await;
        assert_eq!(answer.status, status, "{path}");
        assert_eq!(answer.headers.contains_key("retry-after"), status == 503);
    }
    let identity = Some(&server.files.certificates.admin);
    let refused = Socket::open(&server, "/ws", identity, "").await.err();
    assert!(refused.unwrap().contains("503"));
}

/// Publishes a record, and leaves `purpose` less room than it needs.
async fn record_beyond_the_room(server: &TestServer, purpose: Purpose) -> HttpClient {
    let (mut admin, account) = (topic(server).await, server.broker.memory());
    let body = json!({"records": [{"value": "x".repeat(900_000)}]});
    assert_eq!(admin.post(RECORDS, body.to_string()).await.status, 200);
    account.set_bytes_max(purpose, account.used(purpose) + 800_000);
    admin
}

#[quorate_tests::test]
async fn ordered_stream_without_memory_ends_as_overloaded() {
    let server = TestServer::start().await;
    let mut admin = record_beyond_the_room(&server, Purpose::Connections).await;
    let path = format!("{RECORDS}?from=earliest&ordered_within_ms=500");
    let events = admin.open(&path, &[("accept", "text/event-stream")]).await;
    let events = events.collect().await.unwrap().to_bytes();
    let events = String::from_utf8_lossy(&events);
    assert!(events.contains("no memory left for records"), "{events}");
}

#[quorate_tests::test]
async fn take_without_memory_costs_no_job_and_no_attempt() {
    const TAKE: &str = "/v1/groups/workers/take";
    const ONE: &str = r#"{"topics":["orders"],"max":1,"wait_ms":10000}"#;
    for purpose in [Purpose::Connections, Purpose::HttpPages] {
        let server = TestServer::start().await;
        let mut admin = record_beyond_the_room(&server, purpose).await;
        let account = server.broker.memory();
        let _others = account.charge(Purpose::HttpPages, 500_000);
        assert_eq!(admin.post(TAKE, ONE).await.status, 503, "{purpose:?}");
        assert!(account.refusals(purpose) > 0);
        account.set_bytes_max(purpose, u64::MAX);
        let taken = admin.post(TAKE, ONE).await.json();
        assert_eq!(taken["records"][0]["attempt"], 1, "{purpose:?}");
    }
}
