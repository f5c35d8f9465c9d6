//! The file of the active segment: its end, its durable marks, and how it is truncated and sealed.

use std::io;
use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_protocol::LogIndex;

use super::preallocation::Preallocation;
use crate::file::{Fault, File};
use crate::layout::{Crc, in_memory};
use crate::segment::{
    DurableMark, LogCursor, MARK_SECTORS, PAGE, SUCCESSOR_SECTOR, encode_successor,
};

/// Bytes read at a time for the checksum of all frames.
const CHUNK: usize = 1 << 20;
/// The page cache is released when so many more bytes are durable. A release after each small flush
/// would cost one more system call per flush.
const RELEASE_STEP: u64 = 512 << 10;
/// The kernel caches a file in aligned folios of up to this size, and keeps those that a range
/// covers only in part.
const FOLIO_MAX: u64 = 2 << 20;

/// The file of the active segment, as its writer sees it.
#[derive(Debug)]
pub(crate) struct ActiveFile {
    pub(crate) file: Arc<dyn File>,
    pub(crate) path: PathBuf,
    pub(crate) fingerprint: u32,
    /// Position after the last written frame.
    pub(crate) end: LogCursor,
    /// The last flush covered the file up to here.
    pub(crate) durable: DurableMark,
    /// The newer of the two durable marks on disk.
    pub(crate) marked: DurableMark,
    /// Whether the next mark goes to the second of the two sectors.
    pub(crate) sector: bool,
    /// Checksum of all frames. `None` after a truncation; the file is then read when it is sealed.
    pub(crate) crc: Option<Crc>,
    pub(crate) preallocation: Preallocation,
    /// Before this position, the bytes after the frames are those of a removed segment.
    stale: u64,
    /// Before this position, all pages were written whole.
    whole: u64,
    /// Before this position, the page cache was released.
    released: u64,
}

impl ActiveFile {
    /// A file that is durable up to `end`, and whose mark on disk says so.
    pub(crate) fn new(
        file: Arc<dyn File>,
        path: &Path,
        fingerprint: u32,
        end: LogCursor,
        limit: u64,
    ) -> Self {
        let mark = DurableMark::at(&end);
        let preallocation = Preallocation::new(end.position, limit);
        Self {
            file,
            path: path.into(),
            fingerprint,
            end,
            durable: mark,
            marked: mark,
            sector: false,
            crc: None,
            preallocation,
            stale: 0,
            whole: PAGE,
            released: 0,
        }
    }

    /// Notes that the file is recycled from a removed segment, whose stale bytes reach up to a
    /// position.
    pub(crate) fn has_stale_bytes(&mut self, until: u64) {
        self.stale = until;
    }

    /// How many zeros complete the last page of a write that ends at `end`. Without them, the
    /// kernel would first read the old page from the disk.
    pub(crate) fn rest_of_page(&self, end: u64) -> u64 {
        let rest = end.next_multiple_of(PAGE).saturating_sub(end);
        let is_needed = end > self.whole && end < self.stale;
        if is_needed { rest } else { 0 }
    }

    /// Notes a write that ends at `end`, after the zeros that it needed.
    pub(crate) fn note_written(&mut self, end: u64) {
        self.whole = self.whole.max(end.next_multiple_of(PAGE));
    }

    /// Writes a mark to the older of the two sectors. It becomes durable with the next flush.
    pub(crate) fn write_mark(&mut self, mark: DurableMark) -> Result<(), Fault> {
        let [even, odd] = MARK_SECTORS;
        let sector = if self.sector { odd } else { even };
        self.file
            .write_vectored_at(&[IoSlice::new(&mark.encode(self.fingerprint))], sector)
            .map_err(|error| Fault::of(&self.path, error))?;
        self.sector = !self.sector;
        self.marked = mark;
        Ok(())
    }

    /// Releases the page cache of durable frames. Page 0 and the last page stay, because the next
    /// flush writes to them.
    pub(crate) fn release_cache(&mut self) {
        let until = self.durable.length / PAGE * PAGE;
        if until >= self.released.saturating_add(RELEASE_STEP) {
            let from = self.released / FOLIO_MAX * FOLIO_MAX;
            self.file.release_cache(from.max(PAGE)..until);
            self.released = until;
        }
    }

    pub(crate) fn sync_data(&self) -> Result<(), Fault> {
        self.file
            .sync_data()
            .map_err(|error| Fault::fatal(&self.path, error))
    }

