//! A work queue on the topic `orders`.

use std::time::Duration;

use quorate::{Client, Group, GroupRecord};

use crate::brokers::Brokers;
use crate::topic;
use crate::waiting::PATIENCE;

/// The number of jobs that [`publish_jobs`] publishes.
pub const JOBS: usize = 20;
/// A session that outlasts every restart of a test.
pub const LONG_SESSION: Duration = PATIENCE;

/// Creates the topic with one partition, and publishes the jobs. Returns its client.
pub async fn publish_jobs(brokers: &Brokers) -> Client {
    let client = brokers.client().await;
    topic::create(&client, 1).await;
    brokers.wait_in_sync(&client, "orders").await;
    topic::publish(&client, 0, 0..JOBS, 0).await;
    client
}

/// Joins the work queue `workers`.
pub async fn join(client: &Client, session: Duration) -> Group {
    let joining = client
        .group("workers")
        .topics(["orders"])
        .set("group.order", "none")
        .session_timeout(session);
    joining.await.unwrap()
}

/// The next jobs of a member.
pub async fn take(group: &mut Group, count: usize) -> Vec<GroupRecord> {
    let mut jobs = Vec::new();
    for _ in 0..count {
        jobs.push(group.next().await.unwrap().unwrap());
    }
    jobs
}
