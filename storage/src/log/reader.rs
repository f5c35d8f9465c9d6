//! Reading a log by offset, index or time, concurrently with its writer.
//!
//! Batches are slices of the buffer that one system call filled; nothing is copied. Every frame is
//! checked against the chain, and every returned batch against its checksums.

use std::sync::Arc;

use quorate_protocol::{ByteSize, HybridTime, LogIndex, Offset, RecordBatch};

use super::fetch::{Frames, ReadPlan, ReadSpan, ReadTarget};
use super::sealed::IndexSource;
use super::segment_state::Segment;
use super::shared::{SegmentMap, SharedLog};
use crate::compacted::view::CompactedRead;
use crate::entry::Entry;
use crate::error::ReadError;
use crate::file::Storage;
use crate::ids::IdFiles;
use crate::read_mode::ReadMode;
use crate::segment::SegmentRoller;

/// Attempts of a read before it gives up because the log is truncated again and again.
const ATTEMPTS_MAX: usize = 16;
/// Bytes read at a time during a search by time.
const SEEK_BYTES: usize = 64 << 10;

/// The result of a read.
#[derive(Clone, Debug)]
pub enum ReadOutcome {
    /// The batches, oldest first; empty if there are no records between the bounds yet.
    Batches(Vec<RecordBatch>),
    /// The read would have to wait for the device: read again with [`ReadMode::Blocking`].
    WouldBlock,
}

/// A segment as readers see it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SegmentInfo {
    /// First index of the segment, even if it is still empty.
    pub base_index: LogIndex,
    /// Last index of the segment; the one before `base_index` if it is empty.
    pub last_index: LogIndex,
    /// First offset of the segment, even if it is still empty.
    pub base_offset: Offset,
    /// Offset after the last record of the segment.
    pub next_offset: Offset,
    /// Length of the header page and the frames.
    pub bytes: ByteSize,
    /// Time of the first entry.
    pub first_time: HybridTime,
    /// Time of the last entry.
    pub last_time: HybridTime,
    /// Whether the segment is sealed: no entry is added to it.
    pub sealed: bool,
    /// Chain value of the last entry.
    pub chain: u32,
}

impl SegmentInfo {
    fn of(segment: &Segment) -> Self {
        Self {
            base_index: segment.header.base_index,
            last_index: segment.last_index(),
            base_offset: segment.header.base_offset,
            next_offset: segment.next_offset(),
            bytes: ByteSize::new(segment.end.position),
            first_time: segment.first_time.unwrap_or(segment.end.time),
            last_time: segment.end.time,
            sealed: segment.sealed,
            chain: segment.end.chain,
        }
    }
}

/// Reads one log, including entries that are not flushed yet. Cheap to clone.
#[derive(Clone, Debug)]
pub struct LogReader {
    shared: Arc<SharedLog>,
}

impl LogReader {
    /// The message ids of older records. Installing a snapshot replaces them.
    #[must_use]
    pub fn ids(&self) -> Arc<IdFiles> {
        Arc::clone(&self.shared.ids.read())
    }

    pub(crate) fn new(shared: Arc<SharedLog>) -> Self {
        Self { shared }
    }

    /// The volume that holds the log.
    #[must_use]
    pub fn storage(&self) -> &Arc<dyn Storage> {
        &self.shared.storage
    }

    /// The directory of the log.
    #[must_use]
    pub fn dir(&self) -> &std::path::Path {
        &self.shared.dir
    }

    pub(crate) fn shared(&self) -> &Arc<SharedLog> {
        &self.shared
    }

    /// First index in the log; one more than the last index if the log is empty.
    #[must_use]
    pub fn first_index(&self) -> LogIndex {
        self.shared.state.read().first_index()
    }

    /// Last index written.
    #[must_use]
    pub fn last_index(&self) -> LogIndex {
        self.shared.state.read().last_index()
    }

    /// First offset in the log.
    #[must_use]
    pub fn log_start(&self) -> Offset {
        self.shared.log_start()
    }

    /// Offset of the next record to be written.
    #[must_use]
    pub fn log_end(&self) -> Offset {
        self.shared.state.read().log_end()
    }

