//! A broker whose replicas run, but that does not listen for clients yet.

use std::sync::Arc;

use quorate::admin::{BrokerState, ClusterHealth, ClusterStatus};
use quorate::{BrokerId, Client, PartitionId};
use quorate_broker::InitMode;
use quorate_tests::{HeldStart, RunningBroker, eventually, topic};

use crate::world::Site;

const SEEDS: [u16; 3] = [1, 2, 3];
/// Replicas are opened eight at a time, so the start waits at the last partition.
const OPENED: u32 = 8;
const PARTITIONS: u32 = OPENED + 1;

async fn status_when(client: &Client, wanted: impl Fn(&ClusterStatus) -> bool) -> ClusterStatus {
    eventually("the wanted status", async || {
        client.admin().cluster_status().await.ok().filter(&wanted)
    })
    .await
}

async fn stop(run: RunningBroker) {
    tokio::task::spawn_blocking(|| run.drain()).await.unwrap();
}

async fn cluster() -> (Site, Vec<RunningBroker>, Client) {
    let brokers = Site::of(3);
    let runs = brokers.start_cluster(3).await;
    let client = brokers.application(&runs[..1]).await;
    topic::create(&client, PARTITIONS).await;
    status_when(&client, is_balanced).await;
    (brokers, runs, client)
}

fn is_balanced(status: &ClusterStatus) -> bool {
    let mut brokers = status.brokers.iter();
    status.partitions.under_replicated == 0
        && brokers.all(|one| one.state == BrokerState::Up && one.leaders >= PARTITIONS / 3 - 1)
}

fn begin_third(brokers: &mut Site) -> (RunningBroker, HeldStart) {
    let gate = brokers.options(3).gate.insert(Arc::default());
    let held = Arc::clone(gate).hold_start_after(OPENED as usize);
    (brokers.begin(3, InitMode::Open, &SEEDS), held)
}

async fn publish_to_opened(client: &Client, number: usize) {
    for partition in 0..OPENED {
        topic::publish(client, partition, number..number + 1, 0).await;
    }
}

#[quorate_tests::test]
async fn starting_broker_gets_no_leadership_by_transfer() {
    let (mut brokers, mut runs, client) = cluster().await;
    stop(runs.remove(2)).await;
    let (mut third, held) = begin_third(&mut brokers);
    let status = status_when(&client, |now| {
        now.brokers[2].opened_replicas == Some(OPENED)
    })
    .await;
    assert_eq!(status.brokers[2].state, BrokerState::CatchingUp);
    assert_ne!(status.health, ClusterHealth::Ok);

    // Broker 2 gives its leaderships away, and gets them back later than broker 3 would.
    let transfer = client
        .admin()
        .transfer("orders", PartitionId::new(0), BrokerId::new(3));
    transfer.await.unwrap();
    stop(runs.remove(1)).await;
    runs.push(brokers.begin(2, InitMode::Open, &SEEDS));
    runs[1].ready().await.unwrap();
    status_when(&client, |now| {
        assert_eq!(now.brokers[2].leaders, 0);
        now.brokers[1].leaders >= 2
    })
    .await;
    publish_to_opened(&client, 0).await;
    assert!(!runs[1].monitor.as_ref().unwrap().was_in_sync());

    drop(held);
    third.ready().await.unwrap();
    let status = status_when(&client, is_balanced).await;
    assert_eq!(status.brokers[2].opened_replicas, None);
}

#[quorate_tests::test]
async fn starting_broker_votes_for_the_one_that_listens() {
    let (mut brokers, mut runs, client) = cluster().await;
    stop(runs.remove(2)).await;
    let (_third, _held) = begin_third(&mut brokers);
    status_when(&client, |now| {
        now.brokers[2].opened_replicas == Some(OPENED) && now.partitions.under_replicated == 1
    })
    .await;

    runs.remove(1).kill();
    status_when(&client, |now| {
        assert_eq!(now.brokers[2].leaders, 0);
        now.brokers[0].leaders >= OPENED
    })
    .await;
    publish_to_opened(&client, 0).await;
}

#[quorate_tests::test]
async fn starting_broker_passes_on_what_only_it_can_win() {
    let (mut brokers, mut runs, _) = cluster().await;
    stop(runs.remove(0)).await;
    publish_to_opened(&brokers.application(&runs).await, 0).await;
    runs.drain(..).for_each(RunningBroker::kill);

    let (_third, _held) = begin_third(&mut brokers);
    runs.push(brokers.begin(1, InitMode::Open, &SEEDS));
    runs[0].ready().await.unwrap();

    let client = brokers.application(&runs).await;
    status_when(&client, |now| now.brokers[0].leaders == OPENED).await;
    for partition in 0..OPENED {
        let receipts = topic::publish(&client, partition, 1..2, 0).await;
        assert_eq!(topic::offsets(&receipts), [1]);
    }
}
