//! Adding, removing and replacing brokers, and moving partitions, under load.

use quorate::admin::BrokerState;
use quorate::{BrokerId, Client, PartitionId};
use quorate_tests::{ClusterPlan, Traffic, eventually};

const RECEIPTS: usize = 100;

/// Waits until every partition has exactly these brokers as replicas, all in sync.
async fn wait_for_replicas(client: &Client, brokers: &[u16]) {
    eventually("the partitions have the expected replicas", async || {
        let described = client.admin().topic("orders").await.ok()?;
        let settled = described.partitions.iter().all(|partition| {
            let sorted = |ids: &[BrokerId]| {
                let mut ids: Vec<_> = ids.iter().map(|id| id.get()).collect();
                ids.sort_unstable();
                ids
            };
            sorted(&partition.replicas) == brokers && sorted(&partition.in_sync) == brokers
        });
        settled.then_some(())
    })
    .await;
}

/// Waits until the broker that answers this client is connected to another one.
async fn wait_until_up(client: &Client, id: u16) {
    eventually("the broker is up", async || {
        let status = client.admin().cluster_status().await.ok()?;
        let mut known = status.brokers.iter();
        known
            .any(|broker| broker.id == BrokerId::new(id) && broker.state == BrokerState::Up)
            .then_some(())
    })
    .await;
}

/// Waits until every partition is led by its preferred leader.
async fn wait_for_preferred_leaders(client: &Client) {
    eventually("the preferred brokers lead", async || {
        let described = client.admin().topic("orders").await.ok()?;
        let mut partitions = described.partitions.iter();
        let home = partitions.all(|one| one.leader.is_some() && one.leader == one.preferred);
        home.then_some(())
    })
    .await;
}

#[quorate_tests::test]
async fn added_broker_takes_over_partitions_of_a_removed_one() {
    let mut brokers = ClusterPlan::of(3).start().await;
    let traffic = Traffic::start(&brokers).await;
    traffic.progress(RECEIPTS).await;
    let id = brokers.create_broker();
    let admin = traffic.client.admin();
    let address = brokers.peer_address(id);
    let added = admin.add_broker(BrokerId::new(id), &format!("broker-{id}"), &address);
    assert!(added.await.unwrap().changed);
    brokers.start_with(&[id], &["--init"]).await;
    wait_until_up(&traffic.client, id).await;
    for partition in 0..3 {
        let target = [2, 3, id].map(BrokerId::new);
        let moved = admin.move_partition("orders", PartitionId::new(partition), target);
        assert!(moved.await.unwrap().changed);
    }
    traffic.progress(RECEIPTS).await;
    wait_for_replicas(&traffic.client, &[2, 3, id]).await;
    let removed = admin.remove_broker(BrokerId::new(1)).await;
    assert!(removed.unwrap().changed);
    let gone = async || {
        let status = admin.cluster_status().await.ok()?;
        let mut known = status.brokers.iter();
        known
            .all(|broker| broker.id != BrokerId::new(1))
            .then_some(())
    };
    eventually("the broker is removed from the cluster", gone).await;
    traffic.progress(RECEIPTS).await;
    brokers.kill(1).await;
    brokers.wipe(1);
    traffic.progress(RECEIPTS).await;
    let verdict = traffic.check(&mut brokers, "join, move, remove").await;
    assert_eq!(verdict.not_applied + verdict.unknown, 0, "{verdict}");
}

#[quorate_tests::test]
async fn broker_without_its_disk_is_refused_until_replaced() {
    let mut brokers = ClusterPlan::of(3).start().await;
    let traffic = Traffic::start(&brokers).await;
    traffic.progress(RECEIPTS).await;
    let lost = 3;
    brokers.kill(lost).await;
    brokers.wipe(lost);
    let refused = brokers.expect_failed_start(lost, &[]).await;
    assert_eq!(refused.code, Some(2), "{refused:?}");
    assert!(refused.stderr.contains("cluster replace"), "{refused:?}");
    let why = "quorate cluster replace 3";
    brokers.expect_rejected(lost, &["--init"], why).await;
    brokers.wipe(lost);
    traffic.progress(RECEIPTS).await;
    let admin = traffic.client.admin();
    // A broker that the others consider up cannot be replaced.
    let replaced = async || admin.replace_broker(BrokerId::new(lost)).await.ok();
    let replaced = eventually("the others consider the broker down", replaced).await;
    assert!(replaced.changed);
    brokers.start_with(&[lost], &["--replace"]).await;
    wait_for_replicas(&traffic.client, &[1, 2, 3]).await;
    traffic.progress(RECEIPTS).await;
    // The restored replicas count for the majority, so another broker may fail.
    brokers.kill(1).await;
    traffic.progress(RECEIPTS).await;
    brokers.restart(1).await;
    let verdict = traffic.check(&mut brokers, "disk lost").await;
    assert_eq!(verdict.not_applied + verdict.unknown, 0, "{verdict}");
}

