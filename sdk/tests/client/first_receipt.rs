//! The round trips before a first receipt: what a producer sends without waiting for an answer, and
//! what becomes of a batch whose stream is refused.

use std::time::Duration;

use quorate::{AckLevel, Client, ErrorCode, Message, Outcome, Producer};
use quorate_protocol::{FIRST_BATCH_BYTES_MAX, Op};
use quorate_tests::{PATIENCE, eventually};

use crate::fake::FakeCluster;

const LEADER: u16 = 1;
const OTHER: u16 = 2;

async fn cluster() -> (FakeCluster, Client) {
    let fakes = FakeCluster::start(2).await;
    let client = fakes.builder().request_timeout(PATIENCE).await.unwrap();
    (fakes, client)
}

/// Publishes a message, and returns whether it has left before its stream was accepted.
async fn goes_ahead(fakes: &FakeCluster, client: &Client, producer: &Producer, len: usize) -> bool {
    fakes.hold_streams(LEADER, true);
    let delivery = producer.send(vec![7; len]).await.unwrap();
    fakes.until(|fakes| fakes.asked() == [LEADER]).await;
    let has_left = client.stats().batches_sent == 1;

    fakes.hold_streams(LEADER, false);
    delivery.await.unwrap();
    fakes.until(|fakes| fakes.end() == 1).await;
    assert_eq!(fakes.received(LEADER), [0]);
    has_left
}

#[quorate_tests::test]
async fn only_a_small_batch_goes_ahead() {
    // A batch has less than this besides the value of its only message.
    const HEADERS: usize = 200;
    let cases = [
        (FIRST_BATCH_BYTES_MAX - HEADERS, true),
        (FIRST_BATCH_BYTES_MAX, false),
    ];

    for (len, expected) in cases {
        let (fakes, client) = cluster().await;
        let producer = client.producer("orders").await.unwrap();
        let has_left = goes_ahead(&fakes, &client, &producer, len).await;
        assert_eq!(has_left, expected, "{len} bytes");
    }
}

#[quorate_tests::test]
async fn batch_without_a_receipt_waits_for_its_stream() {
    let (fakes, client) = cluster().await;
    let producer = client.producer("orders").ack(AckLevel::None).await.unwrap();
    assert!(!goes_ahead(&fakes, &client, &producer, 1).await);
}

#[quorate_tests::test]
async fn batch_of_a_refused_stream_is_stored_once_by_the_leader() {
    let (fakes, client) = cluster().await;
    let producer = client.producer("orders").await.unwrap();
    fakes.set_updates(false);
    fakes.lead(OTHER);

    let first = producer.send("first").await.unwrap().await.unwrap();
    let second = producer.send("second").await.unwrap().await.unwrap();

    assert_eq!(fakes.asked(), [LEADER, OTHER]);
    assert_eq!(client.stats().batches_resent, 1);
    assert!(!first.duplicate);
    assert_eq!(second.offset.unwrap().get(), 1);
    assert_eq!(fakes.received(OTHER), [0, 1]);
}

#[quorate_tests::test]
async fn batch_of_refused_streams_expires_as_not_applied_and_leaves_no_gap() {
    let (fakes, client) = cluster().await;
    let producer = client.producer("orders");
    let producer = producer
        .delivery_timeout(Duration::from_secs(2))
        .await
        .unwrap();
    fakes.redirect(LEADER, Some(OTHER));
    fakes.redirect(OTHER, Some(LEADER));

    let refused = producer.send(Message::new("refused")).await.unwrap();
    let error = refused.await.unwrap_err();
    assert_eq!(client.stats().batches_sent, 1);
    assert_eq!(error.code(), ErrorCode::TIMEOUT, "{error}");
    assert_eq!(error.outcome(), Outcome::NotApplied, "{error}");

    fakes.redirect(LEADER, None);
    fakes.lead(LEADER);
    let next = producer.send("next").await.unwrap().await.unwrap();
    assert_eq!(next.offset.unwrap().get(), 0);
}

#[quorate_tests::test]
async fn batch_of_an_unanswered_stream_expires_with_an_unknown_outcome() {
    let (fakes, client) = cluster().await;
    let producer = client.producer("orders");
    let producer = producer
        .delivery_timeout(Duration::from_secs(1))
        .await
        .unwrap();
    fakes.hold_streams(LEADER, true);

    let error = producer.send("late").await.unwrap().await.unwrap_err();
    assert_eq!(error.outcome(), Outcome::Unknown, "{error}");

    fakes.hold_streams(LEADER, false);
    fakes.until(|fakes| fakes.end() == 1).await;
}

#[quorate_tests::test]
async fn producer_asks_for_its_id_without_waiting_for_the_topic() {
    let (fakes, client) = cluster().await;
    fakes.never_answer(&[Op::METADATA]);

    let has_asked = async || fakes.has_received(Op::INIT_PRODUCER).then_some(());
    tokio::select! {
        opened = client.producer("orders").into_future() => panic!("{opened:?}"),
        () = eventually("the request for an id", has_asked) => {}
    }
}

#[quorate_tests::test]
async fn named_producer_fences_none_if_its_topic_is_missing() {
    let (fakes, client) = cluster().await;
    fakes.never_answer(&[Op::DESCRIBE_TOPIC]);

    let error = client
        .producer("missing")
        .name("billing")
        .await
        .unwrap_err();

    assert_eq!(error.code(), ErrorCode::UNKNOWN_TOPIC, "{error}");
    assert!(!fakes.has_received(Op::INIT_PRODUCER));
}
