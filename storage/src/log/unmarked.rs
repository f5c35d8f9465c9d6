//! Makes the frames above the durable mark durable before a recovered log is used.
//!
//! A flush alone proves nothing about the writes of an earlier process: after a failed write-back the kernel keeps the pages, but
//! never writes them again. So the frames are read back from the device. If they differ there, or the file system cannot
//! bypass its cache, the segment is copied to a new file.

use std::io;
use std::io::IoSlice;
use std::ops::Range;
use std::sync::Arc;

use super::OpenError;
use super::recovery::CHUNK;
use super::recovery::SegmentScan;
use super::segment_file::first_page;
use crate::file::Fault;
use crate::file::File;
use crate::file::Staged;
use crate::file::Storage;
use crate::segment::DurableMark;
use crate::segment::MARK_SECTORS;
use crate::segment::PAGE;

impl SegmentScan {
    /// Makes sure that the valid frames are durable, and removes everything after them but preallocated zeros.
    pub(crate) fn make_durable(&mut self, storage: &dyn Storage) -> Result<(), OpenError> {
        let end = self.segment.end.position;
        // To cut off the zeros of a thousand logs would take seconds.
        let has_tail = self.len != end && !self.only_zeros_follow;
        if has_tail {
            self.cut_tail()?;
        }
        if has_tail || self.mark.length < end {
            self.flush()?;
        }
        if self.mark.length >= end {
            return Ok(());
        }
        if self.is_on_device(storage, 0..PAGE)? && self.is_on_device(storage, self.unmarked())? {
            return self.raise_marks();
        }
        if !self.has_space_for_copy(storage) {
            return self.write_again();
        }
        let file = match self.copy(storage) {
            Err(OpenError::Temporary { .. }) => return self.write_again(),
            copied => copied?,
        };
        if let Some(loaded) = &mut self.segment.loaded {
            loaded.file = file;
        }
        Ok(())
    }

    /// The positions of the valid frames above the durable mark.
    fn unmarked(&self) -> Range<u64> {
        self.mark.length.max(PAGE)..self.segment.end.position
    }

    fn cut_tail(&self) -> Result<(), OpenError> {
        let cut = self.file.set_len(self.segment.end.position);
        cut.map_err(|error| OpenError::io(&self.segment.path, error))
    }

    fn flush(&self) -> Result<(), OpenError> {
        let flushed = self.file.sync_all();
        flushed.map_err(|error| OpenError::io(&self.segment.path, error))
    }

    /// Whether the device is known to have the same bytes as the page cache.
    fn is_on_device(&self, storage: &dyn Storage, range: Range<u64>) -> Result<bool, OpenError> {
        let mut same = true;
        self.pass_bytes(range, |cached, at| {
            // If the device refuses the read, the copy still saves what the cache has.
            let stored = || storage.read_from_device(&self.segment.path, at, cached.len());
            same = same && stored().is_ok_and(|stored| stored == cached);
            Ok(())
        })?;
        Ok(same)
    }

    /// Sets both durable marks to the end of the frames, which must be durable.
    fn raise_marks(&self) -> Result<(), OpenError> {
        let mark = DurableMark::at(&self.segment.end).encode(self.segment.fingerprint);
        for sector in MARK_SECTORS {
            self.write(&mark, sector)?;
            let flushed = self.file.sync_data();
            flushed.map_err(|error| OpenError::io(&self.segment.path, error))?;
        }
        Ok(())
    }

    fn write(&self, bytes: &[u8], at: u64) -> Result<(), Fault> {
        self.file
            .write_vectored_at(&[IoSlice::new(bytes)], at)
            .map_err(|error| Fault::of(&self.segment.path, error))
    }

    /// Whether a copy leaves space for the copies of other logs, which are opened at the same time.
    fn has_space_for_copy(&self, storage: &dyn Storage) -> bool {
        let space = storage.space(&self.segment.path);
        space.is_ok_and(|space| space.free / 2 > self.segment.end.position)
    }

    /// Writes the frames above the durable mark again, in place, and flushes them. Only for a volume without
    /// space for a copy: if the power fails meanwhile and the disk leaves a sector half written, the frames
    /// from there on are lost.
    fn write_again(&self) -> Result<(), OpenError> {
        self.pass_bytes(self.unmarked(), |bytes, at| self.write(bytes, at))?;
        self.cut_tail()?;
        self.flush()?;
        self.raise_marks()
    }

    /// Replaces the segment file by a copy that has only the valid frames.
    fn copy(&self, storage: &dyn Storage) -> Result<Arc<dyn File>, OpenError> {
        let staged = Staged::create(storage, &self.segment.path)?;
        match self.copy_into(&staged) {
            Err(OpenError::Temporary { path, source }) => {
                staged.discard(storage)?;
                return Err(OpenError::Temporary { path, source });
            }
            other => other?,
        }
        staged.flush()?;
        Ok(staged.publish(storage)?)
    }

    fn copy_into(&self, staged: &Staged) -> Result<(), OpenError> {
        let end = self.segment.end;
        staged.write(&first_page(&self.segment.header, DurableMark::at(&end)), 0)?;
        self.pass_bytes(PAGE..end.position, |bytes, at| staged.write(bytes, at))
    }

    /// Passes bytes of the file piece by piece, with their positions.
    fn pass_bytes(
        &self,
        range: Range<u64>,
        mut take: impl FnMut(&[u8], u64) -> Result<(), Fault>,
    ) -> Result<(), OpenError> {
        let mut at = range.start;
        let mut bytes = Vec::new();
        while at < range.end {
            self.read(at, CHUNK, range.end, &mut bytes)?;
            if bytes.is_empty() {
                let short = io::ErrorKind::UnexpectedEof.into();
                return Err(Fault::fatal(&self.segment.path, short).into());
            }
            take(&bytes, at)?;
            at = at.saturating_add(bytes.len() as u64);
        }
        Ok(())
    }
}
