//! A compacted topic keeps the newest message of each key: on all brokers, across kills, and on a
//! replica that was down.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use quorate::{Client, End, Message, Start};
use quorate_tests::{Brokers, ClusterPlan, SmallDisk, could_not_run, eventually};

const KEYS: u64 = 150;

type Values = BTreeMap<String, String>;

async fn create(client: &Client, replicas: u32) {
    let topic = client.admin().create_topic("users").replicas(replicas);
    let created = topic.set("topic.storage", "compacted").await;
    created.unwrap();
}

/// Sets every key several times, and deletes some at the end.
async fn publish(client: &Client, values: &mut Values, rounds: std::ops::Range<u64>) {
    let producer = client.producer("users").await.unwrap();
    let mut deliveries = Vec::new();
    for round in rounds {
        for number in 0..KEYS {
            let key = format!("user-{number}");
            let message = if (number + round).is_multiple_of(17) {
                values.remove(&key);
                Message::empty()
            } else {
                let value = format!("{round} {}", "x".repeat(1000));
                values.insert(key.clone(), value.clone());
                Message::new(value)
            };
            deliveries.push(producer.send(message.key(key)).await.unwrap());
        }
    }
    for delivery in deliveries {
        delivery.await.unwrap();
    }
}

fn passes(brokers: &Brokers, id: u16) -> usize {
    brokers.stderr(id).matches("compacted a log").count()
}

/// Waits until a broker has compacted its log this often.
async fn compacted(brokers: &Brokers, id: u16, times: usize) {
    eventually("the log is compacted", async || {
        (passes(brokers, id) >= times).then_some(())
    })
    .await;
}

/// Checks what a new reader and single requests find.
async fn check(client: &Client, expected: &Values) {
    let subscribe = client.subscribe("users").from(Start::Earliest);
    let mut subscription = subscribe.until(End::Tail).await.unwrap();
    let mut found = Values::new();
    let mut records = 0;
    while let Some(record) = subscription.next().await {
        let record = record.unwrap();
        let key = String::from_utf8(record.key.clone().unwrap().to_vec()).unwrap();
        match record.text().filter(|_| record.value.is_some()) {
            Some(value) => drop(found.insert(key, value.to_owned())),
            None => drop(found.remove(&key)),
        }
        records += 1;
    }
    assert_eq!(&found, expected);
    assert!(records < 6_000, "{records} records are left");
    for number in 0..KEYS {
        let key = format!("user-{number}");
        let newest = client
            .get("users", key.clone())
            .await
            .unwrap()
            .map(|record| record.text().unwrap().to_owned());
        assert_eq!(newest.as_ref(), expected.get(&key), "{key}");
    }
}

/// A consumer group handles what is left, and has no lag afterwards.
async fn consume_all(client: &Client) {
    let page = client.read("users").last(1).await.unwrap();
    let last = page.records[0].offset;
    let mut group = client.group("audit").topics(["users"]).await.unwrap();
    loop {
        let record = group.next().await.unwrap().unwrap();
        let is_last = record.offset == last;
        record.ack();
        if is_last {
            break;
        }
    }
    group.close().await;
    eventually("the group has no lag", async || {
        let group = client.admin().group("audit").await.ok()?;
        group.partitions.iter().all(|at| at.lag == 0).then_some(())
    })
    .await;
}

/// The compacted records of all logs in a data directory, by file name.
fn parts(data: &Path) -> BTreeMap<String, Vec<u8>> {
    let groups = fs::read_dir(data.join("g")).unwrap();
    let files = groups
        .flat_map(|group| fs::read_dir(group.unwrap().path()).unwrap())
        .map(|file| file.unwrap().path());
    let parts = files.filter(|path| path.extension().is_some_and(|ending| ending == "part"));
    let name = |path: &Path| path.file_name().unwrap().to_string_lossy().into_owned();
    parts
        .map(|path| (name(&path), fs::read(path).unwrap()))
        .collect()
}

#[quorate_tests::test]
async fn newest_values_stay_on_every_broker() {
    let plan = ClusterPlan::of(3).with("storage.segment_bytes", "1MiB");
    let mut brokers = plan.start().await;
    let client = brokers.client().await;
    create(&client, 3).await;
    let mut values = Values::new();
    publish(&client, &mut values, 0..40).await;
    for id in 1..=3 {
        compacted(&brokers, id, 1).await;
    }
    check(&client, &values).await;
    let leader = brokers.leader(&client, "users", 0).await;
    let away = leader % 3 + 1;
    brokers.kill(away).await;
    // A slow publisher has had more than one pass already.
    let before = passes(&brokers, leader);
    publish(&client, &mut values, 40..80).await;
    compacted(&brokers, leader, before + 1).await;
    brokers.restart(away).await;
    eventually("the broker receives a snapshot", async || {
        let log = brokers.stderr(away);
        log.contains("snapshot received").then_some(())
    })
    .await;
    brokers.wait_in_sync(&client, "users").await;
    brokers.kill_all().await;
    brokers.restart_all().await;
    brokers.wait_in_sync(&client, "users").await;
    check(&client, &values).await;
    consume_all(&client).await;
    brokers.terminate_all().await;
    let all = [1, 2, 3].map(|id| parts(&brokers.data_dir(id)));
    assert!(!all[0].is_empty());
    assert!(all[0] == all[1] && all[1] == all[2], "the parts differ");
}

