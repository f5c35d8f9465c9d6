//! The counters of publishes and deliveries equal what the clients count.

use serde_json::{Value, json};

use crate::machines::BrokerMachine;
use crate::monitoring::watched_broker::WatchedBroker;

const PUBLISHED: &str = "quorate_produce_records_total{topic=\"jobs\"}";
const DELIVERED: &str = "quorate_deliver_records_total{topic=\"jobs\"}";

fn broker() -> WatchedBroker {
    let broker = WatchedBroker(BrokerMachine::create(""));
    broker.run("topic create jobs --partitions 1");
    broker
}

/// Publishes ten records together. Every second one has the key `1`.
async fn publish_ten(broker: &WatchedBroker) {
    let records = (0..10).map(|number| json!({"key": (number % 2).to_string(), "value": number}));
    let body = json!({"records": records.collect::<Vec<_>>()}).to_string();
    let (status, reply) = broker
        .http()
        .request("POST /v1/topics/jobs/records", &body)
        .await;
    assert_eq!(status, 200, "{reply}");
}

#[quorate_tests::test]
async fn each_way_to_publish_is_counted_once() {
    let broker = broker();
    publish_ten(&broker).await;
    let mut total = 10;
    let with_id = "--id 6ba7b812-9dad-11d1-80b4-00c04fd430c8";
    for (options, new) in [
        ("--ack quorum", 3),
        ("--ack leader", 3),
        ("--ack none", 3),
        (with_id, 3),
        (with_id, 0),
        ("--atomic", 3),
        ("--spool spool", 3),
    ] {
        broker.run(&format!("pub jobs x --count 3 {options}"));
        total += new;
        broker.expect(PUBLISHED, total).await;
    }
    let message = json!({"id": "6ba7b813-9dad-11d1-80b4-00c04fd430c8", "payload": 1});
    let request = json!({"type": "publish", "topic": "jobs", "message": message});
    let reply = broker.http().socket(&request.to_string()).await;
    assert_eq!(reply["type"], "ack", "{reply}");
    total += 1;
    broker.expect(PUBLISHED, total).await;

    broker.run("backup create backup");
    broker.expect(DELIVERED, total).await;
    broker.run("backup restore backup --topics jobs --as copy");
    broker
        .expect(&PUBLISHED.replace("jobs", "copy"), total)
        .await;
}

#[quorate_tests::test]
async fn each_way_to_consume_is_counted_once() {
    let broker = broker();
    publish_ten(&broker).await;
    let mut total = 0;
    for (line, records) in [
        ("sub jobs --from earliest --until tail", 10),
        ("sub jobs --from offset:7 --until tail", 3),
        ("sub jobs --from earliest --until tail --only-key 1", 5),
        ("read jobs --from offset:2 --limit 4", 4),
        ("sub jobs --group ordered --count 10", 10),
    ] {
        let printed = broker.run(&format!("{line} --json"));
        assert_eq!(
            printed.matches("\"value\"").count(),
            records as usize,
            "{printed}"
        );
        total += records;
        broker.expect(DELIVERED, total).await;
    }
    let http = broker.http();
    let take = r#"{"topics":["jobs"],"max":10,"wait_ms":20000,"hold_ms":600000}"#;
    for (request, body) in [
        ("GET /v1/topics/jobs/records?last_n=10", ""),
        ("POST /v1/groups/web/take", take),
    ] {
        let mut received = 0;
        while received < 10 {
            let (status, reply) = http.request(request, body).await;
            assert_eq!(status, 200, "{reply}");
            received += reply.matches("\"value\"").count();
        }
        total += 10;
        broker.expect(DELIVERED, total).await;
    }
    let search = "GET /v1/topics/jobs/records?key=1";
    let (_, reply) = http.request(search, "").await;
    assert!(reply.contains(r#""searched":10"#), "{reply}");
    total += 10;
    broker.expect(DELIVERED, total).await;
    // Each attempt is a delivery.
    broker.run("group create jobs order=none retry_backoff_ms=1");
    let mut worker = broker.worker("jobs", "[ $QUORATE_ATTEMPT = 2 ]");
    let results: Vec<Value> = (0..20).map(|_| worker.next()).collect();
    let done = results.iter().filter(|line| line["result"] == "done");
    assert_eq!(done.count(), 10);
    broker.expect(DELIVERED, total + 20).await;
}

#[quorate_tests::test]
async fn shared_feed_counts_a_delivery_for_each_stream() {
    let broker = broker();
    let http = broker.http();
    let _first = http.follow("GET /v1/topics/jobs/records").await;
    let _second = http.follow("GET /v1/topics/jobs/records").await;
    broker
        .expect("quorate_subscriptions{topic=\"jobs\"}", 2)
        .await;
    publish_ten(&broker).await;
    broker.expect(DELIVERED, 20).await;
}
