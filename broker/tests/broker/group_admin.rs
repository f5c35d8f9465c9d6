//! Administration of consumer groups: no reply is truncated silently.

use std::time::Duration;

use quorate::admin::RecordAddress;
use quorate::{Client, ErrorCode, Message, Outcome, Record, Start};
use quorate_broker::InitMode;
use quorate_tests::eventually;

use crate::job_topic::{member, next, position, publish, start};
use crate::monitor::until;
use crate::world::{Site, connect};

fn address(text: &str) -> RecordAddress {
    text.parse().unwrap()
}

/// Lets a group reject this many records.
async fn reject(joining: quorate::JoinGroup, count: u64) {
    let mut group = joining.await.unwrap();
    for _ in 0..count {
        let job = next(&mut group).await;
        let reason = format!("bad {}", job.offset);
        job.reject(&reason);
    }
    group.commit().await.unwrap();
    group.close().await;
}

#[quorate_tests::test]
async fn partition_without_a_leader_fails_the_request() {
    let brokers = Site::of(3);
    let mut runs = brokers.start_cluster(3).await;
    let client = brokers.application(&runs).await;
    let admin = client.admin();
    for topic in ["jobs", "other"] {
        admin
            .create_topic(topic)
            .partitions(3)
            .replicas(1)
            .await
            .unwrap();
    }
    publish(&client, (0..3).map(|at| Message::new("x").partition(at))).await;
    reject(member(&client, "none"), 3).await;
    admin.create_group("idle").await.unwrap();
    let lost = admin.topic("jobs").await.unwrap().partitions[2].replicas[0].get();
    runs.remove(usize::from(lost) - 1).kill();
    let client = brokers.application(&runs).await;
    let admin = client.admin();

    let missing = "no leader answered for jobs/2";
    let (described, listed, parked, counted, idle) = tokio::join!(
        admin.partial_group("none"),
        admin.groups(),
        admin.list_parked("none", None),
        admin.count_parked("none", Some("jobs")),
        admin.group("idle"),
    );
    let described = described.unwrap();
    assert_eq!(described.found.partitions.len(), 2);
    for error in [
        described.complete().err(),
        listed.err(),
        parked.err(),
        counted.err(),
    ] {
        let error = error.unwrap();
        assert_eq!(
            (error.code(), error.to_string().as_str()),
            (ErrorCode::LEADER_UNKNOWN, missing)
        );
    }
    assert!(
        idle.unwrap().partitions.is_empty(),
        "it consumes neither topic"
    );
    let redriven = admin.redrive_group("none", None).await.unwrap_err();
    let expected = format!("incomplete, with 2 records delivered again: {missing}");
    assert_eq!(
        (redriven.to_string(), redriven.outcome()),
        (expected, Outcome::Unknown)
    );
    let reset = admin.reset_group("none", Start::Latest).await.unwrap_err();
    assert_eq!(
        reset.to_string(),
        format!("incomplete, with 2 positions moved: {missing}")
    );

    let mut again = brokers.begin(lost, InitMode::Open, &[1, 2, 3]);
    again.ready().await.unwrap();
    eventually("the whole group", async || admin.group("none").await.ok()).await;
    assert_eq!(admin.redrive_group("none", None).await.unwrap(), 1);
}

#[quorate_tests::test]
async fn parked_records_are_listed_in_pages_with_reasons() {
    // One more than have a reason.
    const PARKED: u64 = 4_097;
    let site = Site::new();
    let (_broker, client) = start(&site, PARKED).await;
    reject(member(&client, "partition"), PARKED).await;
    let admin = client.admin();
    let mut page = admin.list_parked("partition", None).await.unwrap();
    let mut all = page.records.clone();
    while let Some(after) = page.next {
        let reading = admin.list_parked_page("partition", None, Some(&after), 1_000);
        page = reading.await.unwrap();
        assert_eq!(page.total, PARKED);
        all.extend(page.records.clone());
    }
    assert!(all.iter().map(|record| record.offset.get()).eq(0..PARKED));
    assert_eq!((all[0].attempts, all[0].reason.as_deref()), (None, None));
    assert_eq!(
        (all[1].attempts, all[1].reason.as_deref()),
        (Some(1), Some("bad 1"))
    );
    for limit in [0, 1_025] {
        let refused = admin.list_parked_page("partition", None, None, limit).await;
        assert_eq!(refused.unwrap_err().code(), ErrorCode::INVALID_ARGUMENT);
    }
    let many: Vec<_> = all[..1_025].iter().map(|one| one.address()).collect();
    assert_eq!(admin.drop_parked("partition", &many).await.unwrap(), 1_025);
    assert_eq!(position(&client, "partition").await.aside, PARKED - 1_025);
}