#[quorate_tests::test]
async fn table_follows_the_topic_through_kills() {
    let plan = ClusterPlan::of(3).with("storage.segment_bytes", "1MiB");
    let mut brokers = plan.start().await;
    let client = brokers.client().await;
    create(&client, 3).await;
    let mut values = Values::new();
    publish(&client, &mut values, 0..10).await;
    let mut table = client.table("users").await.unwrap();
    let content = |table: &quorate::Table| -> Values {
        let records = table.records().into_iter();
        let texts = records.map(|record| {
            let key = String::from_utf8(record.key.clone().unwrap().to_vec()).unwrap();
            (key, record.text().unwrap().to_owned())
        });
        texts.collect()
    };
    assert_eq!(content(&table), values);
    let leader = brokers.leader(&client, "users", 0).await;
    brokers.kill(leader).await;
    publish(&client, &mut values, 10..40).await;
    while content(&table) != values {
        table.changed().await.unwrap();
    }
    let soon = std::time::SystemTime::UNIX_EPOCH + std::time::Duration::from_secs(1);
    let expired = Message::new("late").key("user-1").expires_at(soon);
    client.publish("users", expired).await.unwrap();
    values.remove("user-1");
    while content(&table) != values {
        table.changed().await.unwrap();
    }
    assert!(client.get("users", "user-1").await.unwrap().is_none());
    client.admin().delete_topic("users").await.unwrap();
    let gone = async { while table.changed().await.is_ok() {} };
    gone.await;
    assert_eq!(content(&table), values);
}

#[quorate_tests::test]
async fn work_queues_and_more_partitions_are_refused() {
    let brokers = ClusterPlan::of(1).start().await;
    let client = brokers.client().await;
    create(&client, 1).await;
    let group = client
        .group("billing")
        .topics(["users"])
        .set("group.order", "none");
    let refused = group.await.expect_err("a work queue");
    assert!(refused.to_string().contains("is compacted"), "{refused}");
    let alter = client.admin().alter_topic("users").partitions(2);
    let refused = alter.await.expect_err("keys would change partitions");
    assert!(refused.to_string().contains("is compacted"), "{refused}");
    let group = client.group("audit").topics(["users"]).await;
    group.expect("a group that keeps the order of partitions");
}

/// Removes the compacted files of all logs in a data directory that `is_removed` names.
fn remove(data: &Path, is_removed: impl Fn(&str) -> bool) -> usize {
    let groups = fs::read_dir(data.join("g")).unwrap();
    let files = groups
        .flat_map(|group| fs::read_dir(group.unwrap().path()).unwrap())
        .map(|file| file.unwrap().path());
    let removed = files.filter(|path| {
        let name = path.file_name().unwrap().to_string_lossy();
        let compacted = name == "compacted" || name.ends_with(".part") || name.ends_with(".keys");
        compacted && is_removed(&name)
    });
    removed.map(|path| fs::remove_file(path).unwrap()).count()
}

#[quorate_tests::test]
async fn replica_without_its_compacted_files_is_rebuilt() {
    let plan = ClusterPlan::of(3).with("storage.segment_bytes", "1MiB");
    let mut brokers = plan.start().await;
    let client = brokers.client().await;
    create(&client, 3).await;
    let mut values = Values::new();
    publish(&client, &mut values, 0..40).await;
    for id in 1..=3 {
        compacted(&brokers, id, 1).await;
    }
    for (id, all) in [(1, true), (2, false)] {
        brokers.terminate(id).await;
        let removed = remove(&brokers.data_dir(id), |name| all || name == "compacted");
        assert!(removed > 0);
        brokers.restart(id).await;
        eventually("the replica is rebuilt", async || {
            let log = brokers.stderr(id);
            log.contains("rebuilding the damaged replica").then_some(())
        })
        .await;
        brokers.wait_in_sync(&client, "users").await;
        check(&client, &values).await;
    }
}

#[quorate_tests::test]
async fn messages_need_a_key_and_are_sent_without_compression() {
    let brokers = ClusterPlan::of(1).start().await;
    let client = brokers
        .client_at(1, &[("producer.compression", "lz4")])
        .await;
    create(&client, 1).await;
    let message = || Message::new("x".repeat(10_000));
    let long = message().key("k".repeat(1_001));
    for (unfit, why) in [(message(), "has no key"), (long, "key of 1001 bytes")] {
        let refused = client.publish("users", unfit).await.unwrap_err();
        assert!(refused.to_string().contains(why), "{refused}");
    }
    client.publish("users", message().key("ann")).await.unwrap();
    let found = client.get("users", "ann").await.unwrap().unwrap();
    assert_eq!(found.value_bytes().len(), 10_000);
}

