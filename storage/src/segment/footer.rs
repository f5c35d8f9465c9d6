//! The footer of a sealed segment: everything that opening a log needs to know about the segment,
//! so that its frames need not be read.
//!
//! It follows the last frame and ends the file: n changes of term, each a u64 first index and a u64
//! term, and then the trailer.
//!
//! ```text
//! at  field
//!  0  magic "QRTFOOT" 01
//!  8  u64 number of entries
//! 16  u64 last index
//! 24  u64 next offset
//! 32  u64 time of the first entry
//! 40  u64 time of the last entry
//! 48  u64 position where the frames end and the footer begins
//! 56  u32 n
//! 60  u32 chain value of the last entry
//! 64  u32 CRC32C of all frames
//! 68  crc, which covers the changes of term too
//! ```

use quorate_protocol::{HybridTime, LogIndex, Offset, Term};

use crate::layout::{FieldReader, FieldWriter, checked, field_u32, in_memory};

const MAGIC: &[u8; 8] = b"QRTFOOT\x01";
/// Length of the fixed part, which is at the end of the file. The changes of term are before it.
pub(crate) const TRAILER_LEN: usize = 72;
/// Position of `frames_end` in the trailer.
const FRAMES_END_AT: usize = 48;
/// Length of one change of term.
const TERM_LEN: usize = 16;

/// The content of a footer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Footer {
    pub(crate) count: u64,
    pub(crate) last_index: LogIndex,
    pub(crate) next_offset: Offset,
    pub(crate) first_time: HybridTime,
    pub(crate) last_time: HybridTime,
    /// Position after the last frame, where the footer begins.
    pub(crate) frames_end: u64,
    pub(crate) chain: u32,
    /// CRC32C of all frames: the bytes from 4,096 up to `frames_end`.
    pub(crate) file_crc: u32,
    /// The changes of term in the segment: first index and term.
    pub(crate) terms: Vec<(LogIndex, Term)>,
}

impl Footer {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let term_count = field_u32(self.terms.len());
        let mut fields = FieldWriter::new(self.terms.len() * TERM_LEN + TRAILER_LEN);
        for (index, term) in &self.terms {
            fields = fields.u64(index.get()).u64(term.get());
        }
        fields
            .bytes(MAGIC)
            .u64(self.count)
            .u64(self.last_index.get())
            .u64(self.next_offset.get())
            .u64(self.first_time.get())
            .u64(self.last_time.get())
            .u64(self.frames_end)
            .u32(term_count)
            .u32(self.chain)
            .u32(self.file_crc)
            .crc()
            .done()
    }

    /// The position where the footer begins, from the last bytes of the file. Not checked yet.
    pub(crate) fn begins_at(trailer: &[u8]) -> Option<u64> {
        if !trailer.starts_with(MAGIC) {
            return None;
        }
        FieldReader::new(trailer.get(FRAMES_END_AT..)?).u64()
    }

    /// Decodes a footer; `bytes` must be exactly the footer.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let body = checked(bytes)?;
        let terms_len = bytes.len().checked_sub(TRAILER_LEN)?;
        let (terms, trailer) = body.split_at_checked(terms_len)?;
        let mut fields = FieldReader::new(trailer);
        if fields.bytes(MAGIC.len())? != MAGIC {
            return None;
        }
        let mut footer = Self {
            count: fields.u64()?,
            last_index: LogIndex::new(fields.u64()?),
            next_offset: Offset::new(fields.u64()?),
            first_time: HybridTime::new(fields.u64()?),
            last_time: HybridTime::new(fields.u64()?),
            frames_end: fields.u64()?,
            chain: 0,
            file_crc: 0,
            terms: Vec::new(),
        };
        let count = in_memory(u64::from(fields.u32()?));
        footer.chain = fields.u32()?;
        footer.file_crc = fields.u32()?;
        if count.checked_mul(TERM_LEN)? != terms_len {
            return None;
        }
        let mut terms = FieldReader::new(terms);
        while !terms.is_empty() {
            footer
                .terms
                .push((LogIndex::new(terms.u64()?), Term::new(terms.u64()?)));
        }
        Some(footer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn footer_round_trips_and_every_changed_bit_is_detected() {
        let footer = Footer {
            count: 3,
            last_index: LogIndex::new(12),
            next_offset: Offset::new(50),
            first_time: HybridTime::new(1 << 20),
            last_time: HybridTime::new(2 << 20),
            frames_end: 8192,
            chain: 77,
            file_crc: 78,
            terms: vec![
                (LogIndex::new(10), Term::new(2)),
                (LogIndex::new(12), Term::new(4)),
            ],
        };
        let bytes = footer.encode();
        assert_eq!(bytes.len(), TRAILER_LEN + 32);
        assert_eq!(Footer::decode(&bytes), Some(footer));
        assert_eq!(Footer::begins_at(&bytes[32..]), Some(8192));
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1;
            assert_eq!(Footer::decode(&flipped), None, "byte {at}");
            assert_eq!(Footer::decode(&bytes[at + 1..]), None);
        }
    }
}
