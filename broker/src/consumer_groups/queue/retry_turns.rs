//! The order of delivery in a work queue. No I/O, no clock.
//!
//! A due retry goes before untried jobs. From its fourth failure on, a job waits for its turn: each
//! further failure makes all such jobs *yield*, for so long that they take at most half of the
//! workers' time.
//!
//! # Why
//!
//! Without a limit of attempts, the jobs that can never succeed pile up, and each is due once a
//! minute. Take one worker, for which a good job takes 0.1 s and a bad one fails after 30 s. Three
//! bad jobs keep it busy for ever. Yet most retries are good jobs that have failed once, and each
//! simple order fails in its own way:
//!
//! - If retries and new jobs take turns, the worker finishes one good job in 30 s instead of 300.
//! - If a due retry queues behind the waiting jobs, a good job waits for the whole backlog.
//! - If the fewest attempts always go first, old bad jobs are never tried while new ones come.
//! - If retries share the time in classes by their attempts alone, good jobs collect attempts in an
//!   outage, and then wait behind bad ones, together with their keys.
//!
//! A passing failure seldom repeats four times. After that, each failure is charged with its time.
//! In the example, all bad jobs yield for 60 s, in which the worker finishes 600 good ones. The log
//! stores only the numbers of attempts and of waits.
//!
//! # How the leader estimates the time
//!
//! Those 30 s are only an eighth of the time of a member that runs eight handlers. The leader knows
//! neither how many handlers a member runs, nor which jobs it has only prefetched. It therefore
//! charges the smaller of two estimates:
//!
//! - The wall time during which such retries were leased, so that overlapping ones count once.
//! - The sum of their times, divided by the number of handlers that the leader can see. That is the
//!   number of members that hold a job, or after a slow failure the number of jobs that have been
//!   held for 2 s, if that is larger.
//!
//! The estimate tends to be too high. It is furthest off for callers of `take`, where a job is also
//! charged for its wait behind the others of its response.
//!
//! # Several leaders
//!
//! If each of three leaders gave half of the workers' time to its own retries, no time would be
//! left. So each takes the part of the half that corresponds to its partitions.
//!
//! A leader sees neither the backlogs nor the due retries of the others. So only a member that has
//! found no other work for about 0.1 s is sent retries before their turn
//! (`sdk/src/group/queue/occupation.rs`). And a slow member waits for all brokers, and prefers a
//! retry (`sdk/src/group/queue/next_job.rs`). That takes 5 ms beyond the longest round trip, and at
//! most a twentieth of its time.

use std::ops::Range;
use std::time::Duration;

use quorate_protocol::internal::FAILURES_BEFORE_TURNS;

use crate::partition::cursors::FailedAttempts;

/// Jobs that keep failing get one of this many parts of the time.
const TIME_PARTS: u32 = 2;
/// A handler can go on after its attempt has timed out, which counts until a member asks for a
/// record again. The workers may also have stopped, so it counts at most this many times the
/// attempt, and at most this long.
const OVERRUN_FACTOR: u32 = 16;
const OVERRUN_MAX: Duration = Duration::from_secs(300);

/// The lines in which due retries wait, in the order in which they are served.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RetryLine {
    /// An operator has asked for the attempt.
    Requested,
    /// The job has failed less than four times, or has asked for its delay.
    Ordinary,
    /// It has failed more often, but so has every other job. They yield until any job succeeds,
    /// or else a few bad jobs could keep that from ever happening.
    Outage,
    /// The record may have failed under an earlier leader, whose log had no room for that.
    Unrecorded,
    /// It has failed four times, while other jobs succeeded.
    Bad,
}

impl RetryLine {
    pub(super) const ALL: [Self; 5] = [
        Self::Requested,
        Self::Ordinary,
        Self::Outage,
        Self::Unrecorded,
        Self::Bad,
    ];
}

/// How the last attempt of a job has ended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum LastAnswer {
    #[default]
    Failure,
    Wait,
    RetryRequest,
}

/// What decides the line of a job.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct FailureHistory {
    pub(super) attempts: u32,
    /// Those of the attempts that have asked for a delay.
    pub(super) waits: u32,
    pub(super) last: LastAnswer,
    is_bad: bool,
    failed_at: Option<Duration>,
}

impl FailureHistory {
    /// The log does not say whether other jobs have succeeded. Assuming an outage would give all
    /// bad jobs a free attempt at each new leader.
    pub(super) fn stored(stored: FailedAttempts) -> Self {
        let has_waited = stored.waits.last_attempt == stored.attempts;
        Self {
            attempts: stored.attempts,
            waits: stored.waits.count,
            last: if has_waited {
                LastAnswer::Wait
            } else {
                LastAnswer::Failure
            },
            is_bad: stored.failures() >= FAILURES_BEFORE_TURNS,
            failed_at: None,
        }
    }

