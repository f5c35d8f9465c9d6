//! Recovery of a segment: finds its last valid frame, and distinguishes a torn write from damage.
//!
//! An [`OpenedSegment`] has a checked header. Of a sealed segment only the footer is read then. The
//! newest segment is read frame by frame into a [`SegmentScan`]. Neither changes the file, and no
//! content of a file causes a panic; `open.rs` decides what to do with the result.
//!
//! The scan stops at the first frame that fails a checksum or does not continue the one before it.
//! Later frames are never used, even valid ones: a disk may store the sectors of one write in any
//! order. The *durable mark* in page 0 says how far a flush is known to have reached:
//!
//! | the scan stops | and then the file has | result |
//! |---|---|---|
//! | below the durable mark | anything | damage: an error with file and position |
//! | at or above it | nothing, or the footer of these frames | [`AfterFrames::Other`] |
//! | at or above it | only zeros | [`AfterFrames::Zeros`] |
//! | at or above it | the old bytes of a reused file, and only zeros after those | [`AfterFrames::Other`] |
//! | at or above it | any other bytes | [`AfterFrames::Torn`] |
//!
//! The mark lags behind the flushes, so what looks like a torn write may be damage. `evidence.rs`
//! checks that against other files before anything is cut.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use quorate_protocol::{HybridTime, LogIndex, RecordBatch};

use super::segment_file::clear_successor_mark;
use super::segment_state::{Loaded, Segment};
use super::summary::SummaryFile;
use crate::checkpoint::Checkpoint;
use crate::entry::Entry;
use crate::error::OpenError;
use crate::file::{Access, File, Storage};
use crate::identity::LogIdentity;
use crate::index::SparseIndex;
use crate::layout::{Crc, ZEROS, in_memory};
use crate::segment::{
    DurableMark, FRAME_LEN, Footer, Frame, LogCursor, MARK_SECTORS, PAGE, SegmentHeader,
    TRAILER_LEN, decode_reuse, decode_successor, segment_path,
};

/// Bytes read at a time, unless one frame is longer.
const CHUNK: u64 = 1 << 20;
/// Maximum length of a footer: that of a 4 GiB segment of smallest frames, each with a new term.
const FOOTER_MAX: u64 = 1 << 30;

/// Takes the entries below the durable mark, for as long as it returns true.
type EntrySink<'a> = &'a mut dyn FnMut(&Entry) -> bool;

/// A torn write at the end of a log. It was never acknowledged as durable.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TornTail {
    /// The segment file.
    pub path: PathBuf,
    /// Position of the first invalid frame.
    pub position: u64,
    /// Number of bytes removed.
    pub bytes: u64,
}

/// What a segment file has after its valid frames.
#[derive(Debug)]
pub(super) enum AfterFrames {
    /// Preallocated space, which may stay.
    Zeros,
    /// An interrupted write, which is cut off and reported.
    Torn(TornTail),
    /// Nothing, a footer, or bytes of the removed segment that had this file. They are cut off
    /// without a report.
    Other,
}

/// The newest segment while it is recovered.
#[derive(Debug)]
pub(crate) struct SegmentScan {
    pub(crate) segment: Segment,
    pub(super) after_frames: AfterFrames,
    /// Checksum of the valid frames. Only a summary can lack it.
    pub(crate) crc: Option<Crc>,
    /// Checksum of the valid frames above the durable mark.
    pub(super) unmarked_crc: Crc,
    pub(super) file: Arc<dyn File>,
    pub(super) mark: DurableMark,
    /// Length of the file.
    pub(super) len: u64,
    /// Before this position, the bytes after the frames may be those of a removed segment.
    stale: u64,
    /// Before this position, the scan has found only zeros after the frames.
    zeros_until: u64,
    /// Bytes read and copied at a time.
    pub(super) chunk: usize,
}

/// An open segment file. Its header was checked against the name of the file and the identity of
/// the log.
pub(crate) struct OpenedSegment {
    path: PathBuf,
    file: Arc<dyn File>,
    len: u64,
    pub(crate) header: SegmentHeader,
    mark: Option<DurableMark>,
    /// Base index of the next segment, if the successor mark names one.
    successor: Option<LogIndex>,
    stale: u64,
    chunk: usize,
}

impl OpenedSegment {
    pub(crate) fn new(
        storage: &dyn Storage,
        dir: &Path,
        base: LogIndex,
        identity: LogIdentity,
    ) -> Result<Self, OpenError> {
        Self::at(storage, &segment_path(dir, base), base, identity)
    }

