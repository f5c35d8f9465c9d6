//! Circuit breaker: spares a failing service, such as a database that is down, by slowing delivery
//! while every handler call fails.
//!
//! Only failures of distinct records open it. While it is open, records are delivered one by one as
//! trials: usually an untried one, which shows whether the failed ones were poison records, and
//! occasionally a retry.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_protocol::Offset;
use quorate_protocol::internal::doubled;

use crate::group::owned::PartitionKey;

/// The breaker opens after this many distinct records have failed in a row.
pub(super) const FAILURES_MAX: u32 = 16;
/// The pause before a record that has failed before. It doubles with every such failure.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(100);
/// Leaves every second trial to an untried record.
const RETRY_PAUSE_MAX: Duration = PAUSE_MAX.saturating_mul(2);
/// Replaces that limit where an outage could use up the attempts of records.
const SAVING_PAUSE_MAX: Duration = Duration::from_secs(60);
/// The pause before any record. It doubles after so many trials.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);
const TRIALS_PER_PAUSE: u32 = 256;
/// A trial that has no answer yet delays the next one by this much. It may be a long job.
const TRIAL_TIME: Duration = Duration::from_secs(1);
/// Failed records that are remembered. Beyond this, they count as different ones again.
const REMEMBERED_MAX: usize = 16_384;

/// Which record may be delivered while the breaker is open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Trial {
    /// None until this time.
    Pause(Duration),
    /// Until this time only one that has not been tried.
    Untried(Duration),
    Any,
}

/// The failures since the last success.
#[derive(Debug, Default)]
pub(super) struct CircuitBreaker {
    /// Whether the group has a limit of attempts.
    pub(super) saves_attempts: bool,
    failed: BTreeSet<(PartitionKey, Offset)>,
    /// Records that have failed for the first time.
    failures: u32,
    /// Failed retries since the breaker opened.
    retries: u32,
    next: Duration,
    next_retry: Duration,
    /// Until when the last trial delays the next one, unless it is answered.
    trial_until: Option<Duration>,
}

impl CircuitBreaker {
    /// The application was able to handle a record.
    pub(super) fn succeeded(&mut self) {
        self.failures = 0;
        self.retries = 0;
    }

    /// A record was delivered.
    pub(super) fn started(&mut self, now: Duration) {
        self.trial_until = self.is_open().then(|| now + TRIAL_TIME);
    }

    /// A record was answered, in whatever way.
    pub(super) const fn answered(&mut self) {
        self.trial_until = None;
    }

    /// `is_cheap`: this was a first attempt, and a trial with such a record costs it little.
    /// Returns whether the breaker opens.
    pub(super) fn failed(
        &mut self,
        now: Duration,
        record: (PartitionKey, Offset),
        is_cheap: bool,
    ) -> bool {
        self.answered();
        if self.failed.len() >= REMEMBERED_MAX {
            self.failed.clear();
        }
        let was_open = self.is_open();
        self.failures = self
            .failures
            .saturating_add(u32::from(self.failed.insert(record)));
        self.next = now + doubled(PAUSE_MIN, self.failures / TRIALS_PER_PAUSE, PAUSE_MAX);
        if !was_open || !is_cheap {
            self.retries = self.retries.saturating_add(u32::from(was_open));
            let most = if self.saves_attempts {
                SAVING_PAUSE_MAX
            } else {
                RETRY_PAUSE_MAX
            };
            self.next_retry = now + doubled(RETRY_PAUSE_MIN, self.retries, most);
        }
        !was_open && self.is_open()
    }

    pub(super) const fn is_open(&self) -> bool {
        self.failures >= FAILURES_MAX
    }

    /// What may be delivered now, while the breaker is open. `has_cheap`: untried records can be
    /// requested, and would have another attempt after a failure.
    pub(super) fn trial(&self, now: Duration, has_cheap: bool) -> Trial {
        if let Some(until) = self.trial_until.filter(|until| now < *until) {
            Trial::Pause(until)
        } else if now >= self.next.max(self.next_retry) {
            Trial::Any
        } else if !has_cheap {
            Trial::Pause(self.next.max(self.next_retry))
        } else if now >= self.next {
            Trial::Untried(self.next_retry)
        } else {
            Trial::Pause(self.next)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(offset: u64) -> (PartitionKey, Offset) {
        (PartitionKey::default(), Offset::new(offset))
    }

    /// The trials of untried records and of others in an hour of failures.
    fn hour_of_failures(has_cheap: bool, saves_attempts: bool) -> (u64, u64) {
        let mut breaker = CircuitBreaker {
            saves_attempts,
            ..CircuitBreaker::default()
        };
        for offset in 0..u64::from(FAILURES_MAX) {
            assert_eq!(
                breaker.failed(Duration::ZERO, record(offset), has_cheap),
                offset == 15
            );
        }
        let mut now = Duration::ZERO;
        let mut untried = 0;
        let mut others = 0;
        while now < Duration::from_secs(3600) {
            match breaker.trial(now, has_cheap) {
                Trial::Pause(until) => now = until,
                Trial::Untried(_) => {
                    untried += 1;
                    breaker.failed(now, record(100 + untried), true);
                }
                Trial::Any => {
                    others += 1;
                    breaker.failed(now, record(0), false);
                }
            }
        }
        breaker.succeeded();
        assert!(!breaker.is_open());
        (untried, others)
    }

    #[test]
    fn an_hour_without_a_database_costs_few_attempts() {
        let (untried, others) = hour_of_failures(true, true);
        assert!(
            (3_600..5_000).contains(&untried) && (60..100).contains(&others),
            "{untried} {others}"
        );
        let (untried, others) = hour_of_failures(false, true);
        assert!(
            untried == 0 && (60..100).contains(&others),
            "{untried} {others}"
        );
    }

    #[test]
    fn without_a_limit_retries_and_untried_records_alternate() {
        let (untried, retries) = hour_of_failures(true, false);

        assert!((1_700..1_900).contains(&retries), "{retries}");
        assert!((retries..2 * retries).contains(&untried), "{untried}");
    }

    #[test]
    fn running_trial_delays_the_next_one_only_briefly() {
        let mut breaker = CircuitBreaker::default();
        for offset in 0..FAILURES_MAX {
            breaker.failed(Duration::ZERO, record(offset.into()), true);
        }
        let began = RETRY_PAUSE_MAX;

        breaker.started(began);

        assert_eq!(breaker.trial(began, true), Trial::Pause(began + TRIAL_TIME));
        assert_eq!(breaker.trial(began + TRIAL_TIME, true), Trial::Any);
    }

    #[test]
    fn failures_of_the_same_records_are_no_outage() {
        let mut breaker = CircuitBreaker::default();
        for turn in 0..100 {
            assert!(!breaker.failed(Duration::ZERO, record(turn % 5), false));
        }
        for offset in 0..=REMEMBERED_MAX as u64 {
            breaker.failed(Duration::ZERO, record(offset), true);
        }
        assert_eq!(breaker.failed.len(), 1);
    }
}
