//! Searching a topic with `key` and `contains`.

use quorate_net::memory::Purpose;
use quorate_tests::eventually;
use serde_json::{Value, json};

use crate::http_client::HttpClient;
use crate::live::client;
use crate::server::TestServer;

const TOPIC: &str = "/v1/topics/orders";
const RECORDS: &str = "/v1/topics/orders/records";

/// Creates a topic of four partitions with these records.
async fn orders(server: &TestServer, records: Value) -> HttpClient {
    let mut admin = HttpClient::admin(server).await;
    assert_eq!(admin.put(TOPIC, r#"{"partitions":4}"#).await.status, 201);
    let body = json!({ "records": records }).to_string();
    assert_eq!(admin.post(RECORDS, body).await.status, 200);
    admin
}

/// Creates a topic with compressed batches of one record, which has 512 KiB.
async fn large_orders(server: &TestServer, count: u32) -> HttpClient {
    let client = client(server).await;
    client.admin().create_topic("orders").await.unwrap();
    let producer = client.producer("orders").set("producer.compression", "lz4");
    let producer = producer.await.unwrap();
    for number in 0..count {
        let value = format!("order-{number:03}{}", "x".repeat((512 << 10) - 9));
        let message = quorate::Message::new(value).key_from(number.to_string());
        producer.send(message).await.unwrap().await.unwrap();
    }
    HttpClient::admin(server).await
}

/// All responses of a search.
async fn pages(admin: &mut HttpClient, query: &str) -> Vec<Value> {
    let (mut pages, mut cursor) = (Vec::new(), String::new());
    loop {
        let response = admin.get(&format!("{RECORDS}?{query}{cursor}")).await;
        assert_eq!(response.status, 200, "{query}: {response:?}");
        let page = response.json();
        let next = page["next"].as_str().map(|next| format!("&cursor={next}"));
        pages.push(page);
        match next {
            Some(next) => cursor = next,
            None => return pages,
        }
    }
}

fn records(page: &Value) -> &[Value] {
    page["records"].as_array().unwrap()
}

fn places(pages: &[Value]) -> String {
    let records = pages.iter().flat_map(records);
    let places = records.map(|record| format!("{}@{}", record["partition"], record["offset"]));
    places.collect::<Vec<_>>().join(" ")
}

fn searched(page: &Value) -> u64 {
    page["searched"].as_u64().unwrap()
}

#[quorate_tests::test]
async fn search_compares_the_bytes_of_every_field() {
    let server = TestServer::start().await;
    let id = "6ba7b812-9dad-11d1-80b4-00c04fd430c8";
    let stored = json!([
        // `order` and the byte 0xff.
        {"partition": 0, "key": "a", "value_base64": "b3JkZXL/"},
        {"partition": 0, "key": "ab", "value": "ORDER"},
        {"partition": 1, "key": "my-order", "value": ""},
        {"partition": 1, "key_base64": "/w==", "value": "", "headers": {"kind": "order"}},
        {"partition": 3, "key": "a", "value": "", "id": id},
    ]);
    let mut admin = orders(&server, stored).await;
    for (query, expected) in [
        ("contains=order", "0@0 1@0 1@1"),
        ("contains=Order&ignore_case=true", "0@0 0@1 1@0 1@1"),
        ("contains=kind", "1@1"),
        ("contains_base64=cv8%3D", "0@0"),
        (&format!("contains={id}"), "3@0"),
        ("contains=6ba7", ""),
        ("key=a", "0@0 3@0"),
        ("key=", ""),
        ("key_base64=%2Fw%3D%3D", "1@1"),
        ("key=a&contains=order", "0@0"),
        ("contains=order&partition=1&limit=1", "1@0 1@1"),
    ] {
        assert_eq!(places(&pages(&mut admin, query).await), expected, "{query}");
    }
}

#[quorate_tests::test]
async fn cursors_of_a_search_cover_its_range_once() {
    let server = TestServer::start().await;
    let values = ["yes", "yes", "no", "yes", "yes"];
    let stored = [0, 1, 3]
        .into_iter()
        .flat_map(|partition| values.map(|value| json!({"partition": partition, "value": value})));
    let mut admin = orders(&server, stored.collect()).await;
    for limit in 1..=7 {
        let query = format!("contains=yes&from=last:4&until=offset:4&limit={limit}");
        let pages = pages(&mut admin, &query).await;
        assert_eq!(places(&pages), "0@1 0@3 1@1 1@3 3@1 3@3");
        assert_eq!(pages.iter().map(searched).sum::<u64>(), 9);
        assert!(pages.iter().all(|page| records(page).len() <= limit));
    }
    let earlier = pages(&mut admin, "contains=yes&limit=1").await;
    assert_eq!(admin.delete(TOPIC).await.status, 200);
    assert_eq!(admin.put(TOPIC, r#"{"partitions":4}"#).await.status, 201);
    // One cursor at the start of a partition, and one inside a partition.
    for page in [&earlier[3], &earlier[0]] {
        let cursor = page["next"].as_str().unwrap();
        let path = format!("{RECORDS}?contains=yes&cursor={cursor}");
        assert_eq!(admin.get(&path).await.status, 409, "{cursor}");
    }
}

#[quorate_tests::test]
async fn search_is_bounded_by_decompressed_bytes() {
    let server = TestServer::start().await;
    let mut admin = large_orders(&server, 129).await;
    let found = pages(&mut admin, "key=128").await;
    assert_eq!(places(&found), "0@128");
    assert!(records(&found[0]).is_empty());
    assert_eq!(found.iter().map(searched).sum::<u64>(), 129);

    let all = format!("{RECORDS}?contains=order");
    assert_eq!(records(&admin.get(&all).await.json()).len(), 4);
    let account = server.broker.memory();
    account.set_bytes_max(Purpose::HttpPages, 8 << 20);
    assert_eq!(records(&admin.get(&all).await.json()).len(), 1);
    let unused = async || (account.used(Purpose::HttpPages) == 0).then_some(());
    eventually("the memory is returned", unused).await;
}

#[quorate_tests::test]
async fn records_that_do_not_match_use_up_the_quota() {
    let server = TestServer::start().await;
    let mut admin = large_orders(&server, 5).await;
    let quota = client(&server).await.admin().set_quota("admin/*");
    quota.deliver(100_000).await.unwrap();
    let path = format!("{RECORDS}?key=none");
    let page = admin.get(&path).await.json();
    assert_eq!(searched(&page), 4);
    assert!(page["next"].is_string());
    assert_eq!(admin.get(&path).await.status, 429);
}

#[quorate_tests::test]
async fn search_that_would_mislead_is_refused() {
    let server = TestServer::start().await;
    let mut admin = orders(&server, json!([{"partition": 0, "value": "a"}])).await;
    let found = pages(&mut admin, "contains=a&limit=1").await;
    let cursor = found[0]["next"].as_str().unwrap();
    for (query, advice) in [
        ("contains=", "is empty"),
        ("contains=%FF", "contains_base64"),
        ("key=a&key_base64=YQ%3D%3D", "either"),
        ("key=a&ignore_case=true", "only to `contains`"),
        ("key=a&limit=10001", "from 1 to 10000"),
        ("key=a&cursor=c1-0-0", "cursor of a search"),
        (&format!("cursor={cursor}"), "repeat its `key`"),
        (&format!("key=a&partition=0&cursor={cursor}"), "leave out"),
    ] {
        let refused = admin.get(&format!("{RECORDS}?{query}")).await.json();
        assert_eq!(refused["status"], 400, "{query}");
        assert!(refused["detail"].to_string().contains(advice), "{refused}");
    }
    let events = [("accept", "text/event-stream")];
    let path = format!("{RECORDS}?key=a");
    let refused = admin.with_headers("GET", &path, &events, "").await;
    assert_eq!(refused.status, 400);
}

#[quorate_tests::test]
async fn batches_without_a_match_are_counted_once() {
    let server = TestServer::start().await;
    let batch = |value| json!([{"partition": 0, "value": value}, {"partition": 0, "value": "no"}]);
    let mut admin = orders(&server, batch("no")).await;
    for value in ["yes", "no", "no", "YES", "no"] {
        let body = json!({ "records": batch(value) }).to_string();
        assert_eq!(admin.post(RECORDS, body).await.status, 200);
    }
    for limit in 1..=3 {
        let range = "partition=0&from=offset:1&until=offset:11";
        let query = format!("contains=yes&ignore_case=true&{range}&limit={limit}");
        let pages = pages(&mut admin, &query).await;
        assert_eq!(places(&pages), "0@2 0@8");
        assert_eq!(pages.iter().map(searched).sum::<u64>(), 10);
    }
}
