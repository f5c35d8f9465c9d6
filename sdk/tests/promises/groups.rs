//! Tasks that share a member of a group, through a fault that is longer than its session timeout.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream;
use quorate::{Client, Commit, Group, GroupRecord, Message};
use quorate_test::Cluster;
use quorate_tests::eventually;
use tokio::sync::Mutex;
use tokio::task::{LocalSet, spawn_local, yield_now};
use tokio::time::{sleep, timeout};

use crate::observe::{WAIT_MAX, connect, is_logged, label, report, start_broker, unacknowledged};
use crate::schedule::{Choices, NEVER, block, cancel_at, seeds};

const SEEDS: u64 = 6;
const TASKS: u64 = 3;
const RECORDS: u32 = 48;
/// The fault begins after this many acknowledgements.
const BEFORE_FAULT: usize = 16;
/// How long a task waits for a record before another one may use the member.
const TURN: Duration = Duration::from_millis(20);
/// How much longer than the session timeout a fault lasts.
const EXCESS: Duration = Duration::from_millis(1_500);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Blocking,
    Outage,
}

impl Fault {
    const fn session_timeout(self) -> Duration {
        match self {
            // This session must last, also on a busy machine.
            Self::Blocking => Duration::from_secs(6),
            Self::Outage => Duration::from_secs(2),
        }
    }
}

/// What the application knows about its acknowledgements, by the labels of their records.
#[derive(Default)]
struct Ledger {
    acked: BTreeSet<String>,
    /// Those since a commit has last returned an error.
    unreported: Vec<String>,
    /// The call that has reported success.
    confirmed: BTreeMap<String, &'static str>,
    /// Deliveries of acknowledged records.
    repeated: usize,
    /// Those after a success, by the call.
    broken: BTreeMap<&'static str, usize>,
    errors: Vec<String>,
}

/// The application of one seed.
struct Program {
    seed: u64,
    /// Of the topic and of the group.
    name: String,
    commit: Commit,
    group: Mutex<Group>,
    ledger: RefCell<Ledger>,
    is_finished: Cell<bool>,
}

#[quorate_tests::test]
async fn blocked_runtime_repeats_no_record() {
    let playing = Box::pin(play(Fault::Blocking));
    report(&LocalSet::new().run_until(playing).await);
}

#[quorate_tests::test]
async fn outage_loses_no_confirmed_ack() {
    let playing = Box::pin(play(Fault::Outage));
    report(&LocalSet::new().run_until(playing).await);
}

async fn play(fault: Fault) -> Vec<String> {
    let mut cluster = start_broker().await;
    let programs = join_all(seeds(SEEDS).map(|seed| Program::join(&cluster, seed, fault))).await;
    let held = join_all(programs.iter().map(Program::begin)).await;
    let time = fault.session_timeout() + EXCESS;
    match fault {
        Fault::Blocking => block(time),
        Fault::Outage => {
            cluster.kill(1).await.unwrap();
            sleep(time).await;
            cluster.restart(1).await.unwrap();
        }
    }
    let observer = connect(&cluster).await;
    let ends = programs.iter().zip(held);
    let ends = ends.map(|(program, held)| timeout(WAIT_MAX, program.finish(held, &observer)));
    let mut findings = Vec::new();
    for (program, ended) in programs.iter().zip(join_all(ends).await) {
        let hung = ended.err().map(|_| "the group does not finish".to_owned());
        let all = program.findings(fault).into_iter().chain(hung);
        findings.extend(all.map(|what| format!("seed {}: {what}", program.seed)));
    }
    findings
}

impl Program {
    async fn join(cluster: &Cluster, seed: u64, fault: Fault) -> Rc<Self> {
        let name = format!("seed-{seed}-{fault:?}").to_lowercase();
        let client = connect(cluster).await;
        client
            .admin()
            .create_topic(&name)
            .partitions(2)
            .await
            .unwrap();
        let messages = (0..RECORDS).map(|n| Message::new(n.to_string()).partition(n % 2));
        let producer = client.producer(&name).await.unwrap();
        producer.send_all(stream::iter(messages)).await.unwrap();
        let (order, commit) = match seed % 3 {
            0 => ("partition", Commit::OnAck),
            1 => ("partition", Commit::Manual),
            _ => ("none", Commit::OnAck),
        };
        let join = client.group(&name).topics([name.as_str()]).commit(commit);
        let join = join
            .set("group.order", order)
            .set("group.retry_backoff_ms", "50");
        let group = join.session_timeout(fault.session_timeout()).await.unwrap();
        // From here on, only the member keeps its client running.
        Rc::new(Self {
            seed,
            name,
            commit,
            group: Mutex::new(group),
            ledger: RefCell::default(),
            is_finished: Cell::new(false),
        })
    }

