//! An operator sees each unfinished record with its holder, and changes just that one.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate::admin::JobState::{Delayed, Parked, Retrying, Running, Waiting};
use quorate::admin::{Job, JobPage, JobQuery, JobState, RecordAddress};
use quorate::{Client, ErrorCode, Message, Outcome, Storage};
use quorate_broker::InitMode;
use quorate_protocol::TopicId;
use quorate_tests::eventually;

use crate::job_topic::{member, next, position, publish, start};
use crate::world::Site;

const HOUR: Duration = Duration::from_secs(3_600);

fn distant_time() -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(1 << 33)
}

fn at(offset: u64) -> RecordAddress {
    format!("jobs/0@{offset}").parse().unwrap()
}

/// Waits until the jobs of a group have these offsets and states.
async fn listed(client: &Client, group: &str, expected: &[(u64, JobState)]) -> Vec<Job> {
    eventually("the expected jobs", async || {
        let page = client.admin().jobs(group, &JobQuery::default()).await;
        let jobs = page.ok()?.complete().ok()?.jobs;
        let found = jobs.iter().map(|job| (job.address.offset.get(), job.state));
        found.eq(expected.iter().copied()).then_some(jobs)
    })
    .await
}

#[quorate_tests::test]
async fn job_in_each_state_is_listed_and_retried_alone() {
    for order in ["none", "key"] {
        let site = Site::new();
        let (_broker, client) = start(&site, 3).await;
        let delayed = Message::new("x")
            .key("k".repeat(257))
            .deliver_at(distant_time());
        publish(&client, [delayed].into_iter()).await;
        let mut group = member(&client, order)
            .set("group.member", "pod-7")
            .await
            .unwrap();
        let hung = next(&mut group).await;
        next(&mut group).await.nack_because("busy", Some(HOUR));
        next(&mut group).await.reject("bad");
        group.commit().await.unwrap();
        let all = [(0, Running), (1, Retrying), (2, Parked), (3, Delayed)];
        let jobs = listed(&client, order, &all).await;
        let holder = jobs[0].holder.as_ref().unwrap();
        assert_eq!(holder.name.as_deref(), Some("pod-7"));
        assert!(holder.address.as_ref().unwrap().contains("127.0.0.1"));
        let admin = client.admin();
        let described = admin.group(order).await.unwrap().members.remove(0);
        assert_eq!(
            (&described.name, &described.address),
            (&holder.name, &holder.address)
        );
        let failures: Vec<_> = jobs
            .iter()
            .map(|job| (job.attempts.unwrap(), job.reason.as_deref()))
            .collect();
        assert_eq!(
            failures,
            [(1, None), (1, Some("busy")), (1, Some("bad")), (0, None)]
        );
        assert!(jobs[1].due > Some(jobs[1].appended + HOUR / 2));
        assert_eq!(jobs[3].due, Some(distant_time()));
        assert!(jobs[3].key_truncated && jobs[3].key.as_ref().unwrap().len() == 256);

        for (number, attempt) in [(3, 1), (2, 1), (1, 2), (0, 2)] {
            let (offset, state) = all[number];
            let mut query = JobQuery::default();
            query.states = vec![state];
            let filtered = admin.jobs(order, &query).await.unwrap().found.jobs;
            assert_eq!((filtered.len(), &filtered[0].address), (1, &at(offset)));
            assert_eq!(admin.retry_job(order, &at(offset)).await.unwrap(), state);
            let again = next(&mut group).await;
            assert_eq!((again.offset.get(), again.attempt()), (offset, attempt));
            again.ack_wait().await.unwrap();
            listed(&client, order, &all[..number]).await;
        }
        assert!(!hung.try_ack());
    }
}

#[quorate_tests::test]
async fn hung_job_is_retried_and_finished_in_any_order() {
    for order in ["partition", "none", "key"] {
        let site = Site::new();
        let (_broker, client) = start(&site, 2).await;
        let admin = client.admin();
        let mut group = member(&client, order).await.unwrap();
        let first = next(&mut group).await;
        next(&mut group).await.ack_wait().await.unwrap();
        assert!(
            listed(&client, order, &[(0, Running)]).await[0]
                .holder
                .is_some()
        );
        assert_eq!(admin.retry_job(order, &at(0)).await.unwrap(), Running);
        let second = next(&mut group).await;
        assert_eq!(second.offset.get(), 0);
        first.reject("late");
        assert_eq!(admin.finish_job(order, &at(0)).await.unwrap(), Running);
        second.reject("late");
        client.publish("jobs", "x").await.unwrap();
        let last = next(&mut group).await;
        assert_eq!(last.offset.get(), 2, "no finished job is repeated");
        last.ack_wait().await.unwrap();
        let position = position(&client, order).await;
        assert_eq!((position.lag, position.aside), (0, 0));
        for offset in [0, 3] {
            let refused = admin.retry_job(order, &at(offset)).await.unwrap_err();
            assert_eq!(refused.code(), ErrorCode::PRECONDITION_FAILED);
        }
    }
}

