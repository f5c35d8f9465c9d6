//! Seeded, reproducible pseudo-random numbers.

use std::time::{Duration, SystemTime};

use quorate_protocol::internal::SplitMix;

use crate::process::clock;

/// The generator.
#[derive(Clone, Debug)]
pub(crate) struct Random(SplitMix);

impl Random {
    pub(crate) const fn new(seed: u64) -> Self {
        Self(SplitMix::new(seed))
    }

    pub(crate) const fn next(&mut self) -> u64 {
        self.0.draw()
    }

    /// A number below `end`; 0 if `end` is 0.
    pub(crate) const fn below(&mut self, end: u64) -> u64 {
        match self.next().checked_rem(end) {
            Some(number) => number,
            None => 0,
        }
    }

    /// Returns true with a probability of `chance` percent.
    pub(crate) fn percent(&mut self, chance: u8) -> bool {
        self.below(100) < u64::from(chance)
    }

    /// A duration from `low` to `high`, in whole milliseconds.
    pub(crate) fn between(&mut self, low: Duration, high: Duration) -> Duration {
        let span = high.saturating_sub(low).as_millis();
        let span = u64::try_from(span).unwrap_or(u64::MAX);
        low + Duration::from_millis(self.below(span.saturating_add(1)))
    }
}

/// A new seed that is short enough to type.
pub(crate) fn fresh_seed() -> u64 {
    let now = clock::wall().duration_since(SystemTime::UNIX_EPOCH);
    let nanos = now.map_or(0, |now| u64::from(now.subsec_nanos()));
    Random::new(nanos ^ (u64::from(std::process::id()) << 32)).below(1 << 32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn same_seed_repeats_numbers_within_bounds() {
        let (mut one, mut same) = (Random::new(7), Random::new(7));
        let second = Duration::from_secs(1);
        for _ in 0..1000 {
            let drawn = one.between(second, 2 * second);
            assert_eq!(drawn, same.between(second, 2 * second));
            assert!((second..=2 * second).contains(&drawn));
        }
        assert_eq!(one.below(0), 0);
        assert!(one.percent(100) && !one.percent(0));
        assert_ne!(one.next(), Random::new(8).next());
    }
}
