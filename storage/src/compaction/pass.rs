//! One compaction pass, in steps of a few milliseconds that a background thread can do between
//! other work.

use std::path::Path;
use std::sync::Arc;

use quorate_protocol::{ByteSize, Compaction, Offset, RecordBatch};

use crate::compacted::key_index::{IndexedRange, KeyIndex};
use crate::compacted::key_merge::KeyMerge;
use crate::compacted::key_table::{KeyScan, KeyTableWriter};
use crate::compacted::manifest::{CompactionOrder, FileSum, Manifest, keys_path, part_path};
use crate::compacted::part::{PartHead, PartWriter};
use crate::compacted::pass_error::PassError;
use crate::compacted::view::CompactedView;
use crate::error::ReadError;
use crate::file::Staged;
use crate::log::{LogReader, ReadOutcome};
use crate::read_mode::ReadMode;

/// Bytes of records that one step reads.
const STEP_BYTES: usize = 1 << 20;
/// A part is about this long.
const PART_BYTES: u64 = 16 << 20;
/// Keys that one step merges or looks at.
const STEP_KEYS: usize = 10_000;
/// Maximum number of records selected at a time. Each takes 8 bytes, temporarily 16.
const CHOSEN_MAX: usize = 1 << 20;

/// What one step did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PassStep {
    /// Approximate number of bytes read and written.
    pub bytes: usize,
    /// The segments below this offset are no longer needed.
    pub done: Offset,
    /// Whether the pass has completed.
    pub ended: bool,
}

#[derive(Debug)]
enum Work {
    /// Indexes the new records. `from` is the first one that earlier passes did not cover.
    Index {
        from: Offset,
    },
    /// Indexes the records that the log's index holds only in a range that extends past the end of
    /// the pass.
    IndexRest {
        from: Offset,
        tables: Vec<Arc<IndexedRange>>,
        rest: KeyIndex,
    },
    /// Writes the table of all keys. `changed` is the first record that the new table does not name
    /// any more.
    Merge {
        merge: Box<KeyMerge>,
        writer: Box<KeyTableWriter>,
        changed: Offset,
    },
    /// Chooses the next records that stay.
    Choose {
        scan: KeyScan,
        chosen: ChosenOffsets,
    },
    /// Copies them.
    Copy {
        next: Offset,
        chosen: Vec<Offset>,
        until: Offset,
    },
    Ended,
}

/// One pass over a log.
#[derive(Debug)]
pub struct CompactionPass {
    log: LogReader,
    order: CompactionOrder,
    part: Option<PartWriter>,
    part_bytes: u64,
    work: Work,
    /// The offset after the last tombstone that this pass or an earlier one has removed.
    tombstones_end: Offset,
    /// Changes when the log is replaced by a snapshot.
    generation: u64,
}

impl LogReader {
    /// The newest pass over this log, and whether it was completed; `None` if there was none.
    #[must_use]
    pub fn newest_pass(&self) -> Option<(CompactionOrder, bool)> {
        let view = self.shared().compacted()?;
        Some((view.manifest.order, view.manifest.is_complete()))
    }

    /// The offsets below this one are in compacted files, so the log does not need their segments.
    #[must_use]
    pub fn compacted_until(&self) -> Offset {
        let view = self.shared().compacted();
        view.map_or(Offset::ZERO, |view| view.manifest.done)
    }

    /// What the passes have removed. A read that has ended lacks nothing else.
    #[must_use]
    pub fn compaction(&self) -> Compaction {
        let Some(view) = self.shared().compacted() else {
            return Compaction::default();
        };
        Compaction {
            tombstones_end: view.tombstones_end,
            // A pass begins again at the first part that it changes, so `done` can fall.
            values_end: view.manifest.done.max(view.tombstones_end),
        }
    }

    /// Bytes of compacted files.
    #[must_use]
    pub fn compacted_bytes(&self) -> ByteSize {
        let view = self.shared().compacted();
        ByteSize::new(view.map_or(0, |view| view.manifest.bytes()))
    }

