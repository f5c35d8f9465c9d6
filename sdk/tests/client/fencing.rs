//! A named producer fences its predecessor in the whole topic.

use quorate::{Client, ErrorKind, Message, Producer, Receipt};
use quorate_test::Cluster;
use quorate_tests::eventually;

use crate::setup::{BrokerFiles, broker_and_client};

async fn create(client: &Client, topic: &str) {
    let creating = client.admin().create_topic(topic).partitions(3);
    creating.await.unwrap();
}

async fn open(client: &Client, topic: &str) -> Producer {
    client.producer(topic).name("writer").await.unwrap()
}

async fn send(producer: &Producer, partition: u32) -> quorate::Result<Receipt> {
    let message = Message::new("entry").partition(partition);
    producer.send(message).await?.await
}

/// Sends to a partition that was added, as soon as the producer knows it.
async fn send_to_added(producer: &Producer, partition: u32) -> quorate::Result<Receipt> {
    eventually("the producer knows the partition", async || {
        let sent = send(producer, partition).await;
        let is_unknown = sent
            .as_ref()
            .is_err_and(|error| error.kind() == ErrorKind::UnknownPartition);
        (!is_unknown).then_some(sent)
    })
    .await
}

#[quorate_tests::test]
async fn predecessor_is_fenced_in_used_and_unused_partitions() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    create(&client, "ledger").await;

    for partition in [1, 2] {
        let old = open(&client, "ledger").await;
        send(&old, 1).await.unwrap();
        let new = open(&client, "ledger").await;
        send(&new, 0).await.unwrap();

        let error = send(&old, partition).await.unwrap_err();

        assert_eq!(error.kind(), ErrorKind::ProducerFenced, "{error}");
        assert!(!send(&new, partition).await.unwrap().duplicate);
    }
}

#[quorate_tests::test]
async fn predecessor_stays_fenced_when_brokers_restart() {
    let mut cluster = Cluster::start(3).await.unwrap();
    let client = cluster.client().await.unwrap();
    create(&client, "ledger").await;
    let old = open(&client, "ledger").await;
    let new = open(&client, "ledger").await;

    for id in cluster.ids() {
        cluster.kill(id).await.unwrap();
        cluster.restart(id).await.unwrap();
    }

    let error = send(&old, 1).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ProducerFenced, "{error}");
    send(&new, 1).await.unwrap();
}

#[quorate_tests::test]
async fn predecessor_is_fenced_in_a_partition_that_is_added_later() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    create(&client, "ledger").await;
    let old = open(&client, "ledger").await;
    let new = open(&client, "ledger").await;

    let adding = client.admin().alter_topic("ledger").partitions(4);
    adding.await.unwrap();

    let error = send_to_added(&old, 3).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ProducerFenced, "{error}");
    send_to_added(&new, 3).await.unwrap();
}

#[quorate_tests::test]
async fn name_fences_no_producer_of_another_topic() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    create(&client, "ledger").await;
    create(&client, "audit").await;
    let ledger = open(&client, "ledger").await;
    let audit = open(&client, "audit").await;
    send(&audit, 0).await.unwrap();

    let adding = client.admin().alter_topic("ledger").partitions(4);
    adding.await.unwrap();

    send(&ledger, 0).await.unwrap();
    send_to_added(&ledger, 3).await.unwrap();
}
