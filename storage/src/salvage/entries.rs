//! The entries of a log that may be damaged, from its segments and from the journal.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate_protocol::{GroupId, GroupTag, HybridTime, LogIndex, RecordBatch};

use super::window::FileWindow;
use crate::entry::Entry;
use crate::file::{Access, Storage};
use crate::layout::in_memory;
use crate::log::{ChainedEntry, framed};
use crate::segment::{
    BatchSummary, DurableMark, FRAME_LEN, Frame, LogCursor, PAGE, SegmentHeader, decode_successor,
};

/// Frames begin at multiples of this.
const ALIGNMENT: usize = 8;

/// What a scan finds next.
#[derive(Debug)]
pub enum Salvaged {
    /// An intact entry. Indices ascend.
    Entry(Entry),
    /// Entries that were durable are missing here.
    Damage {
        /// The file, and what is wrong with it.
        why: String,
        /// The last entry that is known to be missing.
        last: LogIndex,
    },
}

/// A scan of a log. Holds one entry in memory, and a megabyte of its file.
#[derive(Debug)]
pub struct SalvagedEntries<'a> {
    pub(super) storage: &'a dyn Storage,
    pub(super) dir: &'a Path,
    pub(super) group: (GroupId, GroupTag),
    /// The segments that are not opened yet.
    pub(super) segments: &'a [(LogIndex, PathBuf)],
    pub(super) copies: &'a [ChainedEntry],
    /// The log must reach this entry.
    pub(super) durable: LogIndex,
    pub(super) current: Option<OpenSegment<'a>>,
    pub(super) has_ended: bool,
}

#[derive(Debug)]
pub(super) struct OpenSegment<'a> {
    path: &'a Path,
    /// The file, or why it cannot be opened.
    window: Result<FileWindow, String>,
    cursor: LogCursor,
    /// The last entry that the segment must have.
    durable: LogIndex,
    /// The next segment, if this one records that it was created.
    successor: Option<LogIndex>,
    /// What precedes the next frame is damaged, so that it has no chain value to continue.
    lacks_chain: bool,
}

impl Iterator for SalvagedEntries<'_> {
    type Item = Salvaged;

    fn next(&mut self) -> Option<Salvaged> {
        while !self.has_ended {
            let next_base = self.segments.first().map(|(base, _)| *base);
            let is_read = |open: &OpenSegment<'_>| {
                next_base.is_some_and(|base| open.cursor.next_index >= base)
            };
            match &mut self.current {
                Some(open) if !is_read(open) => {
                    let found = open.next(self.group.0, self.copies);
                    self.has_ended = found.is_none();
                    return found.or_else(|| open.missing_successor());
                }
                _ if next_base.is_none() => {
                    self.has_ended = true;
                    let why = format!("{} has no segment", self.dir.display());
                    let last = LogIndex::new(u64::MAX);
                    return Some(Salvaged::Damage { why, last });
                }
                _ => self.current = self.open_next(),
            }
        }
        None
    }
}

impl<'a> SalvagedEntries<'a> {
    fn open_next(&mut self) -> Option<OpenSegment<'a>> {
        let ((base, path), later) = self.segments.split_first()?;
        self.segments = later;
        let file = self.storage.open(path, Access::Read);
        let window = file.and_then(|file| file.len().map(|len| FileWindow::new(file, len)));
        let mut window = window.map_err(|error| error.to_string());
        let page = (window.as_mut()).map_or(&[][..], |window| window.at(0, in_memory(PAGE)));
        let header = SegmentHeader::decode(page).ok();
        let header = header.filter(|own| (own.group, own.tag) == self.group);
        let header = header.filter(|own| own.base_index == *base);
        let fingerprint = header.map(|header| header.fingerprint());
        let mark = fingerprint.and_then(|fingerprint| DurableMark::newest(page, fingerprint));
        let successor = fingerprint.and_then(|fingerprint| decode_successor(page, fingerprint));
        let unknown = SegmentHeader {
            group: self.group.0,
            tag: self.group.1,
            base_index: *base,
            base_offset: Default::default(),
            term_before: Default::default(),
            chain_seed: 0,
        };
        // Without a mark, the first entry is the least that the segment is expected to have.
        let marked = mark.map_or(*base, |mark| mark.last_index);
        Some(OpenSegment {
            path,
            window,
            cursor: LogCursor::start(&header.unwrap_or(unknown), HybridTime::default()),
            durable: (later.first())
                .map_or_else(|| self.durable.max(marked), |(next, _)| next.prev()),
            successor,
            lacks_chain: header.is_none(),
        })
    }
}

