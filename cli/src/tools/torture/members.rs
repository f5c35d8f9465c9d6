//! Runs the members of a consumer group as processes, and stops, kills and pauses them.

use std::collections::BTreeMap;
use std::ops::Range;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_checker::KeptOffsets;
use rustix::process::Signal;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::sync::watch;

use crate::failure::{Exit, Failure};
use crate::local;
use crate::local::Layout;
use crate::process::clock;
use crate::tools::random::Random;
use crate::tools::torture::handlings::{HandledCounts, Handlings, SESSION};
use crate::tools::torture::topic::{FAULT_TIMEOUT, TestTopic, wait_for_group};

pub(super) const MEMBERS: u64 = 3;
/// The time between two faults of a member.
const CALM_TIME: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(15)];
/// Longer than the session timeout.
const PAUSE_TIME: Duration = SESSION.saturating_add(Duration::from_secs(2));

/// The consumer group of one round. It is named like the topic.
#[derive(Clone, Debug)]
pub(super) struct TestGroup {
    order: &'static str,
    /// What members need to connect.
    environment: Vec<(&'static str, String)>,
    /// No more faults are injected into members once this is true.
    calm: watch::Receiver<bool>,
    /// With planned work, members have no faults, and no record may be handled again.
    planned: bool,
    history: Arc<Mutex<GroupHistory>>,
}

#[derive(Debug, Default)]
struct GroupHistory {
    handlings: Handlings,
    started: u32,
    faults: BTreeMap<&'static str, u64>,
}

/// A member that runs.
struct RunningMember {
    number: u32,
    process: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl RunningMember {
    fn signal(&self, signal: Signal) {
        if let Some(pid) = self.process.id() {
            local::signal(pid, signal);
        }
    }
}

impl TestGroup {
    /// The consumer group of a round. Rounds rotate through the group orders.
    pub(super) fn new(
        round: u64,
        layout: &Layout,
        calm: watch::Receiver<bool>,
        planned: bool,
    ) -> Self {
        Self {
            order: match round % 3 {
                0 => "partition",
                1 => "none",
                _ => "key",
            },
            environment: layout.client_environment(),
            calm,
            planned,
            history: Arc::default(),
        }
    }

    /// Runs one member after the other, until the topic's clients are stopped.
    pub(super) async fn work(self, mut topic: TestTopic, seed: u64) -> Result<(), Failure> {
        let mut random = Random::new(seed);
        let mut member = self.start(&topic)?;
        let [shortest, longest] = CALM_TIME;
        while !self.planned
            && self
                .wait(&mut member, random.between(shortest, longest))
                .await?
        {
            let (fault, signal) = match random.below(6) {
                0 => ("member_pause", Signal::STOP),
                1 | 2 => ("member_kill", Signal::KILL),
                _ => ("member_leave", Signal::TERM),
            };
            *self.history.lock().faults.entry(fault).or_default() += 1;
            member.signal(signal);
            if signal == Signal::STOP {
                self.wait(&mut member, PAUSE_TIME).await?;
                let now = clock::since_boot();
                self.history.lock().handlings.note_pause(member.number, now);
                member.signal(Signal::CONT);
            } else {
                self.end(member, signal).await?;
                member = self.start(&topic)?;
            }
        }

        tokio::select! {
            _ = topic.stop.wait_for(|stop| *stop) => {}
            () = self.read(&mut member) => return Err(failed("exited unexpectedly")),
        }
        member.signal(Signal::TERM);
        self.end(member, Signal::TERM).await
    }

    fn start(&self, topic: &TestTopic) -> Result<RunningMember, Failure> {
        let not_started = |error| Failure::system("cannot start a member of the group", &error);
        let mut process = Command::new(std::env::current_exe().map_err(not_started)?)
            .args(["torture-member", &topic.name, "--order", self.order])
            .args(["--parent", &std::process::id().to_string()])
            .envs(self.environment.iter().cloned())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .map_err(not_started)?;
        let output = process.stdout.take();
        let output = output.ok_or_else(|| failed("has no output"))?;
        let mut history = self.history.lock();
        history.started += 1;
        Ok(RunningMember {
            number: history.started,
            process,
            lines: BufReader::new(output).lines(),
        })
    }

    /// Records what a member prints, until it ends. Cancel-safe.
    async fn read(&self, member: &mut RunningMember) {
        while let Ok(Some(line)) = member.lines.next_line().await {
            // A record whose line cannot be read is reported as not handled.
            if let Ok(line) = serde_json::from_str(&line) {
                self.history.lock().handlings.add(member.number, line);
            }
        }
    }

    /// Lets a member run for this time. Returns false, at once, when the faults are over.
    async fn wait(&self, member: &mut RunningMember, time: Duration) -> Result<bool, Failure> {
        let mut calm = self.calm.clone();
        tokio::select! {
            _ = calm.wait_for(|calm| *calm) => Ok(false),
            () = tokio::time::sleep(time) => Ok(true),
            () = self.read(member) => Err(failed("exited unexpectedly")),
        }
    }

    /// Waits for a member to exit after this signal.
    async fn end(&self, mut member: RunningMember, signal: Signal) -> Result<(), Failure> {
        let ending = async {
            self.read(&mut member).await;
            member.process.wait().await
        };
        let status = tokio::time::timeout(FAULT_TIMEOUT, ending).await;
        let status = status.map_err(|_| failed("did not exit within 60 s"))?;
        let status = status.map_err(|error| Failure::system("cannot wait for a member", &error))?;
        if signal == Signal::KILL {
            self.history.lock().handlings.note_kill(member.number);
        }
        // No exit code means that the signal killed it, as SIGTERM does to a process that has just
        // started.
        match status.code() {
            None | Some(0) => Ok(()),
            Some(code) => Err(failed(&format!("exited with status {code}"))),
        }
    }

    /// Waits until the group has settled every record, at most [`FAULT_TIMEOUT`].
    pub(super) async fn wait_until_done(&self, topic: &TestTopic) -> Result<(), Failure> {
        if wait_for_group(topic, &topic.name, clock::now()).await? {
            return Ok(());
        }

        let text = format!("group {} did not settle all records in 60 s", topic.name);
        Err(Failure::new(
            quorate::ErrorCode::INTERNAL,
            Exit::Failed,
            text,
        ))
    }

    /// All brokers were down during this time since the machine's start.
    pub(super) fn note_outage(&self, outage: Range<Duration>) {
        self.history.lock().handlings.note_outage(outage);
    }

    /// The faults of the members, by kind.
    pub(super) fn faults(&self) -> BTreeMap<&'static str, u64> {
        self.history.lock().faults.clone()
    }

    /// Adds to the counts, and returns the group's violations.
    pub(super) fn check(&self, kept: &KeptOffsets, counts: &mut HandledCounts) -> Vec<String> {
        let violations = self
            .history
            .lock()
            .handlings
            .check(kept, counts, self.planned);
        let in_group = |text| format!("group with the order {}: {text}", self.order);
        violations.into_iter().map(in_group).collect()
    }
}

fn failed(what: &str) -> Failure {
    let text = format!("a member of the consumer group {what}");
    Failure::new(quorate::ErrorCode::INTERNAL, Exit::Failed, text)
}
