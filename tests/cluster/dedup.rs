//! Publishing a message id again returns the first receipt, even after a restart or retention.

use quorate::{Client, Receipt};
use quorate_tests::{LogDir, TestCluster, eventually, read_all, within};

use crate::topic;

const MESSAGES: usize = 500;

fn assert_same(first: &[Receipt], again: &[Receipt]) {
    assert!(first.iter().all(|receipt| !receipt.duplicate));
    assert!(again.iter().all(|receipt| receipt.duplicate));
    assert_eq!(topic::offsets(first), topic::offsets(again));
}

async fn records(client: &Client) -> usize {
    read_all(client, "orders", 0).await.unwrap().len()
}

#[tokio::test]
async fn resent_ids_are_duplicates_after_a_kill() {
    let mut broker = TestCluster::new().start().await;
    let client = broker.client().await;
    topic::create(&client, 1).await;
    let first = topic::publish(&client, 0, 0..MESSAGES, 0).await;
    broker.kill().await;
    broker.restart().await;
    let again = topic::publish(&client, 0, 0..MESSAGES, 0).await;
    assert_same(&first, &again);
    assert_eq!(records(&client).await, MESSAGES);
}

#[tokio::test]
async fn known_and_new_ids_are_distinguished_after_a_kill() {
    let mut broker = TestCluster::new().start().await;
    let client = broker.client().await;
    topic::create(&client, 1).await;
    let first = topic::publish(&client, 0, 0..100, 0).await;
    broker.kill().await;
    broker.restart().await;
    let mixed = topic::publish(&client, 0, 50..150, 0).await;
    let (known, new) = mixed.split_at(50);
    assert_eq!(topic::offsets(known), topic::offsets(&first[50..]));
    assert!(known.iter().all(|receipt| receipt.duplicate));
    assert!(new.iter().all(|receipt| !receipt.duplicate));
    assert_eq!(records(&client).await, 150);
}

/// Retention removes the segments with the records; the ids remain in a checkpoint.
#[tokio::test]
async fn ids_are_known_after_retention_removed_their_records() {
    let mut broker = TestCluster::new()
        .with("storage.segment_bytes", "1MiB")
        .start()
        .await;
    let client = broker.client().await;
    let create = client
        .admin()
        .create_topic("orders")
        .set("topic.retention_bytes", "2MiB");
    within(create).await.unwrap();
    let first = topic::publish(&client, 0, 0..200, 100).await;
    topic::publish(&client, 0, 1000..1040, 200_000).await;
    let gone = eventually("retention removes the first segment", async || {
        let described = client.admin().topic("orders").await.unwrap();
        let start = described.partitions[0].start_offset.get();
        (start >= 200).then_some(start)
    });
    gone.await;
    for kill in [true, false] {
        match kill {
            true => broker.kill().await,
            false => assert_eq!(broker.terminate().await, Some(0)),
        }
        broker.restart().await;
        let again = topic::publish(&client, 0, 0..200, 100).await;
        assert_same(&first, &again);
    }
    let dir = LogDir::holding(broker.data_dir(), topic::text(1039).as_bytes());
    assert!(dir.place_of(topic::text(0).as_bytes()).is_none());
}