    /// As [`new`](Self::new), for a file at any path.
    pub(crate) fn at(
        storage: &dyn Storage,
        path: &Path,
        base: LogIndex,
        identity: LogIdentity,
    ) -> Result<Self, OpenError> {
        let path = path.to_owned();
        let io = |error| OpenError::io(&path, error);
        let file = storage.open(&path, Access::Write).map_err(io)?;
        let len = file.len().map_err(io)?;
        let mut page = vec![0; in_memory(PAGE)];
        let count = file.read_at(&mut page, 0).map_err(io)?;
        page.truncate(count);
        let header =
            SegmentHeader::decode(&page).map_err(|why| OpenError::damaged(&path, 0, why))?;
        if header.group != identity.group || header.tag != identity.tag {
            let why = "the segment belongs to another group";
            return Err(OpenError::damaged(&path, 0, why));
        }
        if header.base_index != base {
            let why = "the first index in the segment differs from the one in its name";
            return Err(OpenError::damaged(&path, 0, why));
        }
        let mark = DurableMark::newest(&page, header.fingerprint());
        let successor = decode_successor(&page, header.fingerprint());
        let stale = decode_reuse(&page, header.fingerprint());
        Ok(Self {
            path,
            file,
            len,
            header,
            mark,
            successor,
            stale,
            chunk: in_memory(storage.threshold("recovery buffer", PAGE, CHUNK)),
        })
    }

    /// The segment as its footer describes it. The footer must exist, because a later segment does.
    pub(crate) fn sealed(self, dir: &Path) -> Result<Segment, OpenError> {
        let footer = self.footer()?;
        let Some(footer) = footer else {
            let position = self.len.saturating_sub(TRAILER_LEN as u64);
            let why = "the footer of a sealed segment is missing or fails its checksum";
            return Err(OpenError::damaged(&self.path, position, why));
        };
        Ok(Segment::sealed(dir, self.header, footer))
    }

    /// The footer at the end of the file, if there is a valid one.
    fn footer(&self) -> Result<Option<Footer>, OpenError> {
        let Some(at) = self
            .len
            .checked_sub(TRAILER_LEN as u64)
            .filter(|at| *at >= PAGE)
        else {
            return Ok(None);
        };
        let trailer = self.read(at, TRAILER_LEN as u64)?;
        let begins = Footer::begins_at(&trailer);
        let Some(begins) = begins.filter(|begins| (PAGE..=at).contains(begins)) else {
            return Ok(None);
        };
        let len = self.len.saturating_sub(begins);
        // No checksum has been verified yet, so the length may be any.
        if len > FOOTER_MAX {
            return Ok(None);
        }
        let footer = Footer::decode(&self.read(begins, len)?);
        Ok(footer.filter(|footer| footer.last_index >= self.header.base_index))
    }

    fn read(&self, at: u64, len: u64) -> Result<Vec<u8>, OpenError> {
        let mut bytes = vec![0; in_memory(len)];
        let count = self
            .file
            .read_at(&mut bytes, at)
            .map_err(|error| OpenError::io(&self.path, error))?;
        bytes.truncate(count);
        Ok(bytes)
    }

    /// Whether the durable mark covers an entry.
    pub(super) fn has_marked_entries(&self) -> bool {
        self.mark.is_some_and(|mark| mark.length > PAGE)
    }

    /// The result of a scan and the saved state, if the file is as it was when it was closed.
    pub(super) fn summarized(
        &self,
        dir: &Path,
        identity: LogIdentity,
        summary: &SummaryFile,
    ) -> Option<(SegmentScan, Checkpoint)> {
        let summary = summary.decode(dir, identity, self.header, &self.file)?;
        let mark = DurableMark::at(&summary.segment.end);
        if self.mark != Some(mark) || self.len != mark.length || self.successor.is_some() {
            return None;
        }

        let scan = self.begin_scan(summary.segment, summary.frames_crc, mark);
        Some((scan, summary.applied))
    }

    fn begin_scan(&self, segment: Segment, crc: Option<Crc>, mark: DurableMark) -> SegmentScan {
        SegmentScan {
            segment,
            after_frames: AfterFrames::Other,
            crc,
            unmarked_crc: Crc::new(),
            file: Arc::clone(&self.file),
            mark,
            len: self.len,
            stale: self.stale,
            zeros_until: 0,
            chunk: self.chunk,
        }
    }

