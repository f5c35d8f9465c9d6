//! Groups that publish what they cannot handle to a dead-letter topic.

use std::time::Duration;

use quorate::{Client, Group, Record, Start};
use quorate_broker::Broker;

use crate::sdk::connect;
use crate::world::Site;

async fn start(site: &Site, topics: &[&str], jobs: &[&str]) -> (Broker, Client) {
    let broker = site.start().await;
    let client = connect(site, broker.client_address()).await;
    for topic in topics {
        client.admin().create_topic(topic).await.unwrap();
    }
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
    let aside = admin.count_aside("workers", None);
    assert_eq!(aside.await.unwrap(), 0);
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
    next(&mut group).await.reject("it has no size");
    let admin = client.admin();
    let aside = async {
        while admin.count_aside("workers", None).await.unwrap() == 0 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    aside.await;
}
