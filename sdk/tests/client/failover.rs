//! Leaders that change, stop answering or name wrong leaders: order, sequences and offsets are
//! kept.

use std::time::Duration;

use quorate::{
    BrokerId, Client, Delivery, ErrorCode, Event, Outcome, Producer, Start, Subscription,
};
use quorate_tests::PATIENCE;

use crate::fake::{FakeCluster, LeaderBehavior, timed};

/// A client that no timeout helps to leave a broker that hangs.
async fn patient_client(fakes: &FakeCluster) -> Client {
    fakes.builder().request_timeout(PATIENCE).await.unwrap()
}

async fn producer(client: &Client) -> Producer {
    let producer = client.producer("orders").batch_bytes_max(4096);
    producer.await.unwrap()
}

async fn send(producer: &Producer, numbers: std::ops::Range<u32>) -> Vec<Delivery> {
    let mut deliveries = Vec::new();
    for n in numbers {
        deliveries.push(producer.send(n.to_string()).await.unwrap());
        tokio::task::yield_now().await;
    }
    deliveries
}

/// Checks that the offsets follow the order of sending from `from` on. Returns how many receipts
/// are of duplicates.
async fn receipts(deliveries: Vec<Delivery>, from: u64) -> usize {
    let mut duplicates = 0;
    for (n, delivery) in (from..).zip(deliveries) {
        let receipt = delivery.await.unwrap();
        assert_eq!(receipt.offset.unwrap().get(), n);
        duplicates += usize::from(receipt.duplicate);
    }
    duplicates
}

/// Waits until two brokers are connected.
async fn two_brokers_connected(fakes: &FakeCluster, client: &Client) {
    let mut events = client.events();
    if distinct(fakes) < 2 {
        let connected = async {
            while distinct(fakes) < 2 {
                events.next().await.unwrap();
            }
        };
        connected.await;
    }
}

fn distinct(fakes: &FakeCluster) -> usize {
    let connections = fakes.connections();
    connections
        .iter()
        .collect::<std::collections::BTreeSet<_>>()
        .len()
}

async fn texts(subscription: &mut Subscription, count: usize) -> Vec<(String, String)> {
    let mut texts = Vec::new();
    while texts.len() < count {
        let record = subscription.next().await.unwrap().unwrap();
        let text = record.text().unwrap().to_owned();
        texts.push((text, record.broker.to_string()));
    }
    texts
}

#[quorate_tests::test]
async fn batches_in_flight_follow_the_leader_with_the_same_sequences() {
    let fakes = FakeCluster::start(3).await;
    fakes.set_behavior(1, LeaderBehavior::Drop);
    let client = fakes.client().await;
    let mut events = client.events();
    let producer = producer(&client).await;
    let before = send(&producer, 0..1000).await;
    fakes.until(|fakes| fakes.received(1).len() >= 2).await;
    two_brokers_connected(&fakes, &client).await;
    fakes.lead(2);
    let after = send(&producer, 1000..1500).await;
    assert_eq!(receipts(before, 0).await, 0);
    assert_eq!(receipts(after, 1000).await, 0);
    assert_eq!(fakes.end(), 1500);
    let (old, new) = (fakes.received(1), fakes.received(2));
    assert_eq!(new[..old.len()], old);
    loop {
        if let Some(Event::LeaderChanged { broker, term, .. }) = events.next().await {
            assert_eq!((broker, term.get()), (BrokerId::new(2), 2));
            break;
        }
    }
}

#[quorate_tests::test]
async fn batch_stored_without_an_ack_is_not_stored_twice() {
    let fakes = FakeCluster::start(3).await;
    fakes.set_behavior(1, LeaderBehavior::StoreSilently);
    let client = fakes.client().await;
    let producer = producer(&client).await;
    let deliveries = send(&producer, 0..300).await;
    fakes.until(|fakes| fakes.end() > 0).await;
    two_brokers_connected(&fakes, &client).await;
    fakes.lead(3);
    assert!(receipts(deliveries, 0).await > 0);
    assert_eq!(fakes.end(), 300);
}

