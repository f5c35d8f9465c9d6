//! An index of the keys written since the last compaction pass. It finds the newest record of a
//! key, and saves the next pass from reading the records.
//!
//! New keys are sorted in memory, and spill to a table on disk when they reach the memory limit.
//! The tables are unlinked files, so a restart discards them and the keys are indexed again.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_protocol::{Offset, RecordBatch, records};

use crate::compacted::key_filter::{KeyFilter, KeyFilterBuilder};
use crate::compacted::key_table::{KeyEntry, KeyTable, KeyTableWriter};
use crate::compacted::new_keys::NewKeys;
use crate::compacted::pass_error::PassError;
use crate::error::ReadError;
use crate::file::{Fault, Storage};

/// Memory for the keys that are not in a table.
const MEMORY_BYTES: usize = 1 << 20;

/// The newest record of each key in a range of offsets.
#[derive(Debug)]
pub(crate) struct IndexedRange {
    pub(crate) from: Offset,
    pub(crate) until: Offset,
    /// How often its keys were merged.
    pub(crate) merges: u32,
    pub(crate) table: KeyTable,
    filter: KeyFilter,
}

impl IndexedRange {
    fn find(&self, key: &[u8]) -> Result<Option<KeyEntry>, ReadError> {
        let (path, ..) = self.table.file();
        if self.filter.may_have(path, key)? {
            self.table.get(key)
        } else {
            Ok(None)
        }
    }
}

/// Writes the table and the filter of a range.
#[derive(Debug)]
pub(crate) struct RangeWriter {
    table: KeyTableWriter,
    filter: KeyFilterBuilder,
}

impl RangeWriter {
    /// Adds an entry. Its key must be greater than those before.
    pub(crate) fn push(&mut self, key: &[u8], entry: KeyEntry) -> Result<(), Fault> {
        self.filter.add(key);
        self.table.push(key, entry)
    }

    /// The range of these offsets, whose keys were merged this many times.
    pub(crate) fn finish(self, offsets: Range<Offset>, merges: u32) -> Result<IndexedRange, Fault> {
        let table = self.table.finish_unlinked()?;
        let (path, file, end) = table.file();
        Ok(IndexedRange {
            from: offsets.start,
            until: offsets.end,
            merges,
            filter: self.filter.finish(path, file, end)?,
            table,
        })
    }
}

/// The index of one log, or of a part of it.
#[derive(Debug)]
pub(crate) struct KeyIndex {
    /// The prefix of file names.
    name: &'static str,
    storage: Arc<dyn Storage>,
    dir: PathBuf,
    indexed: Mutex<IndexedKeys>,
}

#[derive(Debug, Default)]
struct IndexedKeys {
    /// Neighbouring ranges, the oldest first. What lies between two of them has no keys.
    ranges: Vec<Arc<IndexedRange>>,
    /// The keys of the records after these ranges.
    new: NewKeys,
    new_from: Offset,
    /// The records below this offset are indexed.
    next: Offset,
}

impl IndexedKeys {
    fn from(start: Offset) -> Self {
        Self {
            new_from: start,
            next: start,
            ..Self::default()
        }
    }

    /// Adds the keys of the records in `self.next..end`. They must be the next ones of the log.
    fn add(&mut self, dir: &Path, batch: &RecordBatch, end: Offset) -> Result<(), ReadError> {
        each_key(dir, batch, self.next..end, |key, entry| {
            self.new.insert(key, entry)
        })?;
        self.next = batch.next_offset().min(end).max(self.next);
        Ok(())
    }
}

/// Passes the key of each record of a batch in `offsets` to a function, the oldest first. A record
/// that cannot be decoded is damage of the log in `dir`: a pass would remove it, and the rest of
/// its batch.
pub(crate) fn each_key(
    dir: &Path,
    batch: &RecordBatch,
    offsets: Range<Offset>,
    mut visit: impl FnMut(&[u8], KeyEntry),
) -> Result<(), ReadError> {
    let payload = batch.payload();
    let all = records(&payload, batch.record_count(), batch.base_timestamp_us());
    let mut offset = batch.base_offset();
    for record in all {
        let record = record.map_err(|_| ReadError::Undecodable { dir: dir.into() })?;
        if offsets.contains(&offset)
            && let Some(key) = record.key
        {
            let deleted = record.value.is_none();
            visit(key, KeyEntry { offset, deleted });
        }
        offset = offset.next();
    }
    Ok(())
}

impl KeyIndex {
    /// An index of the records from `start` on, with files in this directory.
    pub(crate) fn new(
        name: &'static str,
        storage: &Arc<dyn Storage>,
        dir: &Path,
        start: Offset,
    ) -> Self {
        Self {
            name,
            storage: Arc::clone(storage),
            dir: dir.into(),
            indexed: Mutex::new(IndexedKeys::from(start)),
        }
    }

