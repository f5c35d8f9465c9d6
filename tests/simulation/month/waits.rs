//! Measures how long most jobs wait for a retry.

use std::ops::Range;
use std::time::Duration;

use crate::clock;
use crate::month::jobs::{JobHistory, JobKind};
use crate::month::queue::SimulatedQueue;
use crate::month::{MOST_PERCENT, SECOND};

/// A job that waits for its next attempt.
pub(super) struct Wait {
    pub(super) job: usize,
    pub(super) since: Duration,
    /// The attempts that it had begun then.
    pub(super) attempts: usize,
}

impl Wait {
    /// `None` while it lasts.
    fn length(&self, jobs: &[JobHistory]) -> Option<Duration> {
        let (_, retried) = jobs[self.job].attempts.get(self.attempts)?;
        Some(*retried - self.since)
    }
}

/// The waits after the first attempts of those jobs that fail once, and have done so.
pub(super) fn first_retries(queue: &SimulatedQueue, jobs: Range<usize>) -> Vec<Wait> {
    let seen = queue.handler.seen.lock();
    let failing = jobs.filter(|job| seen.jobs[*job].kind == JobKind::FailsOnce);
    let waits = failing.filter_map(|job| {
        let (_, since) = *seen.jobs[job].attempts.first()?;
        Some(Wait {
            job,
            since,
            attempts: 1,
        })
    });
    waits.collect()
}

/// The time that most of the waits do not exceed, or `None` without any. A wait that still lasts
/// proves nothing, so the queue runs until that time is certain to be within `limit` or beyond it.
pub(super) fn usual_wait(
    queue: &mut SimulatedQueue,
    waits: &[Wait],
    limit: Duration,
) -> Option<Duration> {
    loop {
        let seen = queue.handler.seen.lock();
        let lengths = waits.iter().map(|wait| (wait.length(&seen.jobs), wait));
        let (shortest, longest) = lengths
            .map(|(length, wait)| {
                let so_far = clock::now() - wait.since;
                (length.unwrap_or(so_far), length.unwrap_or(Duration::MAX))
            })
            .unzip();
        drop(seen);

        let at_least = most_of(shortest)?;
        let at_most = most_of(longest)?;
        if at_least > limit {
            return Some(at_least);
        }
        if at_most <= limit {
            return Some(at_most);
        }
        queue.run_for(SECOND);
    }
}

fn most_of(mut lengths: Vec<Duration>) -> Option<Duration> {
    lengths.sort_unstable();
    lengths.get(lengths.len() * MOST_PERCENT / 100).copied()
}