    /// Begins a pass. If an earlier one was interrupted, that one is completed first.
    #[must_use]
    pub fn compact(&self, order: CompactionOrder) -> CompactionPass {
        // First, so that the pass ends if a snapshot replaces the files that it begins with.
        let generation = self.shared().compaction.lock().generation;
        let view = self.shared().compacted();
        let interrupted = view.filter(|view| !view.manifest.is_complete());
        let (order, work) = match interrupted {
            Some(view) => {
                let chosen = ChosenOffsets::new(view.manifest.done);
                let scan = view.keys.scan();
                (view.manifest.order, Work::Choose { scan, chosen })
            }
            None => {
                let from = self.compacted_until().max(self.log_start());
                (order, Work::Index { from })
            }
        };
        CompactionPass {
            log: self.clone(),
            order,
            part: None,
            part_bytes: PART_BYTES,
            work,
            tombstones_end: self.compaction().tombstones_end,
            generation,
        }
    }
}

impl CompactionPass {
    /// Sets another part size. It must be the same for all passes over one log, on all replicas.
    #[must_use]
    pub const fn with_parts_of(mut self, bytes: u64) -> Self {
        self.part_bytes = bytes;
        self
    }

    /// Does the next piece of work. Blocks on disk I/O.
    ///
    /// # Errors
    /// See [`PassError`]. The pass must be dropped, and a new one begun.
    pub fn step(&mut self) -> Result<PassStep, PassError> {
        let shared = Arc::clone(self.log.shared());
        let lock = shared.compaction.lock();
        if lock.replacing || lock.generation != self.generation {
            self.work = Work::Ended;
            return Ok(PassStep {
                bytes: 0,
                done: Offset::ZERO,
                ended: true,
            });
        }
        let stepped = self.work();
        let bytes = match stepped {
            Ok(bytes) => bytes,
            Err(error) => {
                self.remove_unfinished()?;
                return Err(error);
            }
        };
        Ok(PassStep {
            bytes,
            done: self.log.compacted_until(),
            ended: matches!(self.work, Work::Ended),
        })
    }

    fn work(&mut self) -> Result<usize, PassError> {
        match std::mem::replace(&mut self.work, Work::Ended) {
            Work::Index { from } => self.index(from),
            Work::IndexRest { from, tables, rest } => self.index_rest(from, tables, rest),
            Work::Merge {
                merge,
                writer,
                changed,
            } => self.merge(merge, writer, changed),
            Work::Choose { scan, chosen } => self.choose(scan, chosen),
            Work::Copy {
                next,
                chosen,
                until,
            } if next >= until => {
                drop(chosen);
                self.end_window(until)
            }
            Work::Copy {
                next,
                chosen,
                until,
            } => self.copy(next, chosen, until),
            Work::Ended => Ok(0),
        }
    }

    fn read(&self, from: Offset, until: Offset) -> Result<Vec<RecordBatch>, ReadError> {
        match self.log.read(from, until, STEP_BYTES, ReadMode::Blocking)? {
            ReadOutcome::Batches(batches) => Ok(batches),
            ReadOutcome::WouldBlock => unreachable!("a blocking read has a result"),
        }
    }

    fn index(&mut self, from: Offset) -> Result<usize, PassError> {
        let index = &self.log.shared().keys;
        let until = self.order.until;
        if let Some(bytes) = self.log.extend_index(index, until)? {
            self.work = Work::Index { from };
            return Ok(bytes);
        }
        let (tables, end) = index.tables_until(until)?;
        let log = self.log.shared();
        let rest = KeyIndex::new("pass", &log.storage, &log.dir, end.max(from));
        self.work = Work::IndexRest { from, tables, rest };
        Ok(0)
    }

    fn index_rest(
        &mut self,
        from: Offset,
        mut tables: Vec<Arc<IndexedRange>>,
        rest: KeyIndex,
    ) -> Result<usize, PassError> {
        if let Some(bytes) = self.log.extend_index(&rest, self.order.until)? {
            self.work = Work::IndexRest { from, tables, rest };
            return Ok(bytes);
        }
        tables.extend(rest.tables_until(self.order.until)?.0);
        let older = self.log.shared().compacted();
        let older = older.as_ref().map(|view| &view.keys);
        let merge = KeyMerge::new(older, tables.iter().map(|range| &range.table), from)?;
        let path = keys_path(self.dir(), self.order.pass);
        let writer = KeyTableWriter::create(&**self.log.storage(), &path)?;
        let changed = self.order.until;
        self.work = Work::Merge {
            merge: Box::new(merge),
            writer: Box::new(writer),
            changed,
        };
        Ok(0)
    }