#[quorate_tests::test]
async fn retry_before_a_dead_letter_ends_the_last_receipt() {
    let site = Site::new();
    let (_broker, client) = start(&site, 1).await;
    let admin = client.admin();
    admin.create_topic("dead").await.unwrap();
    let joining = member(&client, "none").set("group.dead_letter", "dead");
    let mut group = joining.set("group.retry_attempts_max", "2").await.unwrap();
    next(&mut group).await.nack(None);
    let receipt = next(&mut group).await.into_receipt().unwrap();
    client.settle("none").hold(receipt, HOUR).await.unwrap();
    assert_eq!(admin.retry_job("none", &at(0)).await.unwrap(), Running);
    let again = next(&mut group).await;
    let late = client.settle("none").reject(receipt, "late").await;
    assert_eq!(late.unwrap().lost, [receipt]);
    again.ack_wait().await.unwrap();
    let letters = client.read("dead").offsets(..).await.unwrap();
    assert!(letters.records.is_empty());
}

#[quorate_tests::test]
async fn old_receipt_without_a_lease_stays_lost() {
    let site = Site::new();
    let (_broker, client) = start(&site, 1).await;
    let mut group = member(&client, "none").await.unwrap();
    let old = next(&mut group).await.into_receipt().unwrap();
    client.settle("none").reject(old, "bad").await.unwrap();

    assert_eq!(
        client.admin().retry_job("none", &at(0)).await.unwrap(),
        Parked
    );
    let again = next(&mut group).await;
    assert_eq!(again.attempt(), 1);
    assert_eq!(client.settle("none").ack(old).await.unwrap().lost, [old]);

    let new = again.into_receipt().unwrap();
    assert_eq!(
        client.settle("none").ack(old).ack(new).await.unwrap().lost,
        [old]
    );
}

#[quorate_tests::test]
async fn partly_stored_answers_have_an_unknown_outcome() {
    let site = Site::new();
    let (_broker, client) = start(&site, 1).await;
    let mut group = member(&client, "none").await.unwrap();
    let valid = next(&mut group).await.into_receipt().unwrap();
    let missing = TopicId::new(1);
    let without_topic = format!("r1-{missing}-{missing}-0-0-1-1").parse().unwrap();

    let alone = client.settle("none").ack(without_topic).await;
    let together = client.settle("none").ack(without_topic).ack(valid).await;

    assert_eq!(alone.unwrap_err().outcome(), Outcome::NotApplied);
    assert_eq!(together.unwrap_err().outcome(), Outcome::Unknown);
    assert_eq!(position(&client, "none").await.lag, 0);
}

#[quorate_tests::test]
async fn nack_tells_whether_its_member_still_had_the_job() {
    let site = Site::new();
    let (_broker, client) = start(&site, 1).await;
    let mut group = member(&client, "none").await.unwrap();
    let taken_back = next(&mut group).await;

    client.admin().retry_job("none", &at(0)).await.unwrap();
    let current = next(&mut group).await;

    assert!(!taken_back.try_nack("late", None));
    assert!(current.try_nack("busy", None));
}

#[quorate_tests::test]
async fn receipts_are_answered_while_their_leader_is_down() {
    let brokers = Site::of(3);
    let mut runs = brokers.start_cluster(3).await;
    let client = brokers.application(&runs).await;
    client
        .admin()
        .create_topic("jobs")
        .partitions(3)
        .await
        .unwrap();
    publish(
        &client,
        (0..3).map(|partition| Message::new("x").partition(partition)),
    )
    .await;

    let mut group = member(&client, "none").await.unwrap();
    let mut receipts = Vec::new();
    for _ in 0..3 {
        let receipt = next(&mut group).await.into_receipt().unwrap();
        client.settle("none").hold(receipt, HOUR).await.unwrap();
        receipts.push(receipt);
    }
    group.close().await;

    // A receipt ends with the broker that has leased its record.
    let former_leader: usize = receipts[0]
        .to_string()
        .rsplit('-')
        .next()
        .unwrap()
        .parse()
        .unwrap();
    runs.remove(former_leader - 1).kill();

    let stranger = brokers.application(&runs).await;
    for receipt in receipts {
        assert_eq!(
            client.settle("none").extend(receipt).await.unwrap().settled,
            1
        );
        assert_eq!(
            stranger.settle("none").ack(receipt).await.unwrap().settled,
            1
        );
    }
}

