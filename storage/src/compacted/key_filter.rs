//! A blocked Bloom filter over the keys of a table: a lookup reads one block, and skips most tables
//! that lack the key.

use std::hash::{DefaultHasher, Hasher};
use std::io::IoSlice;
use std::path::Path;
use std::sync::Arc;

use crate::error::ReadError;
use crate::file::{Fault, File};
use crate::layout::{checked, crc32c, in_memory};

/// Bits, and their CRC32C.
const BLOCK_BYTES: usize = BLOCK_BITS / 8 + 4;
/// With its checksum, a block has 64 bytes.
const BLOCK_BITS: usize = 480;
/// Gives a false positive rate of about 1 %.
const BITS_PER_KEY: u64 = 10;
/// Each key sets this many bits of its block.
const BITS_SET: u32 = 6;
/// A filter of more than three million keys has fewer bits for each, so its memory is bounded while
/// it is built.
const BYTES_MAX: usize = 4 << 20;

/// Where the bits of a key are: the block, and a number that has the bits in the block.
fn place(key: &[u8], blocks: usize) -> (usize, u64) {
    let mut hasher = DefaultHasher::new();
    hasher.write(key);
    let hash = hasher.finish();
    let block = hash % (blocks.max(1) as u64);
    // The block depends on the low bits.
    (
        in_memory(block),
        hash.rotate_right(32).wrapping_mul(0x9e37_79b9_7f4a_7c15),
    )
}

/// The bits of a key in its block, each as byte and mask.
fn bits(mut number: u64) -> impl Iterator<Item = (usize, u8)> {
    (0..BITS_SET).map(move |_| {
        // Nine bits of the number choose one bit. They are scaled, because a block has only 480.
        let bit = in_memory(number & 511) * BLOCK_BITS / 512;
        number >>= 9;
        (bit / 8, 1 << (bit % 8))
    })
}

/// A filter that is being built.
#[derive(Debug)]
pub(crate) struct KeyFilterBuilder {
    bytes: Vec<u8>,
}

impl KeyFilterBuilder {
    /// A filter for at most this many keys.
    pub(crate) fn new(keys: u64) -> Self {
        let bytes = in_memory(keys.saturating_mul(BITS_PER_KEY) / 8).min(BYTES_MAX);
        Self {
            bytes: vec![0; bytes.next_multiple_of(BLOCK_BYTES).max(BLOCK_BYTES)],
        }
    }

    #[expect(
        clippy::indexing_slicing,
        reason = "`place` and `bits` stay within the filter"
    )]
    pub(crate) fn add(&mut self, key: &[u8]) {
        let (block, number) = place(key, self.bytes.len() / BLOCK_BYTES);
        let block = &mut self.bytes[block * BLOCK_BYTES..][..BLOCK_BITS / 8];
        for (byte, mask) in bits(number) {
            block[byte] |= mask;
        }
    }

    /// Writes the filter to a file, from a position on.
    pub(crate) fn finish(
        mut self,
        path: &Path,
        file: Arc<dyn File>,
        position: u64,
    ) -> Result<KeyFilter, Fault> {
        for block in self.bytes.as_chunks_mut::<BLOCK_BYTES>().0 {
            let (bits, sum) = block.split_at_mut(BLOCK_BITS / 8);
            sum.copy_from_slice(&crc32c(bits).to_le_bytes());
        }
        file.write_vectored_at(&[IoSlice::new(&self.bytes)], position)
            .map_err(|error| Fault::of(path, error))?;
        Ok(KeyFilter {
            file,
            position,
            blocks: self.bytes.len() / BLOCK_BYTES,
        })
    }
}

/// A filter in a file.
#[derive(Debug)]
pub(crate) struct KeyFilter {
    file: Arc<dyn File>,
    position: u64,
    blocks: usize,
}

impl KeyFilter {
    /// Whether the table may have a key. There are no false negatives.
    #[expect(clippy::indexing_slicing, reason = "`bits` stays within a block")]
    pub(crate) fn may_have(&self, path: &Path, key: &[u8]) -> Result<bool, ReadError> {
        let (block, number) = place(key, self.blocks);
        let mut bytes = [0; BLOCK_BYTES];
        let position = self.position + (block * BLOCK_BYTES) as u64;
        let read = self.file.read_at(&mut bytes, position);
        read.map_err(|error| ReadError::io(path, error))?;
        let damaged = || ReadError::damaged(path, position, "a block of the key filter is damaged");
        let block = checked(&bytes).ok_or_else(damaged)?;
        Ok(bits(number).all(|(byte, mask)| block[byte] & mask != 0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::file::{Access, RamStorage, Storage};

    #[test]
    fn filter_has_its_keys_and_hardly_any_other() {
        let path = Path::new("/filter");
        let file = RamStorage::new(1 << 30).open(path, Access::CreateNew);
        let mut builder = KeyFilterBuilder::new(20_000);
        let key = |number: u32| number.to_le_bytes();
        (0..20_000).for_each(|number| builder.add(&key(number)));
        let filter = builder.finish(path, file.unwrap(), 100).unwrap();
        let found = |number| filter.may_have(path, &key(number)).unwrap();
        assert!((0..20_000).all(found));
        let wrong = (20_000..40_000).filter(|number| found(*number)).count();
        assert!(wrong < 600, "{wrong} of 20,000");
        filter
            .file
            .write_vectored_at(&[IoSlice::new(&[7; 64])], 100)
            .unwrap();
        assert!((0..20_000).any(|number| filter.may_have(path, &key(number)).is_err()));
    }
}
