//! How repeated attempts and new records share the workers' time. The leaders of a work queue apply
//! this rule, and in partition order each member does.
//!
//! A repeated attempt runs when it is due, as long as repeated attempts have had less than half of
//! the recent time. Beyond that, they get half while new records wait.
//!
//! # Why
//!
//! Take one worker, for which a good job takes 0.1 s, and a bad one fails after 30 s.
//!
//! - If retries always go first, three bad jobs keep the worker busy for ever. That holds for any
//!   class with such a priority, also for jobs that ask for a delay.
//! - If retries and new jobs alternate, the worker finishes one good job in 30 s instead of 300.
//! - If a retry queues behind the waiting jobs, a passing failure waits for the whole backlog.
//! - If each retry has to be paid for before the next one, rare slow retries come minutes late.
//!
//! A pile of bad jobs keeps the budget spent, although most retries are good jobs that have failed
//! once. So half of the budget is a reserve on which only first retries can draw in advance.

use std::time::Duration;

/// Repeated attempts get one of this many parts of the time, and first retries half of that in
/// advance.
const TIME_PARTS: u32 = 2;
const RESERVE_PARTS: u32 = 2 * TIME_PARTS;
/// The time without repeated attempts that fills the budget. For so long, a burst of bad jobs can
/// keep new ones waiting.
const CREDIT_MAX: Duration = Duration::from_secs(120);
/// The longest time for which repeated attempts yield.
const DEBT_MAX: Duration = Duration::from_secs(600);
/// More attempts make a record no less urgent, so that the oldest bad jobs have turns too.
const ATTEMPTS_RANKED_MAX: u32 = 32;

/// An attempt of a record that has had one before.
#[derive(Debug, Clone, Copy)]
pub struct RepeatedAttempt {
    /// The attempts before it, whatever has ended them.
    pub earlier: u32,
    /// Whether it has finished its record.
    pub has_succeeded: bool,
}

/// The time that repeated attempts may have. The time is an argument.
#[derive(Debug, Default)]
pub struct RetryBudget {
    /// The time that has passed since is the credit.
    spent_until: Duration,
    /// Never later than `spent_until`.
    reserve_spent_until: Duration,
    /// The credit after the last failed attempt, if no record is done since. It does not grow then,
    /// or else bad jobs would spend the time of an outage before its backlog.
    credit_at_failure: Option<Duration>,
}

impl RetryBudget {
    /// A budget without credit and without debt.
    #[must_use]
    pub const fn new(now: Duration) -> Self {
        Self {
            spent_until: now,
            reserve_spent_until: now,
            credit_at_failure: None,
        }
    }

    /// Counts an attempt that has cost as much as stopping all workers for `time`.
    pub fn charge(&mut self, now: Duration, attempt: RepeatedAttempt, time: Duration) {
        // A long job that is done will take no more time, so it must not hold up other retries.
        let cost_max = if attempt.has_succeeded {
            CREDIT_MAX
        } else {
            CREDIT_MAX + DEBT_MAX
        };
        let credit_max = self
            .credit_at_failure
            .map_or(CREDIT_MAX, |credit| credit + time);
        let spend = |until: Duration, parts, credit_max| {
            let cost = time.saturating_mul(parts).min(cost_max);
            (until.max(now.saturating_sub(credit_max)) + cost).min(now + DEBT_MAX)
        };

        self.spent_until = spend(self.spent_until, TIME_PARTS, credit_max);
        if attempt.earlier == 1 {
            let until = spend(self.reserve_spent_until, RESERVE_PARTS, CREDIT_MAX);
            self.reserve_spent_until = until.min(self.spent_until);
        }
        self.credit_at_failure =
            (!attempt.has_succeeded).then(|| now.saturating_sub(self.spent_until));
    }

    /// A record is done, whether at its first attempt or not.
    pub const fn note_success(&mut self) {
        self.credit_at_failure = None;
    }

    /// Ends the debt, because no new record waits.
    pub fn forgive(&mut self, now: Duration) {
        self.spent_until = self.spent_until.min(now);
        self.reserve_spent_until = self.reserve_spent_until.min(now);
    }

    /// Due records with at most so many attempts go before new ones.
    #[must_use]
    pub fn attempts_max(&self, now: Duration) -> u32 {
        if now >= self.spent_until {
            u32::MAX
        } else {
            u32::from(now >= self.reserve_spent_until)
        }
    }

