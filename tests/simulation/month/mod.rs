//! A month of a real queue, on default settings: on `ordinary` days retries run when they are due,
//! in `bursts` they leave half of the time to new jobs, and at its end bad jobs harm only
//! themselves.
//!
//! That end begins with the pile of failing jobs that the month has left. Beside a steady load come
//! jobs that kill their workers, a backlog in one partition, a restart of each broker, and an
//! outage.
//!
//! Each cell prints its figures beside their limits. `limits.rs` names the promise of each limit,
//! `manual.rs` has its numbers, and `../planted/month.rs` a mistake that misses it.
//! `known_failures.rs` lists the limits that the product misses. A seed varies the network and the
//! entropy of brokers and clients, but not which attempts fail.

mod bursts;
mod jobs;
pub(crate) mod known_failures;
mod limits;
mod manual;
mod ordinary;
mod queue;
mod retry_delays;
mod seeds;
mod socket;
mod waits;
mod workers;

use std::ops::Range;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

pub(crate) use limits::Limit;
pub(crate) use seeds::MonthSeeds;

use crate::batch::{SIMULATE, STACK_BYTES};
use crate::month::jobs::{JobHistory, JobKind, TIMEOUT};
use crate::month::known_failures::{KNOWN_FAILURES, objections};
use crate::month::limits::LimitChecks;
use crate::month::manual::{
    BACKOFF_MAX, GATEWAY_FAILOVER, HOLD, OUTAGE_RECOVERY, RETRY_PERCENT_MAX, SAVED_TIME_MAX,
    YIELD_TIME_MAX, backoff,
};
use crate::month::queue::{QueueShape, SimulatedQueue, usual_kind};
use crate::month::waits::{first_retries, usual_wait};
use crate::month::workers::WorkerKind;
use crate::month::workers::WorkerKind::{Batches, Handlers, Node, Socket, Take};
use crate::world::world_directory;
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
const CELLS: [(&str, QueueShape); 30] = [
    ("ordinary-one", shape("none", Handlers, 1, 1)),
    ("ordinary-many", shape("none", Handlers, 3, 1)),
    ("ordinary-many-key", shape("key", Handlers, 3, 4)),
    ("ordinary-one-take", shape("none", Take, 1, 1)),
    ("ordinary-many-take", shape("none", Take, 3, 1)),
    ("ordinary-one-batches", shape("none", Batches, 1, 1)),
    ("ordinary-many-batches", shape("none", Batches, 3, 1)),
    ("ordinary-one-socket", shape("none", Socket, 1, 1)),
    ("ordinary-one-node", shape("none", Node, 1, 1)),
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
    ("none-one-node", shape("none", Node, 1, 1)),
    ("none-many-take", shape("none", Take, 3, 1)),
    ("key-one", shape("key", Handlers, 1, 1)),
    ("key-many", shape("key", Handlers, 3, 2)),
    ("key-one-take", shape("key", Take, 1, 1)),
    ("key-many-take", shape("key", Take, 3, 1)),
    ("partition-one", shape("partition", Handlers, 1, 1)),
    ("partition-many", shape("partition", Handlers, 3, 2)),
];

/// Runs one cell, or `all`. Returns whether all checks hold.
pub(crate) fn run(wanted: &str, seeds: &MonthSeeds, aloud: bool) -> bool {
    let names = CELLS.map(|(name, _)| name);
    let mut cells = names.to_vec();
    cells.retain(|name| ["all", name].contains(&wanted));
    let mut runs = seeds.runs(&cells);

    match runs[..] {
        [] => {
            let names = names.join(", ");
            eprintln!("no seed, or the unknown cell `{wanted}`; there are all, {names}");
            false
        }
        [(cell, seed)] => passes_here(cell, seed, aloud),
        _ => {
            runs.retain(|(cell, seed)| !command(cell, *seed).status().unwrap().success());
            for (cell, seed) in &runs {
                println!("FAILED. To repeat it: {SIMULATE} --month {cell} --seed {seed}");
            }
            runs.is_empty()
        }
    }
}

/// Runs a cell in a process of its own, because a process has one simulated clock.
pub(crate) fn command(cell: &str, seed: u64) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--month", cell, "--seed", &seed.to_string()]);
    command
}

fn passes_here(cell: &'static str, seed: u64, aloud: bool) -> bool {
    println!("--month {cell} --seed {seed}");
    let found = CELLS.into_iter().find(|(name, _)| *name == cell);
    let (_, shape) = found.expect("each known failure names a cell");

    interpose::enable(seed);
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
    let simulation = thread.spawn(move || simulate(cell, shape, seed, aloud));
    let Ok(checks) = simulation.unwrap().join() else {
        return false;
    };

    let objections = objections(KNOWN_FAILURES, cell, seed, &checks);
    for objection in &objections {
        println!("  FAILED: {objection}");
    }
    if objections.is_empty() && !checks.missed.is_empty() {
        println!("  known failures: {:?}", checks.missed);
    }
    objections.is_empty()
}

