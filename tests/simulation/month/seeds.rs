//! Chooses the seeds on which each cell runs.

use std::collections::BTreeSet;
use std::ops::Range;

use crate::month::known_failures::KNOWN_FAILURES;

/// The seed of the cells that do not get the commit's.
const FIXED_SEED: u64 = 0;

#[derive(Debug, Clone)]
pub(crate) enum MonthSeeds {
    /// Each cell runs on each of these.
    Each(Range<u64>),
    /// Each cell runs once: half of them on this seed, and the others on a fixed one.
    HalfOn(u64),
}

impl MonthSeeds {
    /// The runs of these cells. Among several cells, each known failure gets its own seed.
    pub(super) fn runs(&self, cells: &[&'static str]) -> Vec<(&'static str, u64)> {
        let known = KNOWN_FAILURES.iter().map(|one| (one.cell, one.seed));
        let mut runs: BTreeSet<_> = known.filter(|_| cells.len() > 1).collect();

        match self {
            Self::Each(seeds) if seeds.is_empty() => runs.clear(),
            Self::Each(seeds) => {
                for cell in cells {
                    runs.extend(seeds.clone().map(|seed| (*cell, seed)));
                }
            }
            Self::HalfOn(seed) => {
                let mut others = cells.to_vec();
                others.retain(|cell| runs.iter().all(|(known, _)| known != cell));
                // The next commit varies another half.
                let first = seed.checked_rem(others.len() as u64).unwrap_or(0);
                others.rotate_left(first as usize);

                let varied = cells.len().div_ceil(2);
                let seed_at = |at| if at < varied { *seed } else { FIXED_SEED };
                let others = others.into_iter().enumerate();
                runs.extend(others.map(|(at, cell)| (cell, seed_at(at))));
            }
        }
        runs.into_iter().collect()
    }
}
