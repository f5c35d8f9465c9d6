//! Estimates how much of the workers' time the retries of this leader take, and charges that to
//! its [`RetryBudget`]. No I/O, no clock.
//!
//! An attempt of 30 s is only an eighth of the time of a member that runs eight handlers. The
//! leader knows neither the number of handlers, nor which jobs are only prefetched. So it divides
//! the time of an attempt by the number of jobs that were held at its end. That is too little for a
//! slow job which stops a batch of quick ones, so a failed attempt costs at least the time in which
//! no other job was leased or answered.
//!
//! # Several leaders
//!
//! If each of three leaders gave half of the time to its own retries, no time would be left. So the
//! leaders at which a retry has failed divide the half. Each counts them in its own replicas.
//! A leader cannot see whether the others' retries run beside its own or after them. It assumes the
//! worse for a failure, and the better for a success, of which each job has only one.
//!
//! A leader sees neither the backlogs nor the due retries of the others. So only a member that has
//! found no other work for about 0.1 s is sent retries beyond the budget
//! (`sdk/src/group/queue/occupation.rs`). And a slow member waits for all brokers, and prefers a
//! retry (`sdk/src/group/queue/next_job.rs`).

use std::ops::Range;
use std::time::Duration;

use quorate_protocol::internal::{RepeatedAttempt, RetryBudget};