    pub(super) const fn failures(self) -> u32 {
        self.attempts.saturating_sub(self.waits)
    }

    pub(super) fn after_wait(self, attempts: u32) -> Self {
        // A member that got a delayed job too early gives it back without an attempt.
        let waits = self.waits + u32::from(attempts > self.attempts);
        Self {
            attempts,
            waits: waits.min(attempts),
            last: LastAnswer::Wait,
            ..self
        }
    }

    /// `last_ack` is that of the group.
    pub(super) fn after_failure(
        mut self,
        attempts: u32,
        now: Duration,
        last_ack: Duration,
    ) -> Self {
        let follows_success = self.failed_at.is_some_and(|failed| failed < last_ack);
        self.attempts = attempts;
        self.last = LastAnswer::Failure;
        self.failed_at = Some(now);
        self.is_bad |= follows_success && self.failures() >= FAILURES_BEFORE_TURNS;
        self
    }

    /// `None` before the first attempt.
    pub(super) fn line(self) -> Option<RetryLine> {
        let line = match self.last {
            LastAnswer::RetryRequest => RetryLine::Requested,
            LastAnswer::Wait => RetryLine::Ordinary,
            LastAnswer::Failure => self.charged_line().unwrap_or(RetryLine::Ordinary),
        };
        (self.attempts > 0).then_some(line)
    }

    /// The line that a further failure is charged to, if any.
    pub(super) fn charged_line(self) -> Option<RetryLine> {
        let line = if self.is_bad {
            RetryLine::Bad
        } else {
            RetryLine::Outage
        };
        (self.failures() >= FAILURES_BEFORE_TURNS).then_some(line)
    }
}

/// A failed attempt that is charged.
#[derive(Debug, Clone)]
pub(super) struct FailedRetry {
    pub(super) line: RetryLine,
    /// From its lease to its failure.
    pub(super) time: Range<Duration>,
}

/// When the failing jobs of one group have their turn, in all partitions that this broker leads.
#[derive(Debug)]
pub(super) struct RetryTurns {
    pub(super) yields_until: Duration,
    /// When a record was last done.
    pub(super) last_ack: Duration,
    last_outage_failure: Duration,
    /// The time of the last failed attempts that overlap, and what was charged for them. They have
    /// run in parallel or were prefetched, so together they cost at most that time.
    overlap: Range<Duration>,
    charged: Duration,
    /// The group has this many times the partitions that this broker leads. Their leaders share
    /// the same workers.
    pub(super) leaders: u32,
}

impl RetryTurns {
    pub(super) const fn new() -> Self {
        Self {
            yields_until: Duration::ZERO,
            last_ack: Duration::ZERO,
            last_outage_failure: Duration::ZERO,
            overlap: Duration::ZERO..Duration::ZERO,
            charged: Duration::ZERO,
            leaders: 1,
        }
    }

    /// Call it when a member can take a record again. The workers have at least so many `slots`.
    pub(super) fn charge(&mut self, now: Duration, retry: &FailedRetry, slots: u32) {
        if retry.line == RetryLine::Outage {
            self.last_outage_failure = retry.time.end;
        }

        let attempt = retry.time.end.saturating_sub(retry.time.start);
        let overrun = now.saturating_sub(retry.time.end).min(OVERRUN_MAX);
        let took = attempt + overrun.min(attempt * OVERRUN_FACTOR);
        let began = now.saturating_sub(took);

        if began >= self.overlap.end {
            self.overlap.start = began;
            self.charged = Duration::ZERO;
        }
        self.overlap = self.overlap.start.min(began)..now;
        let uncharged = now.saturating_sub(self.overlap.start + self.charged);
        let cost = uncharged.min(took / slots.max(1));
        self.charged += cost;

        self.yields_until = self.yields_until.max(now) + cost * TIME_PARTS * self.leaders;
    }

