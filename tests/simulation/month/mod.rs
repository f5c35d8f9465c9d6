//! A month of a real queue, on default settings: on `ordinary` days retries run when they are due,
//! in `bursts` they leave half of the time to new jobs, and at its end bad jobs harm only
//! themselves.
//!
//! That end begins with the pile of failing jobs that the month has left. Beside a steady load come
//! jobs that kill their workers, a backlog in one partition, a restart of each broker, and an
//! outage.
//!
//! Each case prints its figures beside their limits. CI runs seed 0, and `--seeds` runs others.

mod bursts;
mod jobs;
mod ordinary;
mod queue;
mod retry_delays;
mod workers;

use std::ops::Range;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::retry_wait;

use crate::batch::STACK_BYTES;
use crate::month::jobs::{JobHistory, JobKind};
use crate::month::queue::{QueueShape, SimulatedQueue, usual_kind};
use crate::month::workers::WorkerKind;
use crate::month::workers::WorkerKind::{Batches, Handlers, Socket, Take};
use crate::{clock, interpose, trace};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
/// For each slot. Half of them time out, so one attempt of each takes longer than any backoff.
const PILE: usize = 30;
/// A minute of work for all workers.
const BACKLOG: usize = 1_200;
/// A phase ends when this part of its jobs is done. The others may wait for the lease or the
/// session of a crashed worker.
const MOST_PERCENT: usize = 90;
const PHASE_TIME_MAX: Duration = Duration::from_secs(480);

const fn shape(order: &'static str, worker: WorkerKind, size: usize, slots: usize) -> QueueShape {
    QueueShape {
        order,
        worker,
        size,
        slots,
    }
}

/// The one cell that has no pile, and other faults.
const DEAD_GATEWAYS: &str = "dead-gateways";
/// The names of the cells without bad jobs begin with this.
const ORDINARY: &str = "ordinary-";
const BURST: &str = "burst-";
const CELLS: [(&str, QueueShape); 28] = [
    ("ordinary-one", shape("none", Handlers, 1, 1)),
    ("ordinary-many", shape("none", Handlers, 3, 1)),
    ("ordinary-many-key", shape("key", Handlers, 3, 4)),
    ("ordinary-one-take", shape("none", Take, 1, 1)),
    ("ordinary-many-take", shape("none", Take, 3, 1)),
    ("ordinary-one-batches", shape("none", Batches, 1, 1)),
    ("ordinary-many-batches", shape("none", Batches, 3, 1)),
    ("ordinary-one-socket", shape("none", Socket, 1, 1)),
    ("ordinary-many-socket", shape("none", Socket, 3, 1)),
    ("burst-one", shape("none", Handlers, 1, 1)),
    ("burst-one-parallel", shape("none", Handlers, 1, 8)),
    ("burst-many", shape("none", Handlers, 3, 1)),
    ("burst-many-key", shape("key", Handlers, 3, 2)),
    ("burst-one-take", shape("none", Take, 1, 1)),
    ("burst-many-batches", shape("none", Batches, 3, 1)),
    ("burst-one-socket", shape("none", Socket, 1, 1)),
    ("burst-partition", shape("partition", Handlers, 1, 1)),
    (DEAD_GATEWAYS, shape("none", Take, 3, 1)),
    ("none-one", shape("none", Handlers, 1, 1)),
    ("none-many", shape("none", Handlers, 3, 2)),
    ("none-one-take", shape("none", Take, 1, 1)),
    ("none-many-take", shape("none", Take, 3, 1)),
    ("key-one", shape("key", Handlers, 1, 1)),
    ("key-many", shape("key", Handlers, 3, 2)),
    ("key-one-take", shape("key", Take, 1, 1)),
    ("key-many-take", shape("key", Take, 3, 1)),
    ("partition-one", shape("partition", Handlers, 1, 1)),
    ("partition-many", shape("partition", Handlers, 3, 2)),
];

