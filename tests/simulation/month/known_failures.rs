//! The limits that the product is known to miss. Repair the product and delete the entry; never
//! loosen the limit.
//!
//! A listed cell may miss the listed limit on any seed, and no other limit. On the listed seed it
//! has to miss it, so that no entry outlives its fault. A change of the product changes what a seed
//! does: if the fault is still there, `--month CELL --seeds 20` finds another seed for the entry.

use crate::month::limits::{Limit, LimitChecks};

pub(super) struct KnownFailure {
    pub(super) cell: &'static str,
    pub(super) limit: Limit,
    pub(super) seed: u64,
}

const fn known(cell: &'static str, limit: Limit, seed: u64) -> KnownFailure {
    KnownFailure { cell, limit, seed }
}

pub(super) const KNOWN_FAILURES: &[KnownFailure] = &[
    // With three leaders, first retries wait for minutes after a burst. A leader charges a failed
    // batch of them as if the workers of the other leaders had stopped too.
    known("burst-many-batches", Limit::FirstRetry, 1),
    // Behind a backlog with a few bad jobs, all first retries stop for 40 to 80 s.
    known("none-many", Limit::FirstRetry, 4),
    known("none-one-take", Limit::FirstRetry, 5),
    // With three leaders, new jobs pass a due retry for seconds.
    known("ordinary-many", Limit::DueRetry, 6),
    known("ordinary-many-batches", Limit::DueRetry, 4),
    known("ordinary-many-socket", Limit::DueRetry, 11),
    // The same around two deploys.
    known("ordinary-many-key", Limit::DueRetry, 3),
    known("ordinary-many-take", Limit::DueRetry, 1),
];

/// Why a cell fails on a seed. Empty if it passes.
pub(super) fn objections(
    entries: &[KnownFailure],
    cell: &str,
    seed: u64,
    checks: &LimitChecks,
) -> Vec<String> {
    let listed = || entries.iter().filter(|one| one.cell == cell);

    let missed = checks.missed.iter();
    let missed = missed.filter(|limit| listed().all(|one| one.limit != **limit));
    let missed = missed.map(|limit| format!("the cell misses {limit:?}"));

    let unmeasured = checks.unmeasured.iter();
    let unmeasured = unmeasured.map(|limit| format!("the cell has no sample for {limit:?}"));

    let outdated = listed().filter(|one| one.seed == seed && !checks.missed.contains(&one.limit));
    let outdated = outdated.map(|KnownFailure { limit, .. }| {
        format!("the cell keeps {limit:?}; delete its entry in `known_failures.rs`, or find a seed that fails")
    });

    missed.chain(unmeasured).chain(outdated).collect()
}

/// Checks that an entry excuses its own limit in its own cell, and nothing else.
pub(crate) fn check() -> Result<(), String> {
    const LISTED_SEED: u64 = 1;
    const OTHER_SEED: u64 = 2;
    let entries = [known("listed", Limit::Backlog, LISTED_SEED)];
    let missing = |limits: &[Limit]| LimitChecks {
        missed: limits.iter().copied().collect(),
        ..LimitChecks::default()
    };
    let without_sample = LimitChecks {
        unmeasured: [Limit::Backlog].into(),
        ..LimitChecks::default()
    };

    let both = [Limit::Backlog, Limit::Turn];
    let cases = [
        ("listed", LISTED_SEED, missing(&[Limit::Backlog]), true),
        ("listed", OTHER_SEED, missing(&[Limit::Backlog]), true),
        ("listed", OTHER_SEED, missing(&[]), true),
        ("listed", LISTED_SEED, missing(&[]), false),
        ("listed", LISTED_SEED, missing(&both), false),
        ("listed", OTHER_SEED, without_sample, false),
        ("other", LISTED_SEED, missing(&[Limit::Backlog]), false),
    ];
    for (cell, seed, checks, passes) in cases {
        let found = objections(&entries, cell, seed, &checks);
        if found.is_empty() != passes {
            let missed = checks.missed;
            return Err(format!(
                "{cell} misses {missed:?} on seed {seed}: {found:?}"
            ));
        }
    }
    Ok(())
}
