//! A gateway whose account of memory is small or exhausted.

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
