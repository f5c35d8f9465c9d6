//! The infrequent operations of a writer: rolling to a new segment, and truncating entries that a
//! new leader has replaced.
//!
//! Both change several files. Each step is durable before the next one, and their order keeps three
//! rules on which opening a log relies:
//!
//! - Each segment but the newest is *sealed*: it ends with a footer.
//! - The *successor mark* of a segment names only a segment that exists.
//! - The *durable mark* of a segment covers only frames that the file has.
//!
//! # Rolling
//!
//! 1. Page 0 of the new segment is written under a temporary name.
//! 2. The old segment gets its footer.
//! 3. The new file is renamed.
//! 4. The old segment gets its successor mark. Only then is the first frame written.
//!
//! A temporary error can occur up to step 2, and changes nothing.
//!
//! # Truncating
//!
//! 1. The successor marks that name segments to remove are cleared.
//! 2. Readers stop seeing the entries, and `epoch` makes them repeat reads that are in progress.
//! 3. The later segments are removed, the newest first.
//! 4. In the segment that keeps entries, the durable marks are lowered if they are above the new
//!    end, and then the file is cut.
//!
//! After a crash the log is the old one, or a part of it that has at least the kept entries. After
//! a temporary error in step 4, the file is longer than readers see. The next write begins at or
//! before the removed entries, so it truncates again.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_protocol::{HybridTime, LogIndex};

use super::LogWriter;
use super::active_file::ActiveFile;
use super::sealed::{FrameWalker, IndexSource};
use super::segment_file::{clear_successor_mark, read_mark, stage_segment};
use super::segment_state::{Loaded, Segment};
use crate::entry::Entry;
use crate::error::ReadError;
use crate::file::{Access, Fault, File};
use crate::index::{IndexEntry, IndexSeal, SparseIndex};
use crate::layout::Crc;
use crate::segment::{LogCursor, SegmentHeader, SegmentRoller, frame_len, index_path};

impl LogWriter {
    /// Seals the active segment and begins the next one, for an entry. The new file is durable
    /// under a temporary name before the old one changes, so a temporary error changes nothing.
    pub(crate) fn roll(&mut self, first: Option<&Entry>) -> Result<(), Fault> {
        // A log that fills its segments will soon need more, so it keeps the files of removed ones.
        let first_len = first.map_or(0, |first| frame_len(first.batch.len()));
        let end = self.active_file.end.position.saturating_add(first_len);
        // Compacted topics should take little space.
        let is_busy = end > self.config.segment_bytes.get() && !self.config.compacted;
        self.spares.note_begun(&*self.shared.storage, is_busy);
        let (next, footer, seal) = {
            let crc = self.active_file.frames_crc();
            let crc = crc.map_err(|fault| self.read_failed(fault))?;
            let state = self.shared.state.read();
            let active = &state.active;
            assert!(
                !active.is_empty(),
                "an empty segment is never sealed: its successor would have the same name"
            );
            let next = Segment::empty(&self.shared.dir, active.successor(), active.end.time);
            (next, active.footer(crc).encode(), active.seal())
        };
        let storage = &*self.shared.storage;
        let (staged, stale) = match self.spares.stage(storage, &next.path, &next.header)? {
            Some(reused) => reused,
            None => (stage_segment(storage, &next.path, &next.header)?, 0),
        };
        if let Err(fault) = self.active_file.seal(&footer) {
            // The old segment stays the active one, so a part of a footer must not remain in it.
            if matches!(fault, Fault::Temporary { .. }) {
                staged.discard(storage)?;
                self.active_file.set_len(self.active_file.end.position)?;
                self.active_file.preallocation = self
                    .active_file
                    .preallocation
                    .restarted(self.active_file.end.position);
            }
            return Err(fault);
        }
        // The new file gets its name after the footer is durable, because opening a log requires a
        // footer in each segment but the newest.
        let file = staged.publish(storage)?;
        self.active_file
            .write_successor_mark(next.header.base_index)?;
        self.begin(next, file, stale, &seal)
    }

