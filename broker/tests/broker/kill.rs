//! A broker that is killed repeatedly while a client publishes.

use std::sync::Arc;

use quorate::{Client, Delivery, End, Start};
use quorate_broker::{Environment, InitMode};
use quorate_storage::{Crash, SimulatedStorage};
use quorate_tests::RunningBroker;
use tokio::sync::mpsc;

use crate::world::{Site, connect};

const MESSAGES: usize = 3000;
const MESSAGES_PER_LIFE: usize = 400;

/// Starts a broker on a disk that loses unsynced data when the broker is killed.
async fn start(site: &Site, storage: &Arc<SimulatedStorage>) -> RunningBroker {
    let storage = Arc::clone(storage);
    let environment = |_| Environment {
        storage,
        ..Environment::machine()
    };
    let mut run = site.begin_with(1, InitMode::Init, &[], environment);
    run.ready().await.unwrap();
    run
}

/// Publishes numbers without waiting for acks.
async fn publish(client: Client, deliveries: mpsc::Sender<Delivery>) {
    let producer = client.producer("orders").await.unwrap();
    for number in 0..MESSAGES {
        let delivery = producer.send(number.to_string()).await.unwrap();
        deliveries.send(delivery).await.unwrap();
    }
}

#[quorate_tests::test]
async fn repeated_kills_lose_and_duplicate_no_acked_record() {
    let site = Site::new()
        .with_setting("node.data_dir", "/memory")
        .with_fixed_address();
    let storage = Arc::new(SimulatedStorage::inline());
    let mut broker = start(&site, &storage).await;
    let client = connect(&site, site.fixed_address()).await;
    client.admin().create_topic("orders").await.unwrap();
    let (sender, mut deliveries) = mpsc::channel(100);
    let publishing = tokio::spawn(publish(client.clone(), sender));
    let mut runs = 1;
    for number in 0..MESSAGES {
        let delivery = deliveries.recv().await.unwrap();
        let receipt = delivery.await.unwrap();
        let place = receipt.offset.map(|offset| offset.get());
        assert_eq!(place, u64::try_from(number).ok(), "each in its own place");
        if number % MESSAGES_PER_LIFE == MESSAGES_PER_LIFE / 2 {
            broker.kill();
            storage.crash(Crash::Seeded(runs));
            broker = start(&site, &storage).await;
            runs += 1;
        }
    }
    publishing.await.unwrap();
    assert_eq!(runs, 8);
    let all = client
        .subscribe("orders")
        .from(Start::Earliest)
        .until(End::Tail);
    let mut all = all.await.unwrap();
    for number in 0..MESSAGES {
        let record = all.next().await.unwrap().unwrap();
        assert_eq!(record.text(), Some(number.to_string().as_str()));
    }
    assert!(all.next().await.is_none());
    broker.kill();
}
