//! Faults: panics, failing and full disks, expired certificates.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_broker::clock::Clock;
use quorate_broker::{Broker, Environment, Exit, InitMode};
use quorate_protocol::{
    AckLevel, Acks, End, ErrorCode, GoAway, GoAwayReason, Kind, Nack, Offset, Op, PublishHeader,
    Rewind, Sequence, Start, TopicSettings,
};
use quorate_storage::{Crash, SimulatedStorage, Storage};
use quorate_tests::{DiskGate, eventually};

use crate::client::{Producer, create};
use crate::world::{Site, runtime};

/// The environment of the machine, with a disk in memory.
fn in_memory(storage: &Arc<SimulatedStorage>) -> Environment {
    let storage = Arc::clone(storage);
    Environment {
        storage,
        ..Environment::machine()
    }
}

async fn start_in_memory(site: &Site, storage: &Arc<SimulatedStorage>, mode: InitMode) -> Broker {
    let starting = Broker::start(site.config(), mode, in_memory(storage));
    starting.await.unwrap()
}

#[quorate_tests::test]
async fn panic_closes_only_its_own_connection() {
    let site = Site::new();
    let armed = Arc::new(AtomicBool::new(false));
    let trap = Arc::clone(&armed);
    let machine = site.environment();
    let entropy = Arc::clone(&machine.entropy);
    let environment = Environment {
        entropy: Arc::new(move || {
            assert!(
                !trap.load(Ordering::Relaxed),
                "a panic that a test asked for"
            );
            entropy()
        }),
        ..machine
    };
    let broker = site.start_in(environment).await;
    let mut victim = site.client(broker.client_address()).await;
    let mut other = site.client(broker.client_address()).await;
    let topic = other.create_topic("orders").await;
    armed.store(true, Ordering::Relaxed);
    let request = quorate_protocol::Request {
        correlation: 1,
        deadline_ms: 0,
        op: Op::CREATE_TOPIC,
        body: quorate_protocol::Body::to_blob(&create("more", 1, TopicSettings::default()))
            .unwrap(),
    };
    victim.control.send(&request).await;
    assert_eq!(victim.raw.closed().await.0, ErrorCode::INTERNAL);
    armed.store(false, Ordering::Relaxed);
    let mut producer = other.producer(topic).await;
    assert_eq!(producer.publish(&["alive"]).await, 0);
    other.create_topic("more").await;
}

/// The task that watches for fatal failures also probes the disk.
#[quorate_tests::test]
async fn panic_of_an_essential_task_ends_the_broker() {
    let site = Site::new();
    let gate = Arc::new(DiskGate::default());
    let mut environment = site.environment();
    environment.storage = gate.wrap(environment.storage);
    let broker = site.start_in(environment).await;

    gate.panic_at_reads();
    assert_eq!(broker.failed().await, Exit::EndpointDied);
}

#[quorate_tests::test]
async fn failed_flush_acks_nothing_and_ends_the_broker() {
    let site = Site::new().with_setting("node.data_dir", "/memory");
    let storage = Arc::new(SimulatedStorage::inline());
    let broker = start_in_memory(&site, &storage, InitMode::Init).await;
    let mut client = site.client(broker.client_address()).await;
    let topic = client.create_topic("orders").await;
    let mut producer = client.producer(topic).await;
    producer.publish(&["durable"]).await;
    storage.fail_sync_after(0);
    producer.send(&["lost"]).await;
    assert_eq!(broker.failed().await, Exit::StoragePoisoned);
    let nack: Nack = producer.pipe.skip_to().await;
    assert_eq!(nack.from_sequence.get(), 1);
    assert_eq!(nack.unproposed_sequence.get(), 2, "it may be in the log");
}

/// Each flush during startup fails once. The broker must exit every time, so that a supervisor can
/// restart it.
#[quorate_tests::test]
fn failed_flush_ends_a_broker_that_is_still_starting() {
    let site = Site::new().with_setting("node.data_dir", "/memory");
    let storage = Arc::new(SimulatedStorage::inline());
    let start = |mode| {
        let environment = in_memory(&storage);
        let started = runtime().block_on(async {
            let broker = Broker::start(site.config(), mode, environment).await;
            broker.map(drop)
        });
        storage.crash(Crash::Process);
        started
    };
    start(InitMode::Init).unwrap();
    let refused = (0..).take_while(|flushes| {
        storage.fail_sync_after(*flushes);
        start(InitMode::Open).is_err()
    });
    assert!(refused.count() > 3, "a start flushes more than that");
}