    /// Scans the newest segment frame by frame. `synced`: a later segment existed, so all of this
    /// one had been flushed. `time` is that of the last entry before the segment.
    pub(crate) fn scan(
        self,
        dir: &Path,
        synced: bool,
        time: HybridTime,
        sink: Option<EntrySink<'_>>,
    ) -> Result<SegmentScan, OpenError> {
        let footer = self.footer()?;
        let mut mark = self.mark.ok_or_else(|| {
            let why = "the segment has no valid durable mark";
            OpenError::damaged(&self.path, MARK_SECTORS[0], why)
        })?;
        // The mark lags one flush behind, but a sealed segment was flushed as a whole.
        if let (true, Some(footer)) = (synced, &footer) {
            mark = DurableMark {
                length: footer.frames_end,
                last_index: footer.last_index,
            };
        }
        let successor = self.successor;
        let mut segment = Segment::empty(dir, self.header, time);
        segment.loaded = Some(Loaded {
            file: Arc::clone(&self.file),
            index: SparseIndex::default(),
        });
        let mut scan = self.begin_scan(segment, None, mark);
        let bad = scan.frames(sink)?;
        let sealed = footer.is_some_and(|footer| scan.ends_with(&footer));
        // The segment is the newest one, but its successor mark says that there was a newer one.
        // Without the mark, this would look like a crash right after sealing, or, if the segment is
        // damaged too, like a torn write.
        if let (false, Some(next)) = (synced, successor) {
            let why = "the segment is missing, but the previous one records that it was created";
            return Err(OpenError::damaged(&segment_path(dir, next), 0, why));
        }
        scan.classify_end(bad.filter(|_| !sealed))?;
        Ok(scan)
    }
}

impl SegmentScan {
    pub(crate) const fn torn(&self) -> Option<&TornTail> {
        match &self.after_frames {
            AfterFrames::Torn(torn) => Some(torn),
            AfterFrames::Zeros | AfterFrames::Other => None,
        }
    }

    /// The checksum of frames that were scanned.
    pub(crate) fn scanned_crc(&self) -> &Crc {
        self.crc.as_ref().expect("a scan computes the checksum")
    }

    /// Whether the segment has no entry, and its durable mark covers none.
    pub(crate) fn is_blank(&self) -> bool {
        self.segment.is_empty() && self.mark.length <= PAGE
    }

    /// Whether the footer directly follows the valid frames and describes them. The bytes of a
    /// batch can look like a footer, so one at any other position is ignored.
    fn ends_with(&self, footer: &Footer) -> bool {
        let end = &self.segment.end;
        footer.frames_end == end.position
            && footer.last_index == end.last_index()
            && footer.chain == end.chain
    }

    /// Scans all valid frames; returns what is wrong with the next one, or `None` at the end of the
    /// file.
    fn frames(
        &mut self,
        mut sink: Option<EntrySink<'_>>,
    ) -> Result<Option<&'static str>, OpenError> {
        let stop = self.len;
        let crc = self.crc.insert(Crc::new());
        let mut buffer = Bytes::new();
        // The position in the file of the first byte of `buffer`.
        let mut at = PAGE;
        while self.segment.end.position < stop {
            let position = self.segment.end.position;
            let skip = in_memory(position.saturating_sub(at));
            let (_, ready) = buffer.split_at(skip);
            match check_frame(ready, &self.segment.end) {
                NextFrame::Valid((frame, summary)) => {
                    let (bytes, _) = ready.split_at(in_memory(frame.total_len()));
                    crc.update(bytes);
                    if position >= self.mark.length {
                        self.unmarked_crc.update(bytes);
                    } else if let Some(take) = &mut sink
                        && !entry_of(&frame, &buffer.slice_ref(bytes))
                            .is_some_and(|entry| take(&entry))
                    {
                        sink = None;
                    }
                    self.segment.append(&frame, &summary);
                }
                NextFrame::Incomplete(count) if (count as u64) <= stop.saturating_sub(position) => {
                    assert!(count > ready.len(), "each read gets the scan further");
                    let len = count.max(self.chunk).min(in_memory(stop - position));
                    buffer = extended(&*self.file, ready, position, len)
                        .map_err(|error| OpenError::io(&self.segment.path, error))?;
                    at = position;
                    if buffer.len() < count {
                        return Ok(Some("the file is shorter than its length"));
                    }
                }
                NextFrame::Incomplete(_) => return Ok(Some("the file ends inside a frame")),
                NextFrame::Invalid(why) => {
                    if is_zero(ready) {
                        self.zeros_until = position + ready.len() as u64;
                    }
                    return Ok(Some(why));
                }
            }
        }
        Ok(None)
    }

    /// Replaces the content of `bytes` by what the file has from a position on.
    pub(super) fn read(
        &self,
        at: u64,
        want: usize,
        stop: u64,
        bytes: &mut Vec<u8>,
    ) -> Result<(), OpenError> {
        let left = in_memory(stop.saturating_sub(at));
        match want.min(left) {
            // Unlike `resize`, this is quick in an unoptimised build too.
            longer if longer > bytes.len() => *bytes = vec![0; longer],
            shorter => bytes.truncate(shorter),
        }
        let count = self
            .file
            .read_at(bytes, at)
            .map_err(|error| OpenError::io(&self.segment.path, error))?;
        bytes.truncate(count);
        Ok(())
    }

    /// Decides whether the scan ended at damage, at a torn write, or at the end of the log. `bad`
    /// says why the next bytes are no frame; it is `None` if there are none, or if they are the
    /// footer.
    fn classify_end(&mut self, bad: Option<&'static str>) -> Result<(), OpenError> {
        let position = self.segment.end.position;
        let path = &self.segment.path;
        if position < self.mark.length {
            let why = bad.unwrap_or("the file is shorter than its durable mark");
            return Err(OpenError::damaged(path, position, why));
        }
        if position == self.mark.length && self.segment.last_index() != self.mark.last_index {
            let why = "the durable mark names a different last index";
            return Err(OpenError::damaged(path, position, why));
        }
        self.after_frames = if bad.is_none() {
            AfterFrames::Other
        } else if self.tail_has_bytes()? {
            AfterFrames::Torn(TornTail {
                path: path.clone(),
                position,
                bytes: self.len.saturating_sub(position),
            })
        } else if self.stale <= position {
            AfterFrames::Zeros
        } else {
            AfterFrames::Other
        };
        Ok(())
    }

    /// Whether a write was torn: whether any byte after the last valid frame is not zero. Zeros are
    /// preallocated space.
    fn tail_has_bytes(&self) -> Result<bool, OpenError> {
        let stop = self.len;
        let mut at = self
            .segment
            .end
            .position
            .max(self.stale)
            .max(self.zeros_until);
        let mut bytes = Vec::new();
        while at < stop {
            self.read(at, self.chunk, stop, &mut bytes)?;
            if !is_zero(&bytes) {
                return Ok(true);
            }
            if bytes.is_empty() {
                return Ok(false);
            }
            at = at.saturating_add(bytes.len() as u64);
        }
        Ok(false)
    }

    /// Clears the successor mark. This must be durable before the next segment is removed.
    pub(crate) fn clear_successor_mark(&self) -> Result<(), OpenError> {
        Ok(clear_successor_mark(&*self.file, &self.segment.path)?)
    }
}

