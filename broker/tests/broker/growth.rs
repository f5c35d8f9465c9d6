//! A topic gets more partitions. The simulator has that under load and with faults.

use std::collections::BTreeSet;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate::admin::GroupPartition;
use quorate::{BatchReport, Client, End, ErrorCode, Message, MessageRef, ReportSink, Start};
use quorate_protocol::{MessageId, OLDER_KEYS_MAX, partition_of_key};
use quorate_tests::eventually;

use crate::job_topic::{member, next, publish, start};
use crate::world::Site;

const HOUR: Duration = Duration::from_secs(3_600);

/// The keys of a partition among `count`.
fn keys_in(partition: u32, count: u32) -> impl Iterator<Item = String> {
    let keys = (0..).map(|number| format!("key-{number}"));
    keys.filter(move |key| partition_of_key(key.as_bytes(), count) == partition)
}

fn message(value: &'static str, partition: u32, count: u32) -> Message {
    Message::new(value).key(keys_in(partition, count).next().unwrap())
}

async fn grow(client: &Client, count: u32) {
    let change = client.admin().alter_topic("jobs").partitions(count);
    change.await.unwrap();
}

async fn position_in(client: &Client, group: &str, partition: u32) -> GroupPartition {
    eventually("the group has the partition", async || {
        let partitions = client.admin().group(group).await.unwrap().partitions;
        partitions
            .into_iter()
            .find(|at| at.partition.get() == partition)
    })
    .await
}

#[quorate_tests::test]
async fn unfinished_record_holds_back_only_the_partitions_that_take_its_keys() {
    let site = Site::new();
    let (_broker, client) = start(&site, 0).await;
    grow(&client, 2).await;
    publish(&client, [message("older", 2, 4)].into_iter()).await;
    let mut group = member(&client, "partition").await.unwrap();
    let older = next(&mut group).await;

    grow(&client, 4).await;
    publish(&client, [message("newer", 2, 4)].into_iter()).await;
    publish(&client, [1, 3].map(|at| message("free", at, 4)).into_iter()).await;
    for _ in 0..2 {
        let free = next(&mut group).await;
        assert_eq!(free.text().unwrap(), "free");
        free.ack();
    }
    let waits = position_in(&client, "partition", 2).await.waits_for;
    let waits = waits
        .iter()
        .map(|one| (one.partition.get(), one.from.get(), one.until.get()));
    assert_eq!(Vec::from_iter(waits), [(0, 0, 1)]);

    older.ack();
    assert_eq!(next(&mut group).await.text().unwrap(), "newer");
    assert_eq!(position_in(&client, "partition", 2).await.waits_for, []);
}

#[quorate_tests::test]
async fn delayed_or_running_job_holds_back_only_its_key() {
    let site = Site::new();
    let (_broker, client) = start(&site, 0).await;
    let keys: Vec<_> = keys_in(1, 2).take(3).collect();
    let job = |value: &'static str, key: usize| Message::new(value).key(keys[key].clone());
    publish(
        &client,
        [job("delayed", 0).delay(HOUR), job("running", 1)].into_iter(),
    )
    .await;
    let mut group = member(&client, "key").await.unwrap();
    let running = next(&mut group).await;

    grow(&client, 2).await;
    publish(
        &client,
        [job("held", 0), job("behind", 1), job("free", 2)].into_iter(),
    )
    .await;
    let free = next(&mut group).await;
    assert_eq!((free.text().unwrap(), free.partition.get()), ("free", 1));

    running.ack();
    assert_eq!(next(&mut group).await.text().unwrap(), "behind");
}

#[quorate_tests::test]
async fn group_without_order_and_subscription_to_one_partition_never_wait() {
    let site = Site::new();
    let (_broker, client) = start(&site, 0).await;
    publish(&client, [message("older", 1, 2)].into_iter()).await;
    let mut group = member(&client, "none").await.unwrap();
    let _older = next(&mut group).await;

    grow(&client, 2).await;
    publish(&client, [message("newer", 1, 2)].into_iter()).await;
    assert_eq!(next(&mut group).await.text().unwrap(), "newer");
    assert_eq!(position_in(&client, "none", 1).await.waits_for, []);

    let subscribe = client.subscribe("jobs").partitions([1]);
    let mut subscription = subscribe.from(Start::Earliest).await.unwrap();
    assert_eq!(
        subscription.next().await.unwrap().unwrap().text().unwrap(),
        "newer"
    );
}

#[quorate_tests::test]
async fn repeated_id_gets_its_first_receipt_after_each_change() {
    let site = Site::new();
    let (_broker, client) = start(&site, 0).await;
    let producer = client.producer("jobs").await.unwrap();
    let send = async |count: u128| {
        let mut deliveries = Vec::new();
        for number in 0..count {
            let mut message = Message::new("x").id(MessageId::new(number));
            if number % 2 == 0 {
                message = message.key(number.to_string());
            }
            deliveries.push(producer.send(message).await.unwrap());
        }
        futures_util::future::try_join_all(deliveries)
            .await
            .unwrap()
    };

    let mut first = send(20).await;
    for count in [2, 3, 8] {
        grow(&client, count).await;
        let mut again = send(first.len() as u128 + 20).await;
        let new = again.split_off(first.len());
        for (first, again) in first.iter().zip(again) {
            assert!(again.duplicate);
            assert_eq!(
                (again.partition, again.offset),
                (first.partition, first.offset)
            );
        }
        assert!(new.iter().all(|receipt| !receipt.duplicate));
        first.extend(new);
    }
}

#[derive(Debug, Default)]
struct Reports(Mutex<Vec<(u64, u32)>>);

