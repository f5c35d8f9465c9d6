//! A confirmed ack is on a majority, and its record does not come again.

use std::pin::pin;
use std::time::Duration;

use quorate::GroupRecord;
use quorate_tests::ClusterPlan;
use quorate_tests::workers::{JOBS, LONG_SESSION, join, publish_jobs, take};

#[quorate_tests::test]
async fn member_keeps_its_jobs_when_all_brokers_restart() {
    let mut brokers = ClusterPlan::of(3).start().await;
    let client = publish_jobs(&brokers).await;
    let mut group = join(&client, LONG_SESSION).await;
    let mut jobs = take(&mut group, JOBS).await;
    jobs.drain(..JOBS / 2).for_each(GroupRecord::ack);
    group.commit().await.unwrap();
    brokers.kill_all().await;
    brokers.restart_all().await;

    let other = brokers.client().await;
    let receipt = other.publish("orders", "later").await.unwrap();
    assert_eq!(Some(take(&mut group, 1).await[0].offset), receipt.offset);
    for job in jobs {
        job.ack_wait().await.unwrap();
    }
}

#[quorate_tests::test]
async fn ack_is_confirmed_only_when_a_majority_is_back() {
    let mut brokers = ClusterPlan::of(3).start().await;
    let client = publish_jobs(&brokers).await;
    let mut group = join(&client, LONG_SESSION).await;
    let job = take(&mut group, 1).await.remove(0);
    let leader = brokers.leader(&client, "orders", 0).await;
    for follower in brokers.ids().into_iter().filter(|id| *id != leader) {
        brokers.kill(follower).await;
    }
    let mut confirmed = pin!(job.ack_wait());
    // Long enough for a leader that does not wait for its followers.
    let early = tokio::time::timeout(Duration::from_millis(500), &mut confirmed).await;
    assert!(early.is_err(), "{early:?}");
    brokers.restart_all().await;
    confirmed.await.unwrap();
}