    pub(crate) fn sync_all(&self) -> Result<(), Fault> {
        self.file
            .sync_all()
            .map_err(|error| Fault::fatal(&self.path, error))
    }

    pub(crate) fn set_len(&self, len: u64) -> Result<(), Fault> {
        self.file
            .set_len(len)
            .map_err(|error| Fault::fatal(&self.path, error))
    }

    /// Removes bytes after the end that a failed write may have left.
    pub(crate) fn cut_tail(&mut self) -> Result<(), Fault> {
        self.preallocation.stop();
        self.set_len(self.end.position)?;
        self.stale = 0;
        self.preallocation = self.preallocation.restarted(self.end.position);
        Ok(())
    }

    /// Removes what is left of the removed segment that had this file. The new length needs no
    /// flush: if a crash undoes it, the reuse mark still covers the old bytes.
    pub(crate) fn cut_stale_bytes(&mut self) -> Result<(), Fault> {
        if self.stale <= self.end.position {
            return Ok(());
        }
        self.cut_unused_tail()
    }

    /// Removes the preallocated zeros. A crash may bring them back, which does no harm. A recycled
    /// file keeps its length until [`Self::cut_stale_bytes`] is called.
    pub(crate) fn cut_zeros(&mut self) -> Result<(), Fault> {
        let end = self.end.position;
        if self.stale > end || !self.preallocation.reaches_beyond(end) {
            return Ok(());
        }
        self.cut_unused_tail()
    }

    fn cut_unused_tail(&mut self) -> Result<(), Fault> {
        // A new preallocation would forget the error of this one.
        self.preallocation.stop();
        if let Some(why) = self.preallocation.claim(self.end.position) {
            return Err(Fault::fatal(&self.path, io::Error::other(why)));
        }
        self.cut_tail()
    }

    /// Truncates the file at a position. If the durable mark is higher, both copies of it are
    /// lowered first.
    pub(crate) fn truncate(&mut self, end: LogCursor) -> Result<(), Fault> {
        let mark = DurableMark::at(&end);
        if self.marked > mark {
            // The longer valid mark counts, so both must be lowered. Each has its own flush, so
            // that a torn write leaves the other one valid.
            let higher = self.marked;
            for _ in MARK_SECTORS {
                // After a full disk the truncation is repeated, and must lower the other one too.
                self.write_mark(mark)
                    .inspect_err(|_| self.marked = higher)?;
                self.sync_data()?;
            }
        }
        self.set_len(end.position)?;
        self.stale = 0;
        self.sync_data()?;
        self.durable = mark;
        self.end = end;
        Ok(())
    }

    /// Writes the successor mark of this sealed segment. It is durable before the next segment gets
    /// its first entry, so that a loss of that segment is noticed. Some file systems need space
    /// even for this; without it, the segment has no mark, like those of early releases.
    pub(crate) fn write_successor_mark(&self, base: LogIndex) -> Result<(), Fault> {
        let mark = encode_successor(base, self.fingerprint);
        self.file
            .write_vectored_at(&[IoSlice::new(&mark)], SUCCESSOR_SECTOR)
            .map_err(|error| Fault::of(&self.path, error))
            .or_else(Fault::pass_temporary)?;
        self.sync_data()
    }

    /// Writes the footer at the end of the file and flushes the whole segment.
    pub(crate) fn seal(&self, footer: &[u8]) -> Result<(), Fault> {
        self.preallocation.stop();
        let end = self.end.position;
        self.set_len(end)?;
        self.file
            .write_vectored_at(&[IoSlice::new(footer)], end)
            .map_err(|error| Fault::of(&self.path, error))?;
        self.sync_all()
    }

    /// The checksum of all frames; reads the file if the checksum is not known.
    pub(crate) fn frames_crc(&self) -> Result<u32, Fault> {
        if let Some(crc) = &self.crc {
            return Ok(crc.value());
        }
        let fatal = |error| Fault::fatal(&self.path, error);
        let mut crc = Crc::new();
        let mut chunk = vec![0; CHUNK];
        let mut position = PAGE;
        while position < self.end.position {
            let left = in_memory(self.end.position.saturating_sub(position));
            let want = left.min(CHUNK);
            let (part, _) = chunk.split_at_mut(want);
            if self.file.read_at(part, position).map_err(fatal)? != want {
                let short = io::ErrorKind::UnexpectedEof.into();
                return Err(Fault::fatal(&self.path, short));
            }
            crc.update(part);
            position = position.saturating_add(want as u64);
        }
        Ok(crc.value())
    }
}
