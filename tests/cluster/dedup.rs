//! Publishing a message id again returns the first receipt, even after a restart or retention.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate::{BrokerId, Client, PartitionId, Receipt, TopicSettings};
use quorate_tests::{ClusterPlan, LogDir, eventually, read_all, topic};

const MESSAGES: usize = 500;

fn assert_same(first: &[Receipt], again: &[Receipt]) {
    assert!(first.iter().all(|receipt| !receipt.duplicate));
    assert!(again.iter().all(|receipt| receipt.duplicate));
    assert_eq!(topic::offsets(first), topic::offsets(again));
}

async fn records(client: &Client) -> usize {
    read_all(client, "orders", 0).await.unwrap().len()
}

#[quorate_tests::test]
async fn resent_ids_are_duplicates_after_a_kill() {
    let mut broker = ClusterPlan::single().start().await;
    let client = broker.client().await;
    topic::create(&client, 1).await;
    let first = topic::publish(&client, 0, 0..MESSAGES, 0).await;
    broker.kill(1).await;
    broker.restart(1).await;
    let again = topic::publish(&client, 0, 0..MESSAGES, 0).await;
    assert_same(&first, &again);
    assert_eq!(records(&client).await, MESSAGES);
}

#[quorate_tests::test]
async fn known_and_new_ids_are_distinguished_after_a_kill() {
    let mut broker = ClusterPlan::single().start().await;
    let client = broker.client().await;
    topic::create(&client, 1).await;
    let first = topic::publish(&client, 0, 0..100, 0).await;
    broker.kill(1).await;
    broker.restart(1).await;
    let mixed = topic::publish(&client, 0, 50..150, 0).await;
    let (known, new) = mixed.split_at(50);
    assert_eq!(topic::offsets(known), topic::offsets(&first[50..]));
    assert!(known.iter().all(|receipt| receipt.duplicate));
    assert!(new.iter().all(|receipt| !receipt.duplicate));
    assert_eq!(records(&client).await, 150);
}

/// Retention removes the segments with the records; the ids remain in a checkpoint.
#[quorate_tests::test]
async fn ids_are_known_after_retention_removed_their_records() {
    let mut broker = ClusterPlan::single()
        .with("storage.segment_bytes", "1MiB")
        .start()
        .await;
    let client = broker.client().await;
    let create = client
        .admin()
        .create_topic("orders")
        .set("topic.retention_bytes", "2MiB");
    create.await.unwrap();
    let first = topic::publish(&client, 0, 0..200, 100).await;
    topic::publish(&client, 0, 1000..1040, 200_000).await;
    let gone = eventually("retention removes the first segment", async || {
        let described = client.admin().topic("orders").await.unwrap();
        let start = described.partitions[0].start_offset.get();
        (start >= 200).then_some(start)
    });
    gone.await;
    for kill in [true, false] {
        if kill {
            broker.kill(1).await;
        } else {
            assert_eq!(broker.terminate(1).await, Some(0));
        }
        broker.restart(1).await;
        let again = topic::publish(&client, 0, 0..200, 100).await;
        assert_same(&first, &again);
    }
    let dir = LogDir::holding(&broker.data_dir(1), topic::text(1039).as_bytes());
    assert!(dir.place_of(topic::text(0).as_bytes()).is_none());
}

/// The tables of message ids of a broker, the oldest first.
fn id_tables(data: &Path) -> Vec<PathBuf> {
    let logs = fs::read_dir(data.join("g")).unwrap().flatten();
    let logs = logs.filter(|log| !log.file_name().to_string_lossy().contains("damaged"));
    let files = logs.flat_map(|log| fs::read_dir(log.path()).into_iter().flatten().flatten());
    let mut tables: Vec<_> = files.map(|file| file.path()).collect();
    tables.retain(|path| path.extension().is_some_and(|ending| ending == "ids"));
    tables.sort();
    tables
}

/// Publishes in small batches, so that there are many tables.
async fn publish_slowly(client: &Client, filler: usize) -> Vec<Receipt> {
    let mut receipts = Vec::new();
    for first in (0..MESSAGES).step_by(20) {
        receipts.extend(topic::publish(client, 0, first..first + 20, filler).await);
    }
    receipts
}