    fn begin(
        &mut self,
        mut next: Segment,
        file: Arc<dyn File>,
        stale: u64,
        seal: &IndexSeal,
    ) -> Result<(), Fault> {
        let limit = self.config.preallocation_limit();
        let mut active_file = ActiveFile::new(
            Arc::clone(&file),
            &next.path,
            next.fingerprint,
            next.end,
            limit,
        );
        active_file.crc = Some(Crc::new());
        active_file.has_stale_bytes(stale);
        let filled = next.end.position.max(stale);
        active_file.preallocation = self.active_file.preallocation.restarted(filled);
        next.loaded = Some(Loaded {
            file,
            index: SparseIndex::default(),
        });
        let mut state = self.shared.state.write();
        let sealed = state.active.header.base_index;
        let index = state
            .active
            .loaded
            .as_ref()
            .map(|loaded| loaded.index.encode(seal));
        state.roll(next);
        drop(state);
        self.shared.note_loaded();
        if let Some(bytes) = index {
            self.shared
                .store_index(index_path(&self.shared.dir, sealed), bytes);
        }
        self.active_file = active_file;
        self.roller = SegmentRoller::new(self.config.segment_bytes, self.config.segment_age);
        Ok(())
    }

    /// Removes the entries from `first` on. After a temporary error, the next call continues.
    pub(crate) fn truncate(&mut self, first: LogIndex) -> Result<(), Fault> {
        let start = self.shared.state.read().first_index();
        assert!(
            (start..self.active_file.end.next_index).contains(&first),
            "the first entry to remove is in the log"
        );
        let reopened = self.reopen_segment_before(first);
        let reopened = reopened.map_err(|fault| self.read_failed(fault))?;
        if let Some(reopened) = &reopened {
            self.clear_successor_marks(&reopened.active_file)?;
        }
        // Zeros that are written later could land on the new frames.
        self.active_file.preallocation.stop();
        if let Some(reopened) = reopened {
            let end = reopened.end;
            let removed = self.remove_later_segments(reopened.loaded, end);
            self.active_file = reopened.active_file;
            self.remove_files(removed)?;
            self.truncate_active(end)
        } else {
            let end = self.locate_in_active(first)?;
            {
                let mut state = self.shared.state.write();
                state.epoch += 1;
                state.active.truncate(end);
            }
            self.truncate_active(end)
        }
    }

    /// Opens the sealed segment that becomes the active one when the entries from `first` on are
    /// removed. `None` if the active segment keeps entries or is the only one. An index file that
    /// points to wrong positions is rebuilt from the log.
    fn reopen_segment_before(&self, first: LogIndex) -> Result<Option<ReopenedSegment>, Fault> {
        let (header, path, end, seal) = {
            let state = self.shared.state.read();
            // A segment that would keep no entry is removed: the entry that replaces its first one
            // decides again whether a segment begins there, as it does on the other replicas.
            if state.active.header.base_index < first {
                return Ok(None);
            }
            let before = state
                .sealed
                .partition_point(|old| old.header.base_index < first);
            let Some(holder) = state.sealed.get(before.saturating_sub(1)) else {
                return Ok(None);
            };
            (
                holder.header,
                holder.path.clone(),
                holder.end,
                holder.seal(),
            )
        };
        let file = self
            .shared
            .storage
            .open(&path, Access::Write)
            .map_err(|error| Fault::of(&path, error))?;
        let limit = self.config.preallocation_limit();
        let mut active_file =
            ActiveFile::new(Arc::clone(&file), &path, header.fingerprint(), end, limit);
        // The mark of a sealed segment may lag behind its end.
        active_file.marked = read_mark(&*file, &path, active_file.fingerprint)?;
        let load = |source| {
            let loaded = self.shared.load_files(&header, &seal, source);
            let index = loaded.map_err(|error| match error {
                // Opening the file may fail because too many others are open.
                ReadError::Io { path, source } => Fault::of(&path, source),
                damaged => unreadable(&path, &damaged),
            });
            let index = index?.index;
            let position = seek(&active_file, nearest(&header, &index, first), first)?;
            Ok((index, position))
        };
        let (index, position) =
            load(IndexSource::File).or_else(|_: Fault| load(IndexSource::Log))?;
        let loaded = Loaded { file, index };
        Ok(Some(ReopenedSegment {
            active_file,
            loaded,
            end: position,
        }))
    }

    /// The position before an entry of the log.
    pub(crate) fn position_before(&self, first: LogIndex) -> Result<LogCursor, Fault> {
        let reopened = self.reopen_segment_before(first);
        match reopened.map_err(|fault| self.read_failed(fault))? {
            Some(reopened) => Ok(reopened.end),
            None => self.locate_in_active(first),
        }
    }

