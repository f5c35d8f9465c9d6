//! Derives from the results of the checks whether a broker is behind. No I/O, no clock.
//!
//! Invariant: only a failed check makes a broker behind, so one that was merely paused is not.

use std::time::Duration;

/// How long the checks may fail. An election of the metadata leader takes less time.
const BEHIND_AFTER: Duration = Duration::from_secs(4);
/// How long they may fail before the alarm is raised.
const ALARM_AFTER: Duration = Duration::from_secs(10);
/// How long another broker must have been current while this one was behind. When the majority is
/// lost or returns, the brokers notice and report that within this time of each other.
const OVERTAKEN_AFTER: Duration = Duration::from_secs(5);

/// The state of a broker's metadata, compared with the cluster's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    /// A check has passed in the last seconds.
    Current,
    /// None has, and no other broker is known to be current. This one may be cut off from all
    /// others, or the metadata may have no majority.
    Behind,
    /// None has, and another broker is current, so clients are better served there.
    Overtaken,
}

/// The results of the checks so far. Times are monotonic.
#[derive(Clone, Copy, Debug)]
pub(super) struct CheckResults {
    /// When the last check that has passed began.
    pub(super) confirmed_at: Duration,
    /// When the last check that has failed ended.
    failed_at: Duration,
    /// How long the broker was paused between those two.
    paused: Duration,
    /// Since when this broker is behind while another one is current.
    other_current_since: Option<Duration>,
}

impl CheckResults {
    /// The results after a check that began at `began` has passed.
    pub(super) const fn passed(began: Duration) -> Self {
        Self {
            confirmed_at: began,
            failed_at: began,
            paused: Duration::ZERO,
            other_current_since: None,
        }
    }

    /// Leaves out time in which the broker did not run, and so could not check.
    pub(super) fn note_pause(&mut self, pause: Duration) {
        self.paused += pause;
    }

    pub(super) fn note_failure(&mut self, now: Duration, other_is_current: bool) {
        self.failed_at = now;
        let counts = other_is_current && self.failing_for() > BEHIND_AFTER;
        self.other_current_since = counts.then(|| self.other_current_since.unwrap_or(now));
    }

    pub(super) fn standing(&self) -> Standing {
        match self.other_current_since {
            Some(since) if self.failed_at > since + OVERTAKEN_AFTER => Standing::Overtaken,
            _ if self.failing_for() > BEHIND_AFTER => Standing::Behind,
            _ => Standing::Current,
        }
    }

    pub(super) fn needs_alarm(&self) -> bool {
        self.failing_for() > ALARM_AFTER
    }

    const fn failing_for(&self) -> Duration {
        self.failed_at
            .saturating_sub(self.confirmed_at)
            .saturating_sub(self.paused)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The results of checks that failed at these milliseconds, with or without a current peer.
    fn after(failures: &[(u64, bool)]) -> CheckResults {
        let mut results = CheckResults::passed(Duration::ZERO);
        for (ms, other_is_current) in failures {
            results.note_failure(Duration::from_millis(*ms), *other_is_current);
        }
        results
    }

    #[test]
    fn broker_is_behind_after_4_s_and_raises_the_alarm_after_10() {
        assert_eq!(after(&[(4_000, true)]).standing(), Standing::Current);
        assert_eq!(after(&[(4_001, true)]).standing(), Standing::Behind);
        assert!(!after(&[(10_000, false)]).needs_alarm());
        assert!(after(&[(10_001, false)]).needs_alarm());
    }

    #[test]
    fn pause_does_not_make_a_broker_behind() {
        let mut results = after(&[]);
        results.note_pause(Duration::from_secs(60));
        results.note_failure(Duration::from_millis(64_000), true);
        assert_eq!(results.standing(), Standing::Current);
        results.note_failure(Duration::from_millis(64_001), true);
        assert_eq!(results.standing(), Standing::Behind);
    }

    #[test]
    fn broker_is_overtaken_when_another_stays_current_for_5_s() {
        let at = |last| after(&[(1_000, true), (5_000, true), (last, true)]).standing();
        assert_eq!(at(10_000), Standing::Behind);
        assert_eq!(at(10_001), Standing::Overtaken);
    }

    #[test]
    fn broker_is_not_overtaken_when_a_majority_goes_or_returns() {
        let outage = [(5_000, true), (8_000, false), (60_000, true)];
        assert_eq!(after(&outage).standing(), Standing::Behind);
    }
}
