//! Waiting is not failing, and an action on failed jobs loses no success.

use std::time::Duration;

use quorate::admin::{Job, JobQuery, JobState, RecordAddress};
use quorate::{Client, Group, Message};
use quorate_tests::eventually;

use crate::job_topic::{member, next, position, start};
use crate::world::{Site, connect};

const ORDERS: [&str; 3] = ["partition", "none", "key"];
/// It equals the first backoff of [`member_with_backoff`].
const DELAY: Duration = Duration::from_millis(50);
/// After so many failures, that backoff would be a minute.
const WAITS: u32 = 12;

async fn member_with_backoff(client: &Client, order: &str) -> Group {
    let joining = member(client, order).set("group.retry_backoff_ms", "50");
    joining.await.unwrap()
}

/// Waits until the first job of a group is in a state.
async fn first_job(client: &Client, group: &str, wanted: impl Fn(&Job) -> bool) -> Job {
    eventually("the state of the job", async || {
        let page = client.admin().jobs(group, &JobQuery::default()).await;
        let first = page.ok()?.complete().ok()?.jobs.into_iter().next();
        first.filter(&wanted)
    })
    .await
}

#[quorate_tests::test]
async fn delays_count_as_attempts_but_not_as_failures() {
    let site = Site::new();
    let (_broker, client) = start(&site, 1).await;

    for order in ORDERS {
        let mut group = member_with_backoff(&client, order).await;
        for attempt in 1..=WAITS {
            let job = next(&mut group).await;
            assert_eq!(job.attempt(), attempt, "{order}");

            if order == "none" && attempt % 2 == 0 {
                let receipt = job.into_receipt().unwrap();
                let waiting = client.settle(order).nack(receipt, "later", Some(DELAY));
                waiting.await.unwrap();
            } else {
                job.nack(Some(DELAY));
            }
        }

        next(&mut group).await.nack(None);
        let retried = tokio::time::timeout(Duration::from_secs(30), next(&mut group));
        let _running = retried
            .await
            .expect("the first failure has the first backoff");

        let job = first_job(&client, order, |job| job.attempts == Some(WAITS + 2)).await;
        assert_eq!(job.failures, Some(1), "{order}");
    }
}

#[quorate_tests::test]
async fn due_retry_waits_for_its_turn_once_retries_have_had_half_of_the_time() {
    let site = Site::new();
    let (_broker, client) = start(&site, 1).await;
    let fail_after = async |work: Duration| {
        let mut group = member(&client, "none").await.unwrap();
        let job = next(&mut group).await;
        tokio::time::sleep(work).await;
        job.nack(Some(Duration::ZERO));
        group.close().await;

        let is_due = |job: &Job| job.state == JobState::Retrying && job.due.is_none();
        first_job(&client, "none", is_due).await
    };

    assert!(!fail_after(Duration::ZERO).await.waits_for_turn);

    let mut work = DELAY;
    eventually("the budget is spent", async || {
        work *= 3;
        let job = fail_after(work).await;
        job.waits_for_turn.then_some(())
    })
    .await;
}

#[quorate_tests::test]
async fn backoff_of_a_crash_does_not_begin_again_with_each_owner() {
    const BACKOFF: Duration = Duration::from_secs(3);
    let site = Site::new();
    let (broker, client) = start(&site, 1).await;
    let named = |client: &Client, topics: &[&str]| {
        let joining = client
            .group("nightly")
            .topics(topics.to_vec())
            .member("one");
        joining.set("group.retry_backoff_ms", &BACKOFF.as_millis().to_string())
    };
    let killed = connect(&site, broker.client_address()).await;
    let mut group = named(&killed, &["jobs"]).await.unwrap();
    std::mem::forget(next(&mut group).await);
    killed.close(Duration::ZERO).await.unwrap();
    client.admin().create_topic("busy").await.unwrap();
    let producer = client.producer("busy").await.unwrap();

    let attempt = eventually(
        "a run shorter than the backoff gets the record",
        async || {
            let mut group = named(&client, &["jobs", "busy"]).await.unwrap();
            let run = async {
                loop {
                    // The other partition always has a record that is ready.
                    for _ in 0..2 {
                        let sent = producer.send(Message::new("x")).await.unwrap();
                        sent.await.unwrap();
                    }
                    match next(&mut group).await {
                        job if &*job.topic == "jobs" => break job.attempt(),
                        other => other.ack(),
                    }
                }
            };
            let attempt = tokio::time::timeout(BACKOFF / 2, run).await;
            group.leave().await;
            attempt.ok()
        },
    );

    assert_eq!(attempt.await, 2);
}

#[quorate_tests::test]
async fn job_that_an_operator_retries_goes_before_its_backlog() {
    let site = Site::new();
    let (_broker, client) = start(&site, 50).await;
    let last: RecordAddress = "jobs/0@49".parse().unwrap();

    for order in ["none", "key"] {
        let joining = member(&client, order).in_flight_max(1);
        let mut group = joining.await.unwrap();
        let running = next(&mut group).await;

        client.admin().retry_job(order, &last).await.unwrap();
        running.ack();

        assert_eq!(next(&mut group).await.offset, last.offset, "{order}");
    }
}

#[quorate_tests::test]
async fn retry_that_succeeds_while_it_is_parked_stays_done() {
    let site = Site::new();
    let (_broker, client) = start(&site, 2).await;
    let first: RecordAddress = "jobs/0@0".parse().unwrap();

    for order in ORDERS {
        let mut group = member(&client, order).await.unwrap();
        next(&mut group).await.nack(None);
        let retry = loop {
            match next(&mut group).await {
                retry if retry.offset == first.offset => break retry,
                other => other.ack(),
            }
        };
        first_job(&client, order, |job| job.attempts == Some(2)).await;

        let parking = client.admin();
        let parked = parking.park_jobs(order, std::slice::from_ref(&first)).await;
        assert!(retry.is_owned(), "{order}");
        retry.ack_wait().await.unwrap();

        assert_eq!(parked.unwrap(), u64::from(order == "partition"));
        assert_eq!(position(&client, order).await.aside, 0, "{order}");
    }
}
