//! A broker that is paused for longer than the delivery timeout of its clients.

use quorate::{Delivery, ErrorKind, Message, MessageId, Outcome, Producer};
use quorate_tests::{ClusterPlan, History, topic};

const MESSAGES: u64 = 50;

fn message(key: &str) -> Message {
    let message = Message::new(key.to_owned()).key(key.to_owned());
    message.id(MessageId::hash(key)).partition(0)
}

async fn send(history: &History, producer: &Producer, number: u64) -> (String, Delivery) {
    let key = format!("number {number}");
    history.invoke_text(0, number, &key);
    let delivery = producer.send(message(&key)).await.unwrap();
    (key, delivery)
}

#[quorate_tests::test]
async fn resending_settles_unknown_outcomes_after_a_pause() {
    let broker = ClusterPlan::single().start().await;
    let options = [("producer.delivery_timeout_ms", "1000")];
    let client = broker.client_with(&options).await;
    topic::create(&client, 1).await;
    let history = History::new();
    let producer = client.producer("orders").await.unwrap();
    let (key, delivery) = send(&history, &producer, 0).await;
    let mut first = delivery.await;
    // The first receipt shows that the producer has its stream. On a busy machine it may take
    // longer than the timeout.
    while first
        .as_ref()
        .is_err_and(|error| error.kind() == ErrorKind::Timeout)
    {
        history.answer(&key, &first);
        first = producer.send(message(&key)).await.unwrap().await;
    }
    history.answer(&key, &first);
    broker.pause(1);
    let mut waiting = Vec::new();
    for number in 1..MESSAGES {
        waiting.push(send(&history, &producer, number).await);
    }
    let mut unknown = Vec::new();
    for (key, delivery) in waiting {
        let ended = delivery.await;
        history.answer(&key, &ended);
        let error = ended.expect_err("a paused broker gives no receipt");
        if error.outcome() == Outcome::Unknown {
            unknown.push(key);
        }
    }
    assert!(
        !unknown.is_empty(),
        "batches in flight have an unknown outcome"
    );
    broker.resume(1);
    let again = broker.client().await;
    for key in unknown {
        let settled = again.publish("orders", message(&key)).await;
        history.answer(&key, &settled);
    }
    let verdict = topic::check_history(&client, &history, "pause").await;
    assert_eq!(verdict.unknown, 0, "{verdict}");
}
