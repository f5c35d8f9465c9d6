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

pub(super) const KNOWN_FAILURES: &[KnownFailure] = &[
    // A leader charges a failed batch of first retries as if the workers of the other leaders had
    // stopped too, so the first retries of good jobs wait for minutes.
    KnownFailure {
        cell: "burst-many-batches",
        limit: Limit::FirstRetry,
        seed: 0,
    },
];

/// Why a cell fails on a seed. Empty if it passes.
pub(super) fn objections(
    known: &[KnownFailure],
    cell: &str,
    seed: u64,
    checks: &LimitChecks,
) -> Vec<String> {
    let listed = || known.iter().filter(|one| one.cell == cell);

    let missed = checks.missed.iter();
    let missed = missed.filter(|limit| listed().all(|one| one.limit != **limit));
    let missed = missed.map(|limit| format!("the cell misses {limit:?}"));

    let unmeasured = checks.unmeasured.iter();
    let unmeasured = unmeasured.map(|limit| format!("the cell has no sample for {limit:?}"));

    let outdated = listed().filter(|one| one.seed == seed && !checks.missed.contains(&one.limit));
    let outdated = outdated.map(|KnownFailure { limit, .. }| {
        format!("the cell keeps {limit:?} on this seed; delete its entry in `known_failures.rs`")
    });

    missed.chain(unmeasured).chain(outdated).collect()
}

/// Checks that an entry excuses its own limit in its own cell, and nothing else.
pub(crate) fn check() -> Result<(), String> {
    const LISTED_SEED: u64 = 1;
    const OTHER_SEED: u64 = 2;
    let known = [KnownFailure {
        cell: "listed",
        limit: Limit::Backlog,
        seed: LISTED_SEED,
    }];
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
        let found = objections(&known, cell, seed, &checks);
        if found.is_empty() != passes {
            let missed = checks.missed;
            return Err(format!(
                "{cell} misses {missed:?} on seed {seed}: {found:?}"
            ));
        }
    }
    Ok(())
}
