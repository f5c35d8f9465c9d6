//! The writer of a log: writes many entries with one system call and one flush.
//!
//! It writes only to the *active* segment, the newest one; `truncate.rs` changes which one that is.
//! One thread calls it at a time. Readers on other threads find the segments in `shared`, and see
//! an entry as soon as it is written, flushed or not.
//!
//! # What is durable when
//!
//! The active file has three positions, `marked <= durable <= end`:
//!
//! | position | the frames before it are |
//! |---|---|
//! | `end` | written, and survive a crash of the process |
//! | `durable` | flushed, and survive a power cut |
//! | `marked` | covered by the *durable mark* in the file, so recovery reports an invalid frame among them as damage instead of cutting it off |
//!
//! A mark must not reach the disk before the frames that it covers, and a second flush for each
//! write would double the latency. So each flush carries the mark of the one before it, and a flush
//! without new entries lets the mark catch up. Bytes below the mark are overwritten or removed only
//! after the mark was lowered durably.
//!
//! Entries after `durable` can be durable too, as copies in the *journal*, which is one file that
//! many logs flush together. [`Journal::stage`](crate::Journal::stage) then sets `is_journaled`.
//!
//! # Errors
//!
//! | error | the log | the writer |
//! |---|---|---|
//! | `Invalid` | is unchanged: all entries are checked before the first is written | goes on |
//! | `Temporary`: no space, too many open files, or a failed read | has none of the new entries; those that they replace may be gone | goes on, and the caller repeats the write |
//! | `Fatal` | is as after a crash | refuses all further calls (`failed`) |
//!
//! A failed flush is always fatal and is never repeated: the kernel may have dropped the pages, and
//! a second flush would report success.

use std::io;
use std::io::IoSlice;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::LogIndex;

use super::LogConfig;
use super::active_file::ActiveFile;
use super::preallocation::has_ample_space;
use super::shared::SharedLog;
use super::spare::SpareFiles;
use crate::entry::Entry;
use crate::error::{CheckError, TrimError, WriteError};
use crate::file::Fault;
use crate::ids::IdFilesGuard;
use crate::layout::{ZEROS, in_memory};
use crate::segment::{
    BatchSummary, DurableMark, FRAME_LEN, Frame, LogCursor, PADDING, PAGE, SegmentRoller,
    checkpoint_path, index_path, padded,
};

/// Batches up to this length are copied next to their frame, which is cheaper than one more slice.
const COPY_MAX: usize = 2048;
/// Capacity of the scratch buffer that is kept between writes. Each log has one, so a large write
/// must not keep its memory.
pub(super) const SCRATCH_KEPT: usize = 64 << 10;
const _: () = assert!(
    ZEROS.len() as u64 >= PAGE,
    "one slice of zeros completes any page"
);

/// Writes one log. Needs exclusive access; meant to run on [`IoPool::Flush`](crate::IoPool::Flush).
///
/// Dropping the writer without [`LogWriter::close`] is safe, and equals a crash of the process:
/// opening the log then recovers the entries that may not have been flushed.
#[derive(Debug)]
pub struct LogWriter {
    pub(crate) shared: Arc<SharedLog>,
    pub(crate) config: LogConfig,
    pub(crate) active_file: ActiveFile,
    pub(crate) roller: SegmentRoller,
    /// File and text of the error after which all calls are refused.
    failed: Option<(PathBuf, String)>,
    scratch: Vec<u8>,
    /// The journal has got copies of entries since the last flush without entries.
    pub(crate) is_journaled: bool,
    pub(crate) spares: SpareFiles,
    /// Ends the background work on the tables of message ids when the writer is dropped.
    _ids: IdFilesGuard,
}

impl LogWriter {
    pub(crate) fn new(shared: Arc<SharedLog>, config: LogConfig, active_file: ActiveFile) -> Self {
        let roller = {
            let state = shared.state.read();
            let active = &state.active;
            SegmentRoller::new(config.segment_bytes, config.segment_age)
                .at(active.end.position, active.first_time)
        };
        let ids = Arc::clone(&shared.ids.read());
        Self {
            _ids: IdFilesGuard(ids),
            shared,
            config,
            active_file,
            roller,
            failed: None,
            scratch: Vec::new(),
            is_journaled: false,
            spares: SpareFiles::default(),
        }
    }

