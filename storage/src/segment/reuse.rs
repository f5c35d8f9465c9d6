//! The reuse mark: a segment file was recycled from a removed segment, whose stale bytes follow the
//! frames.
//!
//! Such bytes are never mistaken for frames, because their indices are lower. Without the mark they
//! would be reported as a torn write.
//!
//! It is a [`numbered_sector`] with the magic `REUS` and the length of the file when it was reused.

use super::numbered_sector;

const MAGIC: u32 = 0x5355_4552;

/// Position of the sector of the mark in page 0.
pub(crate) const REUSE_SECTOR: u64 = 2048;

/// Encodes the sector. `stale` is the length of the file at the time, `fingerprint` that of the
/// header of the new segment.
pub(crate) fn encode_reuse(stale: u64, fingerprint: u32) -> Vec<u8> {
    numbered_sector::encode(MAGIC, stale, fingerprint)
}

/// The position before which bytes after the frames may be those of a removed segment; 0 if page 0
/// has no valid mark.
pub(crate) fn decode_reuse(page: &[u8], fingerprint: u32) -> u64 {
    numbered_sector::decode(page, REUSE_SECTOR, MAGIC, fingerprint).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::segment::SECTOR;

    #[test]
    fn reuse_mark_is_valid_only_in_its_own_segment() {
        let mut page = vec![0; 4096];
        assert_eq!(decode_reuse(&page, 5), 0);
        let at = usize::try_from(REUSE_SECTOR).unwrap();
        page[at..at + SECTOR].copy_from_slice(&encode_reuse(7000, 5));
        assert_eq!(decode_reuse(&page, 5), 7000);
        assert_eq!(decode_reuse(&page, 6), 0);
        page[at + 9] ^= 1;
        assert_eq!(decode_reuse(&page, 5), 0);
    }
}
