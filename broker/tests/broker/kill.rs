//! A broker that is killed repeatedly while a client publishes.

use std::sync::Arc;
use std::thread::JoinHandle;

use quorate::{Client, Delivery, End, Start};
use quorate_broker::{Broker, Environment, InitMode};
use quorate_storage::{Crash, SimulatedStorage};
use tokio::sync::{mpsc, oneshot};
use tokio_util::task::TaskTracker;

use crate::sdk::{connect, free_port};
use crate::world::{Site, runtime, within};

const MESSAGES: usize = 3000;
const MESSAGES_PER_LIFE: usize = 400;

/// A broker with its own runtime, on a disk that loses unsynced data when the broker is killed.
struct KillableBroker {
    kill: oneshot::Sender<()>,
    thread: JoinHandle<()>,
}

impl KillableBroker {
    async fn start(site: &Site, storage: &Arc<SimulatedStorage>) -> (Self, std::net::SocketAddr) {
        let (kill, killed) = oneshot::channel();
        let (ready, address) = oneshot::channel();
        let (config, storage) = (site.config(), Arc::clone(storage));
        let thread = std::thread::spawn(move || {
            runtime().block_on(async {
                let environment = Environment {
                    storage,
                    ..Environment::machine()
                };
                let started = Broker::start(config, InitMode::Init, environment);
                let broker = within(started).await.unwrap();
                ready.send(broker.client_address()).unwrap();
                killed.await.unwrap();
            });
        });
        (Self { kill, thread }, within(address).await.unwrap())
    }

    /// Kills the broker without closing or flushing anything.
    fn kill(self) {
        self.kill.send(()).unwrap();
        self.thread.join().unwrap();
    }
}

/// Publishes numbers without waiting for acks.
async fn publish(client: Client, deliveries: mpsc::Sender<Delivery>) {
    let producer = client.producer("orders").await.unwrap();
    for number in 0..MESSAGES {
        let delivery = producer.send(number.to_string()).await.unwrap();
        deliveries.send(delivery).await.unwrap();
    }
}

#[tokio::test]
async fn repeated_kills_lose_and_duplicate_no_acked_record() {
    let site = Site::new()
        .with_setting("node.data_dir", "/memory")
        .with_setting("listeners.client", &free_port().await);
    let storage = Arc::new(SimulatedStorage::inline());
    let (mut broker, address) = KillableBroker::start(&site, &storage).await;
    let client = connect(&site, address).await;
    within(client.admin().create_topic("orders")).await.unwrap();
    let (sender, mut deliveries) = mpsc::channel(100);
    let publishing = TaskTracker::new().spawn(publish(client.clone(), sender));
    let mut runs = 1;
    for number in 0..MESSAGES {
        let delivery = within(deliveries.recv()).await.unwrap();
        let receipt = within(delivery).await.unwrap();
        let place = receipt.offset.map(|offset| offset.get());
        assert_eq!(place, u64::try_from(number).ok(), "each in its own place");
        if number % MESSAGES_PER_LIFE == MESSAGES_PER_LIFE / 2 {
            broker.kill();
            storage.crash(Crash::Seeded(runs));
            (broker, _) = KillableBroker::start(&site, &storage).await;
            runs += 1;
        }
    }
    publishing.await.unwrap();
    assert_eq!(runs, 8);
    let all = client
        .subscribe("orders")
        .from(Start::Earliest)
        .until(End::Tail);
    let mut all = within(all).await.unwrap();
    for number in 0..MESSAGES {
        let record = within(all.next()).await.unwrap().unwrap();
        assert_eq!(record.text(), Some(number.to_string().as_str()));
    }
    assert!(within(all.next()).await.is_none());
    broker.kill();
}
