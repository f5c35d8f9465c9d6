//! What other files prove about the end of a log.
//!
//! The durable mark lags behind the flushes, so damage above it looks like a torn write. These
//! checks run before recovery changes a segment: a start that finds a loss leaves the proof, and
//! the intact records after the damage, to the next start and to a salvage.

use std::path::Path;

use quorate_protocol::{LogIndex, Term};

use super::chained::ChainedEntry;
use super::recovery::SegmentScan;
use super::unflushed::is_marked_unflushed;
use crate::error::OpenError;
use crate::file::Storage;
use crate::ids::tables_end;
use crate::segment::{LogCursor, checkpoint_path};

/// What is known of a log from outside its segments.
pub(super) struct Evidence<'a> {
    /// The commit hint in the state log.
    pub(super) committed: LogIndex,
    /// The term in the state log, if the caller knows it.
    pub(super) term: Option<Term>,
    /// The journal's copies, by ascending index.
    pub(super) copies: &'a [ChainedEntry],
    /// The indices of the checkpoint files, ascending.
    pub(super) checkpoints: &'a [LogIndex],
}

impl Evidence<'_> {
    /// Checks that nothing after `end` was ever durable. `end` includes the entries that the
    /// journal restores after those of `scan`.
    pub(super) fn check(
        &self,
        storage: &dyn Storage,
        dir: &Path,
        scan: &SegmentScan,
        end: &LogCursor,
    ) -> Result<(), OpenError> {
        let last = end.last_index();
        let why = if last < self.committed {
            "the log ends before an entry that this broker knows to be committed"
        } else if self.last_journaled() > Some(last) {
            "the log ends before entries that the journal has, so those between them are lost"
        } else if let Some(beyond) = self.checkpoints.last().filter(|index| **index > last) {
            let why = "the log ends before this checkpoint";
            return Err(OpenError::damaged(&checkpoint_path(dir, *beyond), 0, why));
        } else if has_later_ids(storage, dir, scan, end)? {
            "the log ends before records whose message ids were stored"
        } else {
            return Ok(());
        };
        let segment = &scan.segment;
        Err(OpenError::damaged(&segment.path, segment.end.position, why))
    }

    /// The last entry that the log must have because the journal has it. A copy is made only when
    /// all earlier entries are durable or copied with it. But it proves nothing if the log may have
    /// been truncated or replaced by a snapshot since. Only the leader of a later term than the
    /// entry's can cause that, and the replica saves that term first.
    fn last_journaled(&self) -> Option<LogIndex> {
        let term = self.term?;
        let mut entries = self.copies.iter().map(|copy| &copy.entry);
        let last = entries.rfind(|entry| entry.term() >= term);
        last.map(|entry| entry.index)
    }
}

/// Whether a table has the ids of records in what looks like a torn write. Tables are written from
/// applied entries, which are durable unless the log flushes at intervals. Those of a snapshot may
/// reach beyond its end, but they are cut before the log takes a write that could be torn.
fn has_later_ids(
    storage: &dyn Storage,
    dir: &Path,
    scan: &SegmentScan,
    end: &LogCursor,
) -> Result<bool, OpenError> {
    let io = |error| OpenError::io(dir, error);
    Ok(scan.torn().is_some()
        && tables_end(storage, dir).map_err(io)? > end.next_offset
        && !is_marked_unflushed(storage, dir).map_err(io)?)
}