    /// Writes entries in order. With `sync`, everything written so far is durable when this
    /// returns. If the index of an entry is not above the last one, the log is first truncated
    /// there. With `sync` and without entries this only flushes, and if there is nothing to flush,
    /// it brings the durable mark up to date and frees the preallocated space. It also brings the
    /// mark up to date if the journal has copies of entries, so that the journal can drop them.
    ///
    /// # Errors
    /// After `Temporary` the log is usable and has none of these entries. `Invalid` changes
    /// nothing. After `Fatal` the writer refuses all further calls.
    pub fn write(&mut self, entries: &[Entry], sync: bool) -> Result<(), WriteError> {
        self.check_not_failed()?;
        if let Err(refusal) = self.check(entries) {
            return match refusal {
                CheckError::Invalid { index, why } => Err(WriteError::Invalid { index, why }),
                CheckError::Fault(fault) => Ok(self.remember_failure(Err(fault))?),
            };
        }
        let done = self.write_runs(entries).and_then(|()| {
            if sync {
                self.flush_after(entries)
            } else {
                Ok(())
            }
        });
        self.remember_failure(done)?;
        Ok(())
    }

    /// Hints that no reader needs the durable entries soon, so that they can leave the page cache.
    /// Those of a compacted log stay, because its keys are indexed next.
    pub fn release_cache(&mut self) {
        if !self.config.compacted {
            self.active_file.release_cache();
        }
    }

    /// Removes the segments whose last entry is not above `up_to`. There must be a checkpoint of
    /// the state after the last removed entry.
    ///
    /// # Errors
    /// `NoCheckpoint` removes nothing. After `Fatal` the writer refuses all further calls.
    pub fn trim(&mut self, up_to: LogIndex) -> Result<(), TrimError> {
        if let Err(WriteError::Fatal { path, source }) = self.check_not_failed() {
            return Err(TrimError::Fatal { path, source });
        }
        let last = {
            let state = self.shared.state.read();
            let kept = state
                .sealed
                .partition_point(|segment| segment.last_index() <= up_to);
            kept.checked_sub(1)
                .and_then(|at| state.sealed.get(at))
                .map(|last| last.last_index())
        };
        let Some(last) = last else { return Ok(()) };
        let path = checkpoint_path(&self.shared.dir, last);
        // A checkpoint that cannot be looked up replaces no segment either.
        if !matches!(self.shared.storage.exists(&path), Ok(true)) {
            return Err(TrimError::NoCheckpoint { index: last, path });
        }
        let done = self.remove_segments_up_to(last);
        self.remember_failure(done).map_err(|fault| match fault {
            Fault::Temporary { path, source } | Fault::Fatal { path, source } => {
                TrimError::Fatal { path, source }
            }
        })
    }

    /// Frees the space of removed segments that was kept for new ones, if it has waited too long,
    /// if the log is idle, or if the volume has little free space. `elapsed` is the time since the
    /// last call or removal; `disk_low` frees all of it. Returns whether some is still kept, so
    /// that another call is needed. Also repeats a removal that has failed.
    ///
    /// # Errors
    /// The volume reports an error. The writer then refuses all further calls.
    pub fn expire_spares(&mut self, elapsed: Duration, disk_low: bool) -> Result<bool, WriteError> {
        self.check_not_failed()?;
        let has_unremoved = !self.shared.remove_trimmed(|_| false);
        if self.spares.is_empty() {
            return Ok(has_unremoved);
        }
        let storage = &*self.shared.storage;
        let low = disk_low || !has_ample_space(storage, &self.active_file.path);
        let end = self.active_file.end.next_index;
        if self.spares.expire(storage, elapsed, end, low) {
            let done = self.active_file.cut_stale_bytes();
            self.remember_failure(done)?;
        }
        Ok(has_unremoved || !self.spares.is_empty())
    }

    /// Keeps the next few flushes from writing zeros ahead of the log, for a disk that is busy.
    pub const fn postpone_zeros(&mut self) {
        self.active_file.preallocation.postpone();
    }