#[quorate_tests::test]
async fn dropped_and_deleted_records_are_not_parked_any_more() {
    for order in ["partition", "none", "key"] {
        let site = Site::new();
        let (_broker, client) = start(&site, 4).await;
        reject(member(&client, order), 4).await;
        let mut group = member(&client, order).await.unwrap();
        let admin = client.admin();
        admin
            .delete_records("jobs", Start::Offset(1))
            .await
            .unwrap();
        for (wrong, code) in [
            ("jobs/0@0", ErrorCode::PRECONDITION_FAILED),
            ("jobs/0@4", ErrorCode::PRECONDITION_FAILED),
            ("jobs/1@1", ErrorCode::UNKNOWN_PARTITION),
            ("jbos/0@1", ErrorCode::UNKNOWN_TOPIC),
        ] {
            let refused = admin
                .drop_parked(order, &["jobs/0@3", wrong].map(address))
                .await;
            assert_eq!(refused.unwrap_err().code(), code, "{wrong}");
        }
        let twice = ["jobs/0@2", "jobs/0@2"].map(address);
        assert_eq!(admin.drop_parked(order, &twice).await.unwrap(), 1);
        assert_eq!(position(&client, order).await.aside, 2, "{order}");
        assert_eq!(admin.list_parked(order, None).await.unwrap().total, 2);
        assert_eq!(admin.redrive_group(order, None).await.unwrap(), 2);
        for offset in [1, 3] {
            let job = next(&mut group).await;
            assert_eq!(job.offset.get(), offset, "{order}");
            job.ack_wait().await.unwrap();
        }
        let left = position(&client, order).await;
        assert_eq!((left.lag, left.aside), (0, 0), "{order}");
    }
}

async fn stored(client: &Client, partition: u32) -> Vec<Record> {
    let read = client.read("jobs").partition(partition).limit(10_000);
    read.await.unwrap().records
}

#[quorate_tests::test]
async fn dead_letters_of_a_group_are_moved_back_once() {
    // One more than is read at a time.
    const LETTERS: u64 = 501;
    let site = Site::new();
    let (_broker, client) = start(&site, 0).await;
    let admin = client.admin();
    admin.alter_topic("jobs").partitions(2).await.unwrap();
    admin.create_topic("failed").await.unwrap();
    let job = |number: u64| {
        Message::new(number.to_string())
            .key("k")
            .header("origin", "web")
    };
    publish(&client, (0..LETTERS).map(|number| job(number).partition(1))).await;
    for order in ["partition", "none"] {
        reject(
            member(&client, order).set("group.dead_letter", "failed"),
            LETTERS,
        )
        .await;
    }
    let letters = || admin.redrive_dead_letters("partition");
    assert_eq!(letters().dry_run().await.unwrap(), LETTERS);
    assert_eq!(stored(&client, 1).await.len(), 501);
    assert_eq!(letters().await.unwrap(), LETTERS);
    assert_eq!(letters().dry_run().await.unwrap(), 0);
    assert_eq!(letters().await.unwrap(), 0);
    // As after a run that ended before it stored a position.
    admin.delete_topic("quorate.redrives.failed").await.unwrap();
    assert_eq!(letters().await.unwrap(), 0);
    let copies = stored(&client, 1).await.split_off(501);
    let mut numbers: Vec<u64> = copies
        .iter()
        .map(|one| one.text().unwrap().parse().unwrap())
        .collect();
    numbers.sort_unstable();
    assert!(numbers.into_iter().eq(0..LETTERS));
    let headers: Vec<_> = copies[0].headers.iter().map(|(name, _)| name).collect();
    assert_eq!(
        (headers, copies[0].key.as_deref()),
        (
            vec!["origin", "quorate-redrive", "quorate-original"],
            Some(&b"k"[..])
        )
    );
    assert!(stored(&client, 0).await.is_empty());

    // A copy that fails again is a new dead letter.
    reject(member(&client, "partition"), 1).await;
    assert_eq!(letters().await.unwrap(), 1);

    admin.delete_topic("jobs").await.unwrap();
    let preview = admin.redrive_dead_letters("none").dry_run().await;
    assert_eq!(preview.unwrap_err().code(), ErrorCode::UNKNOWN_TOPIC);
    let refused = admin.redrive_dead_letters("none").await.unwrap_err();
    assert_eq!(refused.code(), ErrorCode::UNKNOWN_TOPIC, "{refused}");
    admin.create_topic("jobs").await.unwrap();
    assert_eq!(admin.redrive_dead_letters("none").await.unwrap(), LETTERS);
}

