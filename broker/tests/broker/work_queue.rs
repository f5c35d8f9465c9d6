//! Work queues with the Rust client and a complete broker.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate::{Client, Group, GroupRecord, Message};
use quorate_broker::Broker;
use quorate_tests::eventually;

use crate::job_topic;
use crate::job_topic::next;
use crate::world::{Site, broker_with, connect};

async fn start(site: &Site, jobs: u64) -> (Broker, Client) {
    let (broker, client) = broker_with(site, &["jobs"]).await;
    publish(&client, 0..jobs).await;
    (broker, client)
}

async fn publish(client: &Client, numbers: std::ops::Range<u64>) {
    job_topic::publish(client, numbers.map(|n| Message::new(n.to_string()))).await;
}

async fn join(client: &Client) -> Group {
    let joining = client.group("workers").topics(["jobs"]);
    let joining = joining.set("group.order", "none");
    let joining = joining.session_timeout(Duration::from_secs(2));
    joining.await.unwrap()
}

#[quorate_tests::test]
async fn workers_share_the_records_of_one_partition() {
    let site = Site::new();
    let (_broker, client) = start(&site, 2_000).await;
    let (mut one, mut other) = (join(&client).await, join(&client).await);
    // Both have a record at the same time. How they share the rest depends on their speed.
    let first = [next(&mut one).await, next(&mut other).await];
    let mut seen: BTreeSet<_> = first.iter().map(|record| record.offset).collect();
    assert_eq!(seen.len(), 2);
    first.into_iter().for_each(GroupRecord::ack);
    while seen.len() < 2_000 {
        let record = tokio::select! {
            record = one.next() => record,
            record = other.next() => record,
        };
        let record = record.unwrap().unwrap();
        assert!(seen.insert(record.offset), "{record} is delivered twice");
        assert_eq!(record.attempt(), 1);
        record.ack();
    }
    one.close().await;
    other.close().await;
    let described = client.admin().group("workers").await.unwrap();
    assert_eq!(described.partitions[0].lag, 0);
}

#[quorate_tests::test]
async fn failed_job_does_not_hold_back_the_others() {
    let site = Site::new();
    let (_broker, client) = start(&site, 3).await;
    let mut group = join(&client).await;
    let failed = next(&mut group).await;
    let offset = failed.offset;
    failed.nack(Some(Duration::from_millis(200)));
    for _ in 0..2 {
        let record = next(&mut group).await;
        assert_ne!(record.offset, offset);
        record.ack_wait().await.unwrap();
    }
    let again = next(&mut group).await;
    assert_eq!((again.offset, again.attempt()), (offset, 2));
    again.reject("it cannot be done");
    group.close().await;
    let admin = client.admin();
    assert_eq!(admin.count_parked("workers", None).await.unwrap(), 1);
    let redriven = admin.redrive_group("workers", Some("jobs"));
    assert_eq!(redriven.await.unwrap(), 1);
    let mut group = join(&client).await;
    let redriven = next(&mut group).await;
    assert_eq!(redriven.offset, offset);
    redriven.ack_wait().await.unwrap();
}

#[quorate_tests::test]
async fn redrive_leaves_running_jobs_alone() {
    let site = Site::new();
    let (_broker, client) = start(&site, 3).await;
    let mut group = join(&client).await;
    let refused = next(&mut group).await;
    let refused_at = refused.offset;
    refused.reject("it cannot be done");
    let admin = client.admin();
    eventually("a job that is parked", async || {
        (admin.count_parked("workers", None).await.unwrap() > 0).then_some(())
    })
    .await;
    let running = next(&mut group).await;
    let redriven = admin.redrive_group("workers", None);
    assert_eq!(redriven.await.unwrap(), 1);
    let mut seen = BTreeSet::new();
    for _ in 0..2 {
        let record = next(&mut group).await;
        assert_eq!(record.attempt(), 1, "{record}");
        seen.insert(record.offset);
        record.ack_wait().await.unwrap();
    }
    assert!(seen.contains(&refused_at) && !seen.contains(&running.offset));
    running.ack_wait().await.unwrap();
}

