//! Brokers with empty data directories: they bootstrap one cluster, and never a second one.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use quorate_broker::{InitMode, membership_file};
use quorate_protocol::{ClusterChangeKind, ClusterChanged, ErrorCode, Op};
use quorate_tests::{DiskGate, RunningBroker, eventually};

use crate::cluster::{change, is_whole};
use crate::world::{Site, status_when};

const ALL: [u16; 3] = [1, 2, 3];

/// Removes the data directory and the membership file, as the loss of a pod's volume does.
fn lose_volume(brokers: &Site, id: u16) {
    fs::remove_dir_all(brokers.files.data_dir(id)).unwrap();
    fs::remove_file(membership_file(&brokers.config_of(id, &[]))).unwrap();
}

/// Checks that the broker neither becomes ready nor exits within this time.
async fn assert_waits(run: &mut RunningBroker, seconds: u64) {
    let started = tokio::time::timeout(Duration::from_secs(seconds), run.ready()).await;
    assert!(started.is_err(), "{started:?}");
}

async fn cluster_id(brokers: &Site, runs: &[RunningBroker]) -> Option<quorate::ClusterId> {
    let client = brokers.application(runs).await;
    client.admin().cluster().await.unwrap().id
}

#[quorate_tests::test]
async fn cluster_is_bootstrapped_when_all_listed_brokers_run() {
    let brokers = Site::of(3);
    let mut runs: Vec<_> = [1, 2]
        .map(|id| brokers.begin(id, InitMode::Init, &ALL))
        .into();
    assert_waits(&mut runs[0], 2).await;
    runs.push(brokers.begin(3, InitMode::Init, &ALL));
    for run in &mut runs {
        run.ready().await.unwrap();
    }
    let id = cluster_id(&brokers, &runs[..1]).await;
    assert!(id.is_some());
    assert_eq!(cluster_id(&brokers, &runs[2..]).await, id);
    runs.into_iter().for_each(RunningBroker::kill);
}

#[quorate_tests::test]
async fn two_lost_volumes_start_no_cluster_and_end_no_survivor() {
    let brokers = Site::of(3);
    let runs = brokers.start_cluster(3).await;
    status_when(&mut brokers.client(runs[0].client).await, is_whole).await;
    runs.into_iter().for_each(RunningBroker::kill);
    let mut empty = [2, 3].map(|id| {
        lose_volume(&brokers, id);
        brokers.begin(id, InitMode::Init, &ALL)
    });
    assert_waits(&mut empty[0], 2).await;
    // It refuses the two, which does not mean that it was removed.
    let mut survivor = brokers.begin(1, InitMode::Init, &ALL);
    assert_waits(&mut survivor, 5).await;
    for run in &mut empty {
        assert_waits(run, 0).await;
    }
    survivor.kill();
    empty.into_iter().for_each(RunningBroker::kill);
}

#[quorate_tests::test]
async fn slow_start_of_a_founder_does_not_end_a_later_member() {
    let mut brokers = Site::of(2);
    let mut runs = brokers.start_cluster(1).await;
    let add = change(ClusterChangeKind::ADD, 2, &brokers);
    let mut client = brokers.client(runs[0].client).await;
    let _: ClusterChanged = client.ask(Op::CLUSTER_CHANGE, &add).await;
    runs.push(brokers.begin(2, InitMode::Init, &[1]));
    runs[1].ready().await.unwrap();
    status_when(&mut client, is_whole).await;
    runs.into_iter().for_each(RunningBroker::kill);

    // Until it has opened its metadata, the founder knows only the brokers that it began with.
    let gate = Arc::new(DiskGate::of_metadata());
    brokers.options(1).gate = Some(Arc::clone(&gate));
    let held = gate.hold_flushes();
    let mut founder = brokers.begin(1, InitMode::Open, &[]);
    held.await;
    let mut later = brokers.begin(2, InitMode::Open, &[1]);
    let ended = tokio::time::timeout(Duration::from_secs(6), later.ready()).await;
    gate.release_flushes();
    assert!(ended.is_err(), "{ended:?}");
    founder.ready().await.unwrap();
    later.ready().await.unwrap();
    [founder, later].into_iter().for_each(RunningBroker::kill);
}

#[quorate_tests::test]
async fn brokers_that_all_lost_their_data_say_so() {
    let brokers = Site::of(3);
    let runs = brokers.start_cluster(3).await;
    runs.into_iter().for_each(RunningBroker::kill);
    let mut runs = ALL.map(|id| {
        fs::remove_dir_all(brokers.files.data_dir(id)).unwrap();
        brokers.begin(id, InitMode::Init, &ALL)
    });
    for run in &mut runs {
        let error = run.ready().await.unwrap_err();
        assert!(error.contains("membership.toml"), "{error}");
    }
    runs.into_iter().for_each(RunningBroker::kill);
}

#[quorate_tests::test]
async fn running_client_refuses_a_new_cluster_of_the_same_name() {
    let brokers = Site::of(1);
    let mut runs = brokers.start_cluster(1).await;
    let client = brokers.application(&runs).await;
    runs.pop().unwrap().drain();
    let (data, kept) = (brokers.files.data_dir(1), brokers.files.data_dir(9));
    fs::rename(&data, &kept).unwrap();
    fs::remove_file(membership_file(&brokers.config_of(1, &[]))).unwrap();
    let mut runs = brokers.start_cluster(1).await;
    let refused = eventually("the refusal", async || {
        let error = client.admin().topics().await.unwrap_err();
        (error.code() == ErrorCode::WRONG_CLUSTER).then_some(error)
    });
    assert!(refused.await.help().unwrap().contains("second cluster"));

    // The directory of the first cluster does not belong to this machine any more.
    runs.pop().unwrap().drain();
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&kept, &data).unwrap();
    let mut run = brokers.begin(1, InitMode::Open, &[]);
    let error = run.ready().await.unwrap_err();
    assert!(
        error.contains("belongs to the cluster with the id"),
        "{error}"
    );
    run.kill();
}
