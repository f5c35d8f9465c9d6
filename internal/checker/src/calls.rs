//! Checks what each kind of client has noticed: failed calls, waits, and whether it did any work.

use std::collections::BTreeMap;
use std::time::Duration;

/// The most failed calls of one kind of client that keep their text; all are counted.
const TEXTS_MAX: usize = 20;

/// What clients are promised. The default is a cluster with faults.
#[derive(Clone, Copy, Debug, Default)]
pub struct CallPromises {
    /// Whether brokers are disturbed by planned work only, so that no call may run out of time.
    pub planned: bool,
    /// The longest wait that is allowed.
    pub wait_max: Option<Duration>,
}

/// Why a call has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallFailure {
    /// Its time was over, after errors that permit a retry.
    TimedOut,
    /// Its error permits no retry. No fault may cause that.
    Refused,
}

/// What all clients of one kind have noticed.
#[derive(Clone, Debug, Default)]
pub struct CallCounts {
    /// The messages, pages or jobs that they have completed.
    pub completed: u64,
    /// The attempts that were repeated.
    pub retries: u64,
    /// The calls that failed despite their retries.
    pub failed: u64,
    /// The longest wait.
    pub wait_max: Duration,
    /// When that wait ended.
    wait_max_end: Duration,
    violations: Vec<String>,
}

/// The calls of all clients, by the name of their kind. Times count from the start of the test.
#[derive(Debug)]
pub struct CallChecker {
    promises: CallPromises,
    kinds: BTreeMap<&'static str, CallCounts>,
}

impl CallChecker {
    /// A checker without clients.
    #[must_use]
    pub const fn new(promises: CallPromises) -> Self {
        Self {
            promises,
            kinds: BTreeMap::new(),
        }
    }

    /// Counts completed work. A count of 0 says that this kind takes part.
    pub fn complete(&mut self, kind: &'static str, count: u64) {
        self.kinds.entry(kind).or_default().completed += count;
    }

    /// A client has waited this long, until the time `end`.
    pub fn wait(&mut self, kind: &'static str, wait: Duration, end: Duration) {
        let counts = self.kinds.entry(kind).or_default();
        if wait > counts.wait_max {
            counts.wait_max = wait;
            counts.wait_max_end = end;
        }
    }

    /// A client repeats an attempt.
    pub fn retry(&mut self, kind: &'static str) {
        self.kinds.entry(kind).or_default().retries += 1;
    }

    /// A client gives up a call.
    pub fn fail(&mut self, kind: &'static str, failure: CallFailure, time: Duration, error: &str) {
        let counts = self.kinds.entry(kind).or_default();
        counts.failed += 1;

        let is_allowed = failure == CallFailure::TimedOut && !self.promises.planned;
        if !is_allowed && counts.violations.len() < TEXTS_MAX {
            let text = format!("{kind}: a call failed at {time:.1?}: {error}");
            counts.violations.push(text);
        }
    }

    /// The counts of each kind.
    #[must_use]
    pub const fn counts(&self) -> &BTreeMap<&'static str, CallCounts> {
        &self.kinds
    }

    /// A violation for each kind that has completed no work, at the end of the test.
    #[must_use]
    pub fn check_end(&self) -> Vec<String> {
        let idle = self
            .kinds
            .iter()
            .filter(|(_, counts)| counts.completed == 0);
        idle.map(|(kind, _)| format!("{kind}: completed no work"))
            .collect()
    }

    /// The failed calls and the waits that break the promises.
    #[must_use]
    pub fn violations(&self) -> Vec<String> {
        let mut violations = Vec::new();
        for (kind, counts) in &self.kinds {
            violations.extend_from_slice(&counts.violations);

            let wait = counts.wait_max;
            let end = counts.wait_max_end;
            if let Some(limit) = self.promises.wait_max.filter(|limit| wait > *limit) {
                violations.push(format!(
                    "{kind}: waited for {wait:.1?} until {end:.1?}; the limit is {limit:?}"
                ));
            }
        }
        violations
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn working(planned: bool, wait_max: Option<Duration>) -> CallChecker {
        let mut checker = CallChecker::new(CallPromises { planned, wait_max });
        checker.complete("a", 1);
        checker.retry("a");
        assert!(checker.violations().is_empty());
        checker
    }

    #[test]
    fn call_may_fail_only_by_a_timeout_during_faults() {
        for (planned, failure, violations) in [
            (false, CallFailure::TimedOut, 0),
            (false, CallFailure::Refused, 1),
            (true, CallFailure::TimedOut, 1),
            (true, CallFailure::Refused, 1),
        ] {
            let mut checker = working(planned, None);
            checker.fail("a", failure, SECOND, "504");

            assert_eq!(
                checker.violations().len(),
                violations,
                "{planned} {failure:?}"
            );
            assert_eq!(checker.counts()["a"].failed, 1);
        }
    }

    #[test]
    fn kind_without_work_is_a_violation() {
        let mut checker = working(false, None);
        checker.complete("b", 0);

        assert_eq!(checker.check_end(), ["b: completed no work"]);
    }

    #[test]
    fn wait_above_the_limit_is_a_violation() {
        let mut checker = working(true, Some(2 * SECOND));
        checker.wait("a", 2 * SECOND, 5 * SECOND);
        assert!(checker.violations().is_empty());

        checker.wait("a", 3 * SECOND, 9 * SECOND);
        checker.wait("a", SECOND, 10 * SECOND);
        let expected = "a: waited for 3.0s until 9.0s; the limit is 2s";
        assert_eq!(checker.violations(), [expected]);
    }
}