#[quorate_tests::test]
async fn jobs_of_a_lost_worker_go_to_another() {
    let site = Site::new();
    let (broker, client) = start(&site, 2).await;
    let lost = connect(&site, broker.client_address()).await;
    let mut group = join(&lost).await;
    let record = next(&mut group).await;
    let offset = record.offset;
    // The connections are lost before the record is answered.
    lost.close(Duration::ZERO).await.unwrap();
    let mut group = join(&client).await;
    let mut seen = BTreeSet::new();
    for _ in 0..2 {
        let record = next(&mut group).await;
        let attempt = if record.offset == offset { 2 } else { 1 };
        assert_eq!(record.attempt(), attempt, "{record}");
        seen.insert(record.offset);
        record.ack();
    }
    assert_eq!(seen.len(), 2);
    drop(record);
}

#[quorate_tests::test]
async fn job_of_a_hung_handler_goes_to_another_worker() {
    let site = Site::new();
    let (_broker, client) = start(&site, 2).await;
    let timeout = Duration::from_millis(400);
    let joining = client.group("workers").topics(["jobs"]);
    let joining = joining.set("group.order", "none").handle_timeout(timeout);
    let mut hung = joining.await.unwrap();
    let (lost, kept) = (next(&mut hung).await, next(&mut hung).await);
    let mut other = join(&client).await;
    // This handler asks for more time while the other one hangs.
    let again = loop {
        tokio::select! {
            again = other.next() => break again.unwrap().unwrap(),
            () = tokio::time::sleep(timeout / 4) => assert!(kept.extend()),
        }
    };
    assert_eq!((again.offset, again.attempt()), (lost.offset, 2));
    assert!(!lost.extend());
    again.ack_wait().await.unwrap();
    lost.ack_wait().await.unwrap_err();
    kept.ack_wait().await.unwrap();
    let described = client.admin().group("workers").await.unwrap();
    assert_eq!(described.partitions[0].lag, 0);
}

#[quorate_tests::test]
async fn slow_worker_leaves_jobs_to_others() {
    let site = Site::new();
    let (_broker, client) = start(&site, 10).await;
    let mut slow = join(&client).await;
    let begun = next(&mut slow).await;
    let mut other = join(&client).await;
    let mut seen = BTreeSet::from([begun.offset]);
    for _ in 1..10 {
        let record = next(&mut other).await;
        assert!(seen.insert(record.offset), "{record} is delivered twice");
        record.ack();
    }
    begun.ack();
}

#[quorate_tests::test]
async fn message_published_later_wakes_an_idle_worker() {
    let site = Site::new();
    let (_broker, client) = start(&site, 0).await;
    let mut group = join(&client).await;
    for number in 0..3 {
        let publishing = async {
            client
                .publish("jobs", Message::new(number.to_string()))
                .await
                .unwrap();
        };
        let (record, ()) = tokio::join!(next(&mut group), publishing);
        assert_eq!(record.text(), Some(&*number.to_string()));
        record.ack();
    }
}

#[quorate_tests::test]
async fn delayed_job_comes_after_its_time_as_a_first_attempt() {
    let site = Site::new();
    let (_broker, client) = start(&site, 0).await;
    let time = site.now() + Duration::from_millis(400);
    let tomorrow = Message::new("tomorrow").deliver_at(time + Duration::from_hours(24));
    let later = Message::new("later").deliver_at(time);
    for message in [tomorrow, later, Message::new("now")] {
        client.publish("jobs", message).await.unwrap();
    }

    // On a busy machine, `later` is due before the member joins.
    let mut group = join(&client).await;
    let mut expected = BTreeSet::from(["now", "later"]);
    while !expected.is_empty() {
        let job = next(&mut group).await;
        let text = job.text().unwrap();
        assert!(expected.remove(text), "{text}");
        assert!(text == "now" || site.now() >= time);
        assert_eq!(job.attempt(), 1);
        job.ack_wait().await.unwrap();
    }
}

