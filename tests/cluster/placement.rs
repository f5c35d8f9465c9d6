//! Placement of new replicas, how a replaced broker is rebuilt, and what prevents a replacement.

use std::time::Duration;

use quorate::admin::{BrokerState, ClusterStatus};
use quorate::{BrokerId, Client};
use quorate_tests::{ClusterPlan, eventually};

async fn wait_for_status(client: &Client, what: &str, wanted: impl Fn(&ClusterStatus) -> bool) {
    let look = async || client.admin().cluster_status().await.ok().filter(&wanted);
    eventually(what, look).await;
}

async fn wait_until_up(client: &Client, brokers: &[u16]) {
    wait_for_status(client, "exactly these brokers are up", |status| {
        let up = status
            .brokers
            .iter()
            .filter(|one| one.state == BrokerState::Up);
        up.map(|one| one.id.get()).eq(brokers.iter().copied())
    })
    .await;
}

/// The replicas of a new topic with one partition.
async fn create(client: &Client, name: &str, replicas: u32) -> Vec<u16> {
    client
        .admin()
        .create_topic(name)
        .replicas(replicas)
        .await
        .unwrap();
    let topic = client.admin().topic(name).await.unwrap();
    topic.partitions[0]
        .replicas
        .iter()
        .map(|id| id.get())
        .collect()
}

async fn publish(client: &Client, topic: &str) {
    let producer = client.producer(topic).await.unwrap();
    let delivery = producer.send("one").await.unwrap();
    delivery.await.unwrap();
}

#[quorate_tests::test]
async fn small_topics_are_spread_over_the_brokers_that_are_up() {
    let mut brokers = ClusterPlan::of(4).start().await;
    let client = brokers.client_at(1, &[]).await;
    wait_until_up(&client, &[1, 2, 3, 4]).await;
    brokers.kill(4).await;
    wait_until_up(&client, &[1, 2, 3]).await;
    let mut leaders = Vec::new();
    for name in ["a", "b", "c"] {
        let replicas = create(&client, name, 3).await;
        assert!(!replicas.contains(&4), "{replicas:?}");
        leaders.push(replicas[0]);
    }
    leaders.sort_unstable();
    assert_eq!(leaders, [1, 2, 3]);
    assert_ne!(create(&client, "wide", 4).await[0], 4);
    publish(&client, "wide").await;
    brokers.kill(3).await;
    wait_until_up(&client, &[1, 2]).await;
    let refused = client
        .admin()
        .create_topic("wider")
        .replicas(4)
        .await
        .unwrap_err()
        .to_string();
    assert!(refused.contains("start broker 3, broker 4"), "{refused}");
}

#[quorate_tests::test]
async fn early_topic_works_and_is_reported_once_others_start() {
    let mut brokers = ClusterPlan::of(1).start().await;
    let client = brokers.client().await;
    let admin = client.admin();
    let id = brokers.create_broker();
    admin
        .add_broker(BrokerId::new(id), "broker-2", &brokers.peer_address(id))
        .await
        .unwrap();
    admin.create_topic("orders").await.unwrap();
    publish(&client, "orders").await;
    brokers.terminate(1).await;
    brokers.restart(1).await;
    publish(&client, "orders").await;
    brokers.start_with(&[id], &["--init"]).await;
    let alarm = |status: &ClusterStatus| {
        let found = status.alarms.iter().find(|one| one.code == "few_replicas");
        found.map(|one| one.text.clone())
    };
    let has_repair = |status: &_| {
        alarm(status).is_some_and(|text| text.contains("topic set orders --replicas 2"))
    };
    wait_for_status(&client, "the alarm", has_repair).await;
    admin.alter_topic("orders").replicas(2).await.unwrap();
    wait_for_status(&client, "no alarm", |status| alarm(status).is_none()).await;
    let topic = admin.topic("orders").await.unwrap();
    assert_eq!(topic.partitions[0].replicas.len(), 2);
}

#[quorate_tests::test]
async fn many_empty_partitions_are_refilled_within_seconds() {
    let mut brokers = ClusterPlan::of(3).start().await;
    let client = brokers.client_at(1, &[]).await;
    let admin = client.admin();
    admin.create_topic("orders").partitions(120).await.unwrap();
    brokers.wait_in_sync(&client, "orders").await;
    brokers.terminate(3).await;
    brokers.wipe(3);
    let missing = |status: &ClusterStatus| status.partitions.under_replicated == 120;
    wait_for_status(&client, "the replicas are missing", missing).await;
    wait_until_up(&client, &[1, 2]).await;
    admin.replace_broker(BrokerId::new(3)).await.unwrap();
    brokers.start_with(&[3], &["--replace"]).await;
    let refilled = brokers.wait_in_sync(&client, "orders");
    tokio::time::timeout(Duration::from_secs(30), refilled)
        .await
        .expect("the refill takes seconds");
}

#[quorate_tests::test]
async fn broker_with_a_last_copy_is_neither_replaced_nor_removed() {
    let mut brokers = ClusterPlan::of(3).start().await;
    let client = brokers.client_at(1, &[]).await;
    let admin = client.admin();
    wait_until_up(&client, &[1, 2, 3]).await;
    admin
        .create_topic("single")
        .partitions(3)
        .replicas(1)
        .await
        .unwrap();
    brokers.kill(3).await;
    wait_until_up(&client, &[1, 2]).await;
    let lost = BrokerId::new(3);
    for change in [admin.replace_broker(lost), admin.remove_broker(lost)] {
        let refused = change.await.unwrap_err().to_string();
        assert!(
            refused.contains("only replica of partitions in topic single"),
            "{refused}"
        );
        assert!(refused.contains("quorate topic delete"), "{refused}");
    }
    admin.delete_topic("single").await.unwrap();
    assert!(admin.replace_broker(lost).await.unwrap().changed);
}