#[quorate_tests::test]
async fn forgotten_producer_continues_under_a_new_id() {
    let fakes = FakeCluster::start(1).await;
    let client = fakes.client().await;
    let producer = producer(&client).await;
    receipts(send(&producer, 0..10).await, 0).await;
    fakes.forget_producers(false);
    assert_eq!(receipts(send(&producer, 10..300).await, 10).await, 0);
    assert_eq!(fakes.end(), 300);
}

#[quorate_tests::test]
async fn forgotten_producer_is_unsure_only_of_unanswered_batches() {
    let fakes = FakeCluster::start(3).await;
    let client = fakes.client().await;
    let producer = producer(&client).await;
    receipts(send(&producer, 0..1).await, 0).await;
    fakes.set_behavior(1, LeaderBehavior::StoreSilently);
    let unanswered = send(&producer, 1..2).await.remove(0);
    fakes.until(|fakes| fakes.end() == 2).await;
    two_brokers_connected(&fakes, &client).await;
    fakes.forget_producers(false);
    fakes.lead(3);
    let error = unanswered.await.unwrap_err();
    assert_eq!(
        (error.code(), error.outcome()),
        (ErrorCode::UNKNOWN_PRODUCER, Outcome::Unknown)
    );
    receipts(send(&producer, 2..100).await, 2).await;
    assert_eq!(fakes.end(), 100);
}

#[quorate_tests::test]
async fn forgotten_producer_does_not_take_its_name_back() {
    let fakes = FakeCluster::start(1).await;
    let client = fakes.client().await;
    let producer = client.producer("orders").name("till").await.unwrap();
    receipts(send(&producer, 0..1).await, 0).await;
    fakes.forget_producers(false);
    receipts(send(&producer, 1..2).await, 1).await;
    fakes.forget_producers(true);
    let error = send(&producer, 2..3).await.remove(0).await.unwrap_err();
    assert_eq!(
        (error.code(), error.outcome()),
        (ErrorCode::PRODUCER_FENCED, Outcome::NotApplied)
    );
    assert_eq!(fakes.end(), 2);
}

#[quorate_tests::test]
async fn producer_learns_of_a_new_leader_from_another_broker() {
    let fakes = FakeCluster::start(3).await;
    let client = patient_client(&fakes).await;
    let producer = producer(&client).await;
    receipts(send(&producer, 0..10).await, 0).await;
    two_brokers_connected(&fakes, &client).await;
    fakes.hang(1);
    let deliveries = send(&producer, 10..500).await;
    fakes.lead(3);
    receipts(deliveries, 10).await;
    assert_eq!(fakes.end(), 500);
}

#[quorate_tests::test]
async fn producer_asks_another_broker_when_the_leader_is_late() {
    let fakes = FakeCluster::start(3).await;
    fakes.set_updates(false);
    let client = patient_client(&fakes).await;
    let producer = producer(&client).await;
    receipts(send(&producer, 0..10).await, 0).await;
    two_brokers_connected(&fakes, &client).await;
    fakes.hang(1);
    fakes.lead(2);
    let deliveries = send(&producer, 10..500).await;
    receipts(deliveries, 10).await;
    assert_eq!(fakes.end(), 500);
}

#[quorate_tests::test]
async fn circular_redirects_slow_down_and_recover() {
    let fakes = FakeCluster::start(3).await;
    for (from, to) in [(1, 2), (2, 3), (3, 1)] {
        fakes.redirect(from, Some(to));
    }
    let client = fakes.client().await;
    let producer = producer(&client).await;
    let deliveries = send(&producer, 0..10).await;
    fakes.until(|fakes| fakes.asked().len() >= 8).await;
    // Five redirects are followed without a wait. After that each attempt waits longer.
    let (_, took) = timed(fakes.until(|fakes| fakes.asked().len() >= 11)).await;
    assert!(took > Duration::from_millis(20), "{took:?}");
    // Counted first, because no attempt may follow the one that gets this answer.
    let asked = fakes.asked().len();
    fakes.set_retry_after(PATIENCE);
    fakes.until(|fakes| fakes.asked().len() > asked).await;
    for from in [1, 2, 3] {
        fakes.redirect(from, None);
    }
    fakes.lead(2);
    // A leader of a new term is tried at once.
    let duplicates = receipts(deliveries, 0).await;
    assert_eq!((duplicates, fakes.end()), (0, 10));
}

