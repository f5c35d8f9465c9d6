//! The end of a log, as both a log index and a record offset.
//!
//! Most control entries take no offset and a batch takes many, so the two numbers are unrelated.

use quorate_protocol::{HybridTime, LogIndex, Offset};
use quorate_storage::Entry;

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
            next_offset: entry.batch.next_offset(),
            time: self.time.max(entry.batch.append_time()),
        })
    }
}
