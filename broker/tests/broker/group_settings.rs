//! Settings of consumer groups that change, and the priority of topics, with the Rust client and a
//! complete broker.

use std::time::Duration;

use futures_util::future::try_join_all;
use quorate::{Client, ErrorCode, JoinGroup};
use quorate_broker::auth::{Principal, TrustDomain};
use quorate_broker::{Broker, InitMode};

use crate::job_topic::next;
use crate::monitor::value;
use crate::world::{Site, broker_with};

/// Each topic gets `jobs` records.
async fn start(site: &Site, topics: &[&str], jobs: usize) -> (Broker, Client) {
    let (broker, client) = broker_with(site, topics).await;
    for topic in topics {
        for _ in 0..jobs {
            client.publish(topic, "job").await.unwrap();
        }
    }
    (broker, client)
}

fn worker(client: &Client, topics: &[&str]) -> JoinGroup {
    let joining = client.group("workers").topics(topics.iter().copied());
    joining.set("group.order", "none")
}

#[quorate_tests::test]
async fn connected_member_uses_a_new_dead_letter_topic() {
    let site = Site::new();
    let (_broker, client) = start(&site, &["jobs", "failed"], 0).await;
    let mut group = worker(&client, &["jobs"]).await.unwrap();
    let change = client.admin().alter_group("workers");
    let change = change.set("dead_letter", "failed");
    let changed = change.set("retry_attempts_max", "1").await.unwrap();
    assert!(changed.changed);
    client.publish("jobs", "report").await.unwrap();
    next(&mut group).await.nack(None);
    let mut copies = client.group("audit").topics(["failed"]).await.unwrap();
    assert_eq!(next(&mut copies).await.text(), Some("report"));
}

#[quorate_tests::test]
async fn only_a_running_member_may_expect_the_old_settings() {
    let site = Site::new().with_fixed_address();
    let (broker, client) = start(&site, &["jobs"], 0).await;
    let joining = worker(&client, &["jobs"]).set("group.retry_attempts_max", "5");
    let mut group = joining.clone().await.unwrap();
    let change = client.admin().alter_group("workers");
    change.set("retry_attempts_max", "7").await.unwrap();
    let refused = joining.await.unwrap_err();
    assert_eq!(refused.code(), ErrorCode::ALREADY_EXISTS);
    assert!(
        refused.to_string().contains("quorate group set"),
        "{refused}"
    );

    broker.drain(Duration::from_secs(5)).await;
    let _broker = site.try_start(InitMode::Open).await.unwrap();
    client.publish("jobs", "report").await.unwrap();
    next(&mut group).await.ack_wait().await.unwrap();
    let described = client.admin().group("workers").await.unwrap();
    assert_eq!(described.settings["retry_attempts_max"], "7");
}

#[quorate_tests::test]
async fn earlier_topic_comes_first_and_a_later_one_is_not_starved() {
    let site = Site::new();
    let (_broker, client) = start(&site, &["bulk", "urgent"], 70).await;
    let joining = worker(&client, &["urgent", "bulk"]).set("group.priority", "true");
    let mut group = joining.in_flight_max(1).await.unwrap();
    let mut urgent = Vec::new();
    while urgent.len() < 48 {
        let job = next(&mut group).await;
        // The other partition may know the member first.
        if &*job.topic == "urgent" || !urgent.is_empty() {
            urgent.push(&*job.topic == "urgent");
        }
        job.ack_wait().await.unwrap();
    }
    let bulk = urgent.iter().filter(|urgent| !**urgent).count();
    assert!((1..=5).contains(&bulk), "{urgent:?}");
}

#[quorate_tests::test]
async fn place_differs_in_a_topic_that_was_created_again() {
    let site = Site::new();
    let (_broker, client) = start(&site, &["jobs"], 1).await;
    let mut group = worker(&client, &["jobs"]).await.unwrap();
    let job = next(&mut group).await;
    let first = job.place();
    job.ack_wait().await.unwrap();
    client.admin().delete_topic("jobs").await.unwrap();
    client.admin().create_topic("jobs").await.unwrap();
    client.publish("jobs", "job").await.unwrap();
    let second = next(&mut group).await.place();
    assert_eq!(
        (first.partition, first.offset),
        (second.partition, second.offset)
    );
    assert_ne!(first, second);
}

#[quorate_tests::test]
async fn members_that_start_together_share_their_groups_creation() {
    const MEMBERS: u32 = 500;
    let site = Site::new();
    let broker = site.start().await;
    let monitor = broker.monitor();
    let metadata = monitor.metadata().unwrap();
    let domain = TrustDomain::parse("shop").unwrap();
    let worker = Principal::parse("spiffe://shop/client/worker", &domain).unwrap();
    let flushes = || value(&monitor, "fsync_latency_seconds_count");
    let before = flushes();

    let joining = (0..MEMBERS).map(|_| metadata.consumer_group("workers", &[], &worker));
    let groups = try_join_all(joining).await.unwrap();

    assert!(groups.iter().all(|group| group.id == groups[0].id));
    let spent = flushes() - before;
    assert!((1.0..f64::from(MEMBERS / 10)).contains(&spent), "{spent}");
}