    /// Total length of all segments, without their footers.
    #[must_use]
    pub fn bytes(&self) -> ByteSize {
        let view = self.shared.compacted();
        let compacted = view.map_or(0, |view| view.manifest.bytes());
        let state = self.shared.state.read();
        let segments: u64 = state.segments().map(|segment| segment.end.position).sum();
        ByteSize::new(segments + compacted)
    }

    /// The segments, oldest first. The last one is the active segment.
    #[must_use]
    pub fn segments(&self) -> Vec<SegmentInfo> {
        self.shared
            .state
            .read()
            .segments()
            .map(SegmentInfo::of)
            .collect()
    }

    /// Reads the data batches from the one that holds `from`, as long as they begin below `until`:
    /// at least one, then as many as fit `bytes_max`. May stop at the end of a segment. In a
    /// compacted log the first batch may begin after `from`, and there may be none.
    ///
    /// # Errors
    /// `from` is not between the start and the end of the log, stored bytes are damaged, or the
    /// operating system reports an error.
    pub fn read(
        &self,
        from: Offset,
        until: Offset,
        bytes_max: usize,
        mode: ReadMode,
    ) -> Result<ReadOutcome, ReadError> {
        for _ in 0..ATTEMPTS_MAX {
            let compacted = self.shared.compacted();
            let view = compacted.as_ref().filter(|view| from < view.manifest.end);
            let next = match view {
                None => from,
                Some(view) if from < view.manifest.start => {
                    let start = view.manifest.start;
                    let end = self.log_end();
                    return Err(ReadError::OutOfRange { start, end });
                }
                Some(view) => match view.read(from, until, bytes_max, mode)? {
                    CompactedRead::Batches(batches) => return Ok(ReadOutcome::Batches(batches)),
                    CompactedRead::WouldBlock => return Ok(ReadOutcome::WouldBlock),
                    CompactedRead::Until(end) => end,
                },
            };
            match self.read_segments(next, until, bytes_max, mode) {
                // The segment was compacted meanwhile.
                Err(ReadError::OutOfRange { start, .. })
                    if next < start && next >= self.log_start() => {}
                done => return done,
            }
        }
        Err(ReadError::io(&self.shared.dir, busy()))
    }

    /// The bytes that [`Self::read`] would allocate, if an index in memory says so.
    #[must_use]
    pub fn read_len(&self, from: Offset, until: Offset, bytes_max: usize) -> Option<u64> {
        match self.plan(&ReadTarget::Offsets(from, until), bytes_max) {
            Ok(ReadPlan::Span(span)) => span.end.checked_sub(span.start.position),
            Ok(ReadPlan::Cold(_)) | Err(_) => None,
        }
    }

    fn read_segments(
        &self,
        mut from: Offset,
        until: Offset,
        bytes_max: usize,
        mode: ReadMode,
    ) -> Result<ReadOutcome, ReadError> {
        loop {
            {
                let state = self.shared.state.read();
                let start = state.log_start();
                let end = state.log_end();
                if from < start || from > end {
                    return Err(ReadError::OutOfRange { start, end });
                }
                if from >= until.min(end) {
                    return Ok(ReadOutcome::Batches(Vec::new()));
                }
            }
            let wanted = ReadTarget::Offsets(from, until);
            let found = self.visit(&wanted, bytes_max, mode, |_, frames| {
                collect_batches(frames, from, until, bytes_max)
            })?;
            match found {
                None => return Ok(ReadOutcome::WouldBlock),
                Some((batches, skipped_to)) if batches.is_empty() && skipped_to > from => {
                    from = skipped_to
                }
                Some((batches, _)) => return Ok(ReadOutcome::Batches(batches)),
            }
        }
    }