    /// Makes everything durable and records it in the durable mark, so that opening the log has
    /// nothing to flush.
    ///
    /// # Errors
    /// The volume reports an error. The log is then as after a crash.
    pub fn close(mut self) -> Result<(), WriteError> {
        self.check_not_failed()?;
        self.active_file.preallocation.stop();
        // First, because the journal drops its copies of a closed log, also if a later step finds
        // no space.
        self.flush()?;
        self.spares.discard(&*self.shared.storage);
        self.active_file.write_mark(self.active_file.durable)?;
        self.active_file.set_len(self.active_file.end.position)?;
        self.active_file.sync_all()?;
        Ok(())
    }

    /// Decides whether the next entry begins a new segment.
    #[must_use]
    pub fn roller(&self) -> SegmentRoller {
        self.roller
    }

    fn check_not_failed(&self) -> Result<(), WriteError> {
        match &self.failed {
            None => Ok(()),
            Some((path, why)) => {
                let source = io::Error::other(format!("an earlier write failed: {why}"));
                Err(WriteError::Fatal {
                    path: path.clone(),
                    source,
                })
            }
        }
    }

    fn remember_failure(&mut self, done: Result<(), Fault>) -> Result<(), Fault> {
        if let Err(Fault::Fatal { path, source }) = &done {
            self.failed = Some((path.clone(), source.to_string()));
        }
        done
    }

    /// Writes checked entries in runs, each of which is consecutive and fits one segment.
    fn write_runs(&mut self, entries: &[Entry]) -> Result<(), Fault> {
        // The first index that this call writes.
        let mut undo = self.active_file.end.next_index;
        let mut rest = entries;
        while let Some(first) = rest.first() {
            if first.index < self.active_file.end.next_index {
                self.truncate(first.index)?;
                undo = undo.min(first.index);
            }
            let run = self.run_len(rest);
            assert!(run > 0, "a checked entry continues the log");
            let (now, later) = rest.split_at(run);
            let rolls = self.roller.rolls_before(first);
            let done = if rolls {
                self.roll(now.first())
            } else {
                Ok(())
            };
            match done.and_then(|()| self.append(now)) {
                Ok(()) => rest = later,
                Err(Fault::Temporary { path, source }) => {
                    self.undo_writes(undo)?;
                    return Err(Fault::Temporary { path, source });
                }
                Err(fatal) => return Err(fatal),
            }
        }
        Ok(())
    }

    /// Number of entries that can be written to one segment with one call. The first may begin a
    /// new segment.
    fn run_len(&self, entries: &[Entry]) -> usize {
        let mut roller = self.roller;
        let mut expected = self.active_file.end.next_index;
        let mut count = 0;
        for entry in entries {
            let rolls = roller.note(entry);
            if entry.index != expected || (rolls && count > 0) {
                break;
            }
            expected = expected.next();
            count += 1;
        }
        count
    }

    /// Appends consecutive entries to the active segment with one write.
    fn append(&mut self, entries: &[Entry]) -> Result<(), Fault> {
        let mut end = self.active_file.end;
        let mut frames = Vec::with_capacity(entries.len());
        for entry in entries {
            let (frame, batch) = framed(entry, &end);
            end.pass(&frame, &batch);
            frames.push((frame, batch));
        }
        // The thread that writes zeros ahead must not write to these bytes any more. An error of
        // its own is reported here.
        if let Some(why) = self.active_file.preallocation.claim(end.position) {
            return Err(Fault::fatal(&self.active_file.path, io::Error::other(why)));
        }
        let pieces = stage(&mut self.scratch, entries, &frames);
        let mut slices = Vec::with_capacity(pieces.len() + 1);
        let bytes = pieces
            .iter()
            .map(|piece| piece.bytes(&self.scratch, entries));
        slices.extend(bytes.map(IoSlice::new));
        let frame_slices = slices.len();
        // In a reused file, the kernel would read a page from the disk before it changes a part.
        let rest = in_memory(self.active_file.rest_of_page(end.position));
        slices.push(IoSlice::new(ZEROS.split_at(rest).0));
        self.active_file
            .file
            .write_vectored_at(&slices, self.active_file.end.position)
            .map_err(|error| Fault::of(&self.active_file.path, error))?;
        if let Some(crc) = &mut self.active_file.crc {
            let frames = slices.iter().take(frame_slices);
            frames.for_each(|slice| crc.update(slice));
        }
        self.active_file.note_written(end.position);
        self.scratch.clear();
        self.scratch.shrink_to(SCRATCH_KEPT);
        self.active_file.end = end;
        self.add_to_segment(&frames);
        Ok(())
    }

