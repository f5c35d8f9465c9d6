//! Creates the topic `orders`, publishes to it, and checks its content.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use quorate::{Client, Compression, Message, MessageId, Receipt, Record};
use quorate_checker::{History, ObservedRecord, Verdict, check};

use crate::reading::read_topic;
use crate::waiting::eventually_every;

/// Creates the topic `orders`.
pub async fn create(client: &Client, partitions: u32) {
    let create = client.admin().create_topic("orders");
    create.partitions(partitions).await.unwrap();
}

/// Creates the topic `orders` with these settings.
pub async fn create_with(client: &Client, partitions: u32, settings: &[(&str, &str)]) {
    let mut create = client.admin().create_topic("orders").partitions(partitions);
    for (key, value) in settings {
        create = create.set(key, value);
    }
    create.await.unwrap();
}

/// The number of stored records.
pub async fn records(client: &Client) -> usize {
    read_topic(client, "orders").await.unwrap().0.len()
}

/// The unique text of a message.
pub fn text(number: usize) -> String {
    format!("message number {number:06}.")
}

/// Publishes messages to one partition and returns their receipts. Each message consists of its
/// text and `filler` bytes. They are not compressed, so that a test finds them in the files.
pub async fn publish(
    client: &Client,
    partition: u32,
    numbers: std::ops::Range<usize>,
    filler: usize,
) -> Vec<Receipt> {
    let producer = client.producer("orders").compression(Compression::None);
    let producer = producer.await.unwrap();
    let mut deliveries = Vec::new();
    for number in numbers {
        let text = text(number);
        let mut value = text.clone().into_bytes();
        value.extend((1..=250).cycle().take(filler));
        let id = MessageId::hash(&text);
        let message = Message::new(value).key(text).partition(partition).id(id);
        deliveries.push(producer.send(message).await.unwrap());
    }
    let mut receipts = Vec::new();
    for delivery in deliveries {
        receipts.push(delivery.await.unwrap());
    }
    receipts
}

/// The offset of each receipt.
pub fn offsets(receipts: &[Receipt]) -> Vec<u64> {
    let offsets = receipts.iter().map(|receipt| receipt.offset);
    offsets.map(|offset| offset.unwrap().get()).collect()
}

/// Waits for this many more receipts.
pub async fn progress(history: &Arc<History>, receipts: usize) {
    let goal = history.applied() + receipts;
    // The load goes on meanwhile, and each further record has to be checked later.
    eventually_every(Duration::from_millis(10), "receipts", async || {
        (history.applied() >= goal).then_some(())
    })
    .await;
}

/// Checks the history against the content of the topic.
pub async fn check_history(client: &Client, history: &History, what: &str) -> Verdict {
    let (log, kept) = read_topic(client, "orders").await.unwrap();
    let verdict = check(history, &log, &kept);
    println!("{what}: {verdict}");
    verdict.assert_holds();
    for partition in kept.keys() {
        assert_ranges_are_exact(client, *partition, &log).await;
    }
    verdict
}

/// Checks that reading a range of offsets, or of times, returns exactly that part of the log.
async fn assert_ranges_are_exact(client: &Client, partition: u32, log: &[ObservedRecord]) {
    let mine = log
        .iter()
        .filter(|seen| seen.position.partition == partition);
    let mine: Vec<_> = mine.cloned().collect();
    let Some(first) = mine.first() else {
        return;
    };
    let from = mine.len() / 3;
    let to = mine.len() / 3 * 2;
    let at = |index: usize| first.position.offset + u64::try_from(index).unwrap();
    let read = client.read("orders").partition(partition).limit(100_000);
    let page = read.clone().offsets(at(from)..at(to)).await.unwrap();
    assert_same(&page.records, &mine[from..to]);
    let begin = mine[from].time;
    let end = mine[to].time;
    let time = |micros| SystemTime::UNIX_EPOCH + Duration::from_micros(micros);
    let page = read.times(time(begin)..time(end)).await.unwrap();
    let held = mine.iter().filter(|seen| (begin..end).contains(&seen.time));
    assert_same(&page.records, &held.cloned().collect::<Vec<_>>());
}

/// Checks the records of a page, which may end early because its size is limited.
fn assert_same(records: &[Record], expected: &[ObservedRecord]) {
    let seen: Vec<_> = records.iter().map(ObservedRecord::from).collect();
    assert!(expected.starts_with(&seen), "{seen:?} differs from the log");
    assert_eq!(seen.is_empty(), expected.is_empty());
}
