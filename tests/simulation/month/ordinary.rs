//! The ordinary days of the month: a backlog without any bad job, in which every retry has to start
//! with the next free handler.
//!
//! The cases have 1 % and 10 % of passing failures, waits for a rate limit, and a long job that two
//! deploys kill. A retry may start at most a second after a handler is free, for each kind of
//! worker, with one leader and with three.

use std::time::Duration;

use crate::clock;
use crate::month::jobs::JobKind;
use crate::month::limits::{Limit, LimitChecks};
use crate::month::manual::{PREFETCHED_TIME, backoff};
use crate::month::queue::{QueueShape, SimulatedQueue};
use crate::month::{MINUTE, SECOND, check_key_order, finish_good_jobs};

/// How long a due retry may still wait once a worker has received a new job. It waits for the jobs
/// that its member has prefetched. G6 also lets it miss a free handler that another member has
/// asked for, and names no time for that, so it may miss four.
const OVERTAKEN_MAX: Duration = PREFETCHED_TIME.saturating_mul(5);
/// Jobs of 5 ms for 2 s, of which a gateway takes up to ten ahead.
const FAST_PHASE: (u64, u64, u64) = (5, 10, 2);
/// A phase ends while this part of its backlog is left, so that retries have jobs to compete with.
const DONE_PERCENT: usize = 90;
/// How long the job of ten minutes has run at each deploy.
const TIME_TO_DEPLOY: Duration = Duration::from_secs(30);

pub(super) fn run(queue: &mut SimulatedQueue, shape: QueueShape, checks: &mut LimitChecks) {
    queue.has_steady_load = false;
    queue.run_for(2 * SECOND);

    let phases = [(250, 1, 90), (2_500, 10, 150), (30, 10, 12)].into_iter();
    let fast_phase = shape.worker.has_socket().then_some(FAST_PHASE);
    for (work_ms, percent, seconds) in phases.chain(fast_phase) {
        let kind = JobKind::MayFail { work_ms, percent };
        let jobs = jobs_for(shape, work_ms, seconds);
        let backlog = queue.publish(jobs, shape.size, |_| kind);

        queue.run_until_done(&backlog, DONE_PERCENT, 10 * MINUTE);
        let what = format!("{percent} % of the attempts of {work_ms} ms fail");
        check_retries(queue, &what, checks);
    }

    wait_for_a_rate_limit(queue, shape, checks);
    deploy_twice(queue, shape, checks);

    check_key_order(queue, checks);

    let most_ahead = queue.handler.seen.lock().most_ahead;
    assert!(
        !shape.worker.has_socket() || most_ahead > 1,
        "a fast worker gets several jobs ahead"
    );
}

/// So many jobs keep all handlers busy for a time.
fn jobs_for(shape: QueueShape, work_ms: u64, seconds: u64) -> usize {
    shape.size * shape.slots * (1_000 * seconds / work_ms) as usize
}

fn wait_for_a_rate_limit(queue: &mut SimulatedQueue, shape: QueueShape, checks: &mut LimitChecks) {
    let limited = queue.publish(shape.size, shape.size, |_| JobKind::RateLimited);
    let kind = JobKind::MayFail {
        work_ms: 500,
        percent: 0,
    };
    queue.publish(jobs_for(shape, 500, 100), shape.size, |_| kind);

    queue.run_until_done(&limited, 100, 3 * MINUTE);
    check_retries(queue, "jobs wait for a rate limit, and then fail", checks);
}

fn deploy_twice(queue: &mut SimulatedQueue, shape: QueueShape, checks: &mut LimitChecks) {
    let long = queue.publish(1, 1, |_| JobKind::TenMinutes).start;
    let kind = JobKind::MayFail {
        work_ms: 2_500,
        percent: 10,
    };
    queue.publish(jobs_for(shape, 2_500, 300), shape.size, |_| kind);

    for starts in 1..=3 {
        let end = clock::now() + 5 * MINUTE;
        while queue.handler.seen.lock().jobs[long].attempts.len() < starts && clock::now() < end {
            queue.run_for(SECOND);
        }
        queue.run_for(TIME_TO_DEPLOY);

        if starts < 3 {
            // Earlier failures of a job make its backoff longer.
            let due = clock::now() + shape.worker.release_time() + backoff(3);
            queue.handler.seen.lock().retries.note_deploy(due);
            queue.restart_workers();
        }
    }

    let starts = queue.handler.seen.lock().jobs[long].attempts.len();
    checks.at_most(
        Limit::Starts,
        0,
        starts.abs_diff(3),
        "missing or extra starts of the long job",
    );
    report(queue, "two deploys kill a long job", checks);
}

/// Checks the retries so far, and then lets the queue finish its jobs.
fn check_retries(queue: &mut SimulatedQueue, what: &str, checks: &mut LimitChecks) {
    report(queue, what, checks);

    finish_good_jobs(queue, 0..queue.published(), checks);
    queue.handler.seen.lock().retries.take_longest();
}

fn report(queue: &SimulatedQueue, what: &str, checks: &mut LimitChecks) {
    let longest = queue.handler.seen.lock().retries.take_longest();

    // Handlers that become free together take prefetched jobs, and then none may be free for long.
    let overtaken = if queue.shape.slots > 1 {
        longest.passed_over
    } else {
        longest.overtaken
    };
    let late = longest.late.unwrap_or_default();
    checks.at_most(
        Limit::DueRetry,
        OVERTAKEN_MAX,
        longest.late.map(|_| overtaken),
        &format!("from a free handler to a retry ({late:.1?} from its due time): {what}"),
    );
}
