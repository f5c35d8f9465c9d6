//! What holds for jobs beside outages, hung workers, retention and the actions of operators.

use std::time::Duration;

use quorate::admin::{JobQuery, JobState};
use quorate::{Client, Group, GroupRecord, Message, Start};
use quorate_tests::eventually;

use crate::world::{Site, broker_with};

const ORDERS: [&str; 3] = ["partition", "key", "none"];
const DAY: Duration = Duration::from_secs(86_400);

async fn join(client: &Client, name: &str, order: &str, options: &[(&str, &str)]) -> Group {
    let joining = client
        .group(name)
        .topics(["jobs"])
        .set("group.order", order);
    let joining = options
        .iter()
        .fold(joining, |joining, (name, value)| joining.set(name, value));
    joining.await.unwrap()
}

async fn publish(client: &Client, key: &'static str, texts: &[&str]) {
    for text in texts {
        client.publish("jobs", *text).key(key).await.unwrap();
    }
}

async fn publish_many(client: &Client, count: usize, message: Message) {
    let producer = client.producer("jobs").await.unwrap();
    for _ in 0..count {
        drop(producer.send(message.clone()).await.unwrap());
    }
    producer.flush().await.unwrap();
}

/// The next record, which must have this text. Gaps are skipped.
async fn expect(group: &mut Group, text: &str) -> GroupRecord {
    loop {
        match group.next().await.unwrap() {
            Ok(record) => {
                assert_eq!(record.text(), Some(text), "{:?}", group.settings().order);
                return record;
            }
            Err(error) => assert!(error.gap().is_some(), "{error}"),
        }
    }
}

async fn remove_all(client: &Client) {
    client
        .admin()
        .delete_records("jobs", Start::Latest)
        .await
        .unwrap();
}

#[quorate_tests::test]
async fn redriven_letter_reaches_only_its_group_with_its_id() {
    for order in ORDERS {
        let site = Site::new();
        let (_broker, client) = broker_with(&site, &["jobs", "failed"]).await;
        let mut mail = join(&client, "mail", order, &[("group.dead_letter", "failed")]).await;
        let mut billing = join(&client, "billing", order, &[]).await;
        publish(&client, "customer", &["order"]).await;
        expect(&mut billing, "order")
            .await
            .ack_wait()
            .await
            .unwrap();
        let mut job = expect(&mut mail, "order").await;
        let id = job.result_id(1);

        for _ in 0..2 {
            job.reject("the sender is refused");
            mail.commit().await.unwrap();
            remove_all(&client).await;
            assert_eq!(
                client.admin().redrive_dead_letters("mail").await.unwrap(),
                1
            );

            job = expect(&mut mail, "order").await;
            assert_eq!(job.result_id(1), id, "{order}");
            publish(&client, "customer", &["later"]).await;
            expect(&mut billing, "later")
                .await
                .ack_wait()
                .await
                .unwrap();
            client
                .admin()
                .finish_job(
                    "mail",
                    &format!("jobs/0@{}", job.offset.next()).parse().unwrap(),
                )
                .await
                .unwrap();
        }
    }
}

#[quorate_tests::test]
async fn letter_of_an_earlier_release_gets_the_original_id() {
    let site = Site::new();
    let (_broker, client) = broker_with(&site, &["jobs", "failed"]).await;
    let mut mail = join(&client, "mail", "none", &[("group.dead_letter", "failed")]).await;
    publish(&client, "customer", &["removed", "stored"]).await;
    let mut ids = Vec::new();
    for text in ["removed", "stored"] {
        let job = expect(&mut mail, text).await;
        let letter = client
            .publish("failed", text)
            .key("customer")
            .header("quorate-group", "mail");
        letter
            .header("quorate-from", format!("jobs/0@{}", job.offset))
            .await
            .unwrap();
        ids.push(job.result_id(0));
        job.ack_wait().await.unwrap();
    }
    client
        .admin()
        .delete_records("jobs", Start::Last(1))
        .await
        .unwrap();

    assert_eq!(
        client.admin().redrive_dead_letters("mail").await.unwrap(),
        2
    );

    let removed = expect(&mut mail, "removed").await;
    assert_ne!(removed.result_id(0), ids[0]);
    assert_eq!(expect(&mut mail, "stored").await.result_id(0), ids[1]);
}

