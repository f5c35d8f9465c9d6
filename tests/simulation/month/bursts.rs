//! The bad days of the month: a burst of jobs that keep coming back, in front of a backlog.
//!
//! A rule for retries can be wrong on two sides, so each case checks both: what share of the time
//! the good jobs get, and how late the retry of a good job comes.

use std::time::Duration;

use crate::clock;
use crate::month::jobs::{JobHistory, JobKind, TIMEOUT};
use crate::month::queue::{QueueShape, SimulatedQueue};
use crate::month::workers::{TAKEN_MAX, WorkerKind};
use crate::month::{LimitChecks, MINUTE, PHASE_TIME_MAX, SECOND, first_retry_time, most_of};

/// For each slot. One attempt of each takes longer than their delay, and than any backoff.
const BAD_JOBS: usize = 20;
const WORK_MS: u64 = 500;
/// A full budget, and then the first attempts of the bad jobs in half of the time.
const BURST_TIME: Duration = Duration::from_secs(330);
/// Several turns of a caller of `take`, which gets ten bad jobs at a time.
const MEASURED_TIME: Duration = Duration::from_secs(300);

pub(super) fn run(queue: &mut SimulatedQueue, shape: QueueShape, checks: &mut LimitChecks) {
    queue.has_steady_load = false;
    queue.run_for(2 * SECOND);

    println!("  jobs ask for a delay, again and again");
    check_burst(queue, shape, JobKind::KeepsWaiting, checks);
    repair_all(queue);

    println!("  jobs time out");
    check_burst(queue, shape, JobKind::TimesOut, checks);

    println!("  and then all fail for a minute");
    check_outage(queue, shape, checks);
}

fn check_burst(
    queue: &mut SimulatedQueue,
    shape: QueueShape,
    kind: JobKind,
    checks: &mut LimitChecks,
) {
    let began = clock::now();
    let bad = queue.publish(BAD_JOBS * shape.size * shape.slots, shape.size, |_| kind);
    publish_backlog(queue, shape, BURST_TIME + MEASURED_TIME);
    queue.run_for(BURST_TIME);

    // In partition order, most bad jobs wait behind others.
    let is_new = |job: &JobHistory| job.attempts.len() < 2 && shape.order != "partition";
    while queue.handler.seen.lock().jobs[bad.clone()]
        .iter()
        .any(is_new)
    {
        assert!(
            clock::now() < began + 3 * BURST_TIME,
            "each bad job is retried"
        );
        publish_backlog(queue, shape, 10 * SECOND);
        queue.run_for(10 * SECOND);
    }

    let pause = pause_after_a_batch(shape);
    let later = clock::now() + pause;
    check_share(queue, shape, checks);
    publish_backlog(queue, shape, pause);
    queue.run_for(pause);

    let seen = queue.handler.seen.lock();
    let begins_later = |job: &&JobHistory| job.attempts.first().is_some_and(|(_, at)| *at >= later);
    let (after, during): (Vec<_>, Vec<_>) = seen.jobs[bad.end..].iter().partition(begins_later);
    checks.at_most(
        PHASE_TIME_MAX.as_secs(),
        first_retry_time(during).as_secs(),
        "seconds until most good jobs were retried, beside the first retries of the burst",
    );
    checks.at_most(
        60,
        first_retry_time(after).as_secs(),
        "seconds until most good jobs were retried afterwards",
    );
}

/// How long first retries may yield after the last batch of them has failed. A leader cannot see
/// that the other workers are busy elsewhere, so it charges that batch as if all had stopped, and to
/// its own part of the half.
fn pause_after_a_batch(shape: QueueShape) -> Duration {
    if shape.worker == WorkerKind::Batches && shape.size > 1 {
        TIMEOUT * (TAKEN_MAX * 2 * shape.size) as u32
    } else {
        Duration::ZERO
    }
}

fn check_outage(queue: &mut SimulatedQueue, shape: QueueShape, checks: &mut LimitChecks) {
    publish_backlog(queue, shape, MEASURED_TIME);
    queue.handler.seen.lock().is_outage = true;
    queue.run_for(MINUTE);

    let mut seen = queue.handler.seen.lock();
    seen.is_outage = false;
    let jobs = seen.jobs.iter().enumerate();
    let failed = jobs.filter(|(_, job)| job.kind.can_succeed() && job.failures > 0 && !job.is_done);
    let failed: Vec<_> = failed.map(|(number, _)| number).collect();
    drop(seen);

    let ended = clock::now();
    check_share(queue, shape, checks);
    queue.run_until_done(&(0..queue.published()), 100, 2 * MEASURED_TIME);

    let seen = queue.handler.seen.lock();
    let waits = failed.iter().map(|number| {
        let mut starts = seen.jobs[*number].attempts.iter().map(|(_, start)| *start);
        starts
            .find(|start| *start >= ended)
            .unwrap_or_else(clock::now)
            - ended
    });
    let work_ms = failed.len() as u64 * WORK_MS / (shape.size * shape.slots) as u64;
    checks.at_most(
        MINUTE.as_secs() + 2 * work_ms / 1_000,
        most_of(waits).as_secs(),
        "seconds until most good jobs of the outage were retried",
    );
}

/// Publishes good jobs that keep all handlers busy for a time. Few of them fail once.
fn publish_backlog(queue: &SimulatedQueue, shape: QueueShape, time: Duration) {
    let jobs = shape.size * shape.slots * (1_000 * time.as_secs() / WORK_MS) as usize;
    queue.publish(jobs, shape.size, |number| match number % 23 {
        0 => JobKind::FailsOnce,
        _ => JobKind::MayFail {
            work_ms: WORK_MS,
            percent: 0,
        },
    });
}

fn check_share(queue: &mut SimulatedQueue, shape: QueueShape, checks: &mut LimitChecks) {
    let all = 0..queue.published();
    let before = queue.unfinished(&all);
    queue.run_for(MEASURED_TIME);

    let done = (before - queue.unfinished(&all)) as u64;
    let all_ms = 1_000 * MEASURED_TIME.as_secs() * (shape.size * shape.slots) as u64;
    let good_percent = 100 * done * WORK_MS / all_ms;
    checks.at_most(
        60,
        100_u64.saturating_sub(good_percent),
        "percent of the time in which no good job ran",
    );
}

/// Lets every job succeed at once, which leaves an empty queue.
fn repair_all(queue: &mut SimulatedQueue) {
    queue.handler.seen.lock().is_repaired = true;
    queue.run_for(2 * MINUTE);

    let mut seen = queue.handler.seen.lock();
    assert!(seen.jobs.iter().all(|job| job.is_done), "all jobs succeed");
    seen.is_repaired = false;
}