    /// Reads entries of all kinds in `[from, to)`: at least one, then as many as fit `bytes_max`.
    /// May wait for the device.
    ///
    /// # Errors
    /// `from` is not in the log, stored bytes are damaged, or the operating system reports an
    /// error.
    #[expect(clippy::missing_panics_doc, reason = "no argument causes one")]
    pub fn entries(
        &self,
        from: LogIndex,
        to: LogIndex,
        bytes_max: usize,
    ) -> Result<Vec<Entry>, ReadError> {
        let (first, last) = self.bounds();
        if from < first || from > last {
            return Err(ReadError::NoEntry { first, last });
        }
        let to = to.min(last.next());
        let mut entries: Vec<Entry> = Vec::new();
        let mut next = from;
        let mut bytes_left = bytes_max;
        while next < to && (entries.is_empty() || bytes_left > 0) {
            let wanted = ReadTarget::Entries(next, to);
            let more = self.visit(&wanted, bytes_left, ReadMode::Blocking, |_, frames| {
                collect_entries(frames, next, to, bytes_left)
            })?;
            let more = more.expect("a blocking read has a result");
            let bytes: usize = more.iter().map(|entry| entry.batch.len()).sum();
            let Some(end) = more.last().map(|entry| entry.index.next()) else {
                break;
            };
            if !entries.is_empty() && bytes > bytes_left {
                break;
            }
            next = end;
            bytes_left = bytes_left.saturating_sub(bytes);
            entries.extend(more);
        }
        Ok(entries)
    }

    /// The first offset of the first batch appended at or after a time, in microseconds since the
    /// Unix epoch; the end of the log if there is none. May wait for the device.
    ///
    /// # Errors
    /// Stored bytes are damaged, or the operating system reports an error.
    pub fn offset_at_time(&self, micros: u64) -> Result<Offset, ReadError> {
        let time = HybridTime::from_parts(micros, 0);
        if let Some(view) = self.shared.compacted()
            && let Some(offset) = view.offset_at_time(time)?
        {
            return Ok(offset);
        }
        let mut wanted = ReadTarget::Time(time);
        loop {
            let (first, last) = self.bounds();
            let ended = match wanted {
                ReadTarget::Entries(next, _) => next > last,
                _ => first > last,
            };
            if ended {
                return Ok(self.log_end());
            }
            if let ReadTarget::Entries(next, to) = wanted {
                wanted = ReadTarget::Entries(next.max(first), to);
            }
            let found = self.visit(&wanted, SEEK_BYTES, ReadMode::Blocking, |span, frames| {
                seek_time(frames, time, span.start.next_index)
            })?;
            match found {
                Some(TimeSearch::Found(offset)) => return Ok(offset),
                Some(TimeSearch::Continue(next)) => {
                    wanted = ReadTarget::Entries(next, LogIndex::new(u64::MAX))
                }
                None => return Ok(self.log_end()),
            }
        }
    }

    /// `empty`, as it was before an entry of the log, in that entry's segment. May wait for the
    /// device.
    ///
    /// # Errors
    /// As for [`Self::entries`].
    ///
    /// # Panics
    /// Never: a blocking read has a result.
    pub fn roller_before(
        &self,
        index: LogIndex,
        empty: SegmentRoller,
    ) -> Result<SegmentRoller, ReadError> {
        let wanted = ReadTarget::Entries(index, index.next());
        let segment = SegmentInfo::of(locate(&self.shared.state.read(), &wanted)?);
        if segment.base_index == index {
            return Ok(empty);
        }

        let position = self.visit(&wanted, 0, ReadMode::Blocking, |span, frames| {
            for found in frames {
                let found = found?;
                if found.frame.index == index {
                    return Ok(found.position);
                }
            }
            Err((span.end, "a frame is not where the index says"))
        })?;
        let position = position.expect("a blocking read has a result");
        Ok(empty.at(position, Some(segment.first_time)))
    }

    fn bounds(&self) -> (LogIndex, LogIndex) {
        let state = self.shared.state.read();
        (state.first_index(), state.last_index())
    }

