//! The limits of the month, and the comparison of a cell's figures with them.

use std::collections::BTreeSet;
use std::fmt::Debug;

/// A promise of the manual that the month measures. The numbered ones are in
/// `docs/reference/exact-guarantees.md`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Limit {
    /// G6: "A due retry goes before new records until retries have had half of the recent time."
    DueRetry,
    /// G4 and G16: a record is delivered again after a failed attempt, and only then.
    Starts,
    /// G7: a record is delivered only after all earlier ones of its key are done.
    KeyOrder,
    /// G16: a group without a limit of attempts parks no failing record, so each good job gets
    /// done.
    Unfinished,
    /// G6: "each gets its turn".
    Turn,
    /// G6: the first retries of a burst of bad jobs get a quarter of the time.
    RetryInBurst,
    /// G6: a first retry does not wait for the turn of bad jobs.
    FirstRetry,
    /// G6: new jobs get about half of the time.
    GoodShare,
    /// G6: retries take at most about half of the time.
    BadShare,
    /// G6: beyond the saved time, a backlog takes at most twice as long as its work.
    Backlog,
    /// G6: the jobs of an outage "share the time with new ones, and go before bad jobs".
    RetryAfterOutage,
    /// G6: "work is back at its full rate at most two minutes after the outage".
    CatchUp,
    /// G6: a record that has crashed its program "waits for its backoff".
    CrashBackoff,
    /// F2: workers behind a gateway cause no wait after a failover.
    Failover,
    /// G11: a lease "lasts for its whole time, even if its gateway or the partition's leader
    /// fails".
    Lease,
}

impl Limit {
    pub(crate) const ALL: [Self; 15] = [
        Self::DueRetry,
        Self::Starts,
        Self::KeyOrder,
        Self::Unfinished,
        Self::Turn,
        Self::RetryInBurst,
        Self::FirstRetry,
        Self::GoodShare,
        Self::BadShare,
        Self::Backlog,
        Self::RetryAfterOutage,
        Self::CatchUp,
        Self::CrashBackoff,
        Self::Failover,
        Self::Lease,
    ];

    /// The line of a cell's output in which a figure exceeds this limit.
    pub(crate) fn miss_in(self, output: &str) -> Option<&str> {
        let start = format!("{MISSED} {self:?}:");
        let mut lines = output.lines().map(str::trim);
        lines.find(|line| line.starts_with(&start))
    }
}

const MISSED: &str = "MISSED";

/// Prints figures beside their limits.
#[derive(Default)]
pub(super) struct LimitChecks {
    pub(super) missed: BTreeSet<Limit>,
    /// The limits for which a phase had nothing to measure. That is no pass, and no known failure.
    pub(super) unmeasured: BTreeSet<Limit>,
}

impl LimitChecks {
    /// `found` is `None` if the sample is empty.
    pub(super) fn at_most<T: PartialOrd + Debug>(
        &mut self,
        limit: Limit,
        most: T,
        found: impl Into<Option<T>>,
        what: &str,
    ) {
        assert!(Limit::ALL.contains(&limit), "`ALL` lists each limit");
        let Some(found) = found.into() else {
            println!("  EMPTY  {limit:?}: nothing to measure: {what}");
            self.unmeasured.insert(limit);
            return;
        };

        let is_missed = found > most;
        let verdict = if is_missed { MISSED } else { "ok" };
        println!("  {verdict:6} {limit:?}: {found:.1?} of at most {most:.1?}: {what}");
        self.missed.extend(is_missed.then_some(limit));
    }
}
