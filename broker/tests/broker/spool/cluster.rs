//! What happens between a spool and its topic: refusals, changes of the topic, upgrades, and copies
//! of the directory.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use quorate::{ErrorKind, Message, MessageId, Spool, Storage};
use quorate_protocol::partition_of_key;
use quorate_tests::{PATIENCE, RunningBroker};

use crate::spool::station::{
    DirectoryCopy, Station, TOPIC, accept, all, exceptions, forward, message, number, records,
    sorted,
};
use crate::world::Site;

#[quorate_tests::test]
async fn messages_accepted_offline_are_stored_once() {
    let station = Station::new(4).await;
    let spool = station.offline().await.unwrap();
    let plain = |number: u64| Message::new(number.to_string());
    assert_eq!(
        spool.send_all((0..40_000).map(plain)).await.unwrap(),
        0..40_000
    );
    let error = spool.drain(Duration::from_millis(1)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::WaitTimeout);
    let status = Spool::inspect(&station.dir).unwrap();
    assert!(status.waiting == 40_000 && status.oldest.is_some() && !status.blocked);
    spool.close().await.unwrap();
    station
        .forward_and_kill(
            station.client().set("producer.compression", "lz4"),
            40_000..41_000,
        )
        .await;
    let status = forward(station.online(), 41_000..42_000).await;
    assert_eq!(
        (status.waiting, status.oldest, exceptions(&status)),
        (0, None, [0; 5])
    );
    assert!(station.numbers().await == all(0..42_000));
}

#[quorate_tests::test]
async fn partition_without_a_leader_is_forwarded_later() {
    let brokers = Site::of(3);
    let mut runs = brokers.start_cluster(3).await;
    let client = brokers.application(&runs).await;
    client
        .admin()
        .create_topic(TOPIC)
        .partitions(3)
        .replicas(3)
        .await
        .unwrap();
    let dir = tempfile::tempdir().unwrap();
    let spool = client.spool(dir.path(), TOPIC).await.unwrap();
    spool.send_all((0..100).map(message)).await.unwrap();
    spool.drain(PATIENCE).await.unwrap();
    runs.drain(1..).for_each(RunningBroker::kill);
    spool.send_all((100..200).map(message)).await.unwrap();
    let error = spool.drain(Duration::from_millis(300)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::WaitTimeout);
    runs.push(brokers.begin(2, quorate_broker::InitMode::Init, &[1, 2, 3]));
    spool.drain(PATIENCE).await.unwrap();
    assert_eq!(sorted(&records(&client).await), all(0..200));
}

#[quorate_tests::test]
async fn known_message_ids_are_left_out() {
    let station = Station::new(1).await;
    let with_id = |number: u64| message(number).id(MessageId::new(number.into()));
    let spool = station.online().await.unwrap();
    for numbers in [
        all(0..10),
        all(5..20),
        vec![20, 20, 3, 21],
        all(0..22),
        all(22..5_000),
    ] {
        spool
            .send_all(numbers.into_iter().map(with_id))
            .await
            .unwrap();
    }
    spool.send(message(5_000)).await.unwrap();
    spool.drain(PATIENCE).await.unwrap();
    assert_eq!(station.numbers().await, all(0..5_001));
}

fn rejected(dir: &Path) -> Vec<(u64, String)> {
    let messages = Spool::rejected(dir).unwrap().map(Result::unwrap);
    messages
        .map(|message| (message.number, message.reason))
        .collect()
}