#[quorate_tests::test]
fn power_cut_loses_no_acked_record() {
    let site = Site::new().with_setting("node.data_dir", "/memory");
    let storage = Arc::new(SimulatedStorage::inline());
    runtime().block_on(async {
        let broker = start_in_memory(&site, &storage, InitMode::Init).await;
        let mut client = site.client(broker.client_address()).await;
        let topic = client.create_topic("orders").await;
        let mut producer = client.producer(topic).await;
        for value in ["a", "b", "c"] {
            producer.publish(&[value]).await;
        }
    });
    storage.crash(Crash::Synced);

    for stops_cleanly in [true, false, false] {
        runtime().block_on(async {
            let broker = start_in_memory(&site, &storage, InitMode::Open).await;
            let mut client = site.client(broker.client_address()).await;
            let topic = client.topic_id("orders").await;
            let mut subscriber = client.subscribe(topic, Start::Earliest, 1 << 20).await;
            let records = subscriber.take(3).await.into_iter();
            let values: Vec<_> = records.map(|(_, value)| value).collect();
            assert_eq!(values, ["a", "b", "c"]);

            if stops_cleanly {
                broker.drain(Duration::from_secs(1)).await;
            }
        });
        storage.crash(Crash::Process);
    }
}

/// The thread of a disk. A test can stall it.
struct DiskThread {
    held: Arc<AtomicBool>,
    /// Signals that the thread is stalled and its last operation complete.
    still: Arc<AtomicBool>,
    stopped: Arc<AtomicBool>,
}

impl DiskThread {
    fn start(storage: &Arc<SimulatedStorage>) -> Self {
        let disk = Self {
            held: Arc::default(),
            still: Arc::default(),
            stopped: Arc::default(),
        };
        let (held, stopped) = (Arc::clone(&disk.held), Arc::clone(&disk.stopped));
        let still = Arc::clone(&disk.still);
        let storage = Arc::clone(storage);
        std::thread::spawn(move || {
            while !stopped.load(Ordering::Relaxed) {
                let holds = held.load(Ordering::Acquire);
                still.store(holds, Ordering::Release);
                if holds || !storage.run_one() {
                    std::thread::yield_now();
                }
            }
        });
        disk
    }

    fn hold(&self, held: bool) {
        self.held.store(held, Ordering::Release);
        while self.still.load(Ordering::Acquire) != held {
            std::thread::yield_now();
        }
    }
}

impl Drop for DiskThread {
    fn drop(&mut self) {
        self.stopped.store(true, Ordering::Relaxed);
    }
}

#[quorate_tests::test]
async fn stalled_disk_gives_correct_answers_within_the_deadline() {
    let site = Site::new().with_setting("node.data_dir", "/memory");
    let storage = Arc::new(SimulatedStorage::queued());
    let disk = DiskThread::start(&storage);
    let broker = start_in_memory(&site, &storage, InitMode::Init).await;
    let mut client = site.client(broker.client_address()).await;
    let topic = client.create_topic("orders").await;
    let mut producer = client.producer(topic).await;
    producer.publish(&["before"]).await;
    disk.hold(true);
    let batch = producer.batch(1, &["meanwhile"]);
    let header = PublishHeader {
        level: AckLevel::QUORUM,
        flags: 0,
        partitions: 0,
        deadline_ms: 200,
        expect_offset: None,
    };
    producer.send_as(&header, &batch).await;
    let nack: Nack = producer.pipe.skip_to().await;
    assert_eq!(nack.code, ErrorCode::AMBIGUOUS_COMMIT);
    let range = (nack.from_sequence.get(), nack.unproposed_sequence.get());
    assert_eq!(range, (1, 2));
    // The ack of the second copy shows that the batch was appended once.
    producer
        .pipe
        .send(&Rewind {
            sequence: Sequence::new(1),
        })
        .await;
    producer.send_batch(&batch, AckLevel::QUORUM).await;
    disk.hold(false);
    let acks = producer.acks().await;
    assert!(acks.acks[0].duplicate);
    assert_eq!(acks.acks[0].base_offset, Some(Offset::new(1)));
    producer.next = 2;
    assert_eq!(producer.publish(&["after"]).await, 2);
}

#[quorate_tests::test]
async fn late_change_is_reported_as_unknown_not_as_failed() {
    let site = Site::new().with_setting("node.data_dir", "/memory");
    let storage = Arc::new(SimulatedStorage::queued());
    let disk = DiskThread::start(&storage);
    let broker = start_in_memory(&site, &storage, InitMode::Init).await;
    let mut client = site.client(broker.client_address()).await;
    let orders = create("orders", 1, TopicSettings::default());
    disk.hold(true);
    let late = client.request_within(200, Op::CREATE_TOPIC, &orders);
    assert_eq!(late.await.code, ErrorCode::AMBIGUOUS_COMMIT);
    disk.hold(false);
    let again = client.request(Op::CREATE_TOPIC, &orders).await;
    assert_eq!(again.code, ErrorCode::ALREADY_EXISTS);
}

