//! The sparse index of a segment: finds an offset, an entry or a time to within 4 KiB.
//!
//! The index is only a cache. Each hit is confirmed by the frame that it points to, and a file that
//! does not fit its segment is rebuilt from the log.
//!
//! It has an entry for the first frame, and for each frame that begins at least 4 KiB after the
//! last indexed one. The file of a sealed segment is written without a flush:
//!
//! ```text
//!  at  field
//!   0  magic "QRTINDX" 01
//!   8  u32 fingerprint of the segment, u32 its last chain value
//!  16  u64 position where its frames end
//!  24  u64 n
//!  32  n x {u64 offset, u64 index, u64 time, u32 position, u32 chain value before the frame}
//! end  crc
//! ```
//!
//! The fields at 8 and 16 reveal the file of another segment, or of the same one before it was
//! truncated.

use quorate_protocol::{HybridTime, LogIndex, Offset};

use crate::layout::{FieldReader, FieldWriter, checked, in_memory};
use crate::segment::LogCursor;

const MAGIC: &[u8; 8] = b"QRTINDX\x01";
/// Distance in bytes after which the next frame is indexed. The index takes less than 1 % of the
/// segment, and a read passes at most this many bytes of frames that it does not need.
pub(crate) const STRIDE: u64 = 4096;
/// Offset, index and time as u64; position and chain as u32.
const ENTRY_LEN: usize = 32;
/// The magic, the fields that tie the index to its segment, and the count.
const HEAD_LEN: usize = 32;

/// An indexed frame.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct IndexEntry {
    pub(crate) offset: Offset,
    pub(crate) index: LogIndex,
    pub(crate) time: HybridTime,
    position: u32,
    chain: u32,
}

impl IndexEntry {
    pub(crate) fn position(&self) -> u64 {
        u64::from(self.position)
    }

    /// A cursor before the frame. Term and time of the entry before it are not known.
    pub(crate) fn cursor(&self) -> LogCursor {
        LogCursor {
            position: self.position(),
            next_index: self.index,
            next_offset: self.offset,
            chain: self.chain,
            term: quorate_protocol::Term::new(0),
            time: HybridTime::new(0),
        }
    }
}

/// The values that an index file must share with its segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct IndexSeal {
    /// Fingerprint of the segment header.
    pub(crate) fingerprint: u32,
    /// Last chain value of the sealed segment.
    pub(crate) chain: u32,
    /// Position after its last frame.
    pub(crate) frames_end: u64,
}

/// The indexed frames, in order of position.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct SparseIndex {
    entries: Vec<IndexEntry>,
}

impl SparseIndex {
    pub(crate) const fn memory(&self) -> usize {
        self.entries.capacity() * size_of::<IndexEntry>()
    }

    /// Adds a frame that begins at `before` and was appended at `time`, if it is far enough from
    /// the last indexed one.
    pub(crate) fn note(&mut self, before: &LogCursor, time: HybridTime) {
        let due = self
            .entries
            .last()
            .is_none_or(|last| before.position >= last.position().saturating_add(STRIDE));
        if let (true, Ok(position)) = (due, u32::try_from(before.position)) {
            self.entries.push(IndexEntry {
                offset: before.next_offset,
                index: before.next_index,
                time,
                position,
                chain: before.chain,
            });
        }
    }

    /// Removes the frames at and after a position.
    pub(crate) fn truncate(&mut self, position: u64) {
        let kept = self
            .entries
            .partition_point(|entry| entry.position() < position);
        self.entries.truncate(kept);
    }

    /// The entries from the last one for which `before` is true; all entries if it is true for
    /// none.
    pub(crate) fn since_last(&self, before: impl Fn(&IndexEntry) -> bool) -> &[IndexEntry] {
        let at = self.entries.partition_point(before).saturating_sub(1);
        self.entries.get(at..).unwrap_or_default()
    }

