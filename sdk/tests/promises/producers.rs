//! Tasks that share a producer and its clones, before, during and after an outage.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use quorate::{Client, Delivery, Message, Outcome, Producer, State};
use quorate_test::Cluster;
use quorate_tests::eventually;
use tokio::task::{LocalSet, spawn_local};

use crate::observe::{WAIT_MAX, connect, is_logged, report, start_broker, stored};
use crate::schedule::{Choices, cancel_at, seeds};

const SEEDS: u64 = 8;
/// The calls of a task in a round.
const CALLS: u64 = 4;
/// Short, so that the outage is. The rule also holds if a busy machine exceeds it.
const DELIVERY_TIMEOUT: Duration = Duration::from_millis(200);
/// Ten messages fill the buffer.
const VALUE_BYTES: usize = 6_000;
const BUFFER_BYTES: usize = 1 << 16;

/// What the application knows about its messages, by their labels.
#[derive(Default)]
struct Ledger {
    accepted: BTreeSet<String>,
    /// The call that has reported success.
    confirmed: BTreeMap<String, &'static str>,
    /// Their deliveries have returned an error.
    failed: BTreeSet<String>,
    /// The outcome of that error was `NotApplied`.
    refused: BTreeSet<String>,
    /// Whether any call has returned an error.
    has_errors: bool,
}

/// One clone of the producer.
struct Handle {
    producer: Producer,
    /// The messages that it has accepted since a flush of it has last returned an error.
    unreported: RefCell<Vec<String>>,
}

impl Handle {
    fn new(producer: &Producer) -> Rc<Self> {
        Rc::new(Self {
            producer: producer.clone(),
            unreported: RefCell::default(),
        })
    }
}

/// The application of one seed.
struct Program {
    seed: u64,
    topic: String,
    client: Client,
    producer: Producer,
    /// One for each task. Two tasks have the same.
    handles: Vec<Rc<Handle>>,
    ledger: RefCell<Ledger>,
}

#[quorate_tests::test]
async fn shared_producers_hide_no_loss() {
    report(&LocalSet::new().run_until(Box::pin(play())).await);
}

async fn play() -> Vec<String> {
    let mut cluster = start_broker().await;
    let programs = join_all(seeds(SEEDS).map(|seed| Program::open(&cluster, seed))).await;
    round(&programs, 0).await;
    // Clients that know of the outage send nothing, so its messages are certain to be lost.
    cluster.kill(1).await.unwrap();
    join_all(
        programs
            .iter()
            .map(|program| await_disconnect(&program.client)),
    )
    .await;
    outage(&programs, &mut cluster, 1).await;
    let ((), killed) = tokio::join!(round(&programs, 4), cluster.kill(1));
    killed.unwrap();
    outage(&programs, &mut cluster, 5).await;
    let observer = connect(&cluster).await;
    let checks = programs.iter().map(|program| program.check(&observer));
    join_all(checks).await.concat()
}

async fn await_disconnect(client: &Client) {
    eventually("the end of the connection", async || {
        drop(tokio::time::timeout(DELIVERY_TIMEOUT, client.ping()).await);
        (client.state() != State::Connected).then_some(())
    })
    .await;
}

/// Three rounds: without the broker, during its restart, and after it.
async fn outage(programs: &[Rc<Program>], cluster: &mut Cluster, first: u64) {
    round(programs, first).await;
    eventually("the messages expire", async || {
        let is_idle = |program: &Rc<Program>| program.producer.in_flight() == 0;
        programs.iter().all(is_idle).then_some(())
    })
    .await;
    let ((), restarted) = tokio::join!(round(programs, first + 1), cluster.restart(1));
    restarted.unwrap();
    for program in programs {
        eventually("a connection", async || program.client.ping().await.ok()).await;
    }
    round(programs, first + 2).await;
}