/// Compares many bytes at a time: a log that was busy has megabytes of preallocated space.
fn is_zero(bytes: &[u8]) -> bool {
    let mut parts = bytes.chunks(ZEROS.len());
    parts.all(|part| ZEROS.starts_with(part))
}

/// Up to `len` bytes of a file from a position on, of which the first ones are `known` already.
fn extended(file: &dyn File, known: &[u8], at: u64, len: usize) -> std::io::Result<Bytes> {
    let mut bytes = vec![0; len];
    let (front, rest) = bytes.split_at_mut(known.len());
    front.copy_from_slice(known);

    let count = file.read_at(rest, at + known.len() as u64)?;
    bytes.truncate(known.len() + count);
    Ok(Bytes::from(bytes))
}

/// The entry of a valid frame; `None` if its batch is malformed, which its next reader reports.
fn entry_of(frame: &Frame, bytes: &Bytes) -> Option<Entry> {
    let batch = RecordBatch::parse(bytes.slice(FRAME_LEN..FRAME_LEN + frame.batch_len));
    Some(Entry {
        index: frame.index,
        kind: frame.kind,
        batch: batch.ok()?,
    })
}

/// The result of checking the next frame of a scan.
pub(super) enum NextFrame {
    /// The frame is valid.
    Valid((Frame, crate::segment::BatchSummary)),
    /// The check needs this many bytes.
    Incomplete(usize),
    /// The frame is invalid, for this reason.
    Invalid(&'static str),
}

/// Checks one frame completely, including the body of its batch and the padding.
pub(super) fn check_frame(bytes: &[u8], cursor: &LogCursor) -> NextFrame {
    if bytes.len() < FRAME_LEN {
        return NextFrame::Incomplete(FRAME_LEN);
    }
    let frame = match Frame::decode(bytes) {
        Ok(frame) => frame,
        Err(why) => return NextFrame::Invalid(why),
    };
    let len = in_memory(frame.total_len());
    let Some(whole) = bytes.get(..len) else {
        return NextFrame::Incomplete(len);
    };
    let (batch, padding) = whole.split_at(FRAME_LEN).1.split_at(frame.batch_len);
    if padding.iter().any(|byte| *byte != 0) {
        return NextFrame::Invalid("the padding of a frame is not zero");
    }
    match cursor.check(bytes) {
        Ok(_) if !crate::segment::batch_is_whole(batch) => {
            NextFrame::Invalid("a batch fails its checksum")
        }
        Ok(checked) => NextFrame::Valid(checked),
        Err(why) => NextFrame::Invalid(why),
    }
}
