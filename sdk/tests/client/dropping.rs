//! Producers and clients that are dropped without being closed: accepted messages are sent, or
//! reported as lost.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate::{Client, Event, Outcome, Start};
use tracing::field::{Field, Visit};
use tracing::{Metadata, Subscriber, span};

use crate::fake::{FakeCluster, LeaderBehavior};
use crate::setup::{BrokerFiles, broker_and_client};

const MESSAGES: u32 = 2000;

/// Sends without waiting for receipts, and drops the producer.
async fn send_without_closing(client: &Client, messages: u32) {
    let producer = client.producer("orders").batch_bytes_max(4096);
    let producer = producer.await.unwrap();
    for n in 0..messages {
        producer.send(n.to_string()).await.unwrap().detach();
    }
}

#[quorate_tests::test]
async fn dropped_client_still_sends_accepted_messages() {
    let files = BrokerFiles::new();
    let (setup, reader) = broker_and_client(files.clone()).await;
    let client = files.client(setup.broker.client_address()).await;
    let mut events = client.events();
    send_without_closing(&client, MESSAGES).await;
    drop(client);
    let subscribe = reader.subscribe("orders").from(Start::Earliest);
    let mut records = subscribe.await.unwrap();
    for n in 0..MESSAGES {
        let record = records.next().await.unwrap().unwrap();
        assert_eq!(record.text(), Some(n.to_string().as_str()));
    }
    // After that the client ends, and the events with it.
    while let Some(event) = events.next().await {
        assert!(!matches!(event, Event::DeliveryFailed { .. }), "{event:?}");
    }
}

#[quorate_tests::test]
async fn closing_counts_the_messages_of_dropped_producers() {
    let (_broker, client) = broker_and_client(BrokerFiles::new()).await;
    send_without_closing(&client, MESSAGES).await;
    let report = client.close(Duration::from_secs(20)).await.unwrap();
    assert_eq!(report.abandoned, 0);
    assert_eq!(client.stats().messages_acked, u64::from(MESSAGES));
}

/// Adds up the `messages` of each warning.
#[derive(Clone, Default)]
struct Warnings(Arc<Mutex<u64>>);

impl Subscriber for Warnings {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && *metadata.level() == tracing::Level::WARN
    }

    fn event(&self, event: &tracing::Event<'_>) {
        event.record(&mut Messages(&self.0));
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

struct Messages<'a>(&'a Mutex<u64>);

impl Visit for Messages<'_> {
    fn record_u64(&mut self, field: &Field, value: u64) {
        if field.name() == "messages" {
            *self.0.lock() += value;
        }
    }

    fn record_debug(&mut self, _: &Field, _: &dyn std::fmt::Debug) {}
}

#[quorate_tests::test]
async fn lost_messages_are_reported_when_the_runtime_ends_first() {
    let fakes = FakeCluster::start(1).await;
    fakes.set_behavior(1, LeaderBehavior::Drop);
    // The order in which a runtime drops its tasks depends on their ids.
    for other_tasks in 0..8 {
        check_end_of_runtime(&fakes, other_tasks).await;
    }
}

async fn check_end_of_runtime(fakes: &FakeCluster, other_tasks: usize) {
    let connecting = fakes.builder().on_current_runtime().into_future();
    // This program ends its runtime without closing the client.
    let program = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        let events = runtime.block_on(async {
            let client = connecting.await.unwrap();
            for _ in 0..other_tasks {
                tokio::spawn(async {});
            }
            send_without_closing(&client, MESSAGES).await;
            client.events()
        });
        let warnings = Warnings::default();
        tracing::subscriber::with_default(warnings.clone(), || drop(runtime));
        let warned = *warnings.0.lock();
        (events, warned)
    });
    let (mut events, warned) = program.join().unwrap();
    assert_eq!(warned, u64::from(MESSAGES));
    let mut lost = 0;
    while let Some(event) = events.next().await {
        if let Event::DeliveryFailed {
            messages, error, ..
        } = event
        {
            lost += messages;
            assert_ne!(error.outcome(), Outcome::Applied);
            assert!(error.to_string().contains("Client::close"), "{error}");
        }
    }
    assert_eq!(lost, u64::from(MESSAGES));
}