    fn add_to_segment(&mut self, frames: &[(Frame, BatchSummary)]) {
        let mut state = self.shared.state.write();
        for (frame, batch) in frames {
            self.roller
                .note_stored(frame.total_len(), batch.time, false);
            state.active.append(frame, batch);
        }
        assert!(
            state.active.end == self.active_file.end,
            "readers and the writer agree on the end of the log"
        );
    }

    /// Flushes everything written so far. The durable mark of the previous flush is written first
    /// and becomes durable with this one.
    pub(crate) fn flush(&mut self) -> Result<(), Fault> {
        let active_file = &mut self.active_file;
        let written = DurableMark::at(&active_file.end);
        assert!(
            active_file.durable <= written,
            "a mark covers only frames that the file has"
        );
        if active_file.durable == written && active_file.marked == written {
            return Ok(());
        }
        if active_file.durable > active_file.marked {
            // Some file systems need space even for this. With an older mark, opening the log
            // checks more.
            let marked = active_file.write_mark(active_file.durable);
            marked.or_else(Fault::pass_temporary)?;
        }
        active_file.sync_data()?;
        active_file.durable = written;
        // A failed flush of the thread that writes zeros may have dropped pages of frames too.
        if let Some(why) = active_file.preallocation.claim(written.length) {
            return Err(Fault::fatal(&active_file.path, io::Error::other(why)));
        }
        Ok(())
    }

    /// Flushes, and adapts the preallocated space to how busy the log is.
    fn flush_after(&mut self, entries: &[Entry]) -> Result<(), Fault> {
        let covered = self.active_file.durable.length..self.active_file.end.position;
        self.flush()?;
        if entries.is_empty() && std::mem::take(&mut self.is_journaled) {
            // The journal is about to drop its copies of acknowledged entries. The second flush
            // puts them below the mark, so that recovery would not cut off damage among them.
            self.flush()?;
        }
        let active_file = &mut self.active_file;
        match entries.last() {
            Some(last) => {
                let now_us = last.batch.append_time().micros();
                active_file.preallocation.advance(
                    &self.shared.storage,
                    &active_file.path,
                    covered,
                    now_us,
                );
                Ok(())
            }
            None if covered.is_empty() => active_file.cut_zeros(),
            // No ack waits for this flush: the entries are in the journal, or their topic flushes
            // at intervals.
            None => Ok(()),
        }
    }

    /// Removes what a call wrote before the volume was full.
    fn undo_writes(&mut self, undo: LogIndex) -> Result<(), Fault> {
        // The volume is full, and the write is repeated: it needs the space of the spare files.
        self.spares.discard(&*self.shared.storage);
        if undo < self.active_file.end.next_index {
            return self.truncate(undo);
        }
        self.active_file.cut_tail()
    }

    fn remove_segments_up_to(&mut self, last: LogIndex) -> Result<(), Fault> {
        let removed: Vec<(PathBuf, LogIndex)> = {
            let mut state = self.shared.state.write();
            // Before the files go: a reader that has one of them open repeats its read.
            state.epoch += 1;
            let count = state
                .sealed
                .partition_point(|segment| segment.last_index() <= last);
            state
                .sealed
                .drain(..count)
                .map(|gone| (gone.path, gone.header.base_index))
                .collect()
        };
        for (path, base) in removed {
            // A segment that is being sent to another replica is removed when that transfer ends.
            self.shared.pins.lock().defer_removal(base, path);
            self.shared.remove_index(index_path(&self.shared.dir, base));
        }
        self.spares.recycle_trimmed(&self.shared);
        self.shared.sync_dir()
    }
}

/// The frame for an entry at a position, and the summary of its batch.
pub(crate) fn framed(entry: &Entry, at: &LogCursor) -> (Frame, BatchSummary) {
    let batch = BatchSummary {
        base_offset: entry.batch.base_offset(),
        term: entry.batch.term(),
        time: entry.batch.append_time(),
        header_crc: entry.batch.header_crc(),
        body_crc: entry.batch.body_crc(),
        record_count: entry.batch.record_count(),
        base_sequence: entry.batch.base_sequence().get(),
    };
    let bare = Frame {
        index: entry.index,
        batch_len: entry.batch.len(),
        kind: entry.kind,
        chain: 0,
    };
    let chain = bare.chain_after(at.chain, batch.header_crc, batch.body_crc);
    (Frame { chain, ..bare }, batch)
}