#[quorate_tests::test]
async fn refused_messages_are_set_aside_with_their_reasons() {
    let station = Station::new(1).await;
    station.admin.admin().delete_topic(TOPIC).await.unwrap();
    let create = station
        .admin
        .admin()
        .create_topic(TOPIC)
        .partitions(2)
        .storage(Storage::Compacted);
    create.set("topic.record_bytes_max", "1KiB").await.unwrap();
    // Only the broker checks that a key is in its own partition.
    let elsewhere = 1 - partition_of_key(b"sensor-7", 2);
    let bad = BTreeMap::from([
        (2, (Message::new("no key"), "needs a key")),
        (
            4,
            (Message::new(vec![0; 3_000]).key("k"), "record_bytes_max"),
        ),
        (5, (message(5).partition(2), "no partition 2")),
        (7, (message(7).partition(elsewhere), "keeps its key")),
    ]);
    let spool = station.offline().await.unwrap();
    let messages = (0..16).map(|number| {
        bad.get(&number)
            .map_or_else(|| message(number), |bad| bad.0.clone())
    });
    spool.send_all(messages).await.unwrap();
    spool.close().await.unwrap();
    station.forward_and_kill(station.client(), 0..0).await;
    assert_eq!(
        exceptions(&forward(station.online(), 0..0).await),
        [0, 4, 0, 0, 0]
    );
    let found = rejected(&station.dir);
    assert!(
        found.iter().map(|(number, _)| number).eq(bad.keys()),
        "{found:?}"
    );
    assert!(
        found
            .iter()
            .all(|(number, reason)| reason.contains(bad[number].1)),
        "{found:?}"
    );
    let good: Vec<_> = (0..16).filter(|number| !bad.contains_key(number)).collect();
    assert_eq!(station.numbers().await, good);
}

#[quorate_tests::test]
async fn full_file_of_rejected_messages_blocks_the_spool() {
    let station = Station::new(1).await;
    let spool = station.online().bytes_max(64 << 10).await.unwrap();
    spool
        .send_all((0..50).map(|number| message(number).partition(1)))
        .await
        .unwrap();
    spool.send(message(50)).await.unwrap();
    assert_eq!(
        spool.drain(PATIENCE).await.unwrap_err().kind(),
        ErrorKind::SpoolFull
    );
    let kept = rejected(&station.dir).len();
    fs::remove_file(station.dir.join("rejected")).unwrap();
    spool.drain(PATIENCE).await.unwrap();
    assert_eq!(kept + rejected(&station.dir).len(), 50);
    assert_eq!(station.numbers().await, [50]);
}

#[quorate_tests::test]
async fn deleted_topic_blocks_until_it_is_created_again() {
    let station = Station::at(Site::with(&[("limits.auto_create_partitions", "4")]), 1).await;
    station.admin.admin().delete_topic(TOPIC).await.unwrap();
    // A new spool creates its topic.
    let spool = station.online().await.unwrap();
    spool.send_all((0..10).map(message)).await.unwrap();
    spool.drain(PATIENCE).await.unwrap();
    station.admin.admin().delete_topic(TOPIC).await.unwrap();
    spool.send_all((10..30).map(message)).await.unwrap();
    assert_eq!(
        spool.drain(PATIENCE).await.unwrap_err().kind(),
        ErrorKind::UnknownTopic
    );
    assert!(spool.status().await.unwrap().blocked);
    station.create_topic(2).await;
    assert_eq!(
        spool.drain(PATIENCE).await.unwrap_err().kind(),
        ErrorKind::SpoolLost
    );
    spool.drain(PATIENCE).await.unwrap();
    assert_eq!(exceptions(&spool.status().await.unwrap()), [0, 0, 0, 0, 10]);
    assert_eq!(station.numbers().await, all(10..30));
}

fn copy_tree(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        if entry.file_type().unwrap().is_dir() {
            copy_tree(&entry.path(), &to.join(entry.file_name()));
        } else {
            fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
        }
    }
}

/// Stops the broker, calls `meanwhile` with its data directory, and starts it again.
async fn restart(station: Station, meanwhile: impl FnOnce(&Path)) -> Station {
    let Station {
        site, broker, dir, ..
    } = station;
    broker.drain(Duration::ZERO).await;
    site.wait_for_files();
    meanwhile(&site.data_dir());
    let broker = site.start().await;
    let admin = crate::world::connect(&site, broker.client_address()).await;
    Station {
        site,
        broker,
        admin,
        dir,
    }
}

