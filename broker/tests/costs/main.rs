//! An operation costs the same beside ten times as many topics, partitions, groups, members,
//! producers, connections and rules.
//!
//! The costs are counts: the bytes that the process allocates, which show a copy, and the items
//! that the broker visits or wakes, which show a walk. The allocator counts for all threads, so
//! the tests of this binary run one at a time.
//!
//! Each operation runs beside 12 and 120 tenants. Another test creates, uses and deletes everything
//! 200 times, and checks that the heap, tasks, descriptors, metrics and disk space do not grow.
#![expect(
    clippy::unwrap_used,
    reason = "a failing test should stop where it fails"
)]

mod churn;
mod jobs;

use std::alloc::System;
use std::ops::Range;
use std::time::Duration;

use futures_util::future::join_all;
use quorate::{Client, Group, Start};
use quorate_broker::Broker;
use quorate_tests::{InProcess, PATIENCE};
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};
use tokio::sync::Mutex;

#[global_allocator]
static HEAP: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;
/// Held by the test that runs.
static TURN: Mutex<()> = Mutex::const_new(());

/// The tenants of the small cluster.
const FEW: u64 = 12;
/// Timers only add to the counts, so the cost of an operation is the least of several samples.
const SAMPLES_MIN: u64 = 4;
const SAMPLES_MAX: u64 = 50;
/// What an operation may copy of the topology's maps, whose chunks are larger with more entries.
const CHUNK_BYTES: u64 = 16 << 10;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Operation {
    Publish,
    Ack,
    ReadOne,
    Connect,
    Join,
    DescribeTopic,
    SetTopic,
    CreateTopic,
    CreateGroup,
    ChangeRule,
}

const OPERATIONS: [Operation; 10] = [
    Operation::Publish,
    Operation::Ack,
    Operation::ReadOne,
    Operation::Connect,
    Operation::Join,
    Operation::DescribeTopic,
    Operation::SetTopic,
    Operation::CreateTopic,
    Operation::CreateGroup,
    Operation::ChangeRule,
];

#[derive(Clone, Copy, Debug)]
struct Counts {
    bytes: u64,
    visits: u64,
}

/// A broker, and the client whose operations are counted.
struct Probe {
    site: InProcess,
    broker: Broker,
    client: Client,
    worker: Group,
    /// Makes each change differ from the one before.
    changes: u64,
}

async fn connect(site: &InProcess, broker: &Broker) -> Client {
    let builder = site.builder(broker.client_address());
    builder.request_timeout(PATIENCE).await.unwrap()
}

/// A member that sends few heartbeats.
async fn join(client: &Client, group: &str, topic: &str, order: &str) -> Group {
    let joining = client
        .group(group)
        .topics([topic])
        .set("group.order", order);
    let session = Duration::from_secs(3_600);
    joining.session_timeout(session).await.unwrap()
}

impl Probe {
    async fn start() -> Self {
        let site = InProcess::single("test");
        let broker = site.start().await;
        let client = connect(&site, &broker).await;
        for topic in ["events", "jobs", "backlog", "shared"] {
            client.admin().create_topic(topic).await.unwrap();
        }
        client.publish("events", "x").await.unwrap();
        let worker = join(&client, "workers", "jobs", "none").await;
        Self {
            site,
            broker,
            client,
            worker,
            changes: 0,
        }
    }

    /// Each tenant has a connection, a topic, a producer, a group with a position, a member of a
    /// shared group, a rule, a record in the backlog, and a work queue with a job but no member.
    async fn add_tenant(&self, number: u64) -> (Client, [Group; 2]) {
        let (client, name) = (
            connect(&self.site, &self.broker).await,
            format!("tenant-{number}"),
        );
        client.admin().create_topic(&name).await.unwrap();
        client.publish(&name, "x").await.unwrap();
        self.client
            .publish("backlog", "x".repeat(8 << 10))
            .await
            .unwrap();
        let (topic, order) = match number % 2 {
            0 => (name.clone(), "partition"),
            _ => (format!("{name}*"), "none"),
        };
        let mut own = join(&client, &name, &topic, order).await;
        own.next().await.unwrap().unwrap().ack_wait().await.unwrap();
        let order = if number.is_multiple_of(2) {
            "none"
        } else {
            "key"
        };
        let mut left = join(&client, &format!("left-{number}"), "events", order).await;
        left.next().await.unwrap().unwrap().requeue();
        left.close().await;
        let shared = join(&client, "shared", "shared", "partition").await;
        let rule = client.admin().change_access();
        rule.allow(&format!("client/{name}"), "all", &name)
            .await
            .unwrap();
        (client, [own, shared])
    }

