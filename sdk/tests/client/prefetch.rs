//! One prefetch for more partitions than it has room for.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate::{Client, Message, Start, Subscription};
use quorate_tests::eventually;

use crate::setup::{BrokerFiles, broker_and_client};

const PARTITIONS: u32 = 16;
/// Each record is a batch of a little more than this.
const PREFETCH: usize = 64 << 10;

async fn create(client: &Client) {
    let create = client.admin().create_topic("orders").partitions(PARTITIONS);
    create.await.unwrap();
}

async fn publish_to_each(client: &Client) {
    let producer = client.producer("orders").await.unwrap();
    for partition in 0..PARTITIONS {
        let message = Message::new(vec![7_u8; PREFETCH]).partition(partition);
        producer.send(message).await.unwrap().await.unwrap();
    }
}

async fn read_within_prefetch(client: &Client, mut subscription: Subscription) {
    eventually("the lag of each partition is known", async || {
        (subscription.lag() == u64::from(PARTITIONS)).then_some(())
    })
    .await;
    let mut partitions = BTreeSet::new();
    for read in 0..u64::from(PARTITIONS) {
        let unread = client.stats().records_received - read;
        assert!(unread <= 9, "{unread} batches are buffered");
        let record = subscription.next().await.unwrap().unwrap();
        assert!(partitions.insert(record.partition));
    }
}

#[quorate_tests::test]
async fn prefetch_bounds_a_backlog_of_all_partitions() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    create(&client).await;
    publish_to_each(&client).await;
    let subscribe = client.subscribe("orders").from(Start::Earliest);
    let subscribe = subscribe.prefetch_bytes(PREFETCH);
    read_within_prefetch(&client, subscribe.clone().await.unwrap()).await;
    // An ordered subscription needs a batch of each partition.
    let mut ordered = subscribe
        .ordered_within(Duration::from_millis(50))
        .await
        .unwrap();
    for partition in 0..PARTITIONS {
        let record = ordered.next().await.unwrap().unwrap();
        assert_eq!(record.partition.get(), partition);
    }
}

#[quorate_tests::test]
async fn prefetch_bounds_a_burst_on_caught_up_partitions() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    create(&client).await;
    let subscribe = client.subscribe("orders").prefetch_bytes(PREFETCH);
    let subscription = subscribe.await.unwrap();
    publish_to_each(&client).await;
    read_within_prefetch(&client, subscription).await;
}

#[quorate_tests::test]
async fn blocked_partitions_of_a_member_do_not_stop_the_others() {
    let files = BrokerFiles::new();
    let (setup, client) = broker_and_client(files.clone()).await;
    create(&client).await;
    publish_to_each(&client).await;
    publish_to_each(&client).await;
    let builder = files.builder(setup.broker.client_address());
    let member = builder
        .set("subscribe.prefetch_bytes", "64KiB")
        .await
        .unwrap();
    let joining = member.group("billing").topics(["orders"]);
    let mut group = joining.from(Start::Earliest).await.unwrap();
    let mut held = Vec::new();
    for _ in 0..PARTITIONS {
        held.push(group.next_independent().await.unwrap().unwrap());
    }
    held.into_iter().for_each(|record| record.ack());
    for _ in 0..PARTITIONS {
        group.next().await.unwrap().unwrap().ack();
    }
}