    /// Reads the range that holds what is wanted, and passes its frames to `visit`. A failure is
    /// retried if the log was truncated meanwhile, and once more with an index that is rebuilt from
    /// the log.
    fn visit<T>(
        &self,
        wanted: &ReadTarget,
        bytes_max: usize,
        mode: ReadMode,
        visit: impl Fn(&ReadSpan, Frames) -> Result<T, (u64, &'static str)>,
    ) -> Result<Option<T>, ReadError> {
        let mut rebuilt = false;
        for _ in 0..ATTEMPTS_MAX {
            let span = match self.plan(wanted, bytes_max)? {
                ReadPlan::Span(span) => span,
                ReadPlan::Cold(_) if mode == ReadMode::NoWait => return Ok(None),
                ReadPlan::Cold(base) => {
                    self.shared.load(base, IndexSource::File)?;
                    continue;
                }
            };
            let page = span
                .read(mode)
                .map_err(|error| ReadError::io(&span.path, error))?;
            let Some(page) = page else { return Ok(None) };
            let (position, why) = match visit(&span, span.frames(page)) {
                Ok(value) => return Ok(Some(value)),
                Err(wrong) => wrong,
            };
            if self.shared.state.read().epoch != span.epoch {
                continue;
            }
            if mode == ReadMode::NoWait {
                return Ok(None);
            }
            if !span.sealed || rebuilt {
                return Err(ReadError::damaged(&span.path, position, why));
            }
            rebuilt = true;
            self.shared.load(span.base, IndexSource::Log)?;
        }
        Err(ReadError::io(&self.shared.dir, busy()))
    }

    fn plan(&self, wanted: &ReadTarget, bytes_max: usize) -> Result<ReadPlan, ReadError> {
        let state = self.shared.state.read();
        let segment = locate(&state, wanted)?;
        Ok(ReadPlan::new(&state, segment, wanted, bytes_max))
    }
}

/// Its kind says that the read can be repeated, and that nothing is wrong with the files.
fn busy() -> std::io::Error {
    let why = "the log changed repeatedly while it was being read";
    std::io::Error::new(std::io::ErrorKind::Interrupted, why)
}

/// The segment that holds the start of what is wanted. It may have been removed since the caller
/// checked the bounds.
fn locate<'a>(state: &'a SegmentMap, wanted: &ReadTarget) -> Result<&'a Segment, ReadError> {
    match wanted {
        ReadTarget::Offsets(from, _) => {
            let start = state.log_start();
            let end = state.log_end();
            if *from < start || *from >= end {
                return Err(ReadError::OutOfRange { start, end });
            }
            Ok(state.segment_after(|segment| segment.next_offset() <= *from))
        }
        ReadTarget::Entries(from, _) => {
            let first = state.first_index();
            let last = state.last_index();
            if *from < first || *from > last {
                return Err(ReadError::NoEntry { first, last });
            }
            Ok(state.segment_after(|segment| segment.last_index() < *from))
        }
        ReadTarget::Time(time) => Ok(state.segment_after(|segment| segment.end.time < *time)),
    }
}

/// The batches in `from..until`, and the end of the last offsets that the frames skip.
fn collect_batches(
    frames: Frames,
    from: Offset,
    until: Offset,
    bytes_max: usize,
) -> Result<(Vec<RecordBatch>, Offset), (u64, &'static str)> {
    let (mut batches, mut skipped_to) = (Vec::new(), from);
    let mut bytes = 0_usize;
    for found in frames {
        let found = found?;
        if !found.is_data() && found.next_offset() > found.summary.base_offset {
            skipped_to = found.next_offset();
        }
        if !found.is_data() || found.next_offset() <= from {
            continue;
        }
        bytes = bytes.saturating_add(found.batch_len());
        let full = bytes > bytes_max && !batches.is_empty();
        if full || found.summary.base_offset >= until {
            break;
        }
        batches.push(found.batch()?);
    }
    Ok((batches, skipped_to))
}

fn collect_entries(
    frames: Frames,
    from: LogIndex,
    to: LogIndex,
    bytes_max: usize,
) -> Result<Vec<Entry>, (u64, &'static str)> {
    let mut entries = Vec::new();
    let mut bytes = 0_usize;
    for found in frames {
        let found = found?;
        if found.frame.index < from {
            continue;
        }
        bytes = bytes.saturating_add(found.batch_len());
        let full = bytes > bytes_max && !entries.is_empty();
        if full || found.frame.index >= to {
            break;
        }
        entries.push(found.entry()?);
    }
    Ok(entries)
}

/// The result of searching a range of frames for a time.
enum TimeSearch {
    Found(Offset),
    /// The frames are older; the search continues at this entry.
    Continue(LogIndex),
}

fn seek_time(
    frames: Frames,
    time: HybridTime,
    start: LogIndex,
) -> Result<TimeSearch, (u64, &'static str)> {
    let mut next = start;
    for found in frames {
        let found = found?;
        if found.is_data() && found.summary.time >= time {
            return Ok(TimeSearch::Found(found.summary.base_offset));
        }
        next = found.frame.index.next();
    }
    Ok(TimeSearch::Continue(next))
}
