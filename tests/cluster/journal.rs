//! The journal, which lets the small writes of many partitions share one flush.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use quorate::Client;
use quorate_tests::{
    Brokers, ClusterPlan, History, Load, LogDir, Plan, eventually, flip, read_all, topic,
};

use crate::operator::{Operator, stored};

const PARTITIONS: u32 = 12;
/// The length of an empty segment.
const HEADER_BYTES: u64 = 4096;

fn journal(broker: &Brokers) -> PathBuf {
    broker.data_dir(1).join("state/partitions-journal")
}

fn generations(broker: &Brokers) -> usize {
    fs::read_dir(journal(broker)).map_or(0, Iterator::count)
}

/// Publishes to all partitions until the broker uses its journal.
async fn loaded(cluster: ClusterPlan) -> (Brokers, Client, Arc<History>) {
    let broker = cluster.start().await;
    let client = broker.client().await;
    topic::create(&client, PARTITIONS).await;
    let plan = Plan {
        topic: "orders".to_owned(),
        partitions: PARTITIONS,
        producers: 4,
        large: false,
    };
    let history = Arc::new(History::new());
    let load = Load::start(&client, &plan, &history).await;
    let segment = journal(&broker).join("1/00000000000000000002.seg");
    let is_used = async || (fs::metadata(&segment).ok()?.len() > HEADER_BYTES).then_some(());
    eventually("entries in the journal", is_used).await;
    topic::progress(&history, 500).await;
    load.finish().await;
    (broker, client, history)
}

#[quorate_tests::test(full_load)]
async fn broker_does_not_start_without_the_journal_of_a_crash() {
    let (mut broker, client, history) = loaded(ClusterPlan::single()).await;
    broker.kill(1).await;
    let aside = broker.data_dir(1).with_file_name("journal-aside");
    fs::rename(journal(&broker), &aside).unwrap();
    let refused = format!("{:?}", broker.expect_failed_start(1, &[]).await);
    assert!(refused.contains("partitions-journal"), "{refused}");
    assert!(refused.contains("acknowledged records"), "{refused}");
    fs::rename(&aside, journal(&broker)).unwrap();
    broker.restart(1).await;
    topic::check_history(&client, &history, "journal put back").await;
}

/// With several threads, so that a clean stop is checked for those too.
#[quorate_tests::test(full_load)]
async fn clean_stop_leaves_complete_logs_and_no_journal() {
    let cluster = ClusterPlan::single().with("node.threads", "3");
    let (mut broker, client, history) = loaded(cluster).await;
    assert_eq!(broker.terminate(1).await, Some(0));
    assert_eq!(generations(&broker), 0);
    fs::remove_dir(journal(&broker)).unwrap();
    broker.restart(1).await;
    topic::check_history(&client, &history, "clean stop").await;
}

#[quorate_tests::test(full_load)]
async fn records_of_a_deleted_topic_leave_the_journal() {
    let (mut broker, client, _) = loaded(ClusterPlan::single()).await;
    client.admin().delete_topic("orders").await.unwrap();
    let logs = broker.data_dir(1).join("g");
    let is_removed = async || (fs::read_dir(&logs).ok()?.count() == 1).then_some(());
    eventually("the removal of the replicas", is_removed).await;
    // The broker reports the removal before it opens the next topic, so no later start learns of
    // it.
    client.admin().create_topic("next").await.unwrap();
    broker.kill(1).await;
    assert_ne!(generations(&broker), 0);
    broker.restart(1).await;
    let producer = client.producer("next").await.unwrap();
    let delivery = producer.send("caught up").await.unwrap();
    delivery.await.unwrap();
    assert_eq!(broker.terminate(1).await, Some(0));
    assert_eq!(generations(&broker), 0);
}

/// The large message has a flush of its own, which the durable mark does not cover yet. Only the
/// journal shows that it was complete.
#[quorate_tests::test]
async fn damage_before_journaled_records_is_reported_and_recovered() {
    const LARGE: usize = 20;
    let mut broker = ClusterPlan::single().start().await;
    let client = broker.client().await;
    topic::create(&client, 2).await;
    for number in 0..40 {
        let filler = if number == LARGE { 200_000 } else { 0 };
        let partition = u32::from(number % 2 == 1);
        topic::publish(&client, partition, number..number + 1, filler).await;
    }
    let mut before = stored(&client, "orders").await;
    broker.kill(1).await;
    let victim = topic::text(LARGE);
    let dir = LogDir::holding(&broker.data_dir(1), victim.as_bytes());
    let (segment, at) = dir.place_of(victim.as_bytes()).unwrap();
    flip(&segment, at + 100_000);
    let damaged = fs::read(&segment).unwrap();
    // The clean stop after each start rotates the journal.
    for _ in 0..2 {
        broker.restart(1).await;
        let client = broker.client().await;
        eventually("the alarm", async || {
            let mut alarms = client
                .admin()
                .cluster_status()
                .await
                .ok()?
                .alarms
                .into_iter();
            alarms.find(|alarm| alarm.code == "replica_damaged" && alarm.text.contains("orders/0"))
        })
        .await;
        assert_eq!(read_all(&client, "orders", 1).await.unwrap().len(), 20);
        assert_eq!(broker.terminate(1).await, Some(0));
        assert!(fs::read(&segment).unwrap() == damaged);
    }

    let operator = Operator::new();
    let data = broker.data_dir(1);
    let recover = format!("cluster recover --data {} --into rescue", data.display());
    operator
        .expect(&format!("{recover} --fill-gaps"), 3, &["orders/0"])
        .await;
    broker.restart(1).await;
    operator.add_context("prod", &broker).await;
    operator.ok("topic delete orders --yes").await;
    operator
        .expect("backup restore rescue --topics orders --yes", 3, &[])
        .await;
    let mut after = stored(&broker.client().await, "orders").await;
    let lost = (0, LARGE as u64 / 2);
    assert_ne!(
        after.remove(&lost).unwrap().value,
        before.remove(&lost).unwrap().value
    );
    assert!(after.keys().eq(before.keys()));
    assert!(
        after
            .iter()
            .all(|(at, record)| record.value == before[at].value)
    );
}
