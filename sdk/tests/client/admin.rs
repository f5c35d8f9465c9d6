//! Administration through the client: topics, and changes without an answer.

use std::time::Duration;

use quorate::{AckLevel, BrokerId, Client, Error, ErrorKind, Flush, Outcome, PartitionId, Start};
use quorate_protocol::{Op, REQUIRED_FEATURES};
use quorate_tests::Nat;

use crate::fake::FakeCluster;
use crate::setup::{BrokerFiles, broker_and_client};

#[quorate_tests::test]
async fn topic_is_created_described_listed_and_deleted() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let admin = client.admin();
    let create = admin
        .create_topic("audit")
        .partitions(3)
        .set("topic.retention_bytes", "1GiB")
        .dedup_window(Duration::from_secs(60))
        .ack(AckLevel::Leader);
    let created = create.await.unwrap();
    assert!(created.created);
    let described = admin.topic("audit").await.unwrap();
    assert_eq!(described.partitions.len(), 3);
    assert_eq!(described.summary.id, created.id);
    assert_eq!(described.summary.settings.retention_bytes, 1 << 30);
    assert_eq!(described.summary.settings.flush, Flush::Batch);
    assert_eq!(described.summary.settings.ack, AckLevel::Leader);

    let again = admin.create_topic("audit").await.unwrap_err();
    assert_eq!(again.kind(), ErrorKind::AlreadyExists);
    let fine = admin.create_topic("audit").if_not_exists().await.unwrap();
    assert!(!fine.created);

    let names = |topics: Vec<quorate::admin::TopicSummary>| -> Vec<String> {
        topics.into_iter().map(|topic| topic.name).collect()
    };
    assert_eq!(names(admin.topics().await.unwrap()), ["audit"]);
    admin.delete_topic("audit").dry_run().await.unwrap();
    assert_eq!(names(admin.topics().await.unwrap()), ["audit"]);
    admin.delete_topic("audit").await.unwrap();
    assert!(admin.topics().await.unwrap().is_empty());
}

#[quorate_tests::test]
async fn cluster_returns_its_name_brokers_and_the_principal() {
    let (setup, client) = broker_and_client(BrokerFiles::new()).await;
    let cluster = client.admin().cluster().await.unwrap();
    assert_eq!(cluster.name, "test");
    assert_eq!(cluster.principal, "spiffe://test/admin/admin");
    assert_eq!(cluster.brokers.len(), 1);
    assert_eq!(
        cluster.brokers[0].client_address,
        setup.broker.client_address().to_string()
    );
}

#[quorate_tests::test]
async fn producer_of_a_deleted_topic_fails_after_recreation() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let producer = client.producer("orders").await.unwrap();
    producer.send("1").await.unwrap().await.unwrap();
    client.admin().delete_topic("orders").await.unwrap();
    client.admin().create_topic("orders").await.unwrap();
    let error = producer.send("2").await.unwrap().await.unwrap_err();
    assert!(!error.is_retryable(), "{error:?}");
    let receipt = client.publish("orders", "3").await.unwrap();
    assert_eq!(receipt.offset.map(quorate::Offset::get), Some(0));
}

/// Deletes the topic and creates it again, as another program does.
async fn recreate(client: &Client, topic: &str) {
    let admin = client.admin();
    admin.delete_topic(topic).await.unwrap();
    admin.create_topic(topic).await.unwrap();
}

#[quorate_tests::test]
async fn publish_succeeds_after_its_topic_was_recreated() {
    let files = BrokerFiles::new();
    let (setup, client) = broker_and_client(files.clone()).await;
    let other = files.client(setup.broker.client_address()).await;
    for round in 0..3 {
        let published = client.publish("orders", "1").await;
        let offset = published.unwrap().offset.map(quorate::Offset::get);
        assert_eq!(offset, Some(0), "round {round}");
        recreate(&other, "orders").await;
    }
}

#[quorate_tests::test]
async fn handles_opened_after_a_recreation_use_the_new_topic() {
    let files = BrokerFiles::new();
    let (setup, client) = broker_and_client(files.clone()).await;
    let other = files.client(setup.broker.client_address()).await;
    for _ in 0..2 {
        // In each block, one kind of handle is the client's first use of the new topic.
        let producer = client.producer("orders").into_future();
        let sent = producer.await.unwrap().send("1").await.unwrap();
        assert_eq!(sent.await.unwrap().offset.unwrap().get(), 0);
        recreate(&other, "orders").await;
        other.publish("orders", "2").await.unwrap();
        let subscribe = client.subscribe("orders").from(Start::Earliest);
        let mut subscription = subscribe.await.unwrap();
        let record = subscription.next().await.unwrap().unwrap();
        assert_eq!(record.text(), Some("2"));
        recreate(&other, "orders").await;
        other.publish("orders", "3").await.unwrap();
        let page = client.read("orders").await.unwrap();
        assert_eq!(page.records[0].text(), Some("3"));
        recreate(&other, "orders").await;
    }
}

/// A client of brokers that receive these requests and never answer.
async fn client_without_answers(fakes: &FakeCluster, ops: &[Op]) -> Client {
    fakes.never_answer(ops);
    let client = fakes.builder().set("client.request_timeout_ms", "200");
    client.await.unwrap()
}

fn check_unknown_outcome(error: &Error, text: &str, look: &str) {
    assert_eq!(error.outcome(), Outcome::Unknown, "{error:?}");
    assert!(error.to_string().contains(text), "{error}");
    assert!(error.help().unwrap().contains(look), "{error}");
}