#[quorate_tests::test]
async fn owner_ends_its_backoff_and_skips_a_finished_job() {
    let site = Site::new();
    let (_broker, client) = start(&site, 3).await;
    let (admin, name) = (client.admin(), "partition");
    let mut group = member(&client, name).await.unwrap();
    next(&mut group).await.nack(Some(HOUR));
    listed(&client, name, &[(0, Retrying)]).await;
    assert_eq!(admin.finish_job(name, &at(1)).await.unwrap(), Waiting);
    assert_eq!(admin.retry_job(name, &at(0)).await.unwrap(), Retrying);
    for expected in [(0, 2), (2, 1)] {
        let job = next(&mut group).await;
        assert_eq!((job.offset.get(), job.attempt()), expected);
        job.ack_wait().await.unwrap();
    }
}

#[quorate_tests::test]
async fn changes_outlast_a_crash_and_end_receipts() {
    let brokers = Site::of(1);
    let mut runs = brokers.start_cluster(1).await;
    let client = brokers.application(&runs).await;
    let admin = client.admin();
    admin.create_topic("jobs").await.unwrap();
    let delayed = || Message::new("x").deliver_at(distant_time());
    let messages = [
        Message::new("x"),
        Message::new("x"),
        delayed(),
        delayed(),
        delayed(),
    ];
    publish(&client, messages.into_iter()).await;
    let mut group = member(&client, "none").await.unwrap();
    let mut receipts = Vec::new();
    for _ in 0..2 {
        let receipt = next(&mut group).await.into_receipt().unwrap();
        client.settle("none").hold(receipt, HOUR).await.unwrap();
        receipts.push(receipt);
    }
    group.close().await;
    for (offset, was) in [(0, Running), (2, Delayed)] {
        assert_eq!(admin.retry_job("none", &at(offset)).await.unwrap(), was);
        assert_eq!(
            admin.finish_job("none", &at(offset + 1)).await.unwrap(),
            was
        );
    }
    runs.remove(0).kill();
    runs.push(brokers.begin(1, InitMode::Open, &[1]));
    runs[0].ready().await.unwrap();
    let client = brokers.application(&runs).await;
    for receipt in receipts {
        let late = client.settle("none").reject(receipt, "late").await;
        assert_eq!(late.unwrap().lost, [receipt]);
    }
    listed(
        &client,
        "none",
        &[(0, Retrying), (2, Retrying), (4, Delayed)],
    )
    .await;
}

#[quorate_tests::test]
async fn pages_merge_the_partitions_of_all_brokers_by_age() {
    const JOBS: u32 = 120;
    let brokers = Site::of(3);
    let runs = brokers.start_cluster(3).await;
    let client = brokers.application(&runs).await;
    let admin = client.admin();
    admin.create_topic("jobs").partitions(4).await.unwrap();
    for _ in 0..4 {
        // The last partition has more jobs than a broker looks up at once.
        let messages = (0..JOBS / 4).map(|at| Message::new("x").partition((at / 3).min(3)));
        publish(&client, messages).await;
    }
    let mut group = member(&client, "none").await.unwrap();
    for _ in 0..JOBS {
        next(&mut group).await.reject("bad");
    }
    group.commit().await.unwrap();
    let mut query = JobQuery::default();
    let mut all = Vec::new();
    for limit in [7, 50].into_iter().cycle() {
        query.limit = limit;
        let page = admin
            .jobs("none", &query)
            .await
            .unwrap()
            .complete()
            .unwrap();
        all.extend(page.jobs.into_iter().map(|job| (job.appended, job.address)));
        let Some(next) = page.next else { break };
        query.after = Some(next.to_string().parse().unwrap());
    }
    assert_eq!(all.len(), JOBS as usize);
    assert!(all.is_sorted_by(|left, right| left < right));
    for limit in [0, JobPage::LIMIT_MAX + 1] {
        query.limit = limit;
        let refused = admin.jobs("none", &query).await.unwrap_err();
        assert_eq!(refused.code(), ErrorCode::INVALID_ARGUMENT);
    }
}

