//! Groups that publish what they cannot handle to a dead-letter topic.

use quorate::{Client, Event, Group, Record, Start};
use quorate_broker::Broker;

use crate::world::{Site, broker_with};

async fn start(site: &Site, topics: &[&str], jobs: &[&str]) -> (Broker, Client) {
    let (broker, client) = broker_with(site, topics).await;
    for job in jobs {
        let publish = client.publish("jobs", *job).key("till-7");
        publish.header("origin", "web").await.unwrap();
    }
    (broker, client)
}

async fn join(client: &Client, order: &str) -> Group {
    let joining = client.group("workers").topics(["jobs"]);
    let joining = joining.set("group.order", order);
    let joining = joining.set("group.retry_attempts_max", "2");
    let joining = joining.set("group.retry_backoff_ms", "0");
    let joining = joining.set("group.dead_letter", "jobs.failed");
    joining.await.unwrap()
}

async fn next(group: &mut Group) -> quorate::GroupRecord {
    group.next().await.unwrap().unwrap()
}

/// The copies in the dead-letter topic, once there are this many.
async fn copies(client: &Client, count: usize) -> Vec<Record> {
    let copies = client.subscribe("jobs.failed").from(Start::Earliest);
    let mut copies = copies.await.unwrap();
    let mut found = Vec::new();
    while found.len() < count {
        found.push(copies.next().await.unwrap().unwrap());
    }
    found
}

fn header<'a>(record: &'a Record, name: &str) -> &'a str {
    std::str::from_utf8(record.headers.get(name).unwrap()).unwrap()
}

async fn expect_copies_of_refused_jobs(order: &str) {
    let site = Site::new();
    let (_broker, client) = start(&site, &["jobs", "jobs.failed"], &["one", "two"]).await;
    let mut group = join(&client, order).await;
    next(&mut group).await.reject("it has no size");
    for attempt in 1..=2 {
        let again = next(&mut group).await;
        assert_eq!((again.text(), again.attempt()), (Some("two"), attempt));
        again.nack_because("the disk is full", None);
    }
    let copies = copies(&client, 2).await;
    assert_eq!(copies[0].text(), Some("one"));
    assert_eq!(copies[0].key.as_deref(), Some(b"till-7".as_slice()));
    assert_eq!(header(&copies[0], "origin"), "web");
    assert_eq!(header(&copies[0], "quorate-from"), "jobs/0@0");
    assert_eq!(header(&copies[0], "quorate-why"), "it has no size");
    assert_eq!(header(&copies[1], "quorate-attempts"), "2");
    assert_eq!(header(&copies[1], "quorate-why"), "the disk is full");
    group.close().await;
    let described = client.admin().group("workers").await.unwrap();
    assert_eq!(described.partitions[0].lag, 0);
    let admin = client.admin();
    let parked = admin.count_parked("workers", None);
    assert_eq!(parked.await.unwrap(), 0);
}

#[quorate_tests::test]
async fn work_queue_copies_jobs_that_it_cannot_do() {
    expect_copies_of_refused_jobs("none").await;
}

#[quorate_tests::test]
async fn ordered_group_copies_jobs_that_it_cannot_do() {
    expect_copies_of_refused_jobs("partition").await;
}

#[quorate_tests::test]
async fn job_without_an_answer_is_copied_after_its_last_attempt() {
    let site = Site::new();
    let (_broker, client) = start(&site, &["jobs", "jobs.failed"], &["one"]).await;
    let joining = client.group("workers").topics(["jobs"]);
    let joining = joining.set("group.order", "none");
    let joining = joining.set("group.retry_attempts_max", "1");
    let joining = joining.set("group.retry_backoff_ms", "0");
    let joining = joining.set("group.handle_timeout_ms", "100");
    let joining = joining.set("group.dead_letter", "jobs.failed");
    let mut group = joining.await.unwrap();
    let hung = next(&mut group).await;
    let copied = async {
        tokio::select! {
            copies = copies(&client, 1) => copies,
            _ = group.next() => panic!("the job has had its last attempt"),
        }
    };
    let copies = copied.await;
    assert_eq!(header(&copies[0], "quorate-attempts"), "1");
    assert!(!hung.is_owned() || !hung.extend());
}