#[quorate_tests::test]
async fn subscription_resumes_with_the_new_leader() {
    let mut fakes = FakeCluster::start(3).await;
    let client = fakes.client().await;
    let subscribe = client.subscribe("orders").from(Start::Earliest);
    let mut subscription = subscribe.await.unwrap();
    let producer = producer(&client).await;
    receipts(send(&producer, 0..200).await, 0).await;
    let before = texts(&mut subscription, 200).await;
    two_brokers_connected(&fakes, &client).await;
    fakes.kill(1);
    fakes.lead(2);
    receipts(send(&producer, 200..400).await, 200).await;
    let after = texts(&mut subscription, 200).await;
    let all: Vec<_> = before.iter().chain(&after).collect();
    for (n, (text, _)) in all.iter().enumerate() {
        assert_eq!(*text, n.to_string());
    }
    assert!(before.iter().all(|(_, broker)| broker == "broker-1"));
    assert!(after.iter().all(|(_, broker)| broker == "broker-2"));
}

#[quorate_tests::test]
async fn client_moves_to_the_broker_that_a_leaving_one_names() {
    let fakes = FakeCluster::start(4).await;
    let client = fakes.client().await;
    let mut events = client.events();
    let producer = producer(&client).await;
    receipts(send(&producer, 0..10).await, 0).await;
    two_brokers_connected(&fakes, &client).await;
    let preferred = (2..=4).find(|id| !fakes.connections().contains(id));
    let preferred = preferred.unwrap();
    fakes.leave(1, preferred);
    fakes
        .until(|fakes| fakes.connections().contains(&preferred))
        .await;
    // The leaving broker still leads, and answers what is in flight there.
    receipts(send(&producer, 10..20).await, 10).await;
    fakes.lead(preferred);
    receipts(send(&producer, 20..30).await, 20).await;
    assert_eq!(fakes.received(preferred).first(), Some(&20));
    loop {
        if let Some(Event::Draining { .. }) = events.next().await {
            break;
        }
    }
}

#[quorate_tests::test]
async fn page_is_read_from_the_new_leader() {
    let fakes = FakeCluster::start(3).await;
    let client = patient_client(&fakes).await;
    let producer = producer(&client).await;
    receipts(send(&producer, 0..100).await, 0).await;
    two_brokers_connected(&fakes, &client).await;
    fakes.hang(1);
    fakes.lead(2);
    let page = client.read("orders").await.unwrap();
    assert_eq!(page.records.len(), 100);
    assert!(
        page.records
            .iter()
            .all(|record| &*record.broker == "broker-2")
    );
}

#[quorate_tests::test]
async fn request_goes_to_another_broker_when_one_hangs() {
    let fakes = FakeCluster::start(3).await;
    let client = patient_client(&fakes).await;
    let producer = producer(&client).await;
    receipts(send(&producer, 0..1).await, 0).await;
    two_brokers_connected(&fakes, &client).await;
    fakes.hang(1);
    let topics = client.admin().topics().await.unwrap();
    assert!(topics.is_empty());
    assert_ne!(fakes.asked().last(), Some(&1));
}

#[quorate_tests::test]
async fn client_with_a_producer_keeps_two_connections() {
    let fakes = FakeCluster::start(3).await;
    let client = fakes.client().await;
    assert_eq!(fakes.connections(), [1]);
    let producer = producer(&client).await;
    receipts(send(&producer, 0..1).await, 0).await;
    two_brokers_connected(&fakes, &client).await;
    assert_eq!(distinct(&fakes), 2);
}

#[quorate_tests::test]
async fn atomic_batch_is_stored_once_across_a_failover() {
    for behavior in [LeaderBehavior::Drop, LeaderBehavior::StoreSilently] {
        let fakes = FakeCluster::start(3).await;
        fakes.set_behavior(1, behavior);
        let client = fakes.client().await;
        let producer = producer(&client).await;
        let part = || quorate::Message::new(vec![0_u8; 3_000]);
        let batch = [part().expect_end(0), part(), part()];
        let deliveries = producer.send_atomic(batch).await.unwrap();
        fakes.until(|fakes| !fakes.received(1).is_empty()).await;
        two_brokers_connected(&fakes, &client).await;
        fakes.lead(2);
        receipts(deliveries, 0).await;
        assert_eq!((fakes.end(), client.stats().batches_sent), (3, 1));
    }
}
