//! Reads of a segment: planned with the index, done in one system call, and checked frame by frame.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use quorate_protocol::{HybridTime, LogIndex, Offset, RecordBatch};

use super::segment_state::Segment;
use super::shared::SegmentMap;
use crate::entry::{Entry, EntryKind};
use crate::file::File;
use crate::index::{IndexEntry, STRIDE};
use crate::layout::in_memory;
use crate::read_mode::ReadMode;
use crate::segment::{BatchSummary, FRAME_LEN, Frame, LogCursor};

/// Maximum length of one read, except for a single longer batch.
const READ_BYTES_MAX: u64 = 16 << 20;

/// What a read looks for: the range `[from, to)` of offsets or entries, or the first frame at or
/// after a time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ReadTarget {
    Offsets(Offset, Offset),
    Entries(LogIndex, LogIndex),
    Time(HybridTime),
}

impl ReadTarget {
    fn may_begin_at(&self, entry: &IndexEntry) -> bool {
        match self {
            Self::Offsets(from, _) => entry.offset <= *from,
            Self::Entries(from, _) => entry.index <= *from,
            Self::Time(time) => entry.time < *time,
        }
    }

    /// Whether the first wanted frame is before this position.
    fn begins_before(&self, cursor: &LogCursor) -> bool {
        match self {
            Self::Offsets(from, _) => *from < cursor.next_offset,
            Self::Entries(from, _) => *from < cursor.next_index,
            // No frame may be as late as that.
            Self::Time(_) => true,
        }
    }

    fn continues_at(&self, entry: &IndexEntry) -> bool {
        match self {
            Self::Offsets(_, until) => entry.offset < *until,
            Self::Entries(_, to) => entry.index < *to,
            Self::Time(_) => true,
        }
    }
}

/// A range of complete frames in one segment.
#[derive(Debug)]
pub(crate) struct ReadSpan {
    pub(crate) path: PathBuf,
    pub(crate) base: LogIndex,
    pub(crate) sealed: bool,
    pub(crate) epoch: u64,
    pub(crate) start: LogCursor,
    pub(crate) end: u64,
    wanted: ReadTarget,
    file: Arc<dyn File>,
}

/// How a segment can be read.
#[derive(Debug)]
pub(crate) enum ReadPlan {
    Span(ReadSpan),
    /// The index of the segment with this base must be loaded first.
    Cold(LogIndex),
}

impl ReadPlan {
    /// Plans a read of about `bytes_max` bytes, but at least up to the next indexed frame.
    pub(crate) fn new(
        state: &SegmentMap,
        segment: &Segment,
        wanted: &ReadTarget,
        bytes_max: usize,
    ) -> Self {
        let Some(loaded) = &segment.loaded else {
            return Self::Cold(segment.header.base_index);
        };
        let entries = loaded.index.since_last(|entry| wanted.may_begin_at(entry));
        let start = entries.first().map_or_else(
            || LogCursor::start(&segment.header, HybridTime::new(0)),
            IndexEntry::cursor,
        );
        let rest = entries.get(1..).unwrap_or_default();
        let budget = (bytes_max as u64)
            .min(READ_BYTES_MAX)
            .saturating_add(STRIDE);
        let limit = start.position.saturating_add(budget);
        let within = rest.partition_point(|entry| entry.position() <= limit);
        let asked = rest.partition_point(|entry| wanted.continues_at(entry));
        let end = if asked < within {
            rest.get(asked)
        } else if segment.end.position <= limit {
            None
        } else {
            rest.get(within.saturating_sub(1))
        };
        Self::Span(ReadSpan {
            path: segment.path.clone(),
            base: segment.header.base_index,
            sealed: segment.sealed,
            epoch: state.epoch,
            start,
            end: end.map_or(segment.end.position, IndexEntry::position),
            wanted: *wanted,
            file: Arc::clone(&loaded.file),
        })
    }
}

impl ReadSpan {
    /// Reads the range; `None` if that would have to wait for the device. The result is shorter
    /// than the range if the file is.
    pub(crate) fn read(&self, mode: ReadMode) -> std::io::Result<Option<Bytes>> {
        let len = self.end.saturating_sub(self.start.position);
        let mut page = vec![0; in_memory(len)];
        let count = match mode {
            ReadMode::Blocking => self.file.read_at(&mut page, self.start.position)?,
            ReadMode::NoWait => match self.file.read_at_nowait(&mut page, self.start.position)? {
                Some(count) if count == page.len() => count,
                _ => return Ok(None),
            },
        };
        page.truncate(count);
        Ok(Some(Bytes::from(page)))
    }

    /// Iterates over the frames of the bytes that [`read`](Self::read) returned.
    pub(crate) fn frames(&self, page: Bytes) -> Frames {
        Frames {
            page,
            at: 0,
            cursor: self.start,
            end: self.end,
            wanted: Some(self.wanted),
        }
    }
}

/// A frame with checked header, chain value and batch header. The body of its batch is not checked
/// yet.
#[derive(Debug)]
pub(crate) struct FoundFrame {
    pub(crate) position: u64,
    pub(crate) frame: Frame,
    pub(crate) summary: BatchSummary,
    batch: Bytes,
}

impl FoundFrame {
    pub(crate) fn next_offset(&self) -> Offset {
        let count = self.summary.offsets(self.frame.kind);
        Offset::new(self.summary.base_offset.get().saturating_add(count))
    }

    pub(crate) fn is_data(&self) -> bool {
        self.frame.kind == EntryKind::Data
    }

    pub(crate) fn batch_len(&self) -> usize {
        self.frame.batch_len
    }

    /// Checks the body and returns the batch.
    pub(crate) fn batch(self) -> Result<RecordBatch, (u64, &'static str)> {
        let wrong = (self.position, "a batch fails its checksum");
        RecordBatch::parse(self.batch).map_err(|_| wrong)
    }

    pub(crate) fn entry(self) -> Result<Entry, (u64, &'static str)> {
        let index = self.frame.index;
        let kind = self.frame.kind;
        Ok(Entry {
            index,
            kind,
            batch: self.batch()?,
        })
    }
}

/// Iterates over the frames in a piece of a segment; ends after an error.
#[derive(Debug)]
pub(crate) struct Frames {
    page: Bytes,
    at: usize,
    cursor: LogCursor,
    end: u64,
    /// What the frames must include. It is checked at their end.
    wanted: Option<ReadTarget>,
}

impl Iterator for Frames {
    type Item = Result<FoundFrame, (u64, &'static str)>;

    fn next(&mut self) -> Option<Self::Item> {
        let position = self.cursor.position;
        if position >= self.end {
            // Only a wrong index leads here without it, and the reader would ask again forever.
            let is_missing = !self.wanted.take()?.begins_before(&self.cursor);
            return is_missing.then_some(Err((position, "a frame is not where the index says")));
        }
        let found = self.take().map_err(|why| {
            self.end = 0;
            self.wanted = None;
            (position, why)
        });
        Some(found)
    }
}

impl Frames {
    fn take(&mut self) -> Result<FoundFrame, &'static str> {
        let position = self.cursor.position;
        let rest = self.page.get(self.at..).unwrap_or_default();
        let (frame, summary) = self.cursor.check(rest)?;
        let body = self.at + FRAME_LEN;
        let batch_end = body + frame.batch_len;
        if batch_end > self.page.len() {
            return Err("the file ends inside a frame");
        }
        let batch = self.page.slice(body..batch_end);
        self.cursor.pass(&frame, &summary);
        self.at += in_memory(frame.total_len());
        Ok(FoundFrame {
            position,
            frame,
            summary,
            batch,
        })
    }
}