/// Runs one cell, or `all`. Returns whether all checks hold.
pub(crate) fn run(wanted: &str, seeds: Range<u64>, aloud: bool) -> bool {
    let cells = CELLS
        .into_iter()
        .filter(|(name, _)| ["all", name].contains(&wanted));
    let runs: Vec<_> = cells
        .flat_map(|cell| seeds.clone().map(move |seed| (cell, seed)))
        .collect();

    match runs[..] {
        [] => {
            let names = CELLS.map(|(name, _)| name).join(", ");
            eprintln!("no seed, or the unknown cell `{wanted}`; there are all, {names}");
            false
        }
        [((name, shape), seed)] => {
            println!("--month {name} --seed {seed}");
            interpose::enable(seed);
            let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
            let simulation = thread
                .spawn(move || simulate(name, shape, seed, aloud))
                .unwrap();
            simulation.join().is_ok_and(|figures| figures.exceeded == 0)
        }
        _ => {
            let failed = runs
                .iter()
                .filter(|((name, _), seed)| !passes_in_a_process(name, *seed));
            failed.count() == 0
        }
    }
}

/// A process has one simulated clock.
fn passes_in_a_process(name: &str, seed: u64) -> bool {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--month", name, "--seed", &seed.to_string()]);
    command.status().unwrap().success()
}

/// Prints figures beside their limits.
#[derive(Default)]
struct LimitChecks {
    exceeded: usize,
}

impl LimitChecks {
    fn at_most(&mut self, limit: u64, found: u64, what: &str) {
        let verdict = if found <= limit { "ok" } else { "FAILED" };
        println!("  {verdict:6} {found:5} of at most {limit:3}: {what}");
        self.exceeded += usize::from(found > limit);
    }
}

fn simulate(name: &str, shape: QueueShape, seed: u64, aloud: bool) -> LimitChecks {
    let dir = tempfile::tempdir().unwrap();
    trace::begin(None, aloud);
    let mut queue = SimulatedQueue::new(shape, seed, dir.path());
    let mut checks = LimitChecks::default();
    if name == DEAD_GATEWAYS {
        lose_gateways(&mut queue, &mut checks);
        return checks;
    }
    if name.starts_with(ORDINARY) {
        ordinary::run(&mut queue, shape, &mut checks);
        return checks;
    }
    if name.starts_with(BURST) {
        bursts::run(&mut queue, shape, &mut checks);
        return checks;
    }

    let slots = shape.size * shape.slots;
    let half = PILE * slots / 2;
    queue.publish(half, shape.size, |_| JobKind::TimesOut);
    queue.publish(half, shape.size, |_| JobKind::FailsAtOnce);
    if shape.order != "partition" {
        queue.age_pile();
    }
    for _ in 0..2 {
        queue.publish(1, 1, |_| JobKind::KillsItsWorker);
        queue.run_for(MINUTE);
    }

    work_off_a_backlog(&mut queue, shape, &mut checks);
    let before_the_faults = 0..queue.published();
    queue.run_until_done(&before_the_faults, 100, 3 * MINUTE);
    checks.at_most(
        60,
        first_retry_time(&queue.handler.seen.lock().jobs[before_the_faults]).as_secs(),
        "seconds until most jobs that failed once were retried",
    );

    for broker in queue.world.running() {
        queue.world.kill(broker, false, SECOND);
        queue.run_for(15 * SECOND);
    }
    let all = recover_from_an_outage(&mut queue, &mut checks);
    queue.run_until_done(&all, 100, PHASE_TIME_MAX);
    checks.at_most(
        0,
        queue.unfinished(&all) as u64,
        "good jobs that were never done",
    );

    if shape.order != "partition" {
        try_the_whole_pile(&mut queue, 2 * half, &mut checks);
    }

    let seen = queue.handler.seen.lock();
    check_backoffs(&seen.jobs, &mut checks);
    if shape.order != "none" {
        checks.at_most(
            0,
            seen.overtaken as u64,
            "jobs that were overtaken in their key",
        );
    }
    checks
}

fn work_off_a_backlog(queue: &mut SimulatedQueue, shape: QueueShape, checks: &mut LimitChecks) {
    let slots = shape.size * shape.slots;
    // In partition order, only one slot can work on it.
    let jobs = if shape.order == "partition" {
        BACKLOG / slots
    } else {
        BACKLOG
    };
    queue.handler.seen.lock().wasted = Duration::ZERO;
    let backlog = queue.publish(jobs, 1, usual_kind);

    let took = queue
        .run_until_done(&backlog, MOST_PERCENT, PHASE_TIME_MAX)
        .as_secs();

    let wasted = queue.handler.seen.lock().wasted.as_secs();
    checks.at_most(480, took, "seconds for the backlog");
    checks.at_most(
        60,
        100 * wasted / took / slots as u64,
        "percent of that time for jobs that keep failing",
    );
}

