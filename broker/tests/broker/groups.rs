//! Consumer groups with the Rust client and a complete broker.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate::{Client, Commit, ErrorCode, Group, GroupRecord, Message, Start};
use quorate_broker::Broker;
use quorate_tests::eventually;

use crate::job_topic::next;
use crate::world::{Site, connect};

async fn start(site: &Site, partitions: u32) -> (Broker, Client) {
    let broker = site.start().await;
    let client = connect(site, broker.client_address()).await;
    client
        .admin()
        .create_topic("orders")
        .partitions(partitions)
        .await
        .unwrap();
    (broker, client)
}

async fn publish(client: &Client, partition: u32, numbers: std::ops::Range<u64>) {
    for number in numbers {
        let message = Message::new(number.to_string()).partition(partition);
        client.publish("orders", message).await.unwrap();
    }
}

async fn join(client: &Client) -> Group {
    client.group("billing").topics(["orders"]).await.unwrap()
}

fn offset(record: &GroupRecord) -> u64 {
    record.offset.get()
}

#[quorate_tests::test]
async fn group_continues_after_the_last_acknowledged_record() {
    let site = Site::new();
    let (_broker, client) = start(&site, 1).await;
    publish(&client, 0, 0..10).await;
    let mut first = join(&client).await;
    for expected in 0..5 {
        let record = next(&mut first).await;
        assert_eq!((offset(&record), record.attempt()), (expected, 1));
        record.ack();
    }
    let unanswered = next(&mut first).await;
    first.close().await;
    drop(unanswered);
    let mut second = join(&client).await;
    for expected in 5..10 {
        let record = next(&mut second).await;
        assert_eq!(offset(&record), expected);
        record.ack_wait().await.unwrap();
    }
    let described = client.admin().group("billing").await.unwrap();
    let [partition] = &described.partitions[..] else {
        panic!("{described:?}")
    };
    assert_eq!((partition.committed.get(), partition.lag), (10, 0));
    assert_eq!(described.members.len(), 1);
    assert_eq!(partition.member, Some(described.members[0].id));
}

#[quorate_tests::test]
async fn reset_moves_a_group_without_members() {
    let site = Site::new();
    let (_broker, client) = start(&site, 1).await;
    publish(&client, 0, 0..5).await;
    let mut group = join(&client).await;
    next(&mut group).await.ack_wait().await.unwrap();
    group.close().await;
    let reset = client.admin().reset_group("billing", Start::Offset(3));
    let moved = reset.await.unwrap();
    assert_eq!((moved[0].from.get(), moved[0].to.get()), (1, 3));
    assert_eq!(offset(&next(&mut join(&client).await).await), 3);
}

#[quorate_tests::test]
async fn records_acknowledged_out_of_order_are_not_repeated() {
    let site = Site::new();
    let (_broker, client) = start(&site, 1).await;
    publish(&client, 0, 0..6).await;
    let mut first = join(&client).await;
    let mut records = Vec::new();
    for _ in 0..6 {
        records.push(next(&mut first).await);
    }
    for (number, record) in records.into_iter().enumerate() {
        if number % 2 == 1 {
            record.ack_wait().await.unwrap();
        } else {
            std::mem::forget(record);
        }
    }
    first.close().await;
    let mut second = join(&client).await;
    for expected in [0, 2, 4] {
        let record = next(&mut second).await;
        assert_eq!(offset(&record), expected);
        record.ack();
    }
    publish(&client, 0, 6..7).await;
    assert_eq!(offset(&next(&mut second).await), 6);
}

