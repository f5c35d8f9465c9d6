//! Handlers that fail, crash or answer late: no record is lost, and none holds back another.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate::{Client, Commit, GroupRecord, Message};
use quorate_tests::eventually;

use crate::job_topic::{member, next, position, publish, start};
use crate::world::{Site, connect};

const ORDERS: [&str; 3] = ["partition", "none", "key"];

/// Members take up to `parallel` records at a time, and crash when one of them is `deadly`, until
/// the group is done with `jobs` records. Returns the attempts at which they crashed.
async fn crash_until_parked(
    client: &Client,
    order: &str,
    deadly: u64,
    jobs: u64,
    parallel: usize,
) -> Vec<u32> {
    let (mut attempts, mut done) = (Vec::new(), BTreeSet::new());
    loop {
        let mut group = member(client, order)
            .set("group.retry_attempts_max", "2")
            .await
            .unwrap();
        let mut running: Vec<GroupRecord> = Vec::new();
        while running.iter().all(|job| job.offset.get() != deadly) {
            let has_place = running.len() < parallel;
            let is_over = eventually("a lag of 0", async || {
                (position(client, order).await.lag == 0).then_some(())
            });
            tokio::select! {
                biased;
                job = group.next(), if has_place => running.push(job.unwrap().unwrap()),
                () = tokio::task::yield_now(), if !running.is_empty() => {
                    let job = running.remove(0);
                    assert_eq!(job.attempt(), 1, "{job} has not crashed a member");
                    done.insert(job.offset);
                    job.ack();
                }
                () = is_over, if running.is_empty() && done.len() as u64 == jobs - 1 => done.clear(),
            }
            if done.is_empty() && running.is_empty() {
                return attempts;
            }
        }
        attempts.extend(running.last().map(GroupRecord::attempt));
        assert!(attempts.len() < 8, "{order}: {attempts:?}");
        group.abort();
    }
}

#[quorate_tests::test]
async fn repeated_abort_counts_an_attempt_in_every_order() {
    let site = Site::new();
    let (_broker, client) = start(&site, 6).await;
    for order in ORDERS {
        assert_eq!(
            crash_until_parked(&client, order, 3, 6, 1).await,
            [1, 1, 2],
            "{order}"
        );
        assert_eq!(position(&client, order).await.aside, 1, "{order}");
    }
}

#[quorate_tests::test]
async fn crash_among_many_records_parks_only_its_cause() {
    let site = Site::new();
    let (_broker, client) = start(&site, 400).await;
    for order in ORDERS {
        let attempts = crash_until_parked(&client, order, 300, 400, 8).await;
        assert!(attempts.ends_with(&[1, 2]), "{order}: {attempts:?}");
        let parked = client.admin().list_parked(order, None).await.unwrap();
        assert_eq!(
            (parked.total, parked.records[0].offset.get()),
            (1, 300),
            "{order}"
        );
    }
}

#[quorate_tests::test]
async fn named_member_that_restarts_has_crashed() {
    let site = Site::new();
    let (broker, client) = start(&site, 1).await;
    for order in ORDERS {
        for attempt in 1..=3 {
            let killed = connect(&site, broker.client_address()).await;
            let mut group = member(&killed, order).member("one").await.unwrap();
            let job = next(&mut group).await;
            assert_eq!(job.attempt(), attempt, "{order}");
            std::mem::forget(job);
            killed.close(Duration::ZERO).await.unwrap();
        }
    }
    drop(client);
}

#[quorate_tests::test]
async fn good_jobs_pass_many_bad_ones() {
    let site = Site::new();
    let (_broker, client) = start(&site, 305).await;
    for order in ["none", "key"] {
        let mut group = member(&client, order)
            .set("group.retry_attempts_max", "0")
            .await
            .unwrap();
        let (mut good, mut failures) = (0, 0);
        while good < 5 {
            let job = next(&mut group).await;
            match job.offset.get() {
                300.. => (good += 1, job.ack()),
                _ => (failures += 1, job.nack(None)),
            };
            assert!(failures < 600, "{order}");
        }
    }
}

#[quorate_tests::test]
async fn commit_waits_for_every_rejection() {
    let site = Site::new();
    let (_broker, client) = start(&site, 5_000).await;
    for order in ORDERS {
        let mut group = member(&client, order).await.unwrap();
        for _ in 0..5_000 {
            next(&mut group).await.reject("wrong format");
        }
        group.commit().await.unwrap();
        assert_eq!(position(&client, order).await.aside, 5_000, "{order}");
    }
}

#[quorate_tests::test]
async fn manual_commit_stores_nothing_by_itself() {
    let site = Site::new();
    let (_broker, client) = start(&site, 4).await;
    for commits in [false, true] {
        let mut group = member(&client, "partition")
            .commit(Commit::Manual)
            .await
            .unwrap();
        for offset in 0..3 {
            let job = next(&mut group).await;
            assert_eq!(job.offset.get(), offset);
            job.ack();
        }
        if commits {
            group.commit().await.unwrap();
        } else {
            next(&mut group)
                .await
                .reject("its request carries no acknowledgement");
        }
        group.close().await;
        let at = position(&client, "partition").await;
        assert_eq!((at.lag, at.aside), (if commits { 0 } else { 3 }, 1));
    }
}

