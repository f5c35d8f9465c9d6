//! Maintains the key index in the background: indexes new records and merges ranges.

use std::sync::Arc;

use quorate_protocol::Offset;

use crate::compacted::key_index::{IndexedRange, RangeWriter};
use crate::compacted::key_merge::KeyMerge;
use crate::compacted::key_table::KeyTable;
use crate::compacted::pass_error::PassError;
use crate::log::LogReader;

/// Number of adjacent ranges that are merged into one. A search looks into each range, so there
/// must be few of them.
const MERGE_FAN_IN: usize = 8;
/// The newest ranges stay as they are: the next pass probably ends at one of them.
const NEWEST_UNMERGED: usize = 8;
/// Bytes of records that one step reads.
const STEP_BYTES: usize = 2 << 20;
/// Keys that one step merges.
const STEP_KEYS: usize = 30_000;

/// Background maintenance of one log's key index, in steps of a few milliseconds.
#[derive(Debug)]
pub struct IndexUpkeep {
    log: LogReader,
    merging: Option<Merging>,
}

#[derive(Debug)]
struct Merging {
    ranges: Vec<Arc<IndexedRange>>,
    merge: KeyMerge,
    writer: RangeWriter,
}

impl LogReader {
    /// Starts maintenance of the key index.
    #[must_use]
    pub fn keep_index(&self) -> IndexUpkeep {
        IndexUpkeep {
            log: self.clone(),
            merging: None,
        }
    }
}

impl IndexUpkeep {
    /// Does the next piece of work for the closed segments below `end`, which must be committed.
    /// Returns about how many bytes it has read and written; `None` if nothing is left to do.
    /// Blocks on disk I/O.
    ///
    /// # Errors
    /// See [`PassError`]. The index is as before.
    pub fn step(&mut self, end: Offset) -> Result<Option<usize>, PassError> {
        if let Some(merging) = self.merging.take() {
            return self.merge(merging).map(Some);
        }
        let index = &self.log.shared().keys;
        let closed = self.log.shared().state.read().active.header.base_offset;
        let end = end.min(closed);
        let mut read = 0;
        // A key lookup can run between two steps.
        while let Some(bytes) = self.log.extend_index(index, end)? {
            read += bytes;
            if read >= STEP_BYTES {
                return Ok(Some(read));
            }
        }
        // Logs whose keys are never looked up take no memory.
        index.store_below(end)?;
        let ranges = index.ranges();
        let Some(mergeable) = mergeable(&ranges) else {
            return Ok(None);
        };
        let Some(first) = mergeable.first() else {
            return Ok(None);
        };
        let tables = mergeable.iter().map(|range| &range.table);
        let keys = tables.clone().map(KeyTable::entries).sum();
        self.merging = Some(Merging {
            merge: KeyMerge::new(None, tables, self.log.keys_until())?,
            writer: index.range_writer(first.from, keys)?,
            ranges: mergeable.to_vec(),
        });
        Ok(Some(0))
    }

    fn merge(&mut self, mut merging: Merging) -> Result<usize, PassError> {
        let mut bytes = 0;
        for _ in 0..STEP_KEYS {
            let Some(merged) = merging.merge.next()? else {
                let ranges = &merging.ranges;
                if let (Some(first), Some(last)) = (ranges.first(), ranges.last()) {
                    let offsets = first.from..last.until;
                    let by = merging.writer.finish(offsets, last.merges + 1)?;
                    self.log.shared().keys.replace(ranges, by);
                }
                return Ok(bytes);
            };
            bytes += 2 * merged.key.len();
            merging.writer.push(&merged.key, merged.newest)?;
        }
        self.merging = Some(merging);
        Ok(bytes)
    }
}

/// Neighbouring ranges that were merged equally often, if there are enough.
fn mergeable(ranges: &[Arc<IndexedRange>]) -> Option<&[Arc<IndexedRange>]> {
    let older = ranges.len().saturating_sub(NEWEST_UNMERGED);
    let mut windows = ranges.get(..older)?.windows(MERGE_FAN_IN).rev();
    windows.find(|window| {
        let merges = window.iter().map(|range| range.merges);
        merges.clone().min() == merges.max()
    })
}