#[quorate_tests::test]
async fn invalid_message_does_not_fail_its_batch() {
    let brokers = ClusterPlan::of(1).start().await;
    let (client, other) = (brokers.client().await, brokers.client().await);
    create(&client, 1).await;
    let producer = client.producer("users").await.unwrap();
    let large = Message::new(vec![0; 4_000]).key("k");
    let alter = other.admin().alter_topic("users");
    alter.set("topic.record_bytes_max", "2KiB").await.unwrap();
    eventually("the producer knows the lower limit", async || {
        producer.send(large.clone()).await.err()
    })
    .await;
    let with_key = |bytes| Message::new("x").key("k".repeat(bytes));
    for invalid in [Message::new("x"), with_key(1_001), large] {
        let before = producer.send(with_key(0)).await.unwrap();
        assert!(producer.send(invalid).await.is_err());
        let after = producer.send(with_key(1_000)).await.unwrap();
        before.await.unwrap();
        after.await.unwrap();
    }
}

#[quorate_tests::test]
async fn topic_that_replaces_a_compacted_one_needs_no_key() {
    let brokers = ClusterPlan::of(1).start().await;
    let (client, other) = (brokers.client().await, brokers.client().await);
    create(&client, 1).await;
    client.publish("users", "x").await.unwrap_err();
    other.admin().delete_topic("users").await.unwrap();
    other.admin().create_topic("users").await.unwrap();
    eventually("the client uses the new topic", async || {
        client.publish("users", "x").await.ok()
    })
    .await;
}

/// Its producers may send messages without a key, or compressed ones.
#[quorate_tests::test]
async fn existing_topic_does_not_become_compacted() {
    let brokers = ClusterPlan::of(1).start().await;
    let client = brokers.client().await;
    client.admin().create_topic("orders").await.unwrap();
    let alter = client.admin().alter_topic("orders");
    let refused = alter.set("topic.storage", "compacted").await.unwrap_err();
    assert!(refused.to_string().contains("cannot change"), "{refused}");
    client.publish("orders", "no key").await.unwrap();
}

#[quorate_tests::test]
async fn full_disk_delays_a_pass_and_keeps_every_value() {
    let disk = match SmallDisk::mount(256) {
        Ok(disk) => disk,
        Err(why) => return could_not_run("full_disk_delays_a_pass_and_keeps_every_value", &why),
    };
    let plan = ClusterPlan::of(1).with("storage.segment_bytes", "8MiB");
    let brokers = plan.with_data(1, disk.path().join("data")).start().await;
    let client = brokers.client().await;
    create(&client, 1).await;
    let passes = || brokers.stderr(1).matches("compacted a log").count();
    // The values are more than a segment, and more than the space that a broker reserves.
    let keys = 0..90;
    let value = "x".repeat(100_000);
    let before = loop {
        let before = passes();
        for key in keys.clone() {
            let message = Message::new(value.clone()).key(key.to_string());
            client.publish("users", message).await.unwrap();
        }
        disk.fill();
        let failed = eventually("a pass ends", async || {
            let failed = brokers.stderr(1).contains("could not compact a log");
            (failed || passes() > before).then_some(failed)
        });
        if failed.await {
            break passes();
        }
        // The pass was faster than the test.
        disk.empty();
    };
    let check = async || {
        for key in keys.clone() {
            let newest = client.get("users", key.to_string()).await.unwrap();
            assert_eq!(newest.unwrap().text(), Some(value.as_str()), "{key}");
        }
    };
    check().await;
    disk.empty();
    compacted(&brokers, 1, before + 1).await;
    check().await;
    drop(brokers);
}

#[quorate_tests::test]
async fn tombstone_expires_in_a_topic_without_new_records() {
    let plan = ClusterPlan::of(1).with("storage.segment_bytes", "1MiB");
    let brokers = plan.start().await;
    let client = brokers.client().await;
    let topic = client.admin().create_topic("users");
    let topic = topic.set("topic.storage", "compacted");
    topic.set("topic.retention_time_ms", "1s").await.unwrap();
    let deleted = [Message::new("8").key("ann"), Message::empty().key("ann")];
    // These close the segment.
    let large = Message::new("x".repeat(600_000)).key("bob");
    for message in deleted.into_iter().chain([large.clone(), large]) {
        client.publish("users", message).await.unwrap();
    }
    eventually("the tombstone is removed", async || {
        let subscribe = client.subscribe("users").from(Start::Earliest);
        let first = subscribe.await.unwrap().next().await?.unwrap();
        (first.key.as_deref() == Some(b"bob")).then_some(())
    })
    .await;
    assert!(client.get("users", "ann").await.unwrap().is_none());
}