#[quorate_tests::test]
async fn repeated_job_publishes_its_message_once() {
    let site = Site::new();
    let (_broker, client) = start(&site, 2).await;
    client.admin().create_topic("results").await.unwrap();
    let mut group = join(&client).await;
    let mut duplicates = Vec::new();
    for again in [true, false, false] {
        let job = next(&mut group).await;
        let result = Message::new("done").derived(&job, 0);
        let receipt = client.publish("results", result).await.unwrap();
        duplicates.push(receipt.duplicate);
        if again {
            job.nack(Some(Duration::ZERO));
        } else {
            job.ack();
        }
    }
    duplicates.sort_unstable();
    assert_eq!(duplicates, [false, false, true]);
}

#[quorate_tests::test]
async fn outage_of_a_worker_leaves_the_backlog_its_attempts() {
    let site = Site::new();
    let (_broker, client) = start(&site, 400).await;
    let mut group = join(&client).await;
    for _ in 0..18 {
        next(&mut group).await.nack(None);
    }
    // The worker is able to work again, and does so at once.
    let mut attempts = 0;
    for _ in 0..400 {
        let job = next(&mut group).await;
        attempts += job.attempt();
        job.ack();
    }
    assert_eq!(attempts, 400 + 18);
}

#[quorate_tests::test]
async fn job_that_kills_its_members_is_parked_alone() {
    let site = Site::new();
    let (broker, client) = start(&site, 4).await;
    let deadly = 1;
    let mut handled = BTreeSet::new();
    while handled.len() < 3 {
        let killed = connect(&site, broker.client_address()).await;
        let joining = killed.group("workers").topics(["jobs"]);
        let joining = joining.set("group.retry_attempts_max", "3");
        let joining = joining.session_timeout(Duration::from_secs(2));
        let mut group = joining.set("group.order", "none").await.unwrap();
        loop {
            let job = next(&mut group).await;
            if job.offset.get() == deadly {
                killed.close(Duration::ZERO).await.unwrap();
                break;
            }
            handled.insert(job.offset);
            job.ack_wait().await.unwrap();
            if handled.len() == 3 {
                break;
            }
        }
    }
    let admin = client.admin();
    let parked = async || admin.count_parked("workers", None).await.unwrap();
    while parked().await == 0 {
        let killed = connect(&site, broker.client_address()).await;
        let mut group = join(&killed).await;
        tokio::select! {
            job = group.next() => assert_eq!(job.unwrap().unwrap().offset.get(), deadly),
            () = eventually("a parked job", async || (parked().await > 0).then_some(())) => break,
        }
        killed.close(Duration::ZERO).await.unwrap();
    }
    assert_eq!(parked().await, 1);
}

#[quorate_tests::test]
async fn job_put_off_for_a_year_waits_alone() {
    let site = Site::new();
    let (_broker, client) = start(&site, 2).await;
    let mut group = join(&client).await;
    let put_off = next(&mut group).await;
    let offset = put_off.offset;
    put_off.nack(Some(Duration::from_secs(365 * 24 * 60 * 60)));
    let other = next(&mut group).await;
    assert_ne!(other.offset, offset);
    other.ack_wait().await.unwrap();
    group.close().await;
    let described = client.admin().group("workers").await.unwrap();
    assert_eq!(
        (described.partitions[0].lag, described.partitions[0].aside),
        (1, 0)
    );
}

#[quorate_tests::test]
async fn group_begins_anew_with_a_topic_that_was_created_again() {
    let site = Site::new();
    let (_broker, client) = start(&site, 3).await;
    let mut group = join(&client).await;
    for _ in 0..3 {
        next(&mut group).await.ack_wait().await.unwrap();
    }
    client.admin().delete_topic("jobs").await.unwrap();
    client.admin().create_topic("jobs").await.unwrap();
    publish(&client, 10..12).await;
    let mut seen = BTreeSet::new();
    for _ in 0..2 {
        let job = next(&mut group).await;
        seen.insert(job.text().unwrap().to_owned());
        job.ack_wait().await.unwrap();
    }
    assert_eq!(seen, BTreeSet::from(["10".to_owned(), "11".to_owned()]));
}

