//! Another program deletes or moves the files of a running broker.

use std::fs;

use quorate_broker::{Broker, Exit, InitMode};
use quorate_protocol::Start;
use quorate_tests::{PATIENCE, eventually};

use crate::world::{Site, broker_and_client};

/// Removes the names of each directory at once, so that the broker creates none in between.
fn empty_data_dir(site: &Site) {
    for name in ["storage.json", "founding"] {
        fs::remove_file(site.data_dir().join(name)).unwrap();
    }
    for name in ["g", "state"] {
        let away = site.data_dir().with_extension("deleted");
        fs::rename(site.data_dir().join(name), &away).unwrap();
        fs::remove_dir_all(away).unwrap();
    }
}

#[quorate_tests::test]
async fn receipts_survive_the_deletion_of_all_logs() {
    let site = Site::new();
    let (broker, mut client) = broker_and_client(&site).await;
    let topic = client.create_topic("orders").await;
    let mut producer = client.producer(topic).await;
    producer.publish(&["before"]).await;
    empty_data_dir(&site);
    producer.publish(&["meanwhile"]).await;
    let state_log = site.data_dir().join("state/partitions");
    eventually("a restored file", async || state_log.exists().then_some(())).await;
    producer.publish(&["after"]).await;
    drop((producer, client));
    broker.shut_down(PATIENCE).await.unwrap();

    // A stop does not wait for the next regular check.
    let start = || Broker::start(site.config(), InitMode::Open, site.environment());
    let broker = start().await.unwrap();
    fs::remove_file(&state_log).unwrap();
    broker.shut_down(PATIENCE).await.unwrap();

    let broker = start().await.unwrap();
    let client = site.client(broker.client_address()).await;
    let mut subscriber = client.subscribe(topic, Start::Earliest, 1 << 20).await;
    let records = subscriber.take(3).await;
    let values: Vec<_> = records.into_iter().map(|(_, value)| value).collect();
    assert_eq!(values, ["before", "meanwhile", "after"]);
}

#[quorate_tests::test]
async fn open_file_that_another_has_replaced_is_restored() {
    let site = Site::new();
    let (broker, mut client) = broker_and_client(&site).await;
    client.create_topic("orders").await;
    let state_log = site.data_dir().join("state/partitions");
    let other = site.data_dir().join("other");
    fs::write(&other, "other").unwrap();
    fs::rename(other, &state_log).unwrap();
    let is_restored = || fs::read(&state_log).unwrap() != b"other";
    eventually("a restored file", async || is_restored().then_some(())).await;
    drop(client);
    broker.shut_down(PATIENCE).await.unwrap();
    let restarted = Broker::start(site.config(), InitMode::Open, site.environment());
    restarted.await.unwrap().shut_down(PATIENCE).await.unwrap();
}

#[quorate_tests::test]
async fn moved_data_directory_is_not_created_again() {
    let site = Site::new();
    let (broker, mut client) = broker_and_client(&site).await;
    let topic = client.create_topic("orders").await;
    let mut producer = client.producer(topic).await;
    producer.publish(&["before"]).await;
    drop((producer, client));

    let away = site.data_dir().with_extension("moved");
    fs::rename(site.data_dir(), &away).unwrap();
    let has_alarm = || {
        broker
            .monitor()
            .metrics()
            .contains("\nquorate_disk_stalled 1")
    };
    eventually("the alarm", async || has_alarm().then_some(())).await;
    assert_eq!(broker.shut_down(PATIENCE).await, Err(Exit::StoragePoisoned));
    assert!(!site.data_dir().exists());

    let site = site.with_setting("node.data_dir", away.to_str().unwrap());
    let starting = Broker::start(site.config(), InitMode::Open, site.environment());
    let broker = starting.await.unwrap();
    let client = site.client(broker.client_address()).await;
    let mut subscriber = client.subscribe(topic, Start::Earliest, 1 << 20).await;
    assert_eq!(subscriber.take(1).await[0].1, "before");
}
