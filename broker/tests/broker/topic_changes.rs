//! Changes of topics that programs use meanwhile, and clusters that become smaller.

use std::collections::BTreeSet;

use quorate::{BrokerId, Message, Position, Start};
use quorate_protocol::{BrokerState, ClusterStatus};
use quorate_tests::{RunningBroker, eventually};

use crate::world::{Site, status_when};

/// Whether all brokers are up, and each partition has this many replicas, all in sync.
fn has_replicas(status: &ClusterStatus, count: usize) -> bool {
    let up = |state| state == BrokerState::UP;
    status.brokers.iter().all(|broker| up(broker.state))
        && status.partitions.iter().all(|partition| {
            let whole = partition.leader.is_some() && partition.in_sync.len() == count;
            whole && partition.replicas.len() == count
        })
}

#[quorate_tests::test]
async fn running_clients_use_and_follow_new_partitions() {
    let brokers = Site::of(3);
    let runs = brokers.start_cluster(3).await;
    let client = brokers.application(&runs).await;
    let admin = client.admin();
    admin.create_topic("orders").await.unwrap();
    let producer = client.producer("orders").await.unwrap();
    let mut subscription = client
        .subscribe("orders")
        .from(Start::Earliest)
        .await
        .unwrap();
    let stored = Position::of(&subscription).to_string();

    let altered = admin.alter_topic("orders").partitions(6).await;
    assert_eq!(altered.unwrap().partitions, 6);
    let (mut sent, mut used) = (0, BTreeSet::new());
    while used.len() < 6 {
        let message = Message::new(sent.to_string()).key(sent.to_string());
        let delivery = producer.send(message).await.unwrap();
        used.insert(delivery.await.unwrap().partition);
        sent += 1;
    }
    let expected: BTreeSet<_> = (0..sent).map(|number| number.to_string()).collect();
    let mut seen = BTreeSet::new();
    while seen.len() < expected.len() {
        let record = subscription.next().await.unwrap().unwrap();
        assert!(seen.insert(record.text().unwrap().to_owned()));
    }
    assert_eq!(seen, expected);

    // A position from before the change includes the partitions that were added since.
    let position: Position = stored.parse().unwrap();
    let mut resumed = client
        .subscribe("orders")
        .resume_at(position)
        .await
        .unwrap();
    for _ in 0..sent {
        let record = resumed.next().await.unwrap().unwrap();
        assert!(seen.remove(record.text().unwrap()));
    }
    runs.into_iter().for_each(RunningBroker::kill);
}

#[quorate_tests::test]
async fn topic_keeps_its_records_with_fewer_and_more_replicas() {
    let brokers = Site::of(3);
    let runs = brokers.start_cluster(3).await;
    let client = brokers.application(&runs).await;
    let admin = client.admin();
    admin.create_topic("orders").partitions(2).await.unwrap();
    let mut watcher = brokers.client(runs[0].client).await;
    let mut sent = 0;
    for replicas in [3, 1, 2, 3] {
        // A broker takes a replica again once it has removed the earlier one.
        eventually("an accepted change", async || {
            admin.alter_topic("orders").replicas(replicas).await.ok()
        })
        .await;
        let count = usize::try_from(replicas).unwrap();
        status_when(&mut watcher, |status| has_replicas(status, count)).await;
        let message = Message::new(sent.to_string()).partition(0);
        client.publish("orders", message).await.unwrap();
        sent += 1;
    }
    let mut records = client
        .subscribe("orders")
        .from(Start::Earliest)
        .await
        .unwrap();
    for number in 0..sent {
        let record = records.next().await.unwrap().unwrap();
        assert_eq!(record.text().unwrap(), number.to_string());
    }
    runs.into_iter().for_each(RunningBroker::kill);
}

#[quorate_tests::test]
async fn cluster_with_a_topic_shrinks_to_one_broker() {
    let brokers = Site::of(3);
    let mut runs = brokers.start_cluster(3).await;
    let client = brokers.application(&runs).await;
    let admin = client.admin();
    admin.create_topic("orders").await.unwrap();
    client
        .publish("orders", Message::new("kept"))
        .await
        .unwrap();
    let mut watcher = brokers.client(runs[0].client).await;
    for id in [3, 2] {
        status_when(&mut watcher, |status| has_replicas(status, id.into())).await;
        assert!(
            admin
                .remove_broker(BrokerId::new(id))
                .await
                .unwrap()
                .changed
        );
        let left = usize::from(id) - 1;
        status_when(&mut watcher, |status| status.brokers.len() == left).await;
        runs.pop().unwrap().kill();
    }
    let again = admin.remove_broker(BrokerId::new(2)).await;
    assert!(!again.unwrap().changed, "a removed broker is no member");
    let mut records = client
        .subscribe("orders")
        .from(Start::Earliest)
        .await
        .unwrap();
    let record = records.next().await.unwrap().unwrap();
    assert_eq!(record.text().unwrap(), "kept");
    runs.into_iter().for_each(RunningBroker::kill);
}
