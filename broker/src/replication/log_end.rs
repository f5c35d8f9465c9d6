//! The end of a log, as both a log index and a record offset.
//!
//! Only data entries have offsets, so an entry's index is usually higher than its offset.

use quorate_protocol::{HybridTime, LogIndex, Offset};
use quorate_storage::{Entry, EntryKind};

/// The end of a log, which its next entry must continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LogEnd {
    /// The last entry.
    pub(super) index: LogIndex,
    /// The base offset of the next batch.
    pub(super) next_offset: Offset,
    /// The latest append time of any entry.
    pub(super) time: HybridTime,
}

/// An entry that does not continue its log: the log has lost entries or holds foreign ones.
#[derive(Debug, thiserror::Error)]
#[error("entry {index} begins at offset {found}, but the log ends at offset {expected}")]
pub(super) struct Discontinuity {
    index: LogIndex,
    found: Offset,
    expected: Offset,
}

impl LogEnd {
    /// The end after one more entry.
    pub(super) fn after(&self, entry: &Entry) -> Result<Self, Discontinuity> {
        let found = entry.batch.base_offset();
        if found != self.next_offset || entry.index != self.index.next() {
            let index = entry.index;
            let expected = self.next_offset;
            return Err(Discontinuity {
                index,
                found,
                expected,
            });
        }
        Ok(Self {
            index: entry.index,
            next_offset: end_offset(entry),
            time: self.time.max(entry.batch.append_time()),
        })
    }
}

/// The offset after an entry.
pub(super) fn end_offset(entry: &Entry) -> Offset {
    match entry.kind {
        EntryKind::Data => entry.batch.next_offset(),
        _ => entry.batch.base_offset(),
    }
}