async fn round(programs: &[Rc<Program>], round: u64) {
    let mut tasks = Vec::new();
    for program in programs {
        for (task, handle) in (0..).zip(&program.handles) {
            tasks.push(spawn_local(Rc::clone(program).work(
                Rc::clone(handle),
                round,
                task,
            )));
        }
    }
    for task in tasks {
        task.await.unwrap();
    }
}

/// Batches that may be in the log keep their space until the broker is back, so a call that waits
/// for space is also cancelled after some time.
async fn cancel_send<T>(point: u64, call: impl Future<Output = T>) -> Option<T> {
    let limited = tokio::time::timeout(DELIVERY_TIMEOUT * 2, cancel_at(point, call));
    limited.await.ok().flatten()
}

fn message(label: &str, partition: u32) -> Message {
    Message::new(format!("{label:VALUE_BYTES$}")).partition(partition)
}

impl Program {
    async fn open(cluster: &Cluster, seed: u64) -> Rc<Self> {
        let (client, topic) = (connect(cluster).await, format!("seed-{seed}-events"));
        client
            .admin()
            .create_topic(&topic)
            .partitions(2)
            .await
            .unwrap();
        let producer = client.producer(&topic).delivery_timeout(DELIVERY_TIMEOUT);
        let producer = producer.in_flight_bytes_max(BUFFER_BYTES).await.unwrap();
        let [shared, second, third] = [&producer; 3].map(Handle::new);
        let handles = vec![Rc::clone(&shared), shared, second, third];
        Rc::new(Self {
            seed,
            topic,
            client,
            producer,
            handles,
            ledger: RefCell::default(),
        })
    }

    /// Such a program learns of failures only from the log and from `close`.
    fn only_detaches(&self) -> bool {
        self.seed.is_multiple_of(4)
    }

    async fn work(self: Rc<Self>, kept: Rc<Handle>, round: u64, task: u64) {
        let mut choices = Choices::new(self.seed, round, task);
        // What this task has sent since a flush has last returned an error to it.
        let mut own = Vec::new();
        for call in 0..CALLS {
            // As a handler of one request does, which drops its clone at the end.
            let is_temporary = choices.below(4) == 0;
            let handle = if is_temporary {
                Handle::new(&kept.producer)
            } else {
                Rc::clone(&kept)
            };
            let label = format!("{round}-{task}-{call}");
            let deliveries = self.send(&handle, label, &mut choices).await;
            own.extend(deliveries.iter().map(|(label, _)| label.clone()));
            choices.interrupt().await;
            match choices.below(4) {
                _ if self.only_detaches() => {}
                0 => self.await_receipts(deliveries, choices.point()).await,
                1 | 2 => {
                    drop(deliveries);
                    self.flush(&handle, &mut own, choices.point()).await;
                }
                _ => {}
            }
        }
    }

    fn accept(&self, handle: &Handle, label: &str) {
        self.ledger.borrow_mut().accepted.insert(label.to_owned());
        handle.unreported.borrow_mut().push(label.to_owned());
    }

    async fn send(
        &self,
        handle: &Handle,
        label: String,
        choices: &mut Choices,
    ) -> Vec<(String, Delivery)> {
        let (producer, point) = (&handle.producer, choices.point());
        let partition = u32::from(choices.below(2) == 0);
        let one = message(&label, partition);
        let delivery = match choices.below(6) {
            0 => producer.try_send(one).ok(),
            1 => {
                let permit = cancel_send(point, producer.reserve(VALUE_BYTES)).await;
                permit.map(|permit| permit.unwrap().send(one))
            }
            3 => {
                let labels = [format!("{label}-first"), format!("{label}-second")];
                let messages = labels.each_ref().map(|label| message(label, partition));
                let sent = cancel_send(point, producer.send_atomic(messages)).await;
                let accepted = labels
                    .into_iter()
                    .zip(sent.map_or_else(Vec::new, Result::unwrap));
                return accepted
                    .inspect(|(label, _)| self.accept(handle, label))
                    .collect();
            }
            2 if !self.only_detaches() => {
                self.send_all(handle, &label, one, point).await;
                None
            }
            _ => cancel_send(point, producer.send(one))
                .await
                .map(Result::unwrap),
        };
        let delivery = delivery.inspect(|_| self.accept(handle, &label));
        Vec::from_iter(delivery.map(|delivery| (label, delivery)))
    }