#[quorate_tests::test]
async fn members_share_the_partitions_and_take_over() {
    let site = Site::new();
    let (_broker, client) = start(&site, 4).await;
    let mut one = join(&client).await;
    let mut other = join(&client).await;
    // Partitions move while both members ask for records.
    let mut seen = BTreeMap::<(u32, u64), u32>::new();
    let mut round = 0;
    while one.assignment().len() != 2 || other.assignment().len() != 2 {
        for partition in 0..4 {
            publish(&client, partition, round..round + 1).await;
        }
        round += 1;
        for group in [&mut one, &mut other] {
            while let Ok(record) =
                tokio::time::timeout(Duration::from_millis(20), group.next()).await
            {
                let record = record.unwrap().unwrap();
                *seen
                    .entry((record.partition.get(), offset(&record)))
                    .or_default() += 1;
                record.ack();
            }
        }
        assert!(
            round < 500,
            "{:?} {:?}",
            one.assignment(),
            other.assignment()
        );
    }
    other.close().await;
    while seen.len() < 4 * usize::try_from(round).unwrap() {
        let record = next(&mut one).await;
        *seen
            .entry((record.partition.get(), offset(&record)))
            .or_default() += 1;
        record.ack();
    }
    let repeated: Vec<_> = seen.iter().filter(|(_, times)| **times > 1).collect();
    assert_eq!(repeated, []);
    for partition in 0..4 {
        publish(&client, partition, 0..1).await;
        assert_eq!(next(&mut one).await.partition.get(), partition);
    }
}

#[quorate_tests::test]
async fn next_record_acknowledges_the_one_before() {
    let site = Site::new();
    let (_broker, client) = start(&site, 1).await;
    publish(&client, 0, 0..5).await;
    let joining = client.group("billing").topics(["orders"]);
    let mut group = joining.commit(Commit::OnNext).await.unwrap();
    for expected in 0..3 {
        assert_eq!(offset(&next(&mut group).await), expected);
    }
    group.close().await;
    // The program did not ask for another record after the third one.
    let record = next(&mut join(&client).await).await;
    assert_eq!((offset(&record), record.attempt()), (2, 1));
}

#[quorate_tests::test]
async fn failing_record_is_parked_after_its_attempts() {
    let site = Site::new();
    let (_broker, client) = start(&site, 1).await;
    publish(&client, 0, 0..2).await;
    let joined = client
        .group("billing")
        .topics(["orders"])
        .set("group.retry_attempts_max", "2")
        .set("group.retry_backoff_ms", "1");
    let mut group = joined.await.unwrap();
    for attempt in 1..=2 {
        let record = next(&mut group).await;
        assert_eq!((offset(&record), record.attempt()), (0, attempt));
        record.nack(None);
    }
    let record = next(&mut group).await;
    assert_eq!(offset(&record), 1);
    record.ack_wait().await.unwrap();
    let described = client.admin().group("billing").await.unwrap();
    assert_eq!(described.partitions[0].aside, 1);
    let other = client
        .group("billing")
        .topics(["orders"])
        .set("group.retry_attempts_max", "3");
    let refused = other.await.unwrap_err();
    assert_eq!(refused.code(), ErrorCode::ALREADY_EXISTS);
    assert!(
        refused
            .to_string()
            .contains("has retry_attempts_max = 2, not 3"),
        "{refused}"
    );
}

#[quorate_tests::test]
async fn redrive_waits_for_records_that_are_being_handled() {
    let site = Site::new();
    let (_broker, client) = start(&site, 1).await;
    publish(&client, 0, 0..4).await;
    let mut group = join(&client).await;
    next(&mut group).await.reject("it is not an order");
    let running = next(&mut group).await;
    group.commit().await.unwrap();
    let admin = client.admin();
    let redriven = admin.redrive_group("billing", None);
    assert_eq!(redriven.await.unwrap(), 1);
    assert!(running.is_owned());
    running.ack_wait().await.unwrap();
    for expected in [0, 2, 3] {
        let record = next(&mut group).await;
        assert_eq!((offset(&record), record.attempt()), (expected, 1));
        record.ack_wait().await.unwrap();
    }
}