#[quorate_tests::test]
async fn late_answer_does_not_count_for_the_next_attempt() {
    let site = Site::new();
    let (_broker, client) = start(&site, 1).await;
    let joining = member(&client, "none").set("group.retry_attempts_max", "0");
    let mut group = joining
        .handle_timeout(Duration::from_secs(1))
        .await
        .unwrap();
    let (first, second) = (next(&mut group).await, next(&mut group).await);
    let third = next(&mut group).await;
    assert!(!first.is_owned() && !first.extend());
    first.reject("too late");
    assert!(!second.try_ack());
    third.ack_wait().await.unwrap();
    let at = position(&client, "none").await;
    assert_eq!((at.lag, at.aside), (0, 0));
}

#[quorate_tests::test]
async fn wait_that_was_given_up_keeps_no_job() {
    let site = Site::new();
    let (_broker, client) = start(&site, 1).await;
    let mut idle = member(&client, "none").await.unwrap();
    next(&mut idle).await.ack_wait().await.unwrap();
    assert!(futures_util::FutureExt::now_or_never(idle.next()).is_none());
    publish(&client, [Message::new("x")].into_iter()).await;
    eventually("a waiting job", async || (idle.lag() > 0).then_some(())).await;
    let mut other = member(&client, "none").await.unwrap();
    let job = next(&mut other).await;
    assert_eq!((job.offset.get(), job.attempt()), (1, 1));
}

#[quorate_tests::test]
async fn delayed_jobs_do_not_travel_to_members() {
    let site = Site::new();
    let (_broker, client) = start(&site, 0).await;
    let tomorrow = site.now() + Duration::from_secs(86_400);
    let later = (0..20_000).map(|number| {
        Message::new("later")
            .key(format!("{number}"))
            .deliver_at(tomorrow)
    });
    publish(&client, later.chain([Message::new("now")])).await;
    for order in ["none", "key"] {
        let mut group = member(&client, order).in_flight_max(1).await.unwrap();
        assert_eq!(next(&mut group).await.text(), Some("now"));
    }
    assert!(client.stats().records_received < 100);
}

#[quorate_tests::test]
async fn dead_letter_comes_from_any_thread_and_does_not_expire() {
    let site = Site::new();
    let (_broker, client) = start(&site, 0).await;
    let job = Message::new("x").expires_at(site.now() + Duration::from_secs(3_600));
    publish(
        &client,
        [job.header("quorate-why", "an earlier failure")].into_iter(),
    )
    .await;
    for order in ORDERS {
        let topic = format!("failed-{order}");
        client.admin().create_topic(&topic).await.unwrap();
        let mut group = member(&client, order)
            .set("group.dead_letter", &topic)
            .await
            .unwrap();
        let job = next(&mut group).await;
        std::thread::spawn(move || job.reject("no such image"))
            .join()
            .unwrap();
        group.close().await;
        let letter = client.read(&topic).await.unwrap().records.remove(0);
        let names: Vec<&str> = letter.headers.iter().map(|(name, _)| name).collect();
        assert_eq!(
            names,
            [
                "quorate-from",
                "quorate-group",
                "quorate-attempts",
                "quorate-why",
                "quorate-original"
            ]
        );
        assert_eq!(letter.headers.get("quorate-why").unwrap(), b"no such image");
        assert_eq!(position(&client, order).await.lag, 0);
    }
}

#[quorate_tests::test]
async fn job_that_waits_for_its_key_holds_back_no_other_key() {
    let site = Site::new();
    let (_broker, client) = start(&site, 0).await;
    let job = |key: &'static str| Message::new("x").key(key);
    for in_flight_max in [1_000, 2] {
        let mut group = member(&client, "key")
            .in_flight_max(in_flight_max)
            .await
            .unwrap();
        publish(&client, (0..20).map(|_| job("ann"))).await;
        // A program that is fast gets several records of a key at once.
        for _ in 0..10 {
            next(&mut group).await.ack();
        }
        let running = next(&mut group).await;
        let (other, ()) = tokio::join!(next(&mut group), async {
            eventually("a lag of at most 10", async || {
                (position(&client, "key").await.lag <= 10).then_some(())
            })
            .await;
            publish(&client, [job("bob")].into_iter()).await;
        });
        assert_eq!(other.key.as_deref(), Some(&b"bob"[..]));
        [running, other].into_iter().for_each(GroupRecord::ack);
        for _ in 0..9 {
            next(&mut group).await.ack();
        }
        group.close().await;
    }
}

#[quorate_tests::test]
async fn members_that_create_a_group_together_all_get_jobs() {
    let site = Site::new();
    let (_broker, client) = start(&site, 12).await;
    for round in 0..20 {
        let name = format!("group-{round}");
        let work = || async {
            let joining = client
                .group(&name)
                .topics(["jobs"])
                .set("group.order", "none");
            let mut group = joining.in_flight_max(1).await.unwrap();
            for _ in 0..2 {
                next(&mut group).await.ack();
            }
            (next(&mut group).await, group)
        };
        drop(tokio::join!(work(), work(), work()));
    }
}

#[quorate_tests::test]
async fn job_that_fails_again_after_a_reset_gets_another_letter() {
    let site = Site::new();
    let (_broker, client) = start(&site, 1).await;
    client.admin().create_topic("failed").await.unwrap();
    for letters in 1..=3 {
        let mut group = member(&client, "none")
            .set("group.dead_letter", "failed")
            .await
            .unwrap();
        let job = next(&mut group).await;
        match letters {
            3 => drop(
                client
                    .settle("none")
                    .reject(job.into_receipt().unwrap(), "no")
                    .await
                    .unwrap(),
            ),
            _ => job.reject("no"),
        }
        group.close().await;
        assert_eq!(client.read("failed").await.unwrap().records.len(), letters);
        client
            .admin()
            .reset_group("none", quorate::Start::Earliest)
            .await
            .unwrap();
    }
}
