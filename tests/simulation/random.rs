//! Deterministic random numbers: an independent sequence per seed and purpose.

use quorate_protocol::internal::{SplitMix, split_mix};

/// A sequence of random numbers.
#[derive(Clone, Debug)]
pub(crate) struct Random(SplitMix);

impl Random {
    /// The sequence for a seed and a purpose.
    pub(crate) fn new(seed: u64, purpose: &str) -> Self {
        let mixed = purpose.bytes().fold(split_mix(seed), |state, byte| {
            split_mix(state ^ u64::from(byte))
        });
        Self(SplitMix::new(mixed))
    }

    /// The next 64 bits.
    pub(crate) fn next(&mut self) -> u64 {
        self.0.draw()
    }

    /// A number within a half-open range.
    pub(crate) fn within(&mut self, range: std::ops::Range<u64>) -> u64 {
        let width = range.end.saturating_sub(range.start).max(1);
        range.start + self.next() % width
    }

    /// True with this probability.
    pub(crate) fn chance(&mut self, in_ten_thousand: u64) -> bool {
        self.within(0..10_000) < in_ten_thousand
    }

    /// One element of a slice.
    pub(crate) fn pick<T: Copy>(&mut self, of: &[T]) -> T {
        let at = self.within(0..of.len() as u64);
        of[usize::try_from(at).unwrap()]
    }
}