#[quorate_tests::test]
async fn reset_moves_a_group_whose_members_are_connected() {
    let site = Site::new();
    let (_broker, client) = start(&site, 1).await;
    publish(&client, 0, 0..5).await;
    let mut group = join(&client).await;
    for _ in 0..5 {
        next(&mut group).await.ack_wait().await.unwrap();
    }
    let admin = client.admin();
    let planned = admin
        .reset_group("billing", Start::Offset(2))
        .dry_run()
        .await
        .unwrap();
    let moved = admin
        .reset_group("billing", Start::Offset(2))
        .await
        .unwrap();
    assert_eq!(planned, moved);
    assert_eq!((moved[0].from.get(), moved[0].to.get()), (5, 2));
    for expected in 2..5 {
        let record = next(&mut group).await;
        assert_eq!(offset(&record), expected);
        record.ack();
    }
}

#[quorate_tests::test]
async fn deleted_group_ends_its_members() {
    let site = Site::new();
    let (_broker, client) = start(&site, 1).await;
    publish(&client, 0, 0..1).await;
    let mut group = join(&client).await;
    next(&mut group).await.ack_wait().await.unwrap();
    let groups = client.admin().groups().await.unwrap();
    assert_eq!((groups[0].name.as_str(), groups[0].members), ("billing", 1));
    client.admin().delete_group("billing").await.unwrap();
    let ended = group.next().await.unwrap().unwrap_err();
    assert_eq!(ended.code(), ErrorCode::UNKNOWN_GROUP);
    assert!(group.next().await.is_none());
    // A new group of the same name begins anew.
    let mut group = join(&client).await;
    assert_eq!(offset(&next(&mut group).await), 0);
}

#[quorate_tests::test]
async fn newer_process_takes_over_the_name_of_a_member() {
    let site = Site::new();
    let (_broker, client) = start(&site, 1).await;
    publish(&client, 0, 0..1).await;
    let named = || client.group("billing").topics(["orders"]).member("till-7");
    let mut older = named().await.unwrap();
    let held = next(&mut older).await;
    let mut newer = named().await.unwrap();
    let ended = older.next().await.unwrap().unwrap_err();
    assert_eq!(ended.code(), ErrorCode::STALE_GENERATION);
    assert!(held.ack_wait().await.is_err());
    assert_eq!(offset(&next(&mut newer).await), 0);
}

#[quorate_tests::test]
async fn pattern_includes_topics_that_are_created_later() {
    let site = Site::new();
    let (_broker, client) = start(&site, 1).await;
    let mut group = client.group("all").topics(["or*", "audit"]).await.unwrap();
    publish(&client, 0, 0..1).await;
    let mut topics = BTreeSet::new();
    topics.insert(next(&mut group).await.topic.to_string());
    for topic in ["orders.eu", "other"] {
        client.admin().create_topic(topic).await.unwrap();
        client.publish(topic, "first").await.unwrap();
    }
    while topics.len() < 2 {
        let record = next(&mut group).await;
        topics.insert(record.topic.to_string());
        record.ack();
    }
    assert!(topics.contains("orders.eu"), "{topics:?}");
}

#[quorate_tests::test]
async fn group_from_latest_gets_what_came_before_its_first_read() {
    let site = Site::new();
    let (_broker, client) = start(&site, 1).await;
    let creating = client.group("billing").topics(["other.*"]);
    let _first = creating.from(Start::Latest).await.unwrap();
    publish(&client, 0, 0..3).await;
    assert_eq!(offset(&next(&mut join(&client).await).await), 0);
}

/// The broker does not allow a new stream for each closed one at once.
#[quorate_tests::test]
async fn client_has_many_members_after_it_has_closed_a_stream() {
    let site = Site::new();
    let (_broker, client) = start(&site, 1).await;
    let joining = client.group("billing").topics(["other.*"]);
    joining.clone().await.unwrap().close().await;
    let mut members = Vec::new();
    for _ in 0..70 {
        members.push(joining.clone().await.unwrap());
    }
    let described = client.admin().group("billing").await.unwrap();
    assert_eq!(described.members.len(), members.len());
}