    /// Adds more of the records from `start` on and below `end`, which `read` returns from an
    /// offset on. Returns how many bytes, or `None` if all of them are indexed. Blocks on disk I/O.
    pub(crate) fn extend(
        &self,
        start: Offset,
        end: Offset,
        read: impl FnOnce(Offset) -> Result<Vec<RecordBatch>, ReadError>,
    ) -> Result<Option<usize>, PassError> {
        let mut indexed = self.indexed.lock();
        if indexed.next < start {
            *indexed = IndexedKeys::from(start);
        }
        if indexed.next >= end {
            return Ok(None);
        }
        if indexed.new.memory() >= MEMORY_BYTES {
            self.store(&mut indexed)?;
        }
        let batches = match read(indexed.next) {
            // The records were removed since.
            Err(ReadError::OutOfRange { start, .. }) if start > indexed.next => return Ok(Some(0)),
            read => read?,
        };
        for batch in &batches {
            indexed.add(&self.dir, batch, end)?;
        }
        if batches.is_empty() {
            indexed.next = end;
        }
        Ok(Some(batches.iter().map(RecordBatch::len).sum()))
    }

    /// Reads the keys of the table that had this name, if it is in use. Blocks on disk I/O.
    pub(crate) fn verify_table(&self, path: &Path) -> Result<(), ReadError> {
        let ranges = self.indexed.lock().ranges.clone();
        for range in ranges.iter().filter(|range| range.table.file().0 == path) {
            let (_, file, end) = range.table.file();
            file.release_cache(0..end);
            let mut scan = range.table.scan();
            while scan.next()?.is_some() {}
        }
        Ok(())
    }

    /// The bytes of the keys in memory, or their limit while another thread works on them.
    pub(crate) fn memory(&self) -> usize {
        self.indexed
            .try_lock()
            .map_or(MEMORY_BYTES, |indexed| indexed.new.memory())
    }

    /// The records below this offset are indexed.
    pub(crate) fn end(&self) -> Offset {
        self.indexed.lock().next
    }

    /// Moves the keys from memory to a table, unless some of them are at `end` or after it.
    pub(crate) fn store_below(&self, end: Offset) -> Result<(), PassError> {
        let mut indexed = self.indexed.lock();
        if indexed.next <= end {
            self.store(&mut indexed)?;
            indexed.new = NewKeys::default();
        }
        Ok(())
    }

    fn store(&self, indexed: &mut IndexedKeys) -> Result<(), Fault> {
        let from = indexed.new_from;
        let until = indexed.next;
        if !indexed.new.is_empty() {
            let mut writer = self.range_writer(from, indexed.new.len())?;
            for (key, entry) in indexed.new.sorted() {
                writer.push(key, entry)?;
            }
            let range = writer.finish(from..until, 0)?;
            indexed.ranges.push(Arc::new(range));
        }
        indexed.new.clear();
        indexed.new_from = until;
        Ok(())
    }

    /// Begins a range with at most this many keys.
    pub(crate) fn range_writer(&self, from: Offset, keys: u64) -> Result<RangeWriter, Fault> {
        let name = format!("{}-{}.keys", self.name, from.get());
        Ok(RangeWriter {
            table: KeyTableWriter::create_unlinked(&*self.storage, &self.dir.join(name))?,
            filter: KeyFilterBuilder::new(keys),
        })
    }

    /// Tables with all keys of the records between the start of the index and an offset, which must
    /// be indexed; and the offset where the last of them ends, since one that goes further is not
    /// among them.
    pub(crate) fn tables_until(
        &self,
        until: Offset,
    ) -> Result<(Vec<Arc<IndexedRange>>, Offset), PassError> {
        let mut indexed = self.indexed.lock();
        if indexed.new_from < until {
            self.store(&mut indexed)?;
        }
        let whole = indexed.ranges.partition_point(|range| range.until <= until);
        let (whole, further) = indexed.ranges.split_at(whole);
        let end = further.first().map_or(until, |range| range.from.min(until));
        Ok((whole.to_vec(), end))
    }

    /// Forgets the ranges below an offset, because a pass has their keys.
    pub(crate) fn forget_until(&self, until: Offset) {
        self.indexed
            .lock()
            .ranges
            .retain(|range| range.until > until);
    }

    /// The newest record of a key, if the index has one. Blocks on disk I/O.
    pub(crate) fn find(&self, key: &[u8]) -> Result<Option<KeyEntry>, ReadError> {
        let ranges = {
            let indexed = self.indexed.lock();
            if let Some(entry) = indexed.new.get(key) {
                return Ok(Some(entry));
            }
            indexed.ranges.clone()
        };
        for range in ranges.iter().rev() {
            if let Some(entry) = range.find(key)? {
                return Ok(Some(entry));
            }
        }
        Ok(None)
    }

    /// All ranges, the oldest first.
    pub(crate) fn ranges(&self) -> Vec<Arc<IndexedRange>> {
        self.indexed.lock().ranges.clone()
    }

    /// Replaces ranges with the result of merging them, unless some of them are gone.
    pub(crate) fn replace(&self, merged: &[Arc<IndexedRange>], by: IndexedRange) {
        let mut indexed = self.indexed.lock();
        let Some(first) = merged.first() else { return };
        let ranges = indexed.ranges.iter();
        let Some(at) = ranges.clone().position(|range| Arc::ptr_eq(range, first)) else {
            return;
        };
        let same = ranges.skip(at).zip(merged);
        if same
            .filter(|(left, right)| Arc::ptr_eq(left, right))
            .count()
            == merged.len()
        {
            indexed.ranges.splice(at..at + merged.len(), [Arc::new(by)]);
        }
    }
}
