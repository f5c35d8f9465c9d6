//! The bad days of the month: a burst of jobs that keep coming back, in front of a backlog.
//!
//! A rule for retries can be wrong on two sides, so each case checks both: what share of the time
//! the good jobs get, and how late the retry of a good job comes.

use std::ops::Range;
use std::time::Duration;

use crate::clock;
use crate::month::jobs::{JobKind, TIMEOUT};
use crate::month::limits::{Limit, LimitChecks};
use crate::month::manual::{
    BACKOFF_MAX, FIRST_RETRY_PARTS, OUTAGE_RECOVERY, RETRY_PERCENT_MAX, YIELD_TIME_MAX,
};
use crate::month::queue::{QueueShape, SimulatedQueue};
use crate::month::waits::{Wait, first_retries, usual_wait};
use crate::month::{MINUTE, SECOND};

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
    repair_all(queue, checks);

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
    let bad = queue.publish(BAD_JOBS * shape.size * shape.slots, shape.size, |_| kind);
    publish_backlog(queue, shape, BURST_TIME + MEASURED_TIME);
    queue.run_for(BURST_TIME);

    // In partition order, most bad jobs wait behind others.
    if shape.order != "partition" {
        retry_each(queue, bad.clone(), checks);
    }

    let burst_end = clock::now();
    check_share(queue, shape, checks);

    let waits = first_retries(queue, bad.end..queue.published()).into_iter();
    let (during, after): (Vec<_>, Vec<_>) = waits.partition(|wait| wait.since < burst_end);
    // First retries run in their order, so a good job may wait for those of all bad jobs.
    let burst_retries = TIMEOUT * BAD_JOBS as u32 * FIRST_RETRY_PARTS;
    let limit = burst_retries + shape.first_retry_time_max();
    checks.at_most(
        Limit::RetryInBurst,
        limit,
        usual_wait(queue, &during, limit),
        "until most good jobs were retried, beside the first retries of the burst",
    );

    let limit = shape.first_retry_time_max();
    checks.at_most(
        Limit::FirstRetry,
        limit,
        usual_wait(queue, &after, limit),
        "until most good jobs were retried afterwards",
    );
}

/// Keeps the backlog until each bad job has begun its first retry.
fn retry_each(queue: &mut SimulatedQueue, bad: Range<usize>, checks: &mut LimitChecks) {
    let not_retried = |queue: &SimulatedQueue| {
        let seen = queue.handler.seen.lock();
        let jobs = seen.jobs[bad.clone()].iter();
        jobs.filter(|job| job.attempts.len() < 2).count()
    };

    let end = clock::now() + YIELD_TIME_MAX;
    while not_retried(queue) > 0 && clock::now() < end {
        publish_backlog(queue, queue.shape, 10 * SECOND);
        queue.run_for(10 * SECOND);
    }
    checks.at_most(
        Limit::Turn,
        0,
        not_retried(queue),
        "bad jobs that were not retried",
    );
}

fn check_outage(queue: &mut SimulatedQueue, shape: QueueShape, checks: &mut LimitChecks) {
    publish_backlog(queue, shape, MEASURED_TIME);
    queue.handler.seen.lock().is_outage = true;
    queue.run_for(MINUTE);

    let mut seen = queue.handler.seen.lock();
    seen.is_outage = false;
    let jobs = seen.jobs.iter().enumerate();
    let failed = jobs.filter(|(_, job)| job.kind.can_succeed() && job.failures > 0 && !job.is_done);
    let waits = failed.map(|(number, job)| Wait {
        job: number,
        since: clock::now(),
        attempts: job.attempts.len(),
    });
    let waits: Vec<_> = waits.collect();
    drop(seen);

    // These jobs wait for their backoff, and then share the time with new ones.
    let work = Duration::from_millis(WORK_MS) * waits.len() as u32;
    let limit = BACKOFF_MAX + shape.time_in_half(work);
    // Without new jobs up to the limit, the retries would keep it even if they came last.
    publish_backlog(queue, shape, limit - work / shape.handlers());

    check_share(queue, shape, checks);
    checks.at_most(
        Limit::RetryAfterOutage,
        limit,
        usual_wait(queue, &waits, limit),
        "until most good jobs of the outage were retried",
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
        Limit::GoodShare,
        RETRY_PERCENT_MAX,
        100_u64.saturating_sub(good_percent),
        "percent of the time in which no good job ran",
    );
}

/// Lets every job succeed at once, which leaves an empty queue.
fn repair_all(queue: &mut SimulatedQueue, checks: &mut LimitChecks) {
    queue.handler.seen.lock().is_repaired = true;
    queue.run_for(OUTAGE_RECOVERY);

    let mut seen = queue.handler.seen.lock();
    seen.is_repaired = false;
    checks.at_most(
        Limit::Unfinished,
        0,
        seen.jobs.iter().filter(|job| !job.is_done).count(),
        "jobs that were not done two minutes after their repair",
    );
}