impl ReportSink for Reports {
    fn batch_ended(&self, report: BatchReport) {
        for at in 0..report.len() {
            let partition = report.receipt(at).unwrap().partition.get();
            self.0
                .lock()
                .extend(report.tag(at).map(|tag| (tag.get(), partition)));
        }
    }
}

#[quorate_tests::test]
async fn waiting_messages_move_with_their_deliveries_and_tags() {
    let site = Site::new();
    let (_broker, client) = start(&site, 0).await;
    let reports = Arc::new(Reports::default());
    let opening = client.producer("jobs").linger(HOUR).delivery_timeout(HOUR);
    let producer = opening.reports_to(reports.clone()).await.unwrap();

    let moved = producer.send(message("moved", 1, 2)).await.unwrap();
    let named = producer
        .send(message("named", 1, 2).partition(0))
        .await
        .unwrap();
    for partition in 0..2 {
        let key = keys_in(partition, 2).next().unwrap();
        let tagged = MessageRef {
            key: Some(key.as_bytes()),
            ..MessageRef::default()
        };
        let tag = NonZeroU64::new(u64::from(partition) + 10);
        producer.try_send_ref(&tagged, tag).unwrap();
    }
    grow(&client, 2).await;

    producer.flush().await.unwrap();
    let partitions = [moved, named].map(|one| one.try_receipt().unwrap().unwrap().partition.get());
    assert_eq!((partitions, producer.in_flight()), ([1, 0], 0));
    let reported = BTreeSet::from_iter(reports.0.lock().clone());
    assert_eq!(reported, [(10, 0), (11, 1)].into());
    assert_eq!(producer.close().await.unwrap().abandoned, 0);
}

#[quorate_tests::test]
async fn subscription_from_the_start_returns_each_key_in_order() {
    let site = Site::new();
    let (_broker, client) = start(&site, 0).await;
    // The older partitions have more records, so reading in turn would overtake them.
    for (turn, (count, batches)) in [(1, 20), (2, 10), (3, 5), (6, 1)].into_iter().enumerate() {
        grow(&client, count).await;
        for _ in 0..batches {
            let keyed = |key: u8| Message::new(turn.to_string()).key(vec![key]);
            publish(&client, (0..12).map(keyed)).await;
        }
    }

    let subscribe = client.subscribe("jobs").from(Start::Earliest);
    let mut subscription = subscribe.until(End::Tail).await.unwrap();
    let mut turns = vec![String::new(); 12];
    while let Some(record) = subscription.next().await {
        let record = record.unwrap();
        turns[usize::from(record.key.as_ref().unwrap()[0])] += record.text().unwrap();
    }
    let expected = [
        "0".repeat(20),
        "1".repeat(10),
        "2".repeat(5),
        "3".to_owned(),
    ]
    .concat();
    assert_eq!(turns, vec![expected; 12]);
}

#[quorate_tests::test]
async fn atomic_batch_without_a_key_is_a_duplicate_after_each_change() {
    let site = Site::new();
    let (_broker, client) = start(&site, 0).await;
    grow(&client, 2).await;
    let producer = client.producer("jobs").await.unwrap();

    for count in [2, 4, 7] {
        grow(&client, count).await;
        for batch in 0..16 {
            let messages = [0, 1, 2].map(|at| Message::new("x").id(MessageId::new(batch * 3 + at)));
            for delivery in producer.send_atomic_as(messages, true).await.unwrap() {
                assert_eq!(delivery.await.unwrap().duplicate, count > 2);
            }
        }
    }
}

#[quorate_tests::test]
async fn reset_group_gets_each_key_in_order_again() {
    let brokers = Site::of(3);
    let runs = brokers.start_cluster(3).await;
    let client = brokers.application(&runs).await;
    client
        .admin()
        .create_topic("jobs")
        .partitions(3)
        .await
        .unwrap();
    for (turn, count) in [3, 5, 10].into_iter().enumerate() {
        grow(&client, count).await;
        let keyed = |key: u8| Message::new(turn.to_string()).key(vec![key]);
        publish(&client, (0..200).map(|number| keyed(number % 50))).await;
    }

    for _ in 0..4 {
        let mut group = member(&client, "key").await.unwrap();
        let mut turns = vec![String::new(); 50];
        for _ in 0..600 {
            let job = next(&mut group).await;
            turns[usize::from(job.key.as_ref().unwrap()[0])] += job.text().unwrap();
            job.ack();
        }
        assert_eq!(turns, vec!["000011112222"; 50]);

        group.commit().await.unwrap();
        group.close().await;
        client
            .admin()
            .reset_group("key", Start::Earliest)
            .await
            .unwrap();
    }
}

async fn assert_refused(client: &Client, cause: &str) {
    let change = client.admin().alter_topic("jobs").partitions(2);
    let refused = change.await.unwrap_err();
    assert_eq!(refused.code(), ErrorCode::PRECONDITION_FAILED);
    assert!(refused.to_string().contains(cause), "{refused}");
}

#[quorate_tests::test]
async fn thousands_of_delayed_keys_refuse_the_change_unless_it_is_forced() {
    let site = Site::new();
    let (_broker, client) = start(&site, 0).await;
    let delayed = |number: usize| Message::new("x").key(number.to_string()).delay(HOUR);
    publish(&client, (0..OLDER_KEYS_MAX).map(delayed)).await;
    let mut group = member(&client, "key").await.unwrap();
    tokio::spawn(async move { group.next().await });
    eventually("the jobs are delayed", async || {
        let jobs = position_in(&client, "key", 0).await.jobs?;
        (jobs.delayed == OLDER_KEYS_MAX as u64).then_some(())
    })
    .await;

    assert_refused(&client, "group key has 4096 delayed jobs in partition 0").await;
    let change = client.admin().alter_topic("jobs").partitions(2);
    assert_eq!(change.force().await.unwrap().partitions, 2);
}