#[quorate_tests::test]
async fn ids_in_files_reach_a_replica_that_lost_them() {
    let plan = ClusterPlan::of(3)
        .with("storage.segment_bytes", "1MiB")
        .with("storage.dedup_table_ids", "16");
    let mut brokers = plan.start().await;
    let client = brokers.client().await;
    topic::create_with(&client, 1, &[("topic.retention_bytes", "2MiB")]).await;
    let first = publish_slowly(&client, 100).await;
    topic::publish(&client, 0, 1000..1040, 200_000).await;
    eventually("retention removes the records", async || {
        let described = client.admin().topic("orders").await.unwrap();
        (described.partitions[0].start_offset.get() >= MESSAGES as u64).then_some(())
    })
    .await;
    brokers.wait_caught_up(&client, "orders").await;
    brokers.kill_all().await;
    let victim = 2;
    fs::remove_file(&id_tables(&brokers.data_dir(victim))[0]).unwrap();
    brokers.restart_all().await;
    assert_same(&first, &topic::publish(&client, 0, 0..MESSAGES, 100).await);
    eventually(
        "the replica is rebuilt from a snapshot, and leads",
        async || {
            let transfer =
                client
                    .admin()
                    .transfer("orders", PartitionId::new(0), BrokerId::new(victim));
            transfer.await.ok()?;
            (brokers.leader(&client, "orders", 0).await == victim).then_some(())
        },
    )
    .await;
    assert!(
        brokers
            .stderr(victim)
            .contains("the message ids of these offsets are missing")
    );
    assert_same(&first, &topic::publish(&client, 0, 0..MESSAGES, 100).await);
}

#[quorate_tests::test]
async fn ids_of_compacted_records_are_known_after_a_kill() {
    let cluster = ClusterPlan::single().with("storage.segment_bytes", "1MiB");
    let mut broker = cluster.with("storage.dedup_table_ids", "16").start().await;
    let client = broker.client().await;
    topic::create_with(&client, 1, &[("topic.storage", "compacted")]).await;
    let first = publish_slowly(&client, 10_000).await;
    let dir = id_tables(&broker.data_dir(1))[0]
        .parent()
        .unwrap()
        .to_owned();
    eventually("compaction removes the first segment", async || {
        (!dir.join(format!("{:020}.seg", 2)).exists()).then_some(())
    })
    .await;
    broker.kill(1).await;
    broker.restart(1).await;
    assert_same(&first, &topic::publish(&client, 0, 0..MESSAGES, 0).await);
}

#[quorate_tests::test]
async fn cap_that_cuts_the_window_short_is_reported() {
    let broker = ClusterPlan::single()
        .with("storage.dedup_table_ids", "16")
        .start()
        .await;
    let client = broker.client().await;
    let admin = client.admin();
    topic::create(&client, 1).await;
    let first = publish_slowly(&client, 0).await;
    let described = admin.topic("orders").await.unwrap();
    let hour = Duration::from_secs(3_600);
    assert_eq!(
        described.summary.settings.dedup_ids_max,
        TopicSettings::NO_DEDUP_CAP
    );
    assert_eq!(admin.actual_dedup_window(&described).await, Some(hour));
    admin
        .alter_topic("orders")
        .dedup_ids_max(100)
        .await
        .unwrap();
    let alarm = eventually("the alarm", async || {
        topic::publish(&client, 0, MESSAGES..MESSAGES + 1, 0).await;
        let alarms = admin.cluster_status().await.unwrap().alarms;
        alarms
            .into_iter()
            .find(|alarm| alarm.code == "dedup_window_short")
    })
    .await;
    assert!(
        alarm.text.contains("instead of 3600 s: its cap is 100 ids"),
        "{}",
        alarm.text
    );
    assert!(admin.actual_dedup_window(&described).await.unwrap() < hour);
    admin
        .alter_topic("orders")
        .set("dedup_ids_max", "none")
        .await
        .unwrap();
    assert_same(
        &first[MESSAGES - 99..],
        &topic::publish(&client, 0, MESSAGES - 99..MESSAGES, 0).await,
    );
    assert!(!topic::publish(&client, 0, 0..1, 0).await[0].duplicate);
}