    async fn add_tenants(&self, numbers: Range<u64>) -> Vec<(Client, [Group; 2])> {
        let mut tenants = Vec::new();
        for some in Vec::from_iter(numbers).chunks(6) {
            tenants.extend(join_all(some.iter().map(|number| self.add_tenant(*number))).await);
        }
        tenants
    }

    async fn run(&mut self, operation: Operation) {
        self.changes += 1;
        let (client, admin) = (&self.client, self.client.admin());
        match operation {
            Operation::Publish => _ = client.publish("events", "x").await.unwrap(),
            Operation::Ack => {
                client.publish("jobs", "x").await.unwrap();
                let job = self.worker.next().await.unwrap().unwrap();
                job.ack_wait().await.unwrap();
            }
            Operation::ReadOne => {
                let page = client.read("backlog").from(Start::Earliest).limit(1);
                assert_eq!(page.await.unwrap().records.len(), 1);
            }
            Operation::Connect => {
                let other = connect(&self.site, &self.broker).await;
                other.publish("events", "x").await.unwrap();
            }
            Operation::Join => {
                _ = join(client, "visitors", "absent*", "none")
                    .await
                    .close()
                    .await
            }
            Operation::DescribeTopic => _ = admin.topic("events").await.unwrap(),
            Operation::SetTopic => {
                let time = Duration::from_secs(86_400 * self.changes);
                admin
                    .alter_topic("backlog")
                    .retention_time(time)
                    .await
                    .unwrap();
            }
            Operation::CreateTopic => {
                admin.create_topic("passing").await.unwrap();
                admin.delete_topic("passing").await.unwrap();
            }
            Operation::CreateGroup => {
                admin.create_group("passing").await.unwrap();
                admin.delete_group("passing").await.unwrap();
            }
            Operation::ChangeRule => {
                let principal = format!("client/other-{}", self.changes);
                admin
                    .change_access()
                    .allow(&principal, "all", "events")
                    .await
                    .unwrap();
            }
        }
    }

    /// The least counts of an operation. Takes more samples while they are above `most`.
    async fn count(&mut self, operation: Operation, most: Counts) -> Counts {
        let mut least = Counts::ANY;
        for sample in 1..=SAMPLES_MAX {
            let (heap, visits) = (Region::new(HEAP), self.broker.visits());
            Box::pin(self.run(operation)).await;
            least.bytes = least.bytes.min(heap.change().bytes_allocated as u64);
            least.visits = least.visits.min(self.broker.visits() - visits);
            if sample >= SAMPLES_MIN && least.is_within(most) {
                break;
            }
        }
        least
    }
}

impl Counts {
    const ANY: Self = Self {
        bytes: u64::MAX,
        visits: u64::MAX,
    };

    const fn is_within(self, most: Self) -> bool {
        self.bytes <= most.bytes && self.visits <= most.visits
    }
}

#[quorate_tests::test]
async fn operation_costs_the_same_beside_ten_times_as_much() {
    let _turn = TURN.lock().await;
    let mut probe = Probe::start().await;
    let _few = probe.add_tenants(0..FEW).await;
    let mut small = Vec::new();
    for operation in OPERATIONS {
        small.push(probe.count(operation, Counts::ANY).await);
    }
    let _many = probe.add_tenants(FEW..10 * FEW).await;
    let mut grown = Vec::new();
    for (operation, small) in OPERATIONS.into_iter().zip(small) {
        let most = match operation {
            // It copies the rules and wakes each connection, but must not take their product.
            Operation::ChangeRule => Counts {
                bytes: 10 * small.bytes,
                visits: 10 * small.visits,
            },
            // It makes several changes.
            Operation::CreateTopic => Counts {
                bytes: small.bytes * 5 / 4 + 2 * CHUNK_BYTES,
                visits: small.visits + 4 * FEW,
            },
            // One more walk of anything would add nine times as many visits.
            _ => Counts {
                bytes: small.bytes * 5 / 4 + CHUNK_BYTES,
                visits: small.visits + 4 * FEW,
            },
        };
        let large = probe.count(operation, most).await;
        println!("{operation:?}: {small:?}, then {large:?}");
        grown.extend((!large.is_within(most)).then_some(operation));
    }
    assert_eq!(grown, []);

    // The counts notice an operation that has to walk all topics.
    let visits = probe.broker.visits();
    probe.client.admin().topics().await.unwrap();
    assert!(!cfg!(debug_assertions) || probe.broker.visits() - visits >= 10 * FEW);
}
