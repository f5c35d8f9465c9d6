//! One phase of a run: assigns the load to processes, starts them, samples them and the brokers,
//! and adds up their results. Most workloads have one phase.

use std::pin::pin;
use std::time::Duration;

use crate::clock::MonotonicTime;
use crate::costs::Activity;
use crate::error::BenchError;
use crate::machine;
use crate::machine::ProcessMonitor;
use crate::params::{Mode, Params};
use crate::report::{Total, Totals};
use crate::workers::{
    Assignment, Consumers, Outcome, PaceConfig, RunEvent, RunningWorkers, Workers,
};
use crate::workload::activity;
use crate::workload::context::{RunContext, RunProgress};

/// The most clients that connect at the same time: a broker accepts 50 handshakes at once from one
/// address.
const CONNECTING_MAX: u32 = 32;
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// A time that no run reaches.
const NEVER: MonotonicTime = MonotonicTime::from_nanos(u64::MAX);

/// The load of one phase.
#[derive(Clone, Debug)]
pub(super) struct LoadPlan {
    pub(super) pace: PaceConfig,
    pub(super) producers: u32,
    pub(super) consumers: Consumers,
    pub(super) warmup: Duration,
    pub(super) duration: Duration,
    /// The most messages of each producer.
    pub(super) messages_max: u64,
    /// The number of the phase. It is added to the run's number, so that messages of different
    /// phases differ.
    pub(super) phase: u64,
    /// The phase whose messages the consumers expect.
    pub(super) expected: u64,
    pub(super) kill: Option<Kill>,
}

/// The broker that is killed during the phase.
#[derive(Clone, Debug)]
pub(super) struct Kill {
    /// The time of the kill, counted from the start of the measured time.
    pub(super) after: Duration,
    pub(super) name: String,
    pub(super) pid: Option<u32>,
}

/// The results of one phase.
pub(super) struct Measurement {
    pub(super) start: MonotonicTime,
    pub(super) from: MonotonicTime,
    pub(super) until: MonotonicTime,
    pub(super) total: Total,
    pub(super) outcome: Outcome,
    pub(super) processes: ProcessMonitor,
    /// Whether `processes` has every server.
    pub(super) has_all_servers: bool,
    pub(super) activity: Option<Activity>,
    /// When the last catch-up consumer reached the end of the topic, or the concurrent `work`
    /// finished.
    pub(super) caught_up: Option<MonotonicTime>,
}

impl Measurement {
    /// The time of the last receipt.
    pub(super) fn last_ack(&self) -> MonotonicTime {
        let workers = self.outcome.worker_totals.iter();
        let last = workers.map(|totals| totals.ack_gap.last()).max();
        last.unwrap_or_default()
    }
}

impl LoadPlan {
    /// Takes everything else from the parameters.
    pub(super) const fn new(params: &Params, pace: PaceConfig, consumers: Consumers) -> Self {
        Self {
            pace,
            producers: params.producers,
            consumers,
            warmup: params.warmup,
            duration: params.duration,
            messages_max: u64::MAX,
            phase: 0,
            expected: 0,
            kill: None,
        }
    }

    /// The load of a workload that publishes and consumes at the same time, as most do.
    pub(super) fn for_workload(context: &RunContext<'_>) -> Self {
        let params = context.params;
        let consumers = match params.mode {
            Mode::Pub | Mode::Keys | Mode::Recovery => Consumers::default(),
            Mode::Mixed => {
                let reading = (params.consumers / 5).max(1);
                Consumers {
                    follow: params.consumers - reading,
                    catch_up_repeatedly: reading,
                    ..Consumers::default()
                }
            }
            _ => Consumers {
                follow: params.consumers,
                ..Consumers::default()
            },
        };
        let pace = match (params.rate, params.mode) {
            (0.0, Mode::Fanout) => PaceConfig::Delivered(params.in_flight),
            (0.0, _) => PaceConfig::InFlight(params.in_flight),
            (rate, _) => PaceConfig::Rate(rate),
        };
        Self::new(params, pace, consumers)
    }

    /// One assignment for each process.
    pub(super) fn assignments(&self, context: &RunContext<'_>) -> Vec<Assignment> {
        let processes = context.params.processes;
        let share = |index| Assignment {
            target: context.target.clone(),
            topic: context.topic.clone(),
            group: context.group.clone(),
            run: context.run + self.phase,
            expected_run: context.run + self.expected,
            size_bytes: context.params.size_bytes,
            options: context.options,
            ids: context.ids,
            keys: context.params.keys,
            key_stride: match context.params.mode {
                // Lookups expect the first keys, also if there are fewer messages than keys.
                Mode::Keys => 0,
                _ => (context.params.keys / self.producers.max(1)).max(1),
            },
            pace: self.pace,
            messages_max: self.messages_max,
            warmup: self.warmup,
            duration: self.duration,
            row: context.params.row(),
            producers: self.producers,
            own_producers: (0..self.producers)
                .filter(|producer| producer % processes == index)
                .collect(),
            consumers: self.consumers.share(index, processes),
            connecting_max: (CONNECTING_MAX / processes).max(1),
        };
        (0..processes).map(share).collect()
    }
}