#[quorate_tests::test]
async fn missing_dead_letter_topic_parks_the_job() {
    let site = Site::with(&[("limits.auto_create_partitions", "0")]);
    let (_broker, client) = start(&site, &["jobs"], &["one"]).await;
    let mut group = join(&client, "none").await;
    let mut events = client.events();
    next(&mut group).await.reject("it has no size");
    group.commit().await.unwrap();
    let admin = client.admin();
    assert_eq!(admin.count_parked("workers", None).await.unwrap(), 1);
    while !matches!(events.next().await.unwrap(), Event::DeadLetterFailed { .. }) {}
}

#[quorate_tests::test]
async fn long_reason_is_shortened_to_fit_the_copy() {
    let site = Site::new();
    let almost_largest = "x".repeat((1 << 20) - 2_000);
    let jobs = ["small", almost_largest.as_str()];
    let (_broker, client) = start(&site, &["jobs", "jobs.failed"], &jobs).await;
    let mut group = join(&client, "partition").await;
    for _ in jobs {
        next(&mut group).await.reject(&"why".repeat(400_000));
        group.commit().await.unwrap();
    }
    assert_eq!(
        client.admin().count_parked("workers", None).await.unwrap(),
        0
    );
    let copies = copies(&client, 2).await;
    let reasons = copies.iter().map(|copy| header(copy, "quorate-why").len());
    assert_eq!(reasons.collect::<Vec<_>>(), [4_096, 32]);
}

#[quorate_tests::test]
async fn panic_of_a_handler_is_the_reason_of_its_failure() {
    let site = Site::new();
    let (_broker, client) = start(&site, &["jobs", "jobs.failed"], &["one"]).await;
    let mut group = join(&client, "none").await;
    let copied = async |count| drop(copies(&client, count).await);
    let handler = |job: Record| async move {
        assert!(job.text() != Some("one"), "no price");
        Ok::<_, String>(())
    };
    group.run(1, copied(1), handler).await.unwrap();
    client.publish("jobs", "two").await.unwrap();
    let handler = |job: quorate::GroupRecord| async move { assert_eq!(job.attempt(), 0) };
    group.for_each(1, copied(2), handler).await.unwrap();
    let copies = copies(&client, 2).await;
    let why = |at: usize| header(&copies[at], "quorate-why");
    assert_eq!(why(0), "the handler panicked: no price");
    assert_eq!(why(1), "the program panicked while it had the record");
}

#[quorate_tests::test]
async fn cancelled_run_counts_no_attempt_and_keeps_the_order() {
    for order in ["partition", "none", "key"] {
        let site = Site::new();
        let (_broker, client) = start(&site, &["jobs", "jobs.failed"], &["one", "two"]).await;
        let mut group = join(&client, order).await;
        let (started, mut starts) = tokio::sync::mpsc::channel::<()>(1);
        let first = parking_lot::Mutex::new(Some(started));
        let handler = move |job: quorate::GroupRecord| {
            let started = first.lock().take().unwrap();
            async move {
                // Dropped in this order, so the channel is closed after the record is back.
                let held = (job, started);
                held.1.send(()).await.unwrap();
                std::future::pending::<()>().await;
                drop(held);
            }
        };
        tokio::select! {
            _ = group.for_each(1, std::future::pending(), handler) => panic!("it has ended"),
            _ = starts.recv() => {}
        }
        assert_eq!(starts.recv().await, None);
        let mut jobs = Vec::new();
        for _ in 0..2 {
            let job = next(&mut group).await;
            jobs.push((job.offset.get(), job.attempt()));
            job.ack();
        }
        if order == "none" {
            jobs.sort_unstable();
        }
        assert_eq!(jobs, [(0, 1), (1, 1)], "{order}");
    }
}