#[quorate_tests::test]
async fn change_is_unknown_when_no_answer_comes() {
    let fakes = FakeCluster::start(1).await;
    let ops = [Op::CREATE_TOPIC, Op::DELETE_TOPIC, Op::CLUSTER_CHANGE];
    let client = client_without_answers(&fakes, &ops).await;
    let (admin, broker) = (client.admin(), BrokerId::new(2));
    let look = "quorate topic describe audit";
    let created = admin.create_topic("audit").await;
    check_unknown_outcome(&created.unwrap_err(), "may have been created", look);
    let repeated = admin.create_topic("audit").if_not_exists().into_future();
    check_unknown_outcome(&repeated.await.unwrap_err(), "`audit`", look);
    let deleted = admin.delete_topic("audit").await;
    check_unknown_outcome(&deleted.unwrap_err(), "may have been deleted", look);
    let added = admin.add_broker(broker, "two", "two:4748").into_future();
    let added = added.await.unwrap_err();
    check_unknown_outcome(&added, "broker 2 may have", "quorate cluster status");
    let moved = admin.transfer("audit", PartitionId::new(0), broker);
    let moved = moved.await.unwrap_err();
    check_unknown_outcome(&moved, "may lead audit/0", look);
    let dry_run = admin.create_topic("audit").dry_run().await;
    assert_eq!(dry_run.unwrap_err().outcome(), Outcome::NotApplied);
}

#[quorate_tests::test]
async fn claim_of_a_name_is_unknown_when_no_answer_comes() {
    let fakes = FakeCluster::start(1).await;
    let client = client_without_answers(&fakes, &[Op::INIT_PRODUCER]).await;
    let named = client.producer("orders").name("till-7").into_future();
    let error = named.await.unwrap_err();
    check_unknown_outcome(&error, "`till-7` may have been fenced", "again");
    let unnamed = client.producer("orders").await;
    assert_eq!(unnamed.unwrap_err().outcome(), Outcome::NotApplied);
    let published = client.publish("orders", "1").await;
    assert_eq!(published.unwrap_err().outcome(), Outcome::NotApplied);
}

#[quorate_tests::test]
async fn older_broker_is_refused_with_the_step() {
    const NEWEST_FEATURE: u64 = 1 << REQUIRED_FEATURES.ilog2();
    let cluster = FakeCluster::start(1).await;
    cluster.withhold_features(NEWEST_FEATURE);

    let error = cluster.builder().await.unwrap_err();

    assert_eq!(error.code(), quorate::ErrorCode::UNSUPPORTED_VERSION);
    assert!(error.to_string().contains("before 0.10"), "{error}");
    assert!(error.help().unwrap().starts_with("upgrade the brokers"));
}

const LARGE_ANSWER_BYTES: usize = 20_000;
/// Of the note of a rule, or the name of a topic.
const TEXT_BYTES: usize = 125;
/// The rules are added in so many requests.
const PARTS: usize = 5;

/// Its link carries `answer_bytes` in 4 s, which is twice its request timeout.
async fn narrow_client(files: &BrokerFiles, link: &Nat, answer_bytes: usize) -> Client {
    const MTU: usize = 1_500;
    link.filter_answers(|datagram| Vec::from_iter((datagram.len() <= MTU).then_some(datagram)));
    let builder = files.builder(link.address());
    let client = builder.request_timeout(Duration::from_secs(2)).await;

    link.limit_answers(u32::try_from(answer_bytes / 4).unwrap());
    client.unwrap()
}

#[quorate_tests::test]
async fn large_answer_on_its_own_stream_outlasts_the_request_timeout() {
    let files = BrokerFiles::new();
    let (setup, near) = broker_and_client(files.clone()).await;
    // When the link becomes narrow, QUIC repeats packets that are only late. The answer is so large
    // that those take a small part of the time, because they are silence for its stream.
    for part in 0..PARTS {
        let mut change = near.admin().change_access();
        for number in 0..LARGE_ANSWER_BYTES / TEXT_BYTES {
            let rule = change.allow(&format!("client/s{part}-{number}"), "publish", "orders");
            change = rule.note(&"x".repeat(TEXT_BYTES));
        }
        change.await.unwrap();
    }
    let link = Nat::start(setup.broker.client_address()).await;
    let far = narrow_client(&files, &link, PARTS * LARGE_ANSWER_BYTES).await;

    let listed = far.admin().access_rules().await.unwrap();

    assert!(listed.rules.len() >= PARTS * LARGE_ANSWER_BYTES / TEXT_BYTES);
}

#[quorate_tests::test]
async fn large_answer_on_the_control_stream_outlasts_the_request_timeout() {
    let files = BrokerFiles::new();
    let (setup, near) = broker_and_client(files.clone()).await;
    let admin = near.admin();
    let mut group = admin.create_group("billing");
    for number in 0..LARGE_ANSWER_BYTES / TEXT_BYTES {
        let name = format!("{number:x<TEXT_BYTES$}");
        admin.create_topic(&name).partitions(1).await.unwrap();
        group = group.topic(&name);
    }
    group.await.unwrap();
    let link = Nat::start(setup.broker.client_address()).await;
    let far = narrow_client(&files, &link, LARGE_ANSWER_BYTES).await;

    let described = far.admin().group("billing").await.unwrap();

    assert_eq!(described.partitions.len(), LARGE_ANSWER_BYTES / TEXT_BYTES);
}