    /// Ends with an acknowledgement that is not committed, and returns a record without one.
    async fn begin(self: &Rc<Self>) -> GroupRecord {
        self.round(0, |program| {
            program.ledger.borrow().acked.len() >= BEFORE_FAULT
        })
        .await;
        self.ack(eventually("a record", async || self.take(NEVER).await).await);
        eventually("a record", async || self.take(NEVER).await).await
    }

    /// Works until all acknowledgements are stored, so each lost one shows as another delivery.
    async fn finish(self: &Rc<Self>, held: GroupRecord, observer: &Client) {
        self.ack(held);
        self.commit(NEVER).await;
        let watching = eventually("all acknowledgements are stored", async || {
            self.commit(NEVER).await;
            let left = unacknowledged(observer, &self.name).await.ok()?;
            self.is_finished.set(left == 0);
            (left == 0).then_some(())
        });
        tokio::join!(watching, self.round(1, |program| program.is_finished.get()));
    }

    async fn round(self: &Rc<Self>, round: u64, is_over: fn(&Self) -> bool) {
        let tasks = (0..TASKS).map(|task| {
            let (program, mut choices) = (Rc::clone(self), Choices::new(self.seed, round, task));
            spawn_local(async move {
                while !is_over(&program) {
                    program.work(&mut choices).await;
                }
            })
        });
        for ended in join_all(tasks).await {
            ended.unwrap();
        }
    }

    async fn work(&self, choices: &mut Choices) {
        let Some(record) = self.take(choices.point()).await else {
            return yield_now().await;
        };
        choices.interrupt().await;
        match choices.below(4) {
            0 if self.commit == Commit::OnAck => self.ack_wait(record, choices.point()).await,
            1 => {
                self.ack(record);
                self.commit(choices.point()).await;
            }
            _ => self.ack(record),
        }
    }

    async fn take(&self, point: u64) -> Option<GroupRecord> {
        let mut group = self.group.lock().await;
        let next = timeout(TURN, cancel_at(point, group.next())).await.ok()??;
        let record = next.unwrap().unwrap();
        let (mut ledger, label) = (self.ledger.borrow_mut(), label(&record));
        if ledger.acked.contains(&label) {
            ledger.repeated += 1;
        }
        if let Some(call) = ledger.confirmed.get(&label).copied() {
            *ledger.broken.entry(call).or_default() += 1;
        }
        Some(record)
    }

    fn ack(&self, record: GroupRecord) {
        let mut ledger = self.ledger.borrow_mut();
        ledger.acked.insert(label(&record));
        ledger.unreported.push(label(&record));
        record.ack();
    }

    async fn ack_wait(&self, record: GroupRecord, point: u64) {
        let label = label(&record);
        self.ledger.borrow_mut().acked.insert(label.clone());
        if let Some(result) = cancel_at(point, record.ack_wait()).await {
            self.note("ack_wait", vec![label], result);
        }
    }

    async fn commit(&self, point: u64) {
        let committing = self.group.lock().await.commit();
        let covered = self.ledger.borrow().unreported.clone();
        if let Some(result) = cancel_at(point, committing).await {
            if result.is_err() {
                self.ledger.borrow_mut().unreported.clear();
            }
            self.note("commit", covered, result);
        }
    }

    fn note(&self, call: &'static str, labels: Vec<String>, result: quorate::Result<()>) {
        let mut ledger = self.ledger.borrow_mut();
        let labels = labels.into_iter().map(|label| (label, call));
        match result {
            Ok(()) => ledger.confirmed.extend(labels),
            Err(error) => ledger.errors.push(format!("{call} fails: {error}")),
        }
    }

    fn findings(&self, fault: Fault) -> Vec<String> {
        let ledger = self.ledger.borrow();
        let mut findings = Vec::new();
        for (call, count) in &ledger.broken {
            findings.push(format!(
                "{call} returned Ok, but {count} records came again"
            ));
        }
        let is_told = !ledger.errors.is_empty() || is_logged(&self.name);
        let repeated = ledger.repeated;
        if repeated > 0 && (fault == Fault::Blocking || !is_told) {
            findings.push(format!("{repeated} acks are lost; reported: {is_told}"));
        }
        if fault == Fault::Blocking {
            findings.extend_from_slice(&ledger.errors);
        }
        let missing = (0..RECORDS).filter(|n| !ledger.acked.contains(&n.to_string()));
        findings.extend(missing.map(|n| format!("record {n} never came")));
        findings
    }
}