    fn dir(&self) -> &Path {
        &self.log.shared().dir
    }

    fn merge(
        &mut self,
        mut merge: Box<KeyMerge>,
        mut writer: Box<KeyTableWriter>,
        mut changed: Offset,
    ) -> Result<usize, PassError> {
        let mut bytes = 0;
        for _ in 0..STEP_KEYS {
            let Some(merged) = merge.next()? else {
                let keys = writer.finish(&**self.log.storage())?;
                return self.begin_copy(keys, changed).map(|()| bytes);
            };
            changed = changed.min(merged.replaced.unwrap_or(changed));
            let newest = merged.newest;
            if newest.deleted && newest.offset < self.order.drop_below {
                changed = changed.min(newest.offset);
                self.tombstones_end = self.tombstones_end.max(newest.offset.next());
                continue;
            }
            bytes += merged.key.len();
            writer.push(&merged.key, newest)?;
        }
        self.work = Work::Merge {
            merge,
            writer,
            changed,
        };
        Ok(bytes)
    }

    /// Commits the new key table. Full parts before the first removed record stay as they are.
    fn begin_copy(&mut self, keys: FileSum, changed: Offset) -> Result<(), PassError> {
        let before = self.log.shared().compacted();
        let before = before.as_ref().map(|view| &view.manifest);
        let parts = before.map_or_else(Vec::new, |manifest| manifest.parts.clone());
        let start = before.map_or_else(|| self.log.log_start(), |manifest| manifest.start);
        // The last part need not be full, so the next records belong in it.
        let full = parts.len().saturating_sub(1);
        let kept = parts.partition_point(|(_, part)| part.next <= changed);
        let done = match kept.min(full).checked_sub(1).and_then(|at| parts.get(at)) {
            Some((_, part)) => part.next,
            None => start,
        };
        let end = before.map_or(start, |manifest| manifest.end);
        let manifest = Manifest {
            order: self.order,
            keys,
            start,
            done,
            end,
            parts,
        };
        self.log
            .shared()
            .set_compacted(manifest, self.tombstones_end)?;
        self.log.shared().keys.forget_until(self.order.until);
        self.choose_from(done);
        Ok(())
    }

    fn choose_from(&mut self, from: Offset) {
        self.work = Work::Choose {
            scan: self.committed().keys.scan(),
            chosen: ChosenOffsets::new(from),
        };
    }

    /// The compacted files, once the keys of this pass are among them.
    fn committed(&self) -> Arc<CompactedView> {
        let view = self.log.shared().compacted();
        view.expect("a pass commits its keys before it copies")
    }

    fn choose(&mut self, mut scan: KeyScan, mut chosen: ChosenOffsets) -> Result<usize, PassError> {
        for _ in 0..STEP_KEYS {
            let Some(entry) = scan.next()? else {
                let from = chosen.from;
                let (chosen, end) = chosen.finish();
                self.work = Work::Copy {
                    next: from,
                    chosen,
                    until: end.unwrap_or(self.order.until),
                };
                return Ok(0);
            };
            chosen.add(entry.offset);
        }
        self.work = Work::Choose { scan, chosen };
        Ok(STEP_KEYS * 8)
    }