/// A part of one write.
enum WritePiece {
    Scratch(usize, usize),
    Batch(usize),
}

impl WritePiece {
    #[expect(
        clippy::indexing_slicing,
        reason = "`stage` makes the pieces from these buffers"
    )]
    fn bytes<'a>(&self, scratch: &'a [u8], entries: &'a [Entry]) -> &'a [u8] {
        match self {
            Self::Scratch(from, to) => &scratch[*from..*to],
            Self::Batch(at) => entries[*at].batch.bytes(),
        }
    }
}

/// Puts frames, padding and small batches into the scratch buffer. Large batches are written from
/// where they are.
fn stage(
    scratch: &mut Vec<u8>,
    entries: &[Entry],
    frames: &[(Frame, BatchSummary)],
) -> Vec<WritePiece> {
    assert_eq!(entries.len(), frames.len(), "each entry has a frame");
    scratch.clear();
    let mut pieces = Vec::new();
    let mut from = 0;
    for (at, (entry, (frame, _))) in entries.iter().zip(frames).enumerate() {
        let batch = entry.batch.bytes();
        scratch.reserve(FRAME_LEN + PADDING.len());
        scratch.extend_from_slice(&frame.encode());
        if batch.len() <= COPY_MAX {
            scratch.extend_from_slice(batch);
        } else {
            pieces.push(WritePiece::Scratch(from, scratch.len()));
            pieces.push(WritePiece::Batch(at));
            from = scratch.len();
        }
        let padding = padded(batch.len()) - batch.len();
        scratch.extend_from_slice(PADDING.split_at(padding).0);
    }
    if from < scratch.len() {
        pieces.push(WritePiece::Scratch(from, scratch.len()));
    }
    pieces
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use bytes::Bytes;
    use quorate_protocol::{
        BatchBuilder, BatchIdentity, ByteSize, GroupId, GroupTag, HybridTime, Offset, RecordDraft,
        ReplicaId, Stamp, Term,
    };

    use super::*;
    use crate::entry::EntryKind;
    use crate::file::{SimulatedStorage, Storage};
    use crate::{Checkpoint, LogIdentity, create_log, open_log};

    const GROUP: GroupId = GroupId::new(1);
    const TERM: Term = Term::new(1);

    fn new_writer() -> LogWriter {
        let storage: Arc<dyn Storage> = Arc::new(SimulatedStorage::inline());
        let dir = Path::new("/log");
        let identity = LogIdentity {
            group: GROUP,
            tag: GroupTag::new(1),
            replica: ReplicaId::new(1),
        };
        let first = Checkpoint {
            index: LogIndex::new(1),
            term: TERM,
            membership: Bytes::new(),
            next_offset: Offset::ZERO,
            last_time: HybridTime::default(),
            log_start: Offset::ZERO,
            chain: 0,
            state: Bytes::new(),
        };
        create_log(&storage, dir, identity, &first).unwrap();
        let config = LogConfig {
            segment_bytes: ByteSize::new(16 << 20),
            segment_age: Duration::ZERO,
            compacted: false,
        };
        open_log(&storage, dir, config).unwrap().writer
    }

    /// An entry with one record, small enough to be copied.
    fn small_entry(offset: u64) -> Entry {
        let mut builder = BatchBuilder::new(COPY_MAX);
        let record = RecordDraft {
            key: None,
            value: Some(&[7; COPY_MAX / 2]),
            headers: &[],
            timestamp_us: 0,
            id: None,
        };
        builder.push(&record).unwrap();
        let batch = builder.finish(BatchIdentity::default()).stamp(Stamp {
            base_offset: Offset::new(offset),
            term: TERM,
            append_time: HybridTime::default(),
            group: GROUP,
        });
        Entry {
            index: LogIndex::new(offset + 2),
            kind: EntryKind::Data,
            batch,
        }
    }

    #[test]
    fn large_write_does_not_keep_its_buffer() {
        let mut writer = new_writer();
        let count = 4 * SCRATCH_KEPT / COPY_MAX;
        let entries: Vec<_> = (0..count as u64).map(small_entry).collect();
        writer.write(&entries, true).unwrap();
        assert!(writer.scratch.capacity() <= SCRATCH_KEPT);
    }
}
