//! What a test of an application does with a cluster.

#![expect(
    clippy::unwrap_used,
    reason = "a failing test should stop where it fails"
)]

use std::path::PathBuf;
use std::time::Duration;

use quorate::Start;
use quorate_test::{Cluster, Error};

/// The directory of the cluster: the client's certificate is below it.
fn dir(cluster: &Cluster) -> PathBuf {
    let options = cluster.options();
    let file = options.iter().find(|(name, _)| *name == "client.ca_file");
    let file = PathBuf::from(&file.unwrap().1);
    let mut dirs = file.ancestors();
    let own = |dir: &&std::path::Path| {
        let name = dir.file_name().unwrap_or_default();
        name.to_string_lossy().starts_with("quorate-test-")
    };
    dirs.find(own).unwrap().to_owned()
}

#[quorate_tests::test]
async fn directory_is_removed_with_the_cluster() {
    let cluster = Cluster::start(1).await.unwrap();
    let dir = dir(&cluster);
    let client = cluster.client().await.unwrap();
    let receipt = client.publish("orders", "3 apples").await.unwrap();
    assert_eq!(receipt.offset.unwrap().get(), 0);
    assert!(dir.exists());
    // The client stays connected.
    drop(cluster);
    assert!(!dir.exists(), "{} is left", dir.display());
}

#[quorate_tests::test]
fn cluster_ends_without_waiting_for_a_silent_client() {
    // Below the 5 s for which a broker that stops gracefully waits for such a client.
    const END_TIME_MAX: Duration = Duration::from_secs(4);
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().build().unwrap();
    let (cluster, _client, _orders) = runtime.block_on(async {
        let cluster = Cluster::start(1).await.unwrap();
        let client = cluster.client_builder().on_current_runtime().await.unwrap();
        client.publish("orders", "3 apples").await.unwrap();
        let orders = client.subscribe("orders").await.unwrap();
        (cluster, client, orders)
    });
    // Nothing drives the runtime from here on, so the client answers no packet.
    let (tell, ended) = std::sync::mpsc::sync_channel(1);
    std::thread::spawn(move || {
        drop(cluster);
        tell.send(()).unwrap();
    });
    ended
        .recv_timeout(END_TIME_MAX)
        .expect("the cluster ends at once");
}

#[quorate_tests::test]
async fn killed_broker_comes_back_with_its_records() {
    let mut cluster = Cluster::start(1).await.unwrap();
    let client = cluster.client().await.unwrap();
    client.publish("orders", "3 apples").await.unwrap();
    assert!(matches!(cluster.restart(1).await, Err(Error::Running(1))));
    cluster.kill(1).await.unwrap();
    cluster.restart(1).await.unwrap();
    let mut orders = client
        .subscribe("orders")
        .from(Start::Earliest)
        .await
        .unwrap();
    let record = orders.next().await.unwrap().unwrap();
    assert_eq!(record.text(), Some("3 apples"));
}

#[quorate_tests::test]
async fn two_of_three_brokers_store_messages() {
    let mut cluster = Cluster::start(3).await.unwrap();
    let client = cluster.client().await.unwrap();
    client.publish("orders", "3 apples").await.unwrap();
    cluster.kill(2).await.unwrap();
    client.publish("orders", "4 pears").await.unwrap();
    assert_eq!(cluster.ids().collect::<Vec<_>>(), [1, 2, 3]);
    assert!(matches!(
        cluster.kill(4).await,
        Err(Error::UnknownBroker(4))
    ));
}

#[quorate_tests::test]
async fn wrong_settings_are_refused_by_name() {
    let cluster = Cluster::builder(1).set("limits.records", "1").await;
    let error = cluster.unwrap_err().to_string();
    assert!(error.contains("limits.records"), "{error}");
    assert!(matches!(Cluster::start(0).await, Err(Error::Size(0))));
}