    #[expect(
        clippy::indexing_slicing,
        reason = "a read returns batches that overlap its range"
    )]
    fn copy(
        &mut self,
        next: Offset,
        chosen: Vec<Offset>,
        until: Offset,
    ) -> Result<usize, PassError> {
        let batches = self.read(next, until)?;
        let mut bytes = 0;
        for batch in &batches {
            let first = chosen.partition_point(|offset| *offset < next.max(batch.base_offset()));
            let end = chosen.partition_point(|offset| *offset < batch.next_offset().min(until));
            let kept = &chosen[first..end];
            let records = usize::try_from(batch.record_count()).unwrap_or(usize::MAX);
            // What is read, and about what is written.
            bytes += batch.len() + batch.len() * kept.len() / records.max(1);
            let ranges = ranges(kept);
            for run in batch.runs(&ranges) {
                let head = PartHead {
                    tag: self.log.shared().identity.tag,
                    origin: batch.origin(),
                    first: self.log.compacted_until(),
                };
                let path = part_path(self.dir(), head.first, self.order.pass);
                let part = match &mut self.part {
                    Some(part) => part,
                    empty => {
                        let created = PartWriter::create(
                            &**self.log.storage(),
                            &path,
                            head,
                            self.part_bytes,
                        )?;
                        empty.insert(created)
                    }
                };
                if part.push(&run)? {
                    self.end_part(run.next_offset())?;
                }
            }
        }
        let next = batches.last().map_or(until, RecordBatch::next_offset);
        self.work = Work::Copy {
            next,
            chosen,
            until,
        };
        Ok(bytes)
    }

    /// Completes a part and commits it in place of the files that it was copied from.
    fn end_part(&mut self, next: Offset) -> Result<(), PassError> {
        let part = self
            .part
            .take()
            .map(|part| part.finish(&**self.log.storage(), next));
        let part = part.transpose()?;
        let mut manifest = self.committed().manifest.clone();
        let pass = self.order.pass;
        let done = manifest.done;
        let new = manifest
            .parts
            .partition_point(|(_, part)| part.next <= done);
        let old = manifest.parts.split_off(new);
        manifest.parts.extend(part.map(|part| (pass, part)));
        let left = old.into_iter().filter(|(_, part)| part.next > next);
        manifest.parts.extend(left);
        manifest.done = next;
        manifest.end = manifest.end.max(next);
        self.log
            .shared()
            .set_compacted(manifest, self.tombstones_end)
    }

    fn end_window(&mut self, until: Offset) -> Result<usize, PassError> {
        if until < self.order.until {
            self.choose_from(until);
            return Ok(0);
        }
        self.end_part(until)?;
        self.work = Work::Ended;
        Ok(0)
    }

    fn remove_unfinished(&mut self) -> Result<(), PassError> {
        let storage = self.log.storage();
        if let Some(part) = self.part.take() {
            part.discard(&**storage)?;
        }
        Staged::remove_leftover(&**storage, &keys_path(self.dir(), self.order.pass))?;
        Ok(())
    }
}

/// Ascending offsets as ranges.
fn ranges(offsets: &[Offset]) -> Vec<(Offset, Offset)> {
    let mut ranges: Vec<(Offset, Offset)> = Vec::new();
    for offset in offsets {
        match ranges.last_mut() {
            Some((_, end)) if *end == *offset => *end = offset.next(),
            _ => ranges.push((*offset, offset.next())),
        }
    }
    ranges
}

/// Collects the smallest of the added offsets, from a lower bound on.
#[derive(Debug)]
struct ChosenOffsets {
    from: Offset,
    /// Greater offsets are not among the smallest ones.
    limit: Offset,
    offsets: Vec<Offset>,
}

impl ChosenOffsets {
    const fn new(from: Offset) -> Self {
        Self {
            from,
            limit: Offset::new(u64::MAX),
            offsets: Vec::new(),
        }
    }

    fn add(&mut self, offset: Offset) {
        if offset < self.from || offset > self.limit {
            return;
        }
        self.offsets.push(offset);
        // A selection takes linear time. After as many new offsets as it keeps, that is constant
        // for each.
        if self.offsets.len() >= CHOSEN_MAX * 2 {
            self.shrink();
        }
    }

    fn shrink(&mut self) {
        let (_, greatest, _) = self.offsets.select_nth_unstable(CHOSEN_MAX - 1);
        self.limit = *greatest;
        self.offsets.truncate(CHOSEN_MAX);
    }

    /// The offsets in order, and the end of the range that they cover unless it is everything.
    fn finish(mut self) -> (Vec<Offset>, Option<Offset>) {
        if self.offsets.len() > CHOSEN_MAX {
            self.shrink();
        }
        self.offsets.sort_unstable();
        let all = self.limit == Offset::new(u64::MAX);
        (self.offsets, (!all).then(|| self.limit.next()))
    }
}