    pub(super) fn has_turn(&self, now: Duration, line: RetryLine) -> bool {
        match line {
            RetryLine::Requested | RetryLine::Ordinary => true,
            RetryLine::Outage if self.last_ack > self.last_outage_failure => true,
            RetryLine::Outage | RetryLine::Unrecorded | RetryLine::Bad => now >= self.yields_until,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(10);

    fn timeout(line: RetryLine, began: Duration) -> FailedRetry {
        let time = began..began + TIMEOUT;
        FailedRetry { line, time }
    }

    /// A job that fails once in each `TIMEOUT`, while others succeed until `last_ack`.
    fn failing(failures: u32, last_ack: Duration) -> FailureHistory {
        (1..=failures).fold(FailureHistory::default(), |history, attempt| {
            let now = TIMEOUT * attempt;
            history.after_failure(attempt, now, last_ack.min(now))
        })
    }

    #[test]
    fn job_takes_turns_from_its_fourth_failure_on() {
        let line = |failures| failing(failures, Duration::MAX).line();
        assert_eq!(
            [0, 3, 4].map(line),
            [None, Some(RetryLine::Ordinary), Some(RetryLine::Bad)]
        );
    }

    #[test]
    fn wait_is_no_failure_and_takes_no_turn() {
        let waited = (4..=30).fold(failing(3, Duration::MAX), FailureHistory::after_wait);
        assert_eq!((waited.failures(), waited.charged_line()), (3, None));

        let bad = failing(9, Duration::MAX).after_wait(10);
        assert_eq!(bad.line(), Some(RetryLine::Ordinary));
        assert_eq!(bad.charged_line(), Some(RetryLine::Bad));
    }

    #[test]
    fn jobs_of_an_outage_go_before_those_that_always_fail() {
        let line = |last_ack| failing(9, last_ack).line();

        assert_eq!(line(3 * TIMEOUT), Some(RetryLine::Outage));
        assert!(line(3 * TIMEOUT) < line(4 * TIMEOUT));
    }

    #[test]
    fn jobs_of_an_outage_yield_until_a_job_succeeds() {
        let mut turns = RetryTurns::new();
        turns.charge(TIMEOUT, &timeout(RetryLine::Outage, Duration::ZERO), 1);
        assert!(!turns.has_turn(2 * TIMEOUT, RetryLine::Outage));

        turns.last_ack = 2 * TIMEOUT;

        assert!(turns.has_turn(2 * TIMEOUT, RetryLine::Outage));
        assert!(!turns.has_turn(2 * TIMEOUT, RetryLine::Bad));
    }

    #[test]
    fn bad_jobs_get_at_most_half_of_the_time() {
        const TURNS: u32 = 3_000;
        for leaders in [1, 3] {
            let mut turns = RetryTurns {
                leaders,
                ..RetryTurns::new()
            };

            let mut failures = 0;
            for now in (0..TURNS).map(|turn| TIMEOUT * turn) {
                assert!(turns.has_turn(now, RetryLine::Ordinary));
                if turns.has_turn(now, RetryLine::Bad) {
                    turns.charge(now + TIMEOUT, &timeout(RetryLine::Bad, now), 1);
                    failures += 1;
                }
            }

            let percent = 100 * leaders * failures / TURNS;
            assert!((30..=50).contains(&percent), "{percent}");
        }
    }

    #[test]
    fn parallel_attempts_cost_their_part_of_the_workers() {
        let retry = timeout(RetryLine::Bad, Duration::ZERO);
        for (attempts, workers, cost) in [(8, 1, TIMEOUT), (8, 8, TIMEOUT), (2, 8, TIMEOUT / 4)] {
            let mut turns = RetryTurns::new();

            (0..attempts).for_each(|_| turns.charge(TIMEOUT, &retry, workers));

            assert_eq!(turns.yields_until, TIMEOUT + 2 * cost);
        }
    }

    #[test]
    fn blocked_workers_count_up_to_the_limits_of_an_overrun() {
        for (took, blocked, cost) in [(2, 10, 12), (2, 33, 34), (60, 301, 360)] {
            let [took, blocked, cost] = [took, blocked, cost].map(Duration::from_secs);
            let mut turns = RetryTurns::new();
            let retry = FailedRetry {
                line: RetryLine::Bad,
                time: Duration::ZERO..took,
            };

            turns.charge(took + blocked, &retry, 1);

            assert_eq!(turns.yields_until, took + blocked + 2 * cost);
        }
    }

    #[test]
    fn short_failure_hides_no_long_one() {
        let mut turns = RetryTurns::new();
        let short = FailedRetry {
            line: RetryLine::Bad,
            time: TIMEOUT - Duration::from_millis(1)..TIMEOUT,
        };

        turns.charge(TIMEOUT, &short, 1);
        turns.charge(TIMEOUT, &timeout(RetryLine::Bad, Duration::ZERO), 1);

        assert_eq!(turns.yields_until, 3 * TIMEOUT);
    }
}