    fn locate_in_active(&self, first: LogIndex) -> Result<LogCursor, Fault> {
        let start = {
            let state = self.shared.state.read();
            let active = &state.active;
            let index = active.loaded.as_ref().map(|loaded| &loaded.index);
            index.map_or_else(
                || LogCursor::start(&active.header, active.end.time),
                |index| nearest(&active.header, index, first),
            )
        };
        seek(&self.active_file, start, first).map_err(|fault| self.read_failed(fault))
    }

    /// A failed read has changed nothing, so the write is repeated. The volume learns of it, so
    /// that the replica is rebuilt if the error stays.
    fn read_failed(&self, fault: Fault) -> Fault {
        let Fault::Fatal { path, source } = fault else {
            return fault;
        };
        self.shared.storage.report_unreadable(&path, &source);
        Fault::Temporary { path, source }
    }

    /// Makes the segment that keeps entries the active one; returns the later segments, newest
    /// first.
    fn remove_later_segments(&self, loaded: Loaded, end: LogCursor) -> Vec<Segment> {
        let mut state = self.shared.state.write();
        state.epoch += 1;
        let mut removed = Vec::new();
        while state.active.header.base_index >= end.next_index {
            let Some(gone) = state.unroll() else { break };
            removed.push(gone);
        }
        state.active.loaded = Some(loaded);
        state.active.truncate(end);
        removed
    }

    /// Clears the successor marks from the segment that keeps entries on. This happens before the
    /// later files are removed: after a crash in between, the marks would report them as lost.
    fn clear_successor_marks(&self, kept: &ActiveFile) -> Result<(), Fault> {
        let later: Vec<PathBuf> = {
            let state = self.shared.state.read();
            let sealed = state.sealed.iter().rev();
            let later = sealed.take_while(|segment| segment.path != kept.path);
            later.map(|segment| segment.path.clone()).collect()
        };
        for path in &later {
            let file = self
                .shared
                .storage
                .open(path, Access::Write)
                .map_err(|error| Fault::of(path, error))?;
            clear_successor_mark(&*file, path)?;
        }
        clear_successor_mark(&*kept.file, &kept.path)
    }

    fn remove_files(&self, removed: Vec<Segment>) -> Result<(), Fault> {
        for gone in removed {
            let storage = &self.shared.storage;
            storage
                .remove(&gone.path)
                .map_err(|error| Fault::fatal(&gone.path, error))?;
            self.shared
                .remove_index(index_path(&self.shared.dir, gone.header.base_index));
        }
        self.shared.sync_dir()
    }

    fn truncate_active(&mut self, end: LogCursor) -> Result<(), Fault> {
        self.active_file.truncate(end)?;
        assert!(
            self.active_file.marked.length <= end.position,
            "the durable mark is lowered before new frames are written"
        );
        self.active_file.preallocation = self.active_file.preallocation.restarted(end.position);
        // A checksum cannot give back bytes, so the file is read when it is sealed.
        self.active_file.crc = None;
        let first_time = self.shared.state.read().active.first_time;
        self.roller = SegmentRoller::new(self.config.segment_bytes, self.config.segment_age)
            .at(end.position, first_time);
        Ok(())
    }
}

/// A sealed segment that was opened for writing.
struct ReopenedSegment {
    active_file: ActiveFile,
    loaded: Loaded,
    /// Position before the first entry to remove.
    end: LogCursor,
}

/// The closest indexed position before an entry.
fn nearest(header: &SegmentHeader, index: &SparseIndex, first: LogIndex) -> LogCursor {
    let near = index.since_last(|entry| entry.index < first).first();
    near.filter(|entry| entry.index < first).map_or_else(
        || LogCursor::start(header, HybridTime::new(0)),
        IndexEntry::cursor,
    )
}

/// Walks from a known position to the one before an entry.
fn seek(active_file: &ActiveFile, start: LogCursor, first: LogIndex) -> Result<LogCursor, Fault> {
    if first >= active_file.end.next_index {
        return Ok(active_file.end);
    }
    let mut walk = FrameWalker::new(Arc::clone(&active_file.file), start);
    while walk.cursor.next_index < first {
        let position = walk.cursor.position;
        let step = walk
            .step()
            .map_err(|error| Fault::fatal(&active_file.path, error))?;
        if let Err(why) = step {
            let error = ReadError::damaged(&active_file.path, position, why);
            return Err(unreadable(&active_file.path, &error));
        }
    }
    Ok(walk.cursor)
}

fn unreadable(path: &Path, error: &ReadError) -> Fault {
    Fault::fatal(path, std::io::Error::other(error.to_string()))
}