fn simulate(name: &str, shape: QueueShape, seed: u64, aloud: bool) -> LimitChecks {
    let dir = world_directory();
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
    finish_good_jobs(&mut queue, before_the_faults.clone(), &mut checks);
    let waits = first_retries(&queue, before_the_faults);
    let limit = shape.first_retry_time_max();
    checks.at_most(
        Limit::FirstRetry,
        limit,
        usual_wait(&mut queue, &waits, limit),
        "until most jobs that failed once were retried",
    );

    for broker in queue.world.running() {
        queue.world.kill(broker, false, SECOND);
        queue.run_for(15 * SECOND);
    }
    let all = recover_from_an_outage(&mut queue, &mut checks);
    finish_good_jobs(&mut queue, all, &mut checks);

    if shape.order != "partition" {
        try_the_whole_pile(&mut queue, 2 * half, &mut checks);
    }

    check_backoffs(&queue.handler.seen.lock().jobs, &mut checks);
    check_key_order(&queue, &mut checks);
    checks
}

/// Runs until the last good ones of these jobs are done. By G6, the neighbours of a crash "wait for
/// two leases". Then they wait for their backoff, and share the time with bad jobs.
fn finish_good_jobs(queue: &mut SimulatedQueue, jobs: Range<usize>, checks: &mut LimitChecks) {
    let partitions = queue.shape.size;
    let work =
        queue.time_beside_retries(&jobs, partitions) + queue.time_of_stops(&jobs, partitions);
    let limit = 2 * HOLD + BACKOFF_MAX + SAVED_TIME_MAX + work;

    let took = queue.run_until_done(&jobs, 100, limit);
    let what = "until the last good job was done";
    checks.at_most(Limit::Unfinished, limit, took, what);
}

fn check_key_order(queue: &SimulatedQueue, checks: &mut LimitChecks) {
    if queue.shape.order != "none" {
        let overtaken = queue.handler.seen.lock().overtaken;
        let what = "jobs that were overtaken in their key";
        checks.at_most(Limit::KeyOrder, 0, overtaken, what);
    }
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

    // The turns of bad jobs in the stops use up the saved time.
    let saved_time = SAVED_TIME_MAX.max(queue.time_of_stops(&backlog, 1));
    let limit = saved_time + queue.time_beside_retries(&backlog, 1);
    let took = queue.run_until_done(&backlog, MOST_PERCENT, limit);

    let wasted = queue.handler.seen.lock().wasted;
    checks.at_most(Limit::Backlog, limit, took, "for most of the backlog");
    checks.at_most(
        Limit::BadShare,
        RETRY_PERCENT_MAX,
        100 * wasted.as_secs() / took.as_secs() / slots as u64,
        "percent of that time for jobs that keep failing",
    );
}

/// Returns the jobs up to the end of the outage.
fn recover_from_an_outage(queue: &mut SimulatedQueue, checks: &mut LimitChecks) -> Range<usize> {
    queue.handler.seen.lock().is_outage = true;
    queue.run_for(3 * MINUTE);
    queue.handler.seen.lock().is_outage = false;

    let all = 0..queue.published();
    let partitions = queue.shape.size;
    let work = queue.time_beside_retries(&all, partitions) + queue.time_of_stops(&all, partitions);
    // In partition order, that sum assumes the longest wait for every stop.
    let limit = (OUTAGE_RECOVERY + work).min(5 * MINUTE);
    let took = queue.run_until_done(&all, MOST_PERCENT, limit);
    checks.at_most(Limit::CatchUp, limit, took, "to catch up after the outage");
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

    // Retries may yield first, and then the pile needs half of the time for one attempt of each
    // job.
    let round = queue.shape.time_in_half(TIMEOUT * pile as u32);
    let end = clock::now() + YIELD_TIME_MAX + round;
    while starved() > 0 && clock::now() < end {
        queue.run_for(SECOND);
    }
    let what = "jobs of the pile that got no attempt";
    checks.at_most(Limit::Turn, 0, starved(), what);
}

/// Kills each broker together with a gateway that has a caller of `take`.
fn lose_gateways(queue: &mut SimulatedQueue, checks: &mut LimitChecks) {
    let began = clock::now();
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
    let mut starts: Vec<_> = starts.chain([began, clock::now()]).collect();
    starts.sort_unstable();
    let gap = starts
        .windows(2)
        .map(|pair| pair[1] - pair[0])
        .max()
        .unwrap();
    let what = "in which the backlog stood still";
    checks.at_most(Limit::Failover, GATEWAY_FAILOVER, gap, what);
    checks.at_most(
        Limit::Lease,
        0,
        jobs.iter().filter(|job| job.attempts.len() > 1).count(),
        "jobs that ran twice within their leases",
    );
}

fn check_backoffs(jobs: &[JobHistory], checks: &mut LimitChecks) {
    let crashing = jobs
        .iter()
        .filter(|job| job.kind == JobKind::KillsItsWorker);
    let counted = crashing
        .flat_map(|job| job.attempts.array_windows())
        .filter(|[(attempt, _), (next, _)]| next > attempt);

    let early = counted.map(|[(attempt, began), (_, retried)]| {
        backoff(*attempt).saturating_sub(*retried - *began)
    });
    checks.at_most(
        Limit::CrashBackoff,
        Duration::ZERO,
        early.max(),
        "by which a retry after a crash came before the end of its backoff",
    );
}