#[quorate_tests::test]
async fn full_disk_refuses_batches_until_it_has_space() {
    let site = Site::new().with_setting("node.data_dir", "/memory");
    let storage = Arc::new(SimulatedStorage::inline());
    let broker = start_in_memory(&site, &storage, InitMode::Init).await;
    let mut client = site.client(broker.client_address()).await;
    let topic = client.create_topic("orders").await;
    let mut first = client.producer(topic).await;
    let mut second = client.producer(topic).await;
    first.publish(&["before"]).await;
    // With the reserve, the batch would still be written.
    storage.remove(Path::new("/memory/reserve")).unwrap();
    storage.limit_space(Some(0));
    let large = first.batch(1, &[&"x".repeat(100_000)]);
    let hurried = PublishHeader {
        level: AckLevel::QUORUM,
        flags: 0,
        partitions: 0,
        deadline_ms: 100,
        expect_offset: None,
    };
    first.send_as(&hurried, &large).await;
    let nack: Nack = first.pipe.skip_to().await;
    assert_eq!(nack.code, ErrorCode::AMBIGUOUS_COMMIT, "it waits for room");
    second.send(&["later"]).await;
    let nack: Nack = second.pipe.skip_to().await;
    assert_eq!(nack.code, ErrorCode::DISK_FULL);
    assert_eq!(nack.from_sequence, nack.unproposed_sequence, "not applied");
    assert!(nack.retry_after_ms > 0);
    storage.limit_space(None);
    assert_eq!(until_acked(&mut first, 1, &large).await, 1);
    let later = second.batch(0, &["later"]);
    assert_eq!(until_acked(&mut second, 0, &later).await, 2);
}

/// Sends a batch again until it is accepted, and returns its offset.
async fn until_acked(producer: &mut Producer, sequence: u64, batch: &[u8]) -> u64 {
    let sequence = Sequence::new(sequence);
    eventually("an accepted batch", async || {
        producer.pipe.send(&Rewind { sequence }).await;
        producer.send_batch(batch, AckLevel::QUORUM).await;
        let settled = loop {
            let frame = producer.pipe.next().await;
            if frame.kind() == Kind::NACK {
                assert_eq!(frame.decode::<Nack>().code, ErrorCode::DISK_FULL);
                break None;
            }
            let acks: Acks = frame.decode();
            if let Some(ack) = acks.acks.first() {
                break ack.base_offset;
            }
        };
        Some(settled?.get())
    })
    .await
}

/// The machine's clock, ahead by a fixed time.
#[derive(Debug)]
struct FastClock(Arc<dyn Clock>, Duration);

impl Clock for FastClock {
    fn now_micros(&self) -> u64 {
        self.0.now_micros() + u64::try_from(self.1.as_micros()).unwrap()
    }

    fn monotonic(&self) -> Duration {
        self.0.monotonic()
    }
}

#[quorate_tests::test]
async fn session_ends_with_its_certificate_after_a_notice() {
    let site = Site::new();
    let machine = site.environment();
    let until_two_seconds_before_the_end = site.admin_lifetime() - Duration::from_secs(2);
    let clock = Arc::new(FastClock(
        Arc::clone(&machine.clock),
        until_two_seconds_before_the_end,
    ));
    let environment = Environment { clock, ..machine };
    let broker = site.start_in(environment).await;
    let mut idle = site.client(broker.client_address()).await;
    assert!(idle.ack.session_deadline_ms <= 2_000);
    let mut client = site.client(broker.client_address()).await;
    let topic = client.create_topic("orders").await;
    let mut producer = client.producer(topic).await;
    let mut subscriber = client.subscribe(topic, Start::Latest, 1 << 20).await;
    producer.publish(&["in time"]).await;
    let go_away: GoAway = idle.control.expect().await;
    assert_eq!(go_away.reason, GoAwayReason::SESSION_DEADLINE);
    let nack: Nack = producer.pipe.skip_to().await;
    assert_eq!(nack.code, ErrorCode::SESSION_EXPIRED);
    let end: End = subscriber.pipe.skip_to().await;
    assert_eq!(end.code, ErrorCode::SESSION_EXPIRED);
    assert_eq!(client.raw.closed().await.0, ErrorCode::SESSION_EXPIRED);
}
