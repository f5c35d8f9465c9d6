//! The hash of an id, and the blocked Bloom filter of a table.
//!
//! An entry of the index is a u64: 42 bits of hash above the number of the page that has the id.
//! The filter depends on those bits alone, so merging needs no ids. The block of a hash grows with
//! the hash, so a sorted index fills the blocks in order.

use quorate_protocol::internal::halves;
use quorate_protocol::{GroupTag, MessageId};

use crate::layout::in_memory;

/// The bits of an entry that hold the page number.
pub(super) const PAGE_MASK: u64 = (1 << 22) - 1;
const ODD: [u64; 3] = [
    0x9e37_79b9_7f4a_7c15,
    0xd1b5_4a32_d192_ed03,
    0xa076_1d64_78bd_642f,
];

#[inline]
fn mix(value: u64, factor: u64) -> u64 {
    let (low, high) = halves(u128::from(value) * u128::from(factor));
    low ^ high
}

/// The hash of an id, with zeros for the page number. It differs between partitions, whose tags are
/// random.
#[inline]
pub(super) fn hash(id: MessageId, tag: GroupTag) -> u64 {
    let (low, high) = halves(id.get());
    let mixed = mix(mix(low ^ tag.get(), ODD[0]) ^ high, ODD[1]);
    mix(mixed, ODD[2]) & !PAGE_MASK
}

/// The size of a table's filter. Its number is the version of the table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum FilterSize {
    /// About 0.42 % of the ids that the table lacks pass, and each of those costs a read. Only
    /// stored tables have it.
    Bits12 = 1,
    /// About 0.09 % pass.
    #[default]
    Bits16 = 2,
}

impl FilterSize {
    /// The number of blocks in the filter of so many ids.
    #[inline]
    pub(super) const fn blocks_for(self, ids: u64) -> u64 {
        let bits_per_id = match self {
            Self::Bits12 => 12,
            Self::Bits16 => 16,
        };
        // A block has eight words of 64 bits, and is one cache line.
        (ids * bits_per_id).div_ceil(512)
    }
}

/// The block that has the bits of a hash.
#[inline]
pub(super) fn block_of(hash: u64, blocks: u64) -> u64 {
    halves(u128::from(hash) * u128::from(blocks)).1
}

/// One cache line of a filter.
#[derive(Clone, Copy, Debug, Default)]
#[repr(align(64))]
pub(super) struct FilterBlock(pub(super) [u64; 8]);

impl FilterBlock {
    /// The bits of a hash: one in each word.
    #[inline]
    pub(super) fn of(hash: u64) -> Self {
        let bits = mix(hash, ODD[0]);
        // Six bits choose a bit of a word, so the eight words use the upper 48 bits.
        let bit = |shift: u32| 1 << ((bits >> shift) & 63);
        Self([
            bit(16),
            bit(22),
            bit(28),
            bit(34),
            bit(40),
            bit(46),
            bit(52),
            bit(58),
        ])
    }

    #[inline]
    pub(super) const fn add(&mut self, bits: &Self) {
        let (a, b) = (&self.0, &bits.0);
        self.0 = [
            a[0] | b[0],
            a[1] | b[1],
            a[2] | b[2],
            a[3] | b[3],
            a[4] | b[4],
            a[5] | b[5],
            a[6] | b[6],
            a[7] | b[7],
        ];
    }

    /// Whether all these bits are set.
    #[inline]
    const fn has(&self, bits: &Self) -> bool {
        let (a, b) = (&self.0, &bits.0);
        let low = (b[0] & !a[0]) | (b[1] & !a[1]) | (b[2] & !a[2]) | (b[3] & !a[3]);
        let high = (b[4] & !a[4]) | (b[5] & !a[5]) | (b[6] & !a[6]) | (b[7] & !a[7]);
        low | high == 0
    }
}

/// The indices of the hashes that pass a filter. `bits` has those of each hash.
pub(super) fn passing(filter: &[FilterBlock], hashes: &[u64], bits: &[FilterBlock]) -> Vec<usize> {
    let block = |hash: u64| filter.get(in_memory(block_of(hash, filter.len() as u64)));
    // This short loop has many blocks on their way into the cache at once.
    let mut touched = 0;
    for hash in hashes {
        if let Some(block) = block(*hash) {
            touched |= block.0[0];
        }
    }
    std::hint::black_box(touched);
    let mut passing = Vec::new();
    for (at, hash) in hashes.iter().enumerate() {
        if let (Some(block), Some(bits)) = (block(*hash), bits.get(at))
            && !block.has(bits)
        {
            continue;
        }
        passing.push(at);
    }
    passing
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filter_passes_its_ids_and_few_of_the_next_ones() {
        check_filter(FilterSize::Bits12, 140);
        check_filter(FilterSize::Bits16, 35);
    }

    fn check_filter(size: FilterSize, wrong_max: usize) {
        const IDS: u64 = 20_000;
        for shift in [0, 32, 64, 100] {
            let hash = |number: u64| {
                hash(
                    MessageId::new(u128::from(number) << shift),
                    GroupTag::new(7),
                )
            };
            let mut filter = vec![FilterBlock::default(); in_memory(size.blocks_for(IDS))];
            for hash in (0..IDS).map(hash) {
                filter[in_memory(block_of(hash, size.blocks_for(IDS)))].add(&FilterBlock::of(hash));
            }
            let passes = |hash: &u64| passing(&filter, &[*hash], &[FilterBlock::of(*hash)]) == [0];
            assert!((0..IDS).map(hash).all(|hash| passes(&hash)));
            let wrong = (IDS..2 * IDS).map(hash).filter(passes).count();
            assert!(
                wrong < wrong_max,
                "{wrong} of {IDS} pass with shift {shift}"
            );
        }
    }
}
