//! The durable mark: how much of a segment a flush is known to have covered.
//!
//! Two sectors are written in turn, so that one of them survives a torn write. A mark grows, except
//! when the log is truncated below it, which first lowers both copies. So the longer valid one is
//! the newest.
//!
//! ```text
//! at  field
//!  0  u32 magic "QMRK"
//!  4  u32 fingerprint: CRC32C of the whole static sector
//!  8  u64 position after the last frame that a flush has covered
//! 16  u64 index of that frame
//! 24  crc; zeros up to 512
//! ```

use quorate_protocol::LogIndex;

use super::{LogCursor, SECTOR};
use crate::layout::{FieldReader, FieldWriter, checked};

const MAGIC: u32 = 0x4b52_4d51;
/// The fields and their checksum. The rest of the sector is zeros.
const MARK_LEN: usize = 28;

/// Positions of the two sectors. They are written in turn, so a torn write can damage only one
/// mark.
pub(crate) const MARK_SECTORS: [u64; 2] = [512, 1024];

/// The part of a segment that was durable when the mark was written.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct DurableMark {
    /// Position after the last durable frame.
    pub(crate) length: u64,
    /// Index of that frame; the one before the segment if no frame is durable.
    pub(crate) last_index: LogIndex,
}

impl DurableMark {
    /// A mark for everything up to a position.
    pub(crate) fn at(end: &LogCursor) -> Self {
        Self {
            length: end.position,
            last_index: end.last_index(),
        }
    }

    /// Encodes one sector; `fingerprint` is that of the segment header.
    pub(crate) fn encode(&self, fingerprint: u32) -> Vec<u8> {
        FieldWriter::new(SECTOR)
            .u32(MAGIC)
            .u32(fingerprint)
            .u64(self.length)
            .u64(self.last_index.get())
            .crc()
            .padded(SECTOR)
    }

    /// The durable mark in page 0 of a segment: the longer of the valid ones.
    pub(crate) fn newest(page: &[u8], fingerprint: u32) -> Option<Self> {
        MARK_SECTORS
            .iter()
            .filter_map(|at| Self::decode(page, *at, fingerprint))
            .max()
    }

    fn decode(page: &[u8], at: u64, fingerprint: u32) -> Option<Self> {
        let sector = page.get(usize::try_from(at).ok()?..)?.get(..MARK_LEN)?;
        let mut fields = FieldReader::new(checked(sector)?);
        let ours = fields.u32()? == MAGIC && fields.u32()? == fingerprint;
        if !ours {
            return None;
        }
        Some(Self {
            length: fields.u64()?,
            last_index: LogIndex::new(fields.u64()?),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(marks: [&DurableMark; 2]) -> Vec<u8> {
        let mut page = vec![0; 4096];
        for (mark, at) in marks.iter().zip(MARK_SECTORS) {
            page[usize::try_from(at).unwrap()..][..SECTOR].copy_from_slice(&mark.encode(5));
        }
        page
    }

    #[test]
    fn newest_mark_is_the_longer_valid_one() {
        let short = DurableMark {
            length: 5000,
            last_index: LogIndex::new(3),
        };
        let long = DurableMark {
            length: 6000,
            last_index: LogIndex::new(4),
        };
        let mut page = page([&short, &long]);
        assert_eq!(DurableMark::newest(&page, 5), Some(long));
        page[1030] ^= 4;
        assert_eq!(DurableMark::newest(&page, 5), Some(short));
        page[520] ^= 4;
        assert_eq!(DurableMark::newest(&page, 5), None);
    }

    #[test]
    fn mark_of_another_segment_is_ignored() {
        let mark = DurableMark {
            length: 5000,
            last_index: LogIndex::new(3),
        };
        assert_eq!(DurableMark::newest(&page([&mark, &mark]), 6), None);
    }
}