#[quorate_tests::test]
async fn messages_that_a_restored_cluster_lacks_are_counted() {
    let station = Station::new(2).await;
    forward(station.online(), 0..10).await;
    let station = restart(station, |data| copy_tree(data, &data.with_extension("old"))).await;
    forward(station.online(), 10..35).await;
    let station = restart(station, |data| {
        fs::remove_dir_all(data).unwrap();
        fs::rename(data.with_extension("old"), data).unwrap();
    })
    .await;
    for numbers in [35..35, 35..40] {
        assert_eq!(
            exceptions(&forward(station.online(), numbers).await),
            [0, 0, 0, 0, 25]
        );
    }
    assert_eq!(station.numbers().await, [all(0..10), all(35..40)].concat());
}

#[quorate_tests::test]
async fn added_partitions_repeat_nothing_and_keep_key_order() {
    let station = Station::new(2).await;
    station.forward_and_kill(station.client(), 0..500).await;
    accept(station.offline(), 500..1_000).await;
    station
        .admin
        .admin()
        .alter_topic(TOPIC)
        .partitions(5)
        .await
        .unwrap();
    assert_eq!(
        exceptions(&forward(station.online(), 1_000..1_500).await),
        [0; 5]
    );
    assert_eq!(station.numbers().await, all(0..1_500));
    let mut records = station.records().await;
    records.sort_by_key(|record| record.hlc);
    let mut last = BTreeMap::new();
    for record in &records {
        assert!(last.insert(record.key.clone(), number(record)) < Some(number(record)));
        let partitions = if number(record) < 500 { 2 } else { 5 };
        assert_eq!(
            record.partition.get(),
            partition_of_key(record.key.as_ref().unwrap(), partitions)
        );
    }
}

#[quorate_tests::test]
async fn rolled_back_directory_loses_no_new_message() {
    let station = Station::new(2).await;
    let spool = station.online().await.unwrap();
    spool.send_all((0..10).map(message)).await.unwrap();
    spool.drain(PATIENCE).await.unwrap();
    let running = DirectoryCopy::of(&station.dir);
    spool.send_all((10..100).map(message)).await.unwrap();
    spool.drain(PATIENCE).await.unwrap();
    spool.close().await.unwrap();
    let closed = DirectoryCopy::of(&station.dir);
    forward(station.online(), 100..200).await;
    for (copy, first) in [(running, 200), (closed, 220)] {
        copy.restore(&station.dir);
        let waited = Spool::inspect(&station.dir).unwrap().waiting;
        assert_eq!(
            forward(station.online(), first..first + 20)
                .await
                .maybe_repeated,
            waited
        );
    }
    let mut numbers = sorted(&station.records().await);
    numbers.retain(|number| *number >= 10);
    assert_eq!(numbers, all(10..240));
}

#[quorate_tests::test]
async fn copies_that_run_at_once_lose_no_message() {
    let station = Station::new(2).await;
    forward(station.online(), 0..10).await;
    let other = station.dir.with_extension("copy");
    DirectoryCopy::of(&station.dir).restore(&other);
    let run = async |dir: &Path, first: u64| {
        let spool = station.client().spool(dir, TOPIC).await.unwrap();
        for first in (first..first + 100).step_by(10) {
            spool
                .send_all((first..first + 10).map(message))
                .await
                .unwrap();
            spool.drain(PATIENCE).await.unwrap();
        }
        spool.status().await.unwrap().maybe_repeated
    };
    let (one, other) = tokio::join!(run(&station.dir, 10), run(&other, 110));
    let mut numbers = sorted(&station.records().await);
    assert!(numbers.len() as u64 <= 210 + one + other);
    numbers.dedup();
    assert_eq!(numbers, all(0..210));
}
