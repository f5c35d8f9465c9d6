//! A full disk: publishing is refused until there is space; reading continues.

use std::collections::VecDeque;
use std::fs;

use quorate::{Client, ErrorKind, Message, Outcome, Receipt};
use quorate_tests::{
    ClusterPlan, History, PATIENCE, SmallDisk, could_not_run, eventually, read_topic, topic,
};

const NAME: &str = "full_disk_refuses_publishing_until_there_is_space";
/// The length of the file with the disk's reserve.
const RESERVE_BYTES: u64 = 4 << 20;
/// Messages that a fast producer sends before it waits for a receipt.
const IN_FLIGHT: usize = 16;

/// A producer resends a message that a full disk refuses, and reports that at its delivery timeout.
/// On a busy machine the timeout may pass before the broker has answered, which says nothing about
/// the disk.
pub(crate) fn is_refused_for_space(error: &quorate::Error) -> bool {
    let expected = [ErrorKind::DiskFull, ErrorKind::Timeout];
    assert!(expected.contains(&error.kind()), "{error:?}");
    (error.kind(), error.outcome()) == (ErrorKind::DiskFull, Outcome::NotApplied)
}

/// Publishes the next message and records its outcome.
async fn publish(client: &Client, history: &History, number: &mut u64) -> quorate::Result<Receipt> {
    let key = format!("{number} {}", "filler ".repeat(10_000));
    history.invoke_text(0, *number, &key);
    *number += 1;
    let message = Message::new(key.clone()).key(key.clone());
    let ended = client.publish("orders", message).await;
    history.answer(&key, &ended);
    ended
}

#[quorate_tests::test]
async fn full_disk_refuses_publishing_until_there_is_space() {
    let disk = match SmallDisk::mount(64) {
        Ok(disk) => disk,
        Err(why) => return could_not_run(NAME, &why),
    };
    let cluster = ClusterPlan::single().with_data(1, disk.path().join("data"));
    let mut broker = cluster.start().await;
    let options = [
        ("producer.delivery_timeout_ms", "1000"),
        ("client.request_timeout_ms", "1000"),
    ];
    let (client, impatient) = (broker.client().await, broker.client_with(&options).await);
    topic::create(&client, 1).await;
    let history = History::new();
    let mut number = 0;
    publish(&client, &history, &mut number).await.unwrap();
    disk.fill();
    // The write during which the disk became full is completed once there is space.
    eventually("publishing is refused", async || {
        let error = publish(&impatient, &history, &mut number).await.err()?;
        is_refused_for_space(&error).then_some(())
    })
    .await;
    let (kept, _) = read_topic(&client, "orders").await.unwrap();
    assert!(!kept.is_empty());
    disk.empty();
    eventually("publishing works again", async || {
        publish(&client, &history, &mut number).await.ok()
    })
    .await;
    topic::check_history(&client, &history, "full disk").await;
    broker.kill(1).await;
    broker.restart(1).await;
    topic::check_history(&client, &history, "full disk, restarted").await;
    drop(broker);
}

#[quorate_tests::test]
async fn broker_restarts_on_a_full_disk_to_read_and_delete() {
    match SmallDisk::mount(64) {
        Ok(disk) => restart_read_and_delete(&disk).await,
        Err(why) => could_not_run("broker_restarts_on_a_full_disk_to_read_and_delete", &why),
    }
}

#[quorate_tests::test]
async fn broker_restarts_on_a_full_btrfs() {
    match SmallDisk::mount_btrfs(256) {
        Ok(disk) => restart_read_and_delete(&disk).await,
        Err(why) => could_not_run("broker_restarts_on_a_full_btrfs", &why),
    }
}

#[quorate_tests::test]
async fn spool_drains_on_a_full_btrfs() {
    let disk = match SmallDisk::mount_btrfs(128) {
        Ok(disk) => disk,
        Err(why) => return could_not_run("spool_drains_on_a_full_btrfs", &why),
    };
    let dir = disk.path().join("spool");
    let spool = Client::builder().spool(&dir, "orders").await.unwrap();
    let rejected = Message::new(vec![1; 300_000]).partition(9);
    spool.send(rejected).await.unwrap();
    for _ in 0..20 {
        spool.send(vec![1; 100_000]).await.unwrap();
    }
    spool.close().await.unwrap();
    disk.fill();
    let cluster = ClusterPlan::single();
    let broker = cluster.start().await;
    let client = broker.client().await;
    topic::create(&client, 1).await;
    let spool = client.spool(&dir, "orders").await.unwrap();
    spool.send(vec![1; 100_000]).await.unwrap();
    spool.drain(std::time::Duration::MAX).await.unwrap();
    spool.close().await.unwrap();
    assert_eq!(spool.status().await.unwrap().rejected, 1);
    assert_eq!(topic::records(&client).await, 21);
}

async fn restart_read_and_delete(disk: &SmallDisk) {
    let cluster = ClusterPlan::single().with_data(1, disk.path().join("data"));
    let mut broker = cluster.start().await;
    let client = broker.client().await;
    topic::create(&client, 2).await;
    topic::publish(&client, 0, 0..20, 10_000).await;
    let reserve = broker.data_dir(1).join("reserve");
    eventually("the disk has its reserve", async || {
        let length = fs::metadata(&reserve).map_or(0, |file| file.len());
        (length == RESERVE_BYTES).then_some(())
    })
    .await;
    disk.fill();
    for _ in 0..3 {
        broker.kill(1).await;
        broker.restart(1).await;
        let client = broker.client().await;
        assert_eq!(topic::records(&client).await, 20);
    }
    let client = broker.client().await;
    client.admin().delete_topic("orders").await.unwrap();
    topic::create(&client, 1).await;
    disk.empty();
    eventually("publishing works again", async || {
        client.publish("orders", "after").await.ok()
    })
    .await;
}

#[quorate_tests::test]
async fn fast_producers_cannot_use_up_the_disk() {
    let disk = match SmallDisk::mount(256) {
        Ok(disk) => disk,
        Err(why) => return could_not_run("fast_producers_cannot_use_up_the_disk", &why),
    };
    let cluster = ClusterPlan::single().with_data(1, disk.path().join("data"));
    let mut broker = cluster.start().await;
    let client = broker.client().await;
    topic::create(&client, 1).await;
    let producer = client.producer("orders").delivery_timeout(PATIENCE);
    let producer = producer.await.unwrap();
    let value = vec![1; 500_000];
    let mut in_flight = VecDeque::new();
    let mut stored = 0;
    let publishing = async {
        loop {
            in_flight.push_back(producer.send(value.clone()).await.unwrap());
            if in_flight.len() == IN_FLIGHT {
                in_flight.pop_front().unwrap().await.unwrap();
                stored += 1;
            }
        }
    };
    let is_full = async || broker.stderr(1).contains("disk is full").then_some(());
    tokio::select! {
        () = publishing => {}
        () = eventually("the disk is full", is_full) => {}
    }
    let options = [("producer.delivery_timeout_ms", "1000")];
    let impatient = broker.client_with(&options).await;
    eventually("publishing is refused", async || {
        let error = impatient.publish("orders", value.clone()).await.err()?;
        is_refused_for_space(&error).then_some(())
    })
    .await;
    assert!(stored > 300, "{stored} stored");
    let log = broker.stderr(1);
    assert!(!log.contains("writes wait for space"), "{log}");
    broker.kill(1).await;
    broker.restart(1).await;
    let client = broker.client().await;
    let last = client.read("orders").partition(0).limit(1).await.unwrap();
    assert_eq!(last.records.len(), 1);
}