    /// The content of the index file of a sealed segment.
    pub(crate) fn encode(&self, seal: &IndexSeal) -> Vec<u8> {
        let mut fields = FieldWriter::new(HEAD_LEN + self.entries.len() * ENTRY_LEN + 4)
            .bytes(MAGIC)
            .u32(seal.fingerprint)
            .u32(seal.chain)
            .u64(seal.frames_end)
            .u64(self.entries.len() as u64);
        for entry in &self.entries {
            fields = fields
                .u64(entry.offset.get())
                .u64(entry.index.get())
                .u64(entry.time.get())
                .u32(entry.position)
                .u32(entry.chain);
        }
        fields.crc().done()
    }

    /// Reads the content of an index file; `None` unless it is intact and fits the segment in its
    /// present state.
    pub(crate) fn decode(bytes: &[u8], seal: &IndexSeal) -> Option<Self> {
        let mut fields = FieldReader::new(checked(bytes)?);
        let fits = fields.bytes(MAGIC.len())? == MAGIC
            && fields.u32()? == seal.fingerprint
            && fields.u32()? == seal.chain
            && fields.u64()? == seal.frames_end;
        let count = in_memory(fields.u64()?);
        let len = count.checked_mul(ENTRY_LEN)?.checked_add(HEAD_LEN + 4)?;
        if !fits || len != bytes.len() {
            return None;
        }
        let mut entries = Vec::with_capacity(count);
        while !fields.is_empty() {
            entries.push(IndexEntry {
                offset: Offset::new(fields.u64()?),
                index: LogIndex::new(fields.u64()?),
                time: HybridTime::new(fields.u64()?),
                position: fields.u32()?,
                chain: fields.u32()?,
            });
        }
        let ordered = entries.is_sorted_by(|a, b| a.position < b.position && a.index < b.index);
        ordered.then_some(Self { entries })
    }

    /// Maximum length of the index file of a segment whose frames end at `frames_end`.
    pub(crate) fn file_len_max(frames_end: u64) -> u64 {
        let entries = frames_end / STRIDE + 1;
        entries
            .saturating_mul(ENTRY_LEN as u64)
            .saturating_add(HEAD_LEN as u64 + 4)
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::Term;

    use super::*;

    fn cursor(number: u64) -> LogCursor {
        LogCursor {
            position: 4096 + number * 1500,
            next_index: LogIndex::new(number + 2),
            next_offset: Offset::new(number * 10),
            chain: 7,
            term: Term::new(1),
            time: HybridTime::new(number),
        }
    }

    fn index() -> SparseIndex {
        let mut index = SparseIndex::default();
        for number in 0..100 {
            index.note(&cursor(number), HybridTime::new(number));
        }
        index
    }

    #[test]
    fn index_has_one_entry_per_stride() {
        let index = index();
        assert_eq!(index.entries.len(), 34);
        let strides = index
            .entries
            .windows(2)
            .all(|pair| pair[1].position() - pair[0].position() >= STRIDE);
        assert!(strides);
    }

    #[test]
    fn lookup_starts_at_or_before_the_requested_offset() {
        let index = index();
        for offset in 0..1000 {
            let found = index.since_last(|entry| entry.offset.get() <= offset);
            assert!(found[0].offset.get() <= offset);
            assert!(found.get(1).is_none_or(|next| next.offset.get() > offset));
        }
    }

    #[test]
    fn damaged_or_foreign_index_file_is_refused() {
        let seal = IndexSeal {
            fingerprint: 1,
            chain: 2,
            frames_end: 3,
        };
        let index = index();
        let bytes = index.encode(&seal);
        assert_eq!(SparseIndex::decode(&bytes, &seal), Some(index));
        assert_eq!(
            SparseIndex::decode(&bytes, &IndexSeal { chain: 9, ..seal }),
            None
        );
        assert_eq!(SparseIndex::decode(&vec![0; bytes.len()], &seal), None);
        assert_eq!(SparseIndex::decode(&[], &seal), None);
        for at in 0..bytes.len() {
            assert_eq!(SparseIndex::decode(&bytes[..at], &seal), None);
        }
    }
}