#[quorate_tests::test]
async fn deleted_jobs_do_not_stop_a_queue() {
    let site = Site::new();
    let (_broker, client) = start(&site, 10).await;
    let mut group = join(&client).await;
    let running = next(&mut group).await;
    let deleting = client
        .admin()
        .delete_records("jobs", quorate::Start::Latest);
    deleting.await.unwrap();
    publish(&client, 10..11).await;
    running.ack_wait().await.unwrap();
    loop {
        // The jobs that the member had not got yet are a gap.
        let job = match group.next().await.unwrap() {
            Err(error) if error.gap().is_some() => continue,
            job => job.unwrap(),
        };
        let is_last = job.text() == Some("10");
        job.ack_wait().await.unwrap();
        if is_last {
            break;
        }
    }
    group.close().await;
    let described = client.admin().group("workers").await.unwrap();
    assert_eq!(described.partitions[0].lag, 0);
}

/// 30 keys with 20 records each. Those of a key are adjacent, and the keys spread over three
/// partitions.
async fn start_with_keys(site: &Site) -> (Broker, Client) {
    let broker = site.start().await;
    let client = connect(site, broker.client_address()).await;
    let admin = client.admin();
    admin.create_topic("jobs").partitions(3).await.unwrap();
    let producer = client.producer("jobs").await.unwrap();
    for number in 0..600 {
        let job = Message::new(number.to_string()).key((number / 20).to_string());
        drop(producer.send(job).await.unwrap());
    }
    producer.flush().await.unwrap();
    (broker, client)
}

#[quorate_tests::test]
async fn each_batch_is_full_while_enough_jobs_wait() {
    let site = Site::new();
    let (_broker, client) = start_with_keys(&site).await;
    for order in ["none", "key"] {
        let joining = client.group(order).topics(["jobs"]);
        let mut group = joining.set("group.order", order).await.unwrap();
        for _ in 0..5 {
            let batch = group.next_batch(25).await.unwrap();
            let keys: BTreeSet<_> = batch.iter().map(|job| job.key.clone()).collect();
            assert_eq!(batch.len(), 25, "{order}");
            assert!(order == "none" || keys.len() == 25);
            batch.into_iter().for_each(GroupRecord::ack);
            group.commit().await.unwrap();
        }
        let rest = group.next_batch(1_000).await.unwrap();
        assert_eq!(rest.len(), if order == "none" { 475 } else { 30 });
    }
}

#[quorate_tests::test]
async fn batch_workers_leave_the_other_jobs_to_each_other() {
    let site = Site::new();
    let (_broker, client) = start(&site, 130).await;
    let (mut one, mut other) = (join(&client).await, join(&client).await);
    let (first, second) = tokio::join!(one.next_batch(40), other.next_batch(40));
    let (first, second) = (first.unwrap(), second.unwrap());
    assert_eq!((first.len(), second.len()), (40, 40));
    // Neither the request nor the answers for a batch make a member prefetch the rest.
    first.into_iter().for_each(GroupRecord::ack);
    one.commit().await.unwrap();
    assert_eq!(other.next_batch(100).await.unwrap().len(), 50);
}

#[quorate_tests::test]
async fn batch_is_limited_by_the_records_in_flight() {
    let site = Site::new();
    let (_broker, client) = start(&site, 20).await;
    let joining = client.group("workers").topics(["jobs"]).in_flight_max(8);
    let mut group = joining.set("group.order", "none").await.unwrap();
    let first = group.next_batch(5).await.unwrap();
    let second = group.next_batch(5).await.unwrap();
    assert_eq!((first.len(), second.len()), (5, 3));
}
