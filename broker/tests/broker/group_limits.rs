//! Consumer groups just beyond their limits, and on partitions that change under them.

use std::time::Duration;

use quorate::{ErrorCode, Message, Offset, Start};
use quorate_tests::eventually;

use crate::job_topic::{member, next, position, publish, start};
use crate::world::Site;

#[quorate_tests::test]
async fn redrive_of_scattered_records_repeats_no_other() {
    // More ranges than one Assign frame holds.
    const PARKED: u64 = 16_500;
    let site = Site::new();
    let (_broker, client) = start(&site, 2 * PARKED).await;
    let mut group = member(&client, "partition").await.unwrap();
    for _ in 0..PARKED {
        next(&mut group).await.reject("no");
        next(&mut group).await.ack();
    }
    group.commit().await.unwrap();
    group.close().await;
    assert_eq!(
        client
            .admin()
            .redrive_group("partition", None)
            .await
            .unwrap(),
        PARKED
    );
    let mut group = member(&client, "partition").await.unwrap();
    for number in 0..PARKED {
        let job = next(&mut group).await;
        assert_eq!(job.offset.get(), number * 2);
        job.ack();
    }
}

#[quorate_tests::test]
async fn removed_records_of_a_new_partition_are_a_gap() {
    let site = Site::new();
    let (_broker, client) = start(&site, 1).await;
    let (admin, orders) = (client.admin(), ["partition", "none"]);
    for order in orders {
        let mut group = member(&client, order).await.unwrap();
        next(&mut group).await.ack_wait().await.unwrap();
        group.close().await;
    }
    admin.alter_topic("jobs").partitions(2).await.unwrap();
    publish(&client, (0..3).map(|_| Message::new("x").partition(1))).await;
    admin.delete_records("jobs", Start::Latest).await.unwrap();
    for order in orders {
        let mut group = member(&client, order).await.unwrap();
        let error = group.next().await.unwrap().unwrap_err();
        let gap = error.gap().unwrap();
        assert_eq!(
            (gap.partition.get(), gap.from.get(), gap.to.get()),
            (1, 0, 3),
            "{order}"
        );
    }
}

#[quorate_tests::test]
async fn member_that_closes_at_once_does_not_stall_the_next() {
    let site = Site::new();
    let (_broker, client) = start(&site, 5).await;
    let join = || member(&client, "partition").session_timeout(Duration::from_secs(3_600));
    for _ in 0..5 {
        join().await.unwrap().close().await;
        let mut group = join().await.unwrap();
        next(&mut group).await.ack();
        group.close().await;
    }
}

#[quorate_tests::test]
async fn lease_is_at_most_a_week_and_parks_at_its_end() {
    let site = Site::new();
    let (_broker, client) = start(&site, 1).await;
    let mut group = member(&client, "none")
        .set("group.retry_attempts_max", "1")
        .await
        .unwrap();
    let receipt = next(&mut group).await.into_receipt().unwrap();
    let hold = |ms| {
        client
            .settle("none")
            .hold(receipt, Duration::from_millis(ms))
    };
    let refused = hold(7 * 86_400_000 + 1).await.unwrap_err();
    assert_eq!(refused.code(), ErrorCode::INVALID_ARGUMENT);
    assert_eq!(hold(7 * 86_400_000).await.unwrap().settled, 1);
    group.close().await;
    assert_eq!(hold(1).await.unwrap().settled, 1);
    eventually("a record that is parked", async || {
        (position(&client, "none").await.aside > 0).then_some(())
    })
    .await;
    assert_eq!(
        client.settle("none").ack(receipt).await.unwrap().lost,
        [receipt]
    );
}

#[quorate_tests::test]
async fn member_knows_which_of_its_topics_are_missing() {
    let site = Site::new();
    let (_broker, client) = start(&site, 0).await;
    let group = member(&client, "none")
        .topics(["job", "later.*"])
        .await
        .unwrap();
    let missing = group.missing_topics().await;
    assert!(
        matches!(&missing[..], [error] if error.to_string().contains("jobs")),
        "{missing:?}"
    );
}

#[quorate_tests::test]
async fn options_beyond_their_limits_are_refused() {
    let site = Site::new();
    let (_broker, client) = start(&site, 0).await;
    for (name, limit, beyond) in [
        ("group.session_timeout_ms", "2000", "1999"),
        ("group.session_timeout_ms", "3600000", "3600001"),
        ("group.in_flight_max", "16384", "16385"),
        ("group.handle_timeout_ms", "604800000", "604800001"),
    ] {
        member(&client, "none").set(name, limit).await.unwrap();
        let refused = member(&client, "none").set(name, beyond).await.unwrap_err();
        assert!(refused.to_string().contains(name), "{refused}");
    }
    let topics = |more: usize| (0..more).map(|number| format!("other-{number}.*"));
    member(&client, "none").topics(topics(63)).await.unwrap();
    let refused = member(&client, "none")
        .topics(topics(64))
        .await
        .unwrap_err();
    assert!(refused.to_string().contains("1 to 64 topics"), "{refused}");
}

#[quorate_tests::test]
async fn parked_records_are_forgotten_when_they_are_deleted() {
    let site = Site::new();
    let (_broker, client) = start(&site, 10).await;
    let orders = ["partition", "none"];
    for order in orders {
        let mut group = member(&client, order).await.unwrap();
        for _ in 0..5 {
            next(&mut group).await.reject("no");
            next(&mut group).await.ack();
        }
        group.commit().await.unwrap();
        group.close().await;
    }
    let (admin, copies) = (client.admin(), client.copies());
    let stored = copies.partition("jobs", admin.topic("jobs").await.unwrap().summary.id, 0);
    let before = Start::Offset(5);
    admin.delete_records("jobs", before).await.unwrap();
    let kept = [6, 8].map(|at| (Offset::new(at), Offset::new(at + 1)));
    eventually("the deleted records are forgotten", async || {
        let positions = stored.state_with_positions().await.unwrap().positions;
        let mut of_groups = orders.iter().map(|order| &positions[*order]);
        of_groups
            .all(|one| one.parked() == kept && one.reasons().len() == 2)
            .then_some(())
    })
    .await;
    for order in orders {
        assert_eq!(admin.redrive_group(order, None).await.unwrap(), 2);
        let mut group = member(&client, order).await.unwrap();
        assert_eq!(next(&mut group).await.offset.get(), 6);
    }
}
