//! A leader that is paused while another one is elected, and then resumes.

use std::time::Duration;

use quorate::{Message, MessageId};
use quorate_tests::{ClusterPlan, Traffic};

/// Longer than an election takes.
const PAUSE: Duration = Duration::from_secs(3);

#[quorate_tests::test(full_load)]
async fn resumed_leader_acks_nothing_that_its_successor_lacks() {
    let mut brokers = ClusterPlan::of(3).start().await;
    let traffic = Traffic::start_at_full_speed(&brokers).await;
    traffic.progress(200).await;
    let stale = brokers.leader(&traffic.client, "orders", 0).await;
    // A client that knows no other broker can learn only from the stale leader.
    let options = [("producer.delivery_timeout_ms", "20000")];
    let confined = brokers.client_at(stale, &options).await;
    let producer = confined.producer("orders").await.unwrap();
    traffic.history.invoke_text(100, 0, "before");
    let text = |key: &str| {
        let message = Message::new(key.to_owned()).key(key.to_owned());
        message.id(MessageId::hash(key)).partition(0)
    };
    let before = producer.send(text("before")).await.unwrap();
    traffic.history.answer("before", &before.await);
    brokers.pause(stale);
    traffic.history.invoke_text(100, 1, "while paused");
    let waiting = producer.send(text("while paused")).await.unwrap();
    let paused = tokio::time::sleep(PAUSE);
    let successor = brokers
        .leader_other_than(&traffic.client, "orders", 0, stale)
        .await;
    assert_ne!(successor, stale);
    traffic.progress(200).await;
    paused.await;
    brokers.resume(stale);
    let ended = waiting.await;
    traffic.history.answer("while paused", &ended);
    traffic.progress(200).await;
    drop((producer, confined));
    let verdict = traffic.check(&mut brokers, "paused leader").await;
    assert_eq!(verdict.not_applied, 0, "{verdict}");
}
