//! The successor mark: a sealed segment records that the next one was created.
//!
//! Without the mark, a log whose newest file is missing would look like one that stopped right
//! after sealing the previous file.
//!
//! It is a [`numbered_sector`] with the magic `QNXT` and the first index of the next segment.
//! Segments of early releases have zeros there.

use quorate_protocol::LogIndex;

use super::numbered_sector;

const MAGIC: u32 = 0x5458_4e51;

/// Position of the sector of the mark in page 0.
pub(crate) const SUCCESSOR_SECTOR: u64 = 1536;

/// Encodes the sector; `base` is the base index of the next segment, `fingerprint` that of the
/// header of this one.
pub(crate) fn encode_successor(base: LogIndex, fingerprint: u32) -> Vec<u8> {
    numbered_sector::encode(MAGIC, base.get(), fingerprint)
}

/// The base index of the next segment, if page 0 of this one has a valid mark.
pub(crate) fn decode_successor(page: &[u8], fingerprint: u32) -> Option<LogIndex> {
    let base = numbered_sector::decode(page, SUCCESSOR_SECTOR, MAGIC, fingerprint);
    base.map(LogIndex::new)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::segment::SECTOR;

    #[test]
    fn successor_mark_is_valid_only_in_its_own_segment() {
        let mut page = vec![0; 4096];
        assert_eq!(decode_successor(&page, 5), None);
        let at = usize::try_from(SUCCESSOR_SECTOR).unwrap();
        page[at..at + SECTOR].copy_from_slice(&encode_successor(LogIndex::new(77), 5));
        assert_eq!(decode_successor(&page, 5), Some(LogIndex::new(77)));
        assert_eq!(decode_successor(&page, 6), None);
        page[at + 9] ^= 1;
        assert_eq!(decode_successor(&page, 5), None);
    }
}
