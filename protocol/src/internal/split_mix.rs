//! SplitMix64: reproducible pseudo-random numbers, and a hash of numbers. Not for secrets.
//!
//! Invariant: the values never change. Replicated state holds some of them, and a seed of the
//! simulator names the same history in every build.

/// 2^64 divided by the golden ratio. It is odd, so the state repeats only after 2^64 steps.
const STEP: u64 = 0x9e37_79b9_7f4a_7c15;

/// A sequence of pseudo-random numbers.
#[derive(Debug, Clone)]
pub struct SplitMix(u64);

impl SplitMix {
    /// The sequence of this seed.
    pub const fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// The next 64 bits.
    pub const fn draw(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(STEP);
        mix_bits(self.0)
    }
}

/// The first number of the sequence of `seed`. Unlike [`mix_bits`], it does not map 0 to 0.
pub const fn split_mix(seed: u64) -> u64 {
    SplitMix::new(seed).draw()
}

/// A bijection in which each bit of `number` affects all bits of the result.
pub const fn mix_bits(number: u64) -> u64 {
    let mixed = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seed_zero_gives_the_sequence_of_splitmix64() {
        let mut numbers = SplitMix::new(0);
        assert_eq!(numbers.draw(), 0xe220_a839_7b1d_cdaf);
        assert_eq!(numbers.draw(), 0x6e78_9e6a_a1b9_65f4);
        assert_eq!(split_mix(0), 0xe220_a839_7b1d_cdaf);
    }
}