#[quorate_tests::test]
async fn member_gets_a_gap_for_records_that_were_removed() {
    for order in ["partition", "none", "key"] {
        let site = Site::new();
        let (broker, client) = start(&site, 1).await;
        let joining = client.group("billing").topics(["orders"]);
        let joining = joining.set("group.order", order);
        publish(&client, 0, 0..1).await;
        let mut group = joining.clone().await.unwrap();
        next(&mut group).await.ack_wait().await.unwrap();
        group.close().await;
        publish(&client, 0, 1..5).await;
        let deleting = client.admin().delete_records("orders", Start::Offset(4));
        deleting.await.unwrap();

        let mut group = joining.await.unwrap();
        let error = group.next().await.unwrap().unwrap_err();
        let gap = error.gap().map(|gap| (gap.from.get(), gap.to.get()));
        assert_eq!(gap, Some((1, 4)), "{order}: {error}");
        let record = next(&mut group).await;
        assert_eq!(offset(&record), 4, "{order}");
        record.ack_wait().await.unwrap();
        let metrics = broker.monitor().metrics();
        let missed = "group_missed_records_total{group=\"billing\",topic=\"orders\"} 3\n";
        assert!(metrics.contains(missed), "{order}: {metrics}");
    }
}

/// The next record of either member, and the number of that member.
async fn next_of_two(members: &mut [Group; 2]) -> (usize, GroupRecord) {
    let [first, second] = members;
    tokio::select! {
        record = next(first) => (0, record),
        record = next(second) => (1, record),
    }
}

#[quorate_tests::test]
async fn member_without_a_partition_takes_over() {
    let site = Site::new();
    let (_broker, client) = start(&site, 1).await;
    let mut members = [join(&client).await, join(&client).await];
    publish(&client, 0, 0..1).await;
    let (owner, record) = next_of_two(&mut members).await;
    assert!(members[1 - owner].assignment().is_empty());
    record.ack_wait().await.unwrap();
    members.swap(0, owner);
    let [owner, mut standby] = members;
    owner.close().await;
    publish(&client, 0, 1..2).await;
    assert_eq!(offset(&next(&mut standby).await), 1);
}

#[quorate_tests::test]
async fn named_member_keeps_its_partition_until_it_leaves() {
    let site = Site::new();
    let (_broker, client) = start(&site, 2).await;
    let named = client.group("billing").topics(["orders"]).member("till-7");
    let named = named.session_timeout(Duration::from_secs(3_600));
    let before = named.clone().await.unwrap();
    let mut other = join(&client).await;
    eventually("a partition for each member", async || {
        (before.assignment().len() == 1 && other.assignment().len() == 1).then_some(())
    })
    .await;
    let (_, partition) = before.assignment().into_keys().next().unwrap();
    before.close().await;

    publish(&client, partition.get(), 0..1).await;
    publish(&client, 1 - partition.get(), 0..1).await;
    next(&mut other).await.ack_wait().await.unwrap();
    assert_eq!(other.assignment().len(), 1);
    let mut after = named.await.unwrap();
    let record = next(&mut after).await;
    assert_eq!((record.partition, offset(&record)), (partition, 0));
    record.ack_wait().await.unwrap();

    after.leave().await;
    publish(&client, partition.get(), 1..2).await;
    let record = next(&mut other).await;
    assert_eq!((record.partition, offset(&record)), (partition, 1));
}

#[quorate_tests::test]
async fn waiting_caller_does_not_wait_for_the_commit_interval() {
    let site = Site::new();
    let (_broker, client) = start(&site, 1).await;
    publish(&client, 0, 0..3).await;
    let joining = client.group("billing").topics(["orders"]);
    let joining = joining.commit_interval(Duration::from_secs(3_600));
    let mut group = joining.await.unwrap();
    next(&mut group).await.ack();
    // Meanwhile the member plans to send the acknowledgement at the end of the interval.
    publish(&client, 0, 3..4).await;
    group.commit().await.unwrap();
    next(&mut group).await.ack();
    publish(&client, 0, 4..5).await;
    next(&mut group).await.ack_wait().await.unwrap();
}