/// Returns the jobs up to the end of the outage.
fn recover_from_an_outage(queue: &mut SimulatedQueue, checks: &mut LimitChecks) -> Range<usize> {
    queue.handler.seen.lock().is_outage = true;
    queue.run_for(3 * MINUTE);
    queue.handler.seen.lock().is_outage = false;

    let all = 0..queue.published();
    let took = queue.run_until_done(&all, MOST_PERCENT, PHASE_TIME_MAX);
    checks.at_most(300, took.as_secs(), "seconds to catch up after the outage");
    all
}

fn try_the_whole_pile(queue: &mut SimulatedQueue, pile: usize, checks: &mut LimitChecks) {
    let handler = Arc::clone(&queue.handler);
    let starved = || {
        handler.seen.lock().jobs[..pile]
            .iter()
            .filter(|job| job.attempts.is_empty())
            .count()
    };

    let end = clock::now() + 2 * PHASE_TIME_MAX;
    while starved() > 0 && clock::now() < end {
        queue.run_for(SECOND);
    }
    checks.at_most(0, starved() as u64, "jobs of the pile that got no attempt");
}

/// Kills each broker together with a gateway that has a caller of `take`.
fn lose_gateways(queue: &mut SimulatedQueue, checks: &mut LimitChecks) {
    let backlog = queue.publish(2 * BACKLOG, 1, |_| JobKind::Good);
    for broker in queue.world.running() {
        queue.start_second_gateway();
        queue.run_for(5 * SECOND);

        queue.kill_second_gateway();
        queue.world.kill(broker, false, 10 * SECOND);
        queue.run_for(15 * SECOND);
    }

    let seen = queue.handler.seen.lock();
    let jobs = &seen.jobs[backlog];
    let starts = jobs
        .iter()
        .flat_map(|job| &job.attempts)
        .map(|(_, start)| *start);
    let mut starts: Vec<_> = starts.chain([clock::now()]).collect();
    starts.sort_unstable();
    let gap = starts
        .windows(2)
        .map(|pair| pair[1] - pair[0])
        .max()
        .unwrap();
    checks.at_most(
        2_000,
        gap.as_millis() as u64,
        "milliseconds in which the backlog stood still",
    );
    checks.at_most(
        0,
        jobs.iter().filter(|job| job.attempts.len() > 1).count() as u64,
        "jobs that ran twice within their leases",
    );
}

/// The time within which most of the jobs that fail once were retried.
fn first_retry_time<'a>(jobs: impl IntoIterator<Item = &'a JobHistory>) -> Duration {
    let failed_once = jobs
        .into_iter()
        .filter(|job| job.kind == JobKind::FailsOnce);
    let waits = failed_once.filter_map(|job| {
        let (_, failed) = job.attempts.first()?;
        let retried = job
            .attempts
            .get(1)
            .map_or_else(clock::now, |(_, time)| *time);
        Some(retried - *failed)
    });
    most_of(waits)
}

/// The time that most of the waits do not exceed.
fn most_of(waits: impl Iterator<Item = Duration>) -> Duration {
    let mut waits: Vec<_> = waits.collect();
    waits.sort_unstable();

    // Without any first attempt, the jobs have waited throughout.
    let usual = waits.get(waits.len() * MOST_PERCENT / 100).copied();
    usual.unwrap_or(PHASE_TIME_MAX)
}

fn check_backoffs(jobs: &[JobHistory], checks: &mut LimitChecks) {
    let crashing = jobs
        .iter()
        .filter(|job| job.kind == JobKind::KillsItsWorker);
    let early = crashing
        .flat_map(|job| job.attempts.windows(2))
        .filter(|pair| {
            let (attempt, began) = pair[0];
            let (next, retried) = pair[1];
            next > attempt && retried < began + retry_wait(SECOND, attempt)
        });
    checks.at_most(0, early.count() as u64, "crashes without a backoff");
}