impl OpenSegment<'_> {
    /// `None` at the end of the log.
    fn next(&mut self, group: GroupId, copies: &[ChainedEntry]) -> Option<Salvaged> {
        let cursor = self.cursor;
        let read = self.read(cursor.position).and_then(|found| {
            let (frame, summary, batch) = &found;
            let chain = frame.chain_after(cursor.chain, summary.header_crc, summary.body_crc);
            let is_chained = frame.chain == chain || (self.lacks_chain && batch.group() == group);
            let follows = is_chained && frame.index == cursor.next_index;
            follows
                .then_some(found)
                .ok_or("a frame does not continue the log")
        });
        let why = match read {
            Ok((frame, summary, batch)) => {
                self.lacks_chain = false;
                self.cursor.pass(&frame, &summary);
                let (index, kind) = (frame.index, frame.kind);
                return Some(Salvaged::Entry(Entry { index, kind, batch }));
            }
            Err(why) => why,
        };
        let later = copies.partition_point(|copy| copy.entry.index < cursor.next_index);
        let copy = copies.get(later);
        if let Some(copy) = copy.filter(|copy| self.is_continued_by(copy)) {
            let (frame, summary) = framed(&copy.entry, &cursor);
            self.lacks_chain = false;
            self.cursor.pass(&frame, &summary);
            return Some(Salvaged::Entry(copy.entry.clone()));
        }
        let why = match &self.window {
            Ok(_) => format!(
                "{} is damaged at byte {}: {why}",
                self.path.display(),
                cursor.position
            ),
            Err(error) => format!("cannot read {}: {error}", self.path.display()),
        };
        if cursor.next_index <= self.durable {
            if !self.find_frame(group, self.durable) {
                self.cursor.position = self.len();
                self.cursor.next_index = self.durable.next();
            }
            let last = self.cursor.next_index.prev();
            return Some(Salvaged::Damage { why, last });
        }
        // The journal has a later entry, but not the next one.
        let copy = copy.filter(|copy| copy.entry.index > cursor.next_index)?;
        if copy.entry.term() < cursor.term {
            return None;
        }
        // The entries between them had flushes of their own, so the file may have some of them.
        if self.find_frame(group, copy.entry.index) {
            let last = self.cursor.next_index.prev();
            return Some(Salvaged::Damage { why, last });
        }
        self.cursor.next_index = copy.entry.index;
        self.cursor.chain = copy.chain;
        Some(Salvaged::Damage {
            why: "the journal lacks entries that the log has lost".to_owned(),
            last: copy.entry.index.prev(),
        })
    }

    /// Whether a copy in the journal is the next entry. An intact frame header tells if the log has
    /// replaced it since.
    fn is_continued_by(&mut self, copy: &ChainedEntry) -> bool {
        let cursor = self.cursor;
        let stored = Frame::decode(self.bytes(cursor.position, FRAME_LEN)).ok();
        let stored = stored.filter(|frame| frame.index == cursor.next_index);
        let is_replaced = cursor.next_index <= self.durable
            && stored.is_some_and(|frame| frame != framed(&copy.entry, &cursor).0);
        copy.entry.index == cursor.next_index && copy.chain == cursor.chain && !is_replaced
    }

    fn bytes(&mut self, position: u64, count: usize) -> &[u8] {
        (self.window.as_mut()).map_or(&[], |window| window.at(position, count))
    }

    /// The frame at a position, if it passes its own checksums.
    fn read(&mut self, position: u64) -> Result<(Frame, BatchSummary, RecordBatch), &'static str> {
        const WRONG: &str = "a batch fails its checksum";
        let frame = Frame::decode(self.bytes(position, FRAME_LEN))?;
        let bytes = self.bytes(position + FRAME_LEN as u64, frame.batch_len);
        let summary = BatchSummary::decode(bytes).ok_or(WRONG)?;
        let batch = RecordBatch::parse(Bytes::copy_from_slice(bytes)).or(Err(WRONG))?;
        Ok((frame, summary, batch))
    }

    fn len(&self) -> u64 {
        self.window.as_ref().map_or(0, |window| window.len)
    }

    /// Moves to the next intact frame up to the index `last`, if there is one. Frames that a reused
    /// file has from its former segment have lower indices.
    fn find_frame(&mut self, group: GroupId, last: LogIndex) -> bool {
        let wanted = self.cursor.next_index.get()..=last.get();
        for position in (self.cursor.position..self.len()).step_by(ALIGNMENT) {
            let index = self.bytes(position, ALIGNMENT).first_chunk();
            if !index.is_some_and(|index| wanted.contains(&u64::from_le_bytes(*index))) {
                continue;
            }
            if let Ok((frame, _, batch)) = self.read(position)
                && batch.group() == group
                && batch.term() >= self.cursor.term
            {
                self.cursor.position = position;
                self.cursor.next_index = frame.index;
                self.lacks_chain = true;
                return true;
            }
        }
        false
    }

    fn missing_successor(&self) -> Option<Salvaged> {
        Some(Salvaged::Damage {
            last: self.successor?,
            why: format!("the segment after {} is missing", self.path.display()),
        })
    }
}