#[quorate_tests::test]
async fn monitor_sees_no_contents_and_changes_no_job() {
    let brokers = Site::of(1);
    let runs = brokers.start_cluster(1).await;
    let client = brokers.application(&runs).await;
    let admin = client.admin();
    admin.create_topic("jobs").await.unwrap();
    let rules = admin.change_access().remove(1);
    rules.allow("client/watch", "monitor", "*").await.unwrap();
    publish(&client, [Message::new("x").key("alice")].into_iter()).await;
    let mut group = member(&client, "none").await.unwrap();
    next(&mut group).await.reject("alice has no account");
    let monitor = brokers.application_of(&runs, "watch").await;
    for (viewer, is_hidden) in [(&client, false), (&monitor, true)] {
        let job = listed(viewer, "none", &[(0, Parked)]).await.remove(0);
        let parked = viewer.admin().list_parked("none", None).await.unwrap();
        assert_eq!(parked.records[0].attempts, Some(1));
        let hidden = [
            job.contents_hidden,
            job.key.is_none(),
            job.reason.is_none(),
            parked.records[0].reason.as_deref() == Some(""),
        ];
        assert_eq!(hidden, [is_hidden; 4]);
    }
    let refused = monitor.admin().finish_job("none", &at(0)).await;
    assert_eq!(refused.unwrap_err().code(), ErrorCode::AUTHORIZATION_FAILED);
}

#[quorate_tests::test]
async fn job_is_not_owned_after_an_operator_has_taken_it() {
    for order in ["partition", "none", "key"] {
        let site = Site::new();
        let (_broker, client) = start(&site, 2).await;
        let admin = client.admin();
        let mut group = member(&client, order).await.unwrap();

        for offset in 0..2 {
            let job = next(&mut group).await;
            assert!(
                job.is_owned() && job.offset.get() == offset,
                "{order}: {job}"
            );

            match offset {
                0 => assert_eq!(admin.finish_job(order, &at(0)).await.unwrap(), Running),
                _ => assert_eq!(admin.retry_job(order, &at(1)).await.unwrap(), Running),
            }

            eventually("the loss of the job", async || {
                (!job.is_owned()).then_some(())
            })
            .await;
        }
        assert_eq!(admin.park_jobs(order, &[at(0)]).await.unwrap(), 0);
    }
}

#[quorate_tests::test]
async fn group_has_a_position_before_its_member_asks() {
    let site = Site::new();
    let (_broker, client) = start(&site, 3).await;

    for order in ["partition", "none", "key"] {
        let _preparing = member(&client, order).await.unwrap();

        // Only a record of a stored position can be marked as done.
        eventually("a position", async || {
            client.admin().finish_job(order, &at(2)).await.ok()
        })
        .await;
        assert_eq!(position(&client, order).await.lag, 2, "{order}");
    }
}

#[quorate_tests::test]
async fn redrive_changes_no_key_of_a_compacted_topic() {
    let site = Site::new();
    let (_broker, client) = start(&site, 0).await;
    let admin = client.admin();
    admin
        .create_topic("prices")
        .storage(Storage::Compacted)
        .await
        .unwrap();
    let mut group = client
        .group("shop")
        .topics(["prices"])
        .set("group.dead_letter", "jobs")
        .await
        .unwrap();
    let put = async |key: &'static str, value: Option<&'static str>| {
        client
            .publish(
                "prices",
                value.map_or_else(Message::empty, Message::new).key(key),
            )
            .await
            .unwrap();
    };
    let keys = [
        ("corrected", Some("old"), Some("new")),
        ("unchanged", Some("old"), Some("old")),
        ("deleted", Some("old"), None),
        ("created", None, Some("new")),
        ("still deleted", None, None),
    ];
    for (key, rejected, newest) in keys {
        put(key, rejected).await;
        next(&mut group).await.reject("bad");
        if newest != rejected {
            put(key, newest).await;
            next(&mut group).await.ack();
        }
    }
    group.commit().await.unwrap();

    let redrive = admin.redrive_dead_letters("shop");
    assert_eq!(redrive.clone().dry_run().await.unwrap(), 2);
    assert_eq!(redrive.await.unwrap(), 2);

    for (key, _, newest) in keys {
        let stored = client.get("prices", key).await.unwrap();
        assert_eq!(
            stored.as_ref().and_then(|record| record.text()),
            newest,
            "{key}"
        );
    }
}
