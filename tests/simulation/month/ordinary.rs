//! The ordinary days of the month: a backlog without any bad job, in which every retry has to start
//! with the next free handler.
//!
//! The cases have 1 % and 10 % of passing failures, waits for a rate limit, and a long job that two
//! deploys kill. A retry may start at most a second after a handler is free, for each kind of
//! worker, with one leader and with three.

use std::time::Duration;

use quorate_protocol::retry_wait;

use crate::clock;
use crate::month::jobs::JobKind;
use crate::month::queue::{QueueShape, SimulatedQueue};
use crate::month::{LimitChecks, MINUTE, SECOND};

/// How long a due retry may still wait once a worker has received a new job.
const OVERTAKEN_MS_MAX: u64 = 1_000;
/// A phase ends while this part of its backlog is left, so that retries have jobs to compete with.
const DONE_PERCENT: usize = 90;
/// How long the job of ten minutes has run at each deploy.
const TIME_TO_DEPLOY: Duration = Duration::from_secs(30);

pub(super) fn run(queue: &mut SimulatedQueue, shape: QueueShape, checks: &mut LimitChecks) {
    queue.has_steady_load = false;
    queue.run_for(2 * SECOND);

    for (work_ms, percent, seconds) in [(250, 1, 90), (2_500, 10, 150), (30, 10, 12)] {
        let kind = JobKind::MayFail { work_ms, percent };
        let jobs = jobs_for(shape, work_ms, seconds);
        let backlog = queue.publish(jobs, shape.size, |_| kind);

        queue.run_until_done(&backlog, DONE_PERCENT, 10 * MINUTE);
        let what = format!("{percent} % of the attempts of {work_ms} ms fail");
        check_retries(queue, &what, checks);
    }

    wait_for_a_rate_limit(queue, shape, checks);
    deploy_twice(queue, shape, checks);

    let seen = queue.handler.seen.lock();
    if shape.order != "none" {
        let overtaken = seen.overtaken as u64;
        checks.at_most(0, overtaken, "jobs that were overtaken in their key");
    }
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
            let due = clock::now() + shape.worker.release_time() + retry_wait(SECOND, 3);
            queue.handler.seen.lock().retries.note_deploy(due);
            queue.restart_workers();
        }
    }

    let starts = queue.handler.seen.lock().jobs[long].attempts.len() as u64;
    checks.at_most(
        0,
        starts.abs_diff(3),
        "missing or extra starts of the long job",
    );
    report(queue, "two deploys kill a long job", checks);
}

/// Checks the retries so far, and then lets the queue finish its jobs.
fn check_retries(queue: &mut SimulatedQueue, what: &str, checks: &mut LimitChecks) {
    report(queue, what, checks);

    let all = 0..queue.published();
    queue.run_until_done(&all, 100, 10 * MINUTE);
    assert_eq!(queue.unfinished(&all), 0, "all jobs succeed in the end");
    queue.handler.seen.lock().retries.take_longest();
}

fn report(queue: &SimulatedQueue, what: &str, checks: &mut LimitChecks) {
    let longest = queue.handler.seen.lock().retries.take_longest();
    let late = longest.late.expect("each phase has retries").as_millis();

    let what = format!("ms from a free handler to a retry ({late} from its due time): {what}");
    // Handlers that become free together take prefetched jobs, and then none may be free for long.
    let overtaken = if queue.shape.slots > 1 {
        longest.passed_over
    } else {
        longest.overtaken
    };
    checks.at_most(OVERTAKEN_MS_MAX, overtaken.as_millis() as u64, &what);
}