/// A handler can go on after its attempt has timed out, which counts until a member asks for a
/// record again. The workers may also have stopped, so it counts at most this many times the
/// attempt.
const OVERRUN_FACTOR: u32 = 16;
/// How often the leaders with retries are counted at most.
const COUNT_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AttemptEnd {
    Success,
    /// Also a request for a delay, and a crash.
    Failure,
    /// The handler may still be running.
    Timeout,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct EndedRetry {
    /// The attempts before it.
    pub(super) earlier: u32,
    pub(super) leased_at: Duration,
    pub(super) end: AttemptEnd,
}

/// The jobs of this leader that were held when some retries ended.
#[derive(Debug, Clone, Copy)]
pub(super) struct HeldJobs {
    pub(super) all: u64,
    pub(super) retries: u64,
    /// The members that held them.
    pub(super) members: u64,
}

/// The retries of one group, in all partitions that this broker leads.
#[derive(Debug)]
pub(super) struct RetryTime {
    pub(super) budget: RetryBudget,
    /// This leader, and the others at which a retry has failed.
    pub(super) leaders: u32,
    count_at: Duration,
    /// When a job was last leased or answered.
    active_at: Duration,
    /// The last event, if that was the timeout of a retry.
    last_timeout: Option<EndedRetry>,
    /// The time of the last attempts that overlap, and what was charged for them. Together they
    /// cost at most that time.
    overlap: Range<Duration>,
    charged: Duration,
}

impl RetryTime {
    pub(super) const fn new(now: Duration) -> Self {
        Self {
            budget: RetryBudget::new(now),
            leaders: 1,
            count_at: now,
            active_at: now,
            last_timeout: None,
            overlap: now..now,
            charged: Duration::ZERO,
        }
    }

    /// Whether `leaders` is to be counted again.
    pub(super) fn take_count(&mut self, now: Duration) -> bool {
        let is_due = now >= self.count_at;
        if is_due {
            self.count_at = now + COUNT_INTERVAL;
        }
        is_due
    }

    /// A job was leased or answered. Retries that have ended with it must be charged before.
    pub(super) const fn note_activity(&mut self, now: Duration) {
        self.active_at = now;
        self.last_timeout = None;
    }

    /// Charges retries that have ended now.
    pub(super) fn charge(&mut self, now: Duration, ended: &[EndedRetry], held: HeldJobs) {
        // Each new job stands for those that the workers hold from the other leaders.
        let new_jobs = held.all.saturating_sub(held.retries) * u64::from(self.leaders);
        let slots = (held.retries + new_jobs).max(held.members).max(1);
        let slots = u32::try_from(slots).unwrap_or(u32::MAX);

        self.last_timeout = None;
        for retry in ended {
            let mut time = (now - retry.leased_at) / slots;
            if retry.end != AttemptEnd::Success {
                time = time.max(now - self.active_at.max(retry.leased_at));
                self.active_at = now;
            }
            if retry.end == AttemptEnd::Timeout {
                self.last_timeout = Some(*retry);
            }
            self.charge_once(now, retry, time);
        }
        self.active_at = now;
    }

    pub(super) const fn may_overrun(&self) -> bool {
        self.last_timeout.is_some()
    }

    /// A member can take a record again.
    pub(super) fn end_overrun(&mut self, now: Duration) {
        if let Some(retry) = self.last_timeout.take() {
            let took = self.active_at - retry.leased_at;
            let time = (now - self.active_at).min(took * OVERRUN_FACTOR);
            self.charge_once(now, &retry, time);
        }
    }

    fn charge_once(&mut self, now: Duration, retry: &EndedRetry, time: Duration) {
        if retry.leased_at >= self.overlap.end {
            self.overlap.start = retry.leased_at;
            self.charged = Duration::ZERO;
        }
        self.overlap = self.overlap.start.min(retry.leased_at)..now;

        let time = time.min(now - self.overlap.start - self.charged);
        self.charged += time;

        let attempt = RepeatedAttempt {
            earlier: retry.earlier,
            has_succeeded: retry.end == AttemptEnd::Success,
        };
        let parts = if attempt.has_succeeded {
            1
        } else {
            self.leaders
        };
        self.budget.charge(now, attempt, time * parts);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(8);

    const fn failure(leased_at: Duration) -> EndedRetry {
        EndedRetry {
            earlier: 5,
            leased_at,
            end: AttemptEnd::Failure,
        }
    }

    const fn held(all: u64, retries: u64) -> HeldJobs {
        HeldJobs {
            all,
            retries,
            members: 1,
        }
    }

    /// The time that has been charged to a budget which began at 0.
    fn charged(time: &RetryTime) -> Duration {
        time.budget.spent_until() / 2
    }

    #[test]
    fn attempts_beside_running_jobs_cost_their_part_of_the_handlers() {
        for (retries, cost) in [(8, TIMEOUT), (2, TIMEOUT / 4)] {
            let mut time = RetryTime::new(Duration::ZERO);
            time.note_activity(TIMEOUT);

            let ended = vec![failure(Duration::ZERO); retries];
            time.charge(TIMEOUT, &ended, held(8, retries as u64));

            assert_eq!(charged(&time), cost);
        }
    }

    #[test]
    fn failure_that_has_stopped_a_batch_costs_its_whole_time() {
        let mut time = RetryTime::new(Duration::ZERO);

        time.charge(TIMEOUT, &[failure(Duration::ZERO)], held(100, 1));

        assert_eq!(charged(&time), TIMEOUT);
    }

    #[test]
    fn batch_of_retries_costs_no_more_than_its_time() {
        let mut time = RetryTime::new(Duration::ZERO);

        for done in 1..=10 {
            let left = u64::from(11 - done);
            time.charge(TIMEOUT * done, &[failure(Duration::ZERO)], held(left, left));
        }

        assert_eq!(charged(&time), TIMEOUT * 10);
    }

    #[test]
    fn short_failure_hides_no_long_one() {
        let mut time = RetryTime::new(Duration::ZERO);
        let short = failure(TIMEOUT - Duration::from_millis(1));

        time.charge(TIMEOUT, &[short], held(1, 1));
        time.charge(TIMEOUT, &[failure(Duration::ZERO)], held(1, 1));

        assert_eq!(charged(&time), TIMEOUT);
    }

    #[test]
    fn leaders_with_retries_divide_the_budget() {
        let mut time = RetryTime::new(Duration::ZERO);
        time.leaders = 3;

        time.charge(TIMEOUT, &[failure(Duration::ZERO)], held(1, 1));

        assert_eq!(charged(&time), TIMEOUT * 3);
    }

    #[test]
    fn blocked_workers_count_after_a_timeout_up_to_a_limit() {
        use AttemptEnd::{Failure, Timeout};

        for (end, blocked, cost) in [(Timeout, 10, 12), (Timeout, 33, 34), (Failure, 10, 2)] {
            let [took, blocked, cost] = [2, blocked, cost].map(Duration::from_secs);
            let mut time = RetryTime::new(Duration::ZERO);
            let retry = EndedRetry {
                end,
                ..failure(Duration::ZERO)
            };

            time.charge(took, &[retry], held(1, 1));
            time.end_overrun(took + blocked);

            assert_eq!(charged(&time), cost);
        }
    }
}