#[quorate_tests::test]
async fn leadership_is_transferred_and_leaves_a_drained_broker() {
    let mut brokers = ClusterPlan::of(3).start().await;
    let traffic = Traffic::start(&brokers).await;
    traffic.progress(RECEIPTS).await;
    let admin = traffic.client.admin();
    wait_for_preferred_leaders(&traffic.client).await;
    let leader = brokers.leader(&traffic.client, "orders", 0).await;
    let next = leader % 3 + 1;
    let transferred = admin.transfer("orders", PartitionId::new(0), BrokerId::new(next));
    assert!(transferred.await.unwrap().changed);
    let other = brokers.leader_other_than(&traffic.client, "orders", 0, leader);
    assert_eq!(other.await, next);
    let drained = admin.drain_broker(BrokerId::new(2)).await;
    assert!(drained.unwrap().changed);
    let leads_nothing = async || {
        let described = admin.topic("orders").await.ok()?;
        let mut leaders = described.partitions.iter().map(|one| one.leader);
        let away = leaders.all(|leader| leader.is_some_and(|id| id != BrokerId::new(2)));
        away.then_some(())
    };
    eventually("the drained broker leads no partition", leads_nothing).await;
    traffic.progress(RECEIPTS).await;
    let undrained = admin.undrain_broker(BrokerId::new(2)).await;
    assert!(undrained.unwrap().changed);
    wait_for_preferred_leaders(&traffic.client).await;
    let verdict = traffic.check(&mut brokers, "transfer and drain").await;
    assert_eq!(verdict.not_applied + verdict.unknown, 0, "{verdict}");
}

#[quorate_tests::test]
async fn unsafe_changes_are_refused_with_the_reason() {
    let mut brokers = ClusterPlan::of(3).start().await;
    let client = brokers.client().await;
    quorate_tests::topic::create(&client, 1).await;
    brokers.wait_in_sync(&client, "orders").await;
    let admin = client.admin();
    let partition = PartitionId::new(0);
    let unknown = BrokerId::new(9);
    let gone = admin.remove_broker(unknown).await.unwrap();
    assert!(!gone.changed, "{}", gone.detail);
    let refusals = [
        admin.transfer("orders", partition, unknown).await,
        admin.move_partition("orders", partition, [unknown]).await,
        admin.replace_broker(unknown).await,
        admin
            .add_broker(BrokerId::new(3), "broker-3", "127.0.0.1:1")
            .await,
    ];
    for refused in refusals {
        let error = refused.expect_err("the change is unsafe");
        assert!(error.to_string().len() > 20, "{error}");
    }
    let create = client.admin().create_topic("too-wide").replicas(5);
    let error = create.await.expect_err("there are three brokers");
    assert!(error.to_string().contains('3'), "{error}");
    brokers.terminate_all().await;
}

#[quorate_tests::test]
async fn restarted_broker_rejoins_without_knowing_the_leader() {
    let mut brokers = ClusterPlan::of(3).start().await;
    let client = brokers.client_at(2, &[]).await;
    let admin = client.admin();
    brokers.kill(3).await;
    let new = brokers.create_broker();
    let address = brokers.peer_address(new);
    let added = admin.add_broker(BrokerId::new(new), &format!("broker-{new}"), &address);
    assert!(added.await.unwrap().changed);
    brokers.start_with(&[new], &["--init"]).await;
    let removed = async || admin.remove_broker(BrokerId::new(1)).await.ok();
    eventually("broker 1 can be removed", removed).await;
    let drained = async || admin.drain_broker(BrokerId::new(2)).await.ok();
    eventually("broker 2 can be drained", drained).await;
    let led = async || {
        let status = admin.cluster_status().await.ok()?;
        (status.metadata.leader == Some(BrokerId::new(new))).then_some(())
    };
    eventually("the new broker leads the metadata", led).await;
    // Now broker 3 knows none of the running brokers.
    brokers.kill(1).await;
    brokers.kill(2).await;
    let unsure = "QRT-0205 broker 3 does not know whether";
    brokers.expect_rejected(3, &[], unsure).await;
    brokers.start_with(&[2, 3], &[]).await;
    brokers.terminate_all().await;
}
