//! Topics whose records name their publisher.

use std::time::{Duration, UNIX_EPOCH};

use bytes::BytesMut;
use quorate::{Client, Message, Record, Start};
use quorate_certs::Role;
use quorate_protocol::{AckLevel, DraftBatch, ErrorCode, Nack};
use quorate_tests::client_builder;

use crate::world::{Site, broker_and_client, connect};

const PRESS: &str = "client/press";

async fn client_named(site: &Site, broker: &quorate_broker::Broker, name: &str) -> Client {
    let identity = site.files.issue(Role::Client, name, |_| ()).unwrap();
    let builder = client_builder(&identity, &broker.client_address().to_string());
    builder
        .set("client.client_id", "client/lathe")
        .await
        .unwrap()
}

async fn create(admin: &Client, topic: &str) {
    let creating = admin.admin().create_topic(topic);
    creating.set("topic.store_publisher", "true").await.unwrap();
}

async fn store_publisher(admin: &Client, topic: &str, value: &str) {
    let changing = admin.admin().alter_topic(topic);
    changing.set("store_publisher", value).await.unwrap();
}

async fn records(client: &Client, topic: &str, count: usize) -> Vec<Record> {
    let mut subscription = client.subscribe(topic).from(Start::Earliest).await.unwrap();
    let mut found = Vec::new();
    while found.len() < count {
        found.push(subscription.next().await.unwrap().unwrap());
    }
    found
}

fn publishers(records: &[Record]) -> Vec<Option<&str>> {
    records.iter().map(|one| one.publisher.as_deref()).collect()
}

#[quorate_tests::test]
async fn record_names_the_certificate_whatever_its_client_claims() {
    let site = Site::new();
    let broker = site.start().await;
    let admin = connect(&site, broker.client_address()).await;
    let press = client_named(&site, &broker, "press").await;
    create(&admin, "readings").await;
    let directory = tempfile::tempdir().unwrap();
    let forged = || Message::new("x".repeat(2_000)).header("publisher", "client/lathe");

    press.publish("readings", forged()).await.unwrap();
    let compressing = press.producer("readings");
    let compressing = compressing.set("producer.compression", "lz4");
    let delivery = compressing.await.unwrap().send(forged()).await;
    delivery.unwrap().await.unwrap();
    let spool = press.spool(directory.path().join("spool"), "readings");
    let spool = spool.await.unwrap();
    spool.send(forged()).await.unwrap();

    let found = records(&admin, "readings", 3).await;
    assert_eq!(publishers(&found), [Some(PRESS); 3]);
    assert!(found.iter().all(|one| one.text().unwrap().len() == 2_000));
}

#[quorate_tests::test]
async fn batch_that_names_a_publisher_itself_is_refused() {
    let site = Site::new();
    let (broker, mut raw) = broker_and_client(&site).await;
    let admin = connect(&site, broker.client_address()).await;
    create(&admin, "named").await;

    for topic in [raw.topic_id("named").await, raw.create_topic("plain").await] {
        let mut producer = raw.producer(topic).await;
        let draft = DraftBatch::parse(BytesMut::from(producer.batch(0, &["a"]))).unwrap();
        let forged = draft.with_publisher(PRESS).unwrap();
        producer
            .send_batch(&forged.into_bytes(), AckLevel::QUORUM)
            .await;

        let nack: Nack = producer.pipe.skip_to().await;
        assert_eq!(nack.code, ErrorCode::CORRUPT_BATCH);
    }
}

#[quorate_tests::test]
async fn retry_is_a_duplicate_although_the_setting_has_changed() {
    let site = Site::new();
    let (broker, mut raw) = broker_and_client(&site).await;
    let admin = connect(&site, broker.client_address()).await;
    let topic = raw.create_topic("readings").await;
    let mut producer = raw.producer(topic).await;

    for (sequence, setting) in [(0, "true"), (1, "false")] {
        let batch = producer.batch(sequence, &["a"]);
        producer.send_batch(&batch, AckLevel::QUORUM).await;
        let first = producer.acks().await.acks[0];
        store_publisher(&admin, "readings", setting).await;
        producer.send_batch(&batch, AckLevel::QUORUM).await;

        let again = producer.acks().await.acks[0];
        assert!(again.duplicate && again.base_offset == first.base_offset);
    }
    let found = records(&admin, "readings", 2).await;
    assert!(found[0].publisher.is_none() && found[1].publisher.is_some());
}

#[quorate_tests::test]
async fn dead_letter_and_its_redrive_keep_the_publisher_and_the_time_of_the_original() {
    let site = Site::new();
    let broker = site.start().await;
    let admin = connect(&site, broker.client_address()).await;
    create(&admin, "jobs").await;
    create(&admin, "jobs.failed").await;
    let measured = UNIX_EPOCH + Duration::from_secs(1_700_000_000);
    let reading = Message::new("7").timestamp_us(1_700_000_000_000_000);
    let forged = reading.header("quorate-original-publisher", "client/lathe");
    let press = client_named(&site, &broker, "press").await;
    press.publish("jobs", forged).await.unwrap();

    let joining = admin.group("workers").topics(["jobs"]);
    let joining = joining.set("group.dead_letter", "jobs.failed");
    let mut group = joining.await.unwrap();
    let job = group.next().await.unwrap().unwrap();
    assert_eq!(job.publisher.as_deref(), Some(PRESS));
    job.reject("it has no unit");
    let letter = records(&admin, "jobs.failed", 1).await.remove(0);
    admin.admin().redrive_dead_letters("workers").await.unwrap();
    let redriven = records(&admin, "jobs", 2).await.remove(1);

    for copy in [letter, redriven] {
        let original = copy.headers.get("quorate-original-publisher");
        assert_eq!(original, Some(PRESS.as_bytes()));
        assert_ne!(copy.publisher.as_deref(), Some(PRESS));
        assert_eq!(copy.producer_timestamp, measured);
    }
}