/// Runs a phase, from the first connection to the last delivery.
pub(super) async fn run(
    context: &RunContext<'_>,
    plan: &LoadPlan,
) -> Result<Measurement, BenchError> {
    run_during(context, plan, std::future::pending()).await
}

/// Like [`run`]. `work` begins with the measured time, and publishing ends with it.
pub(super) async fn run_during(
    context: &RunContext<'_>,
    plan: &LoadPlan,
    work: impl Future<Output = Result<(), BenchError>>,
) -> Result<Measurement, BenchError> {
    let assignments = plan.assignments(context);
    let workers = Workers::start(context.environment.worker_program, &assignments).await?;
    let mut processes = context.server_monitor();
    for (number, pid) in (1..).zip(workers.pids()) {
        processes.watch(format!("load-{number}"), pid);
    }
    let catching_up = assignments
        .iter()
        .filter(|assignment| assignment.consumers.catch_up > 0);
    let running = workers.begin(catching_up.count()).await?;
    let start = running.start;
    let from = running.start.after(plan.warmup);
    let runner = PhaseRunner {
        context,
        running,
        processes,
        totals: Totals::new(assignments.len(), context.params.row()),
        next_sample: from,
        kill: plan.kill.clone().map(|kill| (from.after(kill.after), kill)),
        caught_up: None,
    };
    let work = async {
        sleep_until(from).await;
        work.await
    };
    let until = from.after(plan.duration);
    let activity = async { Ok(Box::pin(activity::measure(context, from, until)).await) };
    let ((runner, outcome), activity) = tokio::try_join!(runner.run(work), activity)?;
    Ok(Measurement {
        start,
        from,
        until,
        activity,
        total: runner.totals.finish()?,
        outcome,
        processes: runner.processes,
        has_all_servers: context.has_all_servers,
        caught_up: runner.caught_up,
    })
}

/// The coordinator of a phase.
struct PhaseRunner<'a> {
    context: &'a RunContext<'a>,
    running: RunningWorkers,
    processes: ProcessMonitor,
    totals: Totals,
    next_sample: MonotonicTime,
    kill: Option<(MonotonicTime, Kill)>,
    caught_up: Option<MonotonicTime>,
}

impl PhaseRunner<'_> {
    async fn run(
        mut self,
        work: impl Future<Output = Result<(), BenchError>>,
    ) -> Result<(Self, Outcome), BenchError> {
        let mut work = pin!(work);
        loop {
            let kill_at = self.kill.as_ref().map_or(NEVER, |(at, _)| *at);
            tokio::select! {
                event = self.running.next() => {
                    if let Some(outcome) = self.handle(event?).await? {
                        return Ok((self, outcome));
                    }
                }
                done = &mut work, if self.caught_up.is_none() => {
                    done?;
                    self.handle(RunEvent::CaughtUp(MonotonicTime::now())).await?;
                }
                () = sleep_until(kill_at) => self.kill()?,
                () = sleep_until(self.next_sample) => {
                    self.processes.sample();
                    self.next_sample = self.next_sample.after(SAMPLE_INTERVAL);
                }
            }
        }
    }

    async fn handle(&mut self, event: RunEvent) -> Result<Option<Outcome>, BenchError> {
        match event {
            RunEvent::Rows(rows) => {
                rows.into_iter().for_each(|row| self.totals.add(row));
                if let Some(second) = self.totals.newest_complete()? {
                    (self.context.environment.on_progress)(RunProgress::Second(&second));
                }
            }
            RunEvent::CaughtUp(at) => {
                // The last pass of a reader can end after the measured time, and counts too.
                if self.next_sample == NEVER {
                    self.processes.sample();
                }
                self.caught_up = Some(at);
                self.running.stop_publishing().await?;
            }
            RunEvent::Published => {
                // Resources used after the last publish are not counted.
                self.processes.sample();
                self.next_sample = NEVER;
                self.running.announce_published().await?;
            }
            RunEvent::Done(outcome) => return Ok(Some(outcome)),
        }
        Ok(None)
    }

    fn kill(&mut self) -> Result<(), BenchError> {
        let Some((_, kill)) = self.kill.take() else {
            return Ok(());
        };
        match kill.pid.filter(|_| self.context.environment.may_kill) {
            Some(pid) => machine::kill(pid).map_err(BenchError::system("cannot kill the leader")),
            None => {
                let process = kill
                    .pid
                    .map(|pid| format!(", process {pid} of this machine"));
                let text = format!(
                    "now kill the leader: {}{}",
                    kill.name,
                    process.unwrap_or_default()
                );
                (self.context.environment.on_progress)(RunProgress::ActionNeeded(&text));
                Ok(())
            }
        }
    }
}

async fn sleep_until(moment: MonotonicTime) {
    match moment {
        NEVER => std::future::pending().await,
        _ => tokio::time::sleep(moment.since(MonotonicTime::now())).await,
    }
}
