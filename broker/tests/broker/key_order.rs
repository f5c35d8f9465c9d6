//! Consumer groups that keep the records of each key in order, with the Rust client and a complete
//! broker.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate::{Client, Group, Message};
use quorate_broker::Broker;
use quorate_tests::eventually;

use crate::world::{Site, broker_with};

const KEYS: u64 = 10;

async fn start(site: &Site, records: u64, compression: &str) -> (Broker, Client) {
    let (broker, client) = broker_with(site, &["jobs"]).await;
    let producer = client
        .producer("jobs")
        .set("producer.compression", compression);
    let producer = producer.await.unwrap();
    let mut deliveries = Vec::new();
    for number in 0..records {
        let message = Message::new(number.to_string()).key((number % KEYS).to_string());
        deliveries.push(producer.send(message).await.unwrap());
    }
    for delivery in deliveries {
        delivery.await.unwrap();
    }
    (broker, client)
}

async fn join(client: &Client) -> Group {
    let joining = client.group("workers").topics(["jobs"]);
    let joining = joining.set("group.order", "key");
    let joining = joining.set("group.retry_backoff_ms", "20");
    joining.await.unwrap()
}

/// Handles all records with several members, some of which fail at first. Panics if the records of
/// a key are not handled in order.
async fn handle_all(client: &Client, records: u64) {
    let handled: Arc<Mutex<BTreeMap<u64, Vec<u64>>>> = Arc::default();
    let mut members = tokio::task::JoinSet::new();
    for _ in 0..3 {
        let mut group = join(client).await;
        let handled = Arc::clone(&handled);
        members.spawn(async move {
            let work = group.for_each(8, pending(), |record| {
                let handled = Arc::clone(&handled);
                async move {
                    let number: u64 = record.text().unwrap().parse().unwrap();
                    tokio::task::yield_now().await;
                    if number % 17 == 3 && record.attempt() == 1 {
                        return record.nack(None);
                    }
                    let mut handled = handled.lock();
                    handled.entry(number % KEYS).or_default().push(number);
                    record.ack();
                }
            });
            work.await.unwrap();
        });
    }
    let count = || handled.lock().values().map(Vec::len).sum::<usize>() as u64;
    eventually("all records are handled", async || {
        (count() >= records).then_some(())
    })
    .await;
    members.shutdown().await;
    for (key, numbers) in handled.lock().iter() {
        let expected: Vec<u64> = (0..records)
            .filter(|number| number % KEYS == *key)
            .collect();
        assert_eq!(*numbers, expected, "the records of key {key}");
    }
}

#[quorate_tests::test]
async fn members_handle_the_records_of_each_key_in_order() {
    let site = Site::new();
    let (_broker, client) = start(&site, 1_000, "none").await;
    handle_all(&client, 1_000).await;
}

#[quorate_tests::test]
async fn keys_of_compressed_records_are_in_order_too() {
    let site = Site::new();
    let (_broker, client) = start(&site, 500, "lz4").await;
    handle_all(&client, 500).await;
}

#[quorate_tests::test]
async fn failed_record_holds_back_only_its_key() {
    let site = Site::new();
    let (_broker, client) = start(&site, KEYS * 2, "none").await;
    let mut group = join(&client).await;
    let failed = group.next().await.unwrap().unwrap();
    assert_eq!(failed.text(), Some("0"));
    failed.nack(Some(Duration::from_secs(3600)));
    let mut seen = Vec::new();
    while seen.len() < 18 {
        let record = group.next().await.unwrap().unwrap();
        seen.push(record.text().unwrap().parse::<u64>().unwrap());
        record.ack_wait().await.unwrap();
    }
    // The record 10 has the key of the failed one, and would have come before those after it.
    seen.sort_unstable();
    let others: Vec<u64> = (0..20).filter(|number| number % KEYS != 0).collect();
    assert_eq!(seen, others);
}