#[quorate_tests::test]
async fn lag_of_a_queue_is_waiting_running_or_delayed() {
    let site = Site::new();
    let (broker, client) = start(&site, 0).await;
    let tomorrow = site.now() + Duration::from_secs(24 * 60 * 60);
    publish(
        &client,
        (0..3).map(|_| Message::new("x").deliver_at(tomorrow)),
    )
    .await;
    publish(&client, std::iter::once(Message::new("now"))).await;
    let mut group = member(&client, "none").await.unwrap();
    let running = next(&mut group).await;
    let counts = async || {
        let at = position(&client, "none").await;
        let jobs = at.jobs.unwrap();
        (at.lag, jobs.waiting, jobs.running, jobs.delayed)
    };
    assert_eq!(counts().await, (4, 0, 1, 3));
    running.ack_wait().await.unwrap();
    group.close().await;
    assert_eq!(counts().await, (3, 0, 0, 3));
    assert_eq!(position(&client, "none").await.lag_time, Duration::ZERO);
    publish(&client, (0..2).map(|_| Message::new("x"))).await;
    assert_eq!(counts().await, (5, 2, 0, 3));
    publish(
        &client,
        std::iter::once(Message::new("x").deliver_at(tomorrow)),
    )
    .await;
    assert_eq!(
        counts().await,
        (6, 2, 0, 4),
        "a queue without members counts new records"
    );
    for (name, wanted) in [("waiting", 2.0), ("running", 0.0), ("delayed", 4.0)] {
        let name = format!("group_{name}_records{{group=\"none\",topic=\"jobs\"}}");
        until(&broker.monitor(), &name, wanted).await;
    }
}

#[quorate_tests::test]
async fn last_use_of_a_group_survives_a_restart() {
    let site = Site::new();
    let (broker, client) = start(&site, 0).await;
    let last_uses = async |client: &Client| {
        let groups = client.admin().groups().await.unwrap();
        Vec::from_iter(groups.iter().map(|group| group.last_used))
    };
    client.admin().create_group("unused").await.unwrap();
    let before = site.now() - Duration::from_secs(60);
    member(&client, "none").await.unwrap().close().await;
    let uses = last_uses(&client).await;
    assert!(uses[0] > Some(before) && uses[1].is_none(), "{uses:?}");
    let metadata = broker.monitor().metadata().unwrap();
    let group = metadata.topology().consumer_group("none").unwrap().id;
    eventually("the stored use", async || metadata.last_use_of(group)).await;
    drop((client, metadata));
    broker.drain(Duration::from_secs(5)).await;
    let broker = site.start().await;
    let uses = last_uses(&connect(&site, broker.client_address()).await).await;
    assert!(uses[0] > Some(before) && uses[1].is_none(), "{uses:?}");
}

#[quorate_tests::test]
async fn group_with_65_topics_is_listed_with_all() {
    let site = Site::new();
    let (_broker, client) = start(&site, 0).await;
    let admin = client.admin();
    admin.create_group("wide").await.unwrap();
    for number in 0..65 {
        let topic = format!("t{number}");
        admin.create_topic(&topic).await.unwrap();
        admin
            .reset_group("wide", Start::Earliest)
            .topic(&topic)
            .await
            .unwrap();
    }
    assert_eq!(admin.groups().await.unwrap()[0].topics.len(), 65);
}

#[quorate_tests::test]
async fn members_beyond_one_frame_are_described() {
    let site = Site::new();
    let (_broker, client) = start(&site, 0).await;
    let topics: Vec<_> = (0..64).map(|number| format!("{number:x<127}*")).collect();
    let mut members = Vec::new();
    for _ in 0..125 {
        let joining = client
            .group("many")
            .topics(topics.iter().map(String::as_str));
        members.push(joining.await.unwrap());
    }
    let described = client.admin().group("many").await.unwrap();
    assert_eq!(described.members.len(), 125);
    assert_eq!(described.unknown_topics.len(), 64);
}
