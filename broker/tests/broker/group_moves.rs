//! The preview of a reset or a replay says what members get afterwards.

use std::collections::BTreeSet;
use std::time::{Duration, UNIX_EPOCH};

use quorate::admin::ResetGroup;
use quorate::{ErrorCode, Group, Message, Start};
use quorate_tests::eventually;

use crate::job_topic::{member, next, position, publish, start};
use crate::world::Site;

const HOUR: Duration = Duration::from_secs(3_600);

fn at(offset: u64) -> Start {
    format!("offset:{offset}").parse().unwrap()
}

/// Moves one position. Returns the repeated, skipped, parked and delayed records.
async fn as_previewed(request: ResetGroup) -> [u64; 4] {
    let preview = request.clone().dry_run().await.unwrap();
    assert_eq!(request.await.unwrap(), preview);
    assert_eq!(preview.len(), 1);
    let counts = preview[0].counts.unwrap();
    [
        counts.repeated,
        counts.skipped,
        counts.forgotten_parked,
        counts.forgotten_delayed,
    ]
}

async fn finish(group: &mut Group, offsets: &[u64]) {
    let mut left = BTreeSet::from_iter(offsets.iter().copied());
    while !left.is_empty() {
        let job = next(group).await;
        assert!(left.remove(&job.offset.get()), "{job} is not expected");
        job.ack_wait().await.unwrap();
    }
}

#[quorate_tests::test]
async fn replay_keeps_the_work_that_a_reset_gives_up() {
    for order in ["none", "key"] {
        let site = Site::new();
        let (_broker, client) = start(&site, 2).await;
        let admin = client.admin();
        let delayed = Message::new("x").deliver_at(UNIX_EPOCH + Duration::from_secs(1 << 33));
        publish(&client, [delayed].into_iter()).await;
        let mut group = member(&client, order).await.unwrap();
        next(&mut group).await.reject("bad");
        next(&mut group)
            .await
            .nack(Some(Duration::from_secs(3_600)));
        group.commit().await.unwrap();
        publish(&client, (0..3).map(|_| Message::new("x"))).await;
        finish(&mut group, &[3, 4, 5]).await;

        assert_eq!(
            as_previewed(admin.replay_group(order, at(4))).await,
            [2, 0, 0, 0]
        );
        finish(&mut group, &[4, 5]).await;
        let kept = position(&client, order).await;
        assert_eq!((kept.lag, kept.aside), (2, 1));

        assert_eq!(
            as_previewed(admin.reset_group(order, at(3))).await,
            [3, 1, 1, 1]
        );
        finish(&mut group, &[3, 4, 5]).await;
        let left = position(&client, order).await;
        assert_eq!((left.lag, left.aside), (0, 0));

        let history = eventually("two entries in the history", async || {
            let mut history = admin.history(order).await.unwrap();
            history.retain(|entry| entry.action.starts_with("group.re"));
            (history.len() == 2).then_some(history)
        });
        let history = history.await;
        let reset = history.iter().find(|entry| entry.action == "group.reset");
        assert_eq!(
            reset.unwrap().detail,
            "3 repeated, 1 skipped, 2 forgotten: jobs/0 from 1 to 3"
        );
    }
}

#[quorate_tests::test]
async fn owner_repeats_later_records_and_keeps_a_parked_one() {
    let site = Site::new();
    let (_broker, client) = start(&site, 4).await;
    let mut group = member(&client, "partition").await.unwrap();
    next(&mut group).await.reject("bad");
    finish(&mut group, &[1, 2, 3]).await;
    let replay = client.admin().replay_group("partition", at(2));
    assert_eq!(as_previewed(replay).await, [2, 0, 0, 0]);
    finish(&mut group, &[2, 3]).await;
    let kept = position(&client, "partition").await;
    assert_eq!((kept.lag, kept.aside), (0, 1));
}

#[quorate_tests::test]
async fn reset_of_one_partition_leaves_the_others() {
    let brokers = Site::of(1);
    let runs = brokers.start_cluster(1).await;
    let client = brokers.application(&runs).await;
    let admin = client.admin();
    admin.create_topic("jobs").partitions(2).await.unwrap();
    admin.create_group("crew").await.unwrap();
    publish(
        &client,
        (0..6).map(|number| Message::new("x").partition(number % 2)),
    )
    .await;
    let reset = |to| admin.reset_group("crew", to);
    reset(Start::Earliest).topic("jobs").await.unwrap();
    assert_eq!(
        as_previewed(reset(Start::Latest).topic("jobs").partition(1)).await,
        [0, 3, 0, 0]
    );
    for (request, code) in [
        (
            reset(Start::Latest).partition(0),
            ErrorCode::INVALID_ARGUMENT,
        ),
        (
            reset(Start::Latest).topic("jobs").partition(2),
            ErrorCode::UNKNOWN_PARTITION,
        ),
    ] {
        assert_eq!(request.await.unwrap_err().code(), code);
    }
    let partitions = admin.group("crew").await.unwrap().partitions;
    assert!(partitions.iter().map(|at| at.lag).eq([3, 0]));
}

#[quorate_tests::test]
async fn owner_keeps_a_backoff_behind_a_reopened_record() {
    let site = Site::new();
    let (_broker, client) = start(&site, 2).await;
    let (admin, name) = (client.admin(), "partition");
    let mut group = member(&client, name).await.unwrap();
    next(&mut group).await.reject("bad");
    next(&mut group).await.nack(Some(HOUR));
    group.commit().await.unwrap();
    let [parked, failed] = ["jobs/0@0", "jobs/0@1"].map(|record| record.parse().unwrap());
    admin.retry_job(name, &parked).await.unwrap();
    for is_replay in [false, true] {
        if is_replay {
            admin.replay_group(name, at(0)).await.unwrap();
        }
        finish(&mut group, &[0]).await;
        let early = tokio::time::timeout(Duration::from_millis(200), next(&mut group));
        assert!(early.await.is_err(), "the backoff has ended");
    }
    admin.retry_job(name, &failed).await.unwrap();
    let job = next(&mut group).await;
    assert_eq!((job.offset.get(), job.attempt()), (1, 2));
}

#[quorate_tests::test]
async fn count_with_an_expired_record_is_an_upper_bound() {
    let site = Site::new();
    let (_broker, client) = start(&site, 0).await;
    let expired = Message::new("x").expires_at(UNIX_EPOCH + Duration::from_secs(1_600_000_000));
    publish(&client, [expired, Message::new("x")].into_iter()).await;
    let mut group = member(&client, "none").await.unwrap();
    finish(&mut group, &[1]).await;
    for (from, expected) in [(0, (2, true)), (1, (1, false))] {
        let preview = client.admin().replay_group("none", at(from)).dry_run();
        let counts = preview.await.unwrap()[0].counts.unwrap();
        assert_eq!((counts.repeated, counts.upper_bounds), expected);
    }
}
