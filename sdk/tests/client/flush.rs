//! `flush` and `close` report a failed message to every caller that it concerns.

use std::num::NonZeroU64;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures_util::stream;
use quorate::{ErrorCode, ErrorKind, Message, Outcome, Producer, set_caller};
use quorate_tests::PATIENCE;

use crate::fake::{FakeCluster, LeaderBehavior};
use crate::setup::{BrokerFiles, broker_and_client};

fn failing() -> Message {
    Message::new("lost").partition(0).expect_end(1_000)
}

/// Returns when a detached message has failed: the receipt of the next one comes later.
async fn lose_one(producer: &Producer) {
    producer.send(failing()).await.unwrap().detach();
    let next = Message::new("stored").partition(0);
    producer.send(next).await.unwrap().await.unwrap();
}

async fn send_and_flush(producer: &Producer) -> quorate::Result<()> {
    producer.send("stored").await?.detach();
    producer.flush().await
}

fn poll_and_drop<T>(future: impl Future<Output = T>) -> Poll<T> {
    pin!(future).poll(&mut Context::from_waker(Waker::noop()))
}

#[quorate_tests::test]
async fn each_clone_reports_a_failure_and_recovers() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let producer = client.producer("orders").await.unwrap();
    let clones = [producer.clone(), producer.clone()];
    lose_one(&producer).await;
    for clone in &clones {
        let error = clone.flush().await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::PreconditionFailed);
        clone.flush().await.unwrap();
        send_and_flush(clone).await.unwrap();
    }
    send_and_flush(&producer.clone()).await.unwrap();
    assert_eq!(producer.close().await.unwrap().abandoned, 1);
}

#[quorate_tests::test]
async fn other_task_on_the_same_handle_hides_no_failure() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let producer = Arc::new(client.producer("orders").await.unwrap());
    lose_one(&producer).await;
    let same = Arc::clone(&producer);
    let other = tokio::spawn(async move {
        same.flush().await.unwrap_err();
        send_and_flush(&same).await.unwrap();
    });
    other.await.unwrap();
    producer.flush().await.unwrap_err();
    send_and_flush(&producer).await.unwrap();
}

#[quorate_tests::test]
async fn cancelled_flush_clears_no_failure() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    client
        .admin()
        .create_topic("orders")
        .partitions(2)
        .await
        .unwrap();
    let producer = client.producer("orders").await.unwrap();
    lose_one(&producer).await;
    let second = Message::new("stored").partition(1);
    producer.send(second).await.unwrap().detach();
    let flushed = match poll_and_drop(producer.flush()) {
        Poll::Ready(flushed) => flushed,
        Poll::Pending => send_and_flush(&producer).await,
    };
    flushed.unwrap_err();
}

#[quorate_tests::test]
async fn close_fails_once_for_unread_failures() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let producer = client.producer("orders").await.unwrap();
    lose_one(&producer).await;
    producer.flush().await.unwrap_err();
    producer.send(failing()).await.unwrap().await.unwrap_err();
    lose_one(&producer).await;
    let permit = producer.reserve(1).await.unwrap();
    permit.send("more than one byte").detach();

    let error = producer.close().await.unwrap_err();
    assert!(error.to_string().contains("2 messages"), "{error}");
    assert_eq!(error.outcome(), Outcome::Unknown);

    assert_eq!(producer.close().await.unwrap().abandoned, 2);
    drop(producer);
    assert_eq!(client.close(PATIENCE).await.unwrap().abandoned, 2);
}

#[quorate_tests::test]
async fn close_of_the_client_fails_for_a_dropped_producer() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    lose_one(&client.producer("orders").await.unwrap()).await;

    let error = client.close(PATIENCE).await.unwrap_err();

    assert!(error.to_string().contains("not 1000"), "{error}");
    client.close(PATIENCE).await.unwrap();
}

#[quorate_tests::test]
async fn close_does_not_repeat_the_error_of_a_call() {
    const SHORT: Duration = Duration::from_millis(300);
    let fakes = FakeCluster::start(1).await;
    fakes.set_behavior(1, LeaderBehavior::Drop);
    let client = fakes.client().await;
    let opening = client.producer("orders").delivery_timeout(SHORT);
    let producer = opening.await.unwrap();

    let sending = producer.send_all(stream::iter(["a", "b", "c"]));
    sending.await.unwrap_err();
    let publishing = client.publish("orders", "d").timeout(SHORT);
    publishing.await.unwrap_err();

    client.close(PATIENCE).await.unwrap();
}

#[quorate_tests::test]
async fn token_is_told_until_its_result_is_reported() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let producer = client.producer("orders").await.unwrap();
    let [sender, refused, first, later] = [1, 2, 3, 4].map(NonZeroU64::new);
    set_caller(sender);
    lose_one(&producer).await;
    set_caller(refused);
    producer.add_failure(NonZeroU64::MIN, ErrorCode::BATCH_TOO_LARGE, "too large");

    for (token, is_told) in [
        (first, true),
        (later, false),
        (sender, true),
        (refused, true),
    ] {
        set_caller(token);
        drop(producer.flush_unreported().await);
        let complete = producer.flush_unreported().await;
        set_caller(None);
        assert_eq!(complete.report().is_err(), is_told, "{token:?}");

        set_caller(token);
        producer.flush().await.unwrap();
    }
}

/// Counts the messages that are taken from it.
struct CountingStream(u64);

impl futures_core::Stream for CountingStream {
    type Item = Vec<u8>;

    fn poll_next(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Vec<u8>>> {
        self.0 += 1;
        Poll::Ready(Some(vec![0; 1_000]))
    }
}

#[quorate_tests::test]
async fn cancelled_send_all_sends_what_it_took() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let builder = client.producer("orders").in_flight_bytes_max(1 << 16);
    let producer = builder.await.unwrap();
    let permit = producer.reserve(65_000).await.unwrap();
    let mut stream = CountingStream(0);
    for _ in 0..5 {
        assert!(poll_and_drop(producer.send_all(&mut stream)).is_pending());
    }
    drop(permit);
    producer.flush().await.unwrap();
    let stats = client.stats();
    assert_eq!((stream.0, stats.messages_acked), (1, 1));
    assert_eq!(stats.in_flight_bytes, 0);
}

#[quorate_tests::test]
async fn flush_does_not_wait_for_a_refused_message() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let builder = client.producer("orders").in_flight_bytes_max(1 << 16);
    let producer = builder.await.unwrap();
    let _permit = producer.reserve(65_000).await.unwrap();
    producer.try_send(vec![0; 1_000]).unwrap_err();
    producer.flush().await.unwrap();
}

#[quorate_tests::test]
async fn debug_of_a_producer_omits_the_client() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    let producer = client.producer("orders").await.unwrap();
    for text in [
        format!("{producer:?}"),
        format!("{:?}", client.producer("orders")),
        format!("{:?}", client.publish("orders", "x")),
        format!("{:?}", producer.try_send("x")),
    ] {
        assert!(text.contains("orders") && text.len() < 1_000, "{text}");
    }
}