#[quorate_tests::test]
async fn new_group_tries_a_job_until_it_succeeds() {
    let site = Site::new();
    let (_broker, client) = broker_with(&site, &["jobs", "failed"]).await;
    publish(&client, "customer", &["order"]).await;

    for order in ORDERS {
        let mut group = join(&client, order, order, &[]).await;
        for attempt in 1..=20 {
            let job = expect(&mut group, "order").await;
            assert_eq!(job.attempt(), attempt);
            job.nack(Some(Duration::ZERO));
        }
    }
}

#[quorate_tests::test]
async fn failures_by_receipt_open_the_breaker_beside_a_long_job() {
    let site = Site::new();
    let (_broker, client) = broker_with(&site, &["jobs", "failed"]).await;
    publish_many(&client, 40, Message::new("mail")).await;
    let mut group = join(
        &client,
        "mail",
        "none",
        &[("group.retry_attempts_max", "1")],
    )
    .await;
    let _long = expect(&mut group, "mail").await;

    for _ in 0..16 {
        let receipt = expect(&mut group, "mail").await.into_receipt().unwrap();
        client
            .settle("mail")
            .nack(receipt, "the database is down", None)
            .await
            .unwrap();
    }
    eventually("the breaker opens", async || {
        group.is_failing().then_some(())
    })
    .await;

    expect(&mut group, "mail").await.ack();
    assert!(!group.is_failing());
}

#[quorate_tests::test]
async fn paused_group_finishes_its_job_and_gets_no_other() {
    for order in ORDERS {
        let site = Site::new();
        let (_broker, client) = broker_with(&site, &["jobs", "failed"]).await;
        let admin = client.admin();
        let mut paused = join(&client, "paused", order, &[]).await;
        let mut other = join(&client, "other", order, &[]).await;
        publish(&client, "customer", &["running"]).await;
        let running = expect(&mut paused, "running").await;

        admin.pause_group("paused", None).await.unwrap();
        running.ack_wait().await.unwrap();
        publish(&client, "customer", &["waiting"]).await;
        let others_work = async {
            for text in ["running", "waiting"] {
                expect(&mut other, text).await.ack_wait().await.unwrap();
            }
        };
        tokio::select! {
            biased;
            job = paused.next() => panic!("{order}: a paused group got {job:?}"),
            () = others_work => {}
        }

        admin
            .pause_group("paused", Some(Duration::from_secs(1)))
            .await
            .unwrap();
        assert_eq!(expect(&mut paused, "waiting").await.attempt(), 1);
    }
}

#[quorate_tests::test]
async fn hung_member_loses_its_work_and_can_return() {
    for order in ORDERS {
        let site = Site::new();
        let (_broker, client) = broker_with(&site, &["jobs", "failed"]).await;
        publish(&client, "customer", &["first"]).await;
        let options = [("group.handle_timeout_ms", "300"), ("group.member", "hung")];
        let mut hung = join(&client, "billing", order, &options).await;
        let held = expect(&mut hung, "first").await;
        if order == "partition" {
            eventually("the member leaves", async || {
                client
                    .admin()
                    .group("billing")
                    .await
                    .unwrap()
                    .members
                    .is_empty()
                    .then_some(())
            })
            .await;
        }

        let mut healthy = join(&client, "billing", order, &[]).await;
        let again = expect(&mut healthy, "first").await;
        assert_eq!(again.attempt(), 2, "{order}");
        assert!(held.ack_wait().await.is_err(), "{order}");
        again.ack_wait().await.unwrap();
        healthy.close().await;

        publish(&client, "customer", &["second"]).await;
        expect(&mut hung, "second").await.ack();
    }
}