    async fn send_all(&self, handle: &Handle, label: &str, one: Message, point: u64) {
        // No flush of another task has to wait for a message that still waits for space.
        let messages = stream::iter([one]).inspect(|_| {
            self.ledger.borrow_mut().accepted.insert(label.to_owned());
        });
        if let Some(result) = cancel_send(point, handle.producer.send_all(messages)).await {
            self.note(label.to_owned(), "send_all", result.err());
        }
    }

    async fn await_receipts(&self, deliveries: Vec<(String, Delivery)>, point: u64) {
        for (label, delivery) in deliveries {
            if let Some(result) = cancel_at(point, delivery).await {
                self.note(label, "a delivery", result.err());
            }
        }
    }

    fn note(&self, label: String, call: &'static str, error: Option<quorate::Error>) {
        let mut ledger = self.ledger.borrow_mut();
        let Some(error) = error else {
            ledger.confirmed.insert(label, call);
            return;
        };
        if error.outcome() == Outcome::NotApplied {
            ledger.refused.insert(label.clone());
        }
        ledger.failed.insert(label);
        ledger.has_errors = true;
    }

    /// Success covers the messages of the handle, and those of the task through any handle.
    async fn flush(&self, handle: &Handle, own: &mut Vec<String>, point: u64) {
        let covered = handle.unreported.borrow().clone();
        let flushed = cancel_at(point, handle.producer.flush()).await;
        let mut ledger = self.ledger.borrow_mut();
        match flushed {
            Some(Ok(())) => {
                for label in covered.into_iter().chain(own.drain(..)) {
                    ledger.confirmed.entry(label).or_insert("flush");
                }
            }
            Some(Err(_)) => {
                handle.unreported.borrow_mut().clear();
                own.clear();
                ledger.has_errors = true;
            }
            None => {}
        }
    }

    async fn check(&self, observer: &Client) -> Vec<String> {
        let closed = if self.seed % 8 < 4 {
            self.client.close(WAIT_MAX).await
        } else {
            self.producer.close().await
        };
        let counted = self.client.stats().messages_failed;
        let log = stored(observer, &self.topic).await;
        let found: BTreeSet<_> = log.iter().cloned().collect();
        let ledger = self.ledger.borrow();
        let mut findings = Vec::new();
        let mut find = |what: String| findings.push(format!("seed {}: {what}", self.seed));
        if found.len() < log.len() {
            find("a message is stored twice".to_owned());
        }
        for label in &found {
            if !ledger.accepted.contains(label) || ledger.refused.contains(label) {
                find(format!("{label} is stored, but was cancelled or refused"));
            }
        }
        let (mut lost, mut unread) = (0_u64, 0_u64);
        for label in ledger.accepted.difference(&found) {
            lost += 1;
            if let Some((batch, "first" | "second")) = label.rsplit_once('-')
                && found.iter().any(|other| other.starts_with(batch))
            {
                find(format!("the atomic batch {batch} is stored in part"));
            }
            unread += u64::from(!ledger.failed.contains(label));
            if let Some(call) = ledger.confirmed.get(label) {
                find(format!("{call} returned Ok, but {label} is not stored"));
            }
        }
        if lost == 0 {
            find("the outage has made no message fail".to_owned());
        }
        if counted < lost {
            find(format!("{lost} messages are lost, and {counted} counted"));
        }
        if !ledger.has_errors && unread > 0 && closed.is_ok() {
            find(format!("close succeeds after {unread} lost messages"));
        }
        if !ledger.has_errors && !is_logged(&self.topic) {
            find(format!("{unread} messages are lost without a warning"));
        }
        findings
    }
}