    /// From when on all due records go before new ones.
    #[must_use]
    pub const fn spent_until(&self) -> Duration {
        self.spent_until
    }

    /// When [`Self::attempts_max`] rises next.
    #[must_use]
    pub fn next_turn(&self, now: Duration) -> Option<Duration> {
        let mut ends = [self.reserve_spent_until, self.spent_until].into_iter();
        ends.find(|end| now < *end)
    }
}

/// Records with equal ranks are retried in the order in which they became due.
#[must_use]
pub fn retry_rank(attempts: u32) -> u32 {
    let doublings = attempts.min(ATTEMPTS_RANKED_MAX).checked_ilog2();
    doublings.map_or(0, |doublings| 1 << doublings)
}

/// The due record with the highest urgency goes first. One with twice the attempts waits eight times
/// as long, but not for ever.
#[must_use]
pub fn retry_urgency(attempts: u32, waited: Duration) -> Duration {
    let weight = retry_rank(attempts).pow(3);
    waited.checked_div(weight).unwrap_or(Duration::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const HOUR: Duration = Duration::from_secs(3_600);

    const fn failure(earlier: u32) -> RepeatedAttempt {
        RepeatedAttempt {
            earlier,
            has_succeeded: false,
        }
    }

    /// The seconds of an hour that each kind of retry gets, if all are always due and take a
    /// second. The kinds are tried in their order.
    fn seconds_of<const N: usize>(kinds: [u32; N]) -> [u32; N] {
        let mut budget = RetryBudget::new(Duration::ZERO);
        let mut seconds = [0; N];

        for now in (0..3_600).map(|step| SECOND * step) {
            let mut due = kinds.iter().zip(&mut seconds);
            if let Some((earlier, had)) = due.find(|(kind, _)| **kind <= budget.attempts_max(now)) {
                budget.charge(now + SECOND, failure(*earlier), SECOND);
                *had += 1;
            }
        }
        seconds
    }

    #[test]
    fn each_kind_of_retry_gets_half_of_the_time() {
        assert_eq!(seconds_of([1]), [1_800]);
        assert_eq!(seconds_of([2]), [1_800]);
        assert_eq!(seconds_of([1_000]), [1_800]);
    }

    #[test]
    fn first_retries_take_their_reserve_from_the_same_half() {
        assert_eq!(seconds_of([9, 1]), [900, 900]);
    }

    #[test]
    fn time_without_retries_fills_the_budget_up_to_its_limit() {
        let mut budget = RetryBudget::new(Duration::ZERO);

        budget.charge(HOUR, failure(5), CREDIT_MAX / 2);
        assert_eq!(budget.attempts_max(HOUR), u32::MAX);

        budget.note_success();
        budget.charge(HOUR, failure(5), SECOND);
        assert_eq!(budget.attempts_max(HOUR), 1);
        assert_eq!(budget.next_turn(HOUR), Some(HOUR + 2 * SECOND));
    }

    #[test]
    fn outage_does_not_fill_the_budget() {
        let mut budget = RetryBudget::new(Duration::ZERO);

        for now in [Duration::ZERO, HOUR] {
            budget.charge(now, failure(5), Duration::ZERO);
        }

        assert_eq!(budget.spent_until(), HOUR);
    }

    #[test]
    fn only_a_failure_leaves_a_debt_after_a_quiet_time() {
        for (has_succeeded, debt) in [(true, Duration::ZERO), (false, DEBT_MAX)] {
            let mut budget = RetryBudget::new(Duration::ZERO);
            let attempt = RepeatedAttempt {
                earlier: 1,
                has_succeeded,
            };

            budget.charge(HOUR, attempt, HOUR);

            assert_eq!(budget.spent_until(), HOUR + debt);
        }
    }

    #[test]
    fn few_attempts_go_first_until_another_record_has_waited_much_longer() {
        assert!(retry_urgency(2, SECOND) > retry_urgency(9, 63 * SECOND));
        assert!(retry_urgency(2, SECOND) < retry_urgency(9, 65 * SECOND));
        assert!(retry_urgency(2, SECOND) < retry_urgency(u32::MAX, 2 * HOUR));
    }
}