#[quorate_tests::test]
async fn removed_jobs_are_counted_once_and_free_their_keys() {
    let site = Site::new();
    let (broker, client) = broker_with(&site, &["jobs", "failed"]).await;
    publish(&client, "customer", &["parked", "retrying"]).await;
    let mut groups = Vec::new();
    for order in ORDERS {
        let mut group = join(&client, order, order, &[]).await;
        expect(&mut group, "parked").await.reject("it is invalid");
        expect(&mut group, "retrying").await.nack(Some(DAY));
        group.commit().await.unwrap();
        groups.push(group);
    }
    client
        .publish(
            "jobs",
            Message::new("delayed")
                .key("customer")
                .header("quorate-deliver-at", u64::MAX.to_string()),
        )
        .await
        .unwrap();
    client.admin().create_group("idle").await.unwrap();
    client
        .admin()
        .reset_group("idle", Start::Earliest)
        .topic("jobs")
        .await
        .unwrap();
    let is_counted = || {
        let metrics = broker.monitor().metrics();
        ORDERS.iter().chain(&["idle"]).all(|group| {
            metrics.contains(&format!(
                "group_missed_records_total{{group=\"{group}\",topic=\"jobs\"}} 3\n"
            ))
        })
    };

    remove_all(&client).await;

    eventually("the jobs are counted", async || is_counted().then_some(())).await;
    publish(&client, "customer", &["later"]).await;
    for group in &mut groups {
        expect(group, "later").await.ack_wait().await.unwrap();
    }
    assert!(is_counted());
    let mut idle = join(&client, "idle", "partition", &[]).await;
    assert!(idle.next().await.unwrap().unwrap_err().gap().is_some());
}

#[quorate_tests::test]
async fn reopened_job_waits_for_the_running_one_of_its_key() {
    for (action, is_leased) in ["retry", "redrive", "replay"]
        .into_iter()
        .flat_map(|action| [(action, false), (action, true)])
    {
        let site = Site::new();
        let (_broker, client) = broker_with(&site, &["jobs", "failed"]).await;
        let admin = client.admin();
        publish(&client, "account", &["debit", "credit"]).await;
        let mut busy = join(&client, "bank", "key", &[]).await;
        expect(&mut busy, "debit").await.reject("it is invalid");
        let running = expect(&mut busy, "credit").await;
        busy.commit().await.unwrap();
        let receipt = running.into_receipt().unwrap();
        let mut busy = Some(busy);
        if is_leased {
            client.settle("bank").hold(receipt, DAY).await.unwrap();
            busy.take().unwrap().close().await;
        }
        let mut idle = join(&client, "bank", "key", &[]).await;

        match action {
            "retry" => admin
                .retry_job("bank", &"jobs/0@0".parse().unwrap())
                .await
                .map(drop),
            "redrive" => admin.redrive_group("bank", None).await.map(drop),
            _ => admin.replay_group("bank", Start::Earliest).await.map(drop),
        }
        .unwrap();

        publish(&client, "another", &["unrelated"]).await;
        expect(&mut idle, "unrelated").await.ack();
        assert!(
            client
                .settle("bank")
                .ack(receipt)
                .await
                .unwrap()
                .lost
                .is_empty(),
            "{action}"
        );
        drop(busy);
        expect(&mut idle, "debit").await.ack();
        if action == "replay" {
            expect(&mut idle, "credit").await.ack();
        }
        eventually("all is done", async || {
            (admin.group("bank").await.unwrap().partitions[0].lag == 0).then_some(())
        })
        .await;
    }
}

#[quorate_tests::test]
async fn backlog_of_one_key_stops_neither_others_nor_the_list() {
    let site = Site::new();
    let (_broker, client) = broker_with(&site, &["jobs", "failed"]).await;
    let producer = client
        .producer("jobs")
        .set("producer.compression", "none")
        .await
        .unwrap();
    for _ in 0..100_000 {
        drop(
            producer
                .send(Message::new(vec![b'x'; 64]).key("large"))
                .await
                .unwrap(),
        );
    }
    producer.flush().await.unwrap();
    publish(&client, "small", &["mail"]).await;

    for order in ["key", "none"] {
        let mut group = join(&client, order, order, &[]).await;
        let running = group.next().await.unwrap().unwrap();
        if order == "key" {
            expect(&mut group, "mail").await.ack();
        }

        let page = client
            .admin()
            .jobs(order, &JobQuery::default())
            .await
            .unwrap()
            .complete()
            .unwrap();
        assert_eq!(page.jobs[0].state, JobState::Running);
        running.ack();
    }
}
