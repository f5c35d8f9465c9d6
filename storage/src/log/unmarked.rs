//! Makes the frames above the durable mark durable before a recovered log is used.
//!
//! A flush alone proves nothing about the writes of an earlier process: after a failed write-back
//! the kernel keeps the pages, but never writes them again. So the frames are read back from the
//! device. If they differ there, or the file system cannot bypass its cache, the segment is copied
//! to a new file. ext4 and XFS report that they read directly (`O_DIRECT`) since Linux 6.1.

use std::io;
use std::io::IoSlice;
use std::sync::Arc;

use super::recovery::{AfterFrames, SegmentScan};
use super::segment_file::first_page;
use crate::error::OpenError;
use crate::file::{Fault, File, Staged, Storage};
use crate::layout::Crc;
use crate::segment::{DurableMark, MARK_SECTORS, PAGE};

impl SegmentScan {
    /// Makes sure that the valid frames are durable, and removes everything after them but
    /// preallocated zeros.
    pub(crate) fn make_durable(&mut self, storage: &dyn Storage) -> Result<(), OpenError> {
        let end = self.segment.end.position;
        // Truncating the zeros of a thousand logs would take seconds.
        let has_tail = self.len != end && !matches!(self.after_frames, AfterFrames::Zeros);
        if has_tail {
            self.cut_tail()?;
        }
        if has_tail || self.mark.length < end {
            self.flush()?;
        }
        if self.mark.length >= end {
            return Ok(());
        }
        if self.is_on_device(storage)? {
            return self.raise_marks();
        }
        if !self.has_space_for_copy(storage) {
            return self.write_again();
        }
        let file = match self.copy(storage) {
            Err(OpenError::Temporary { .. }) => return self.write_again(),
            copied => copied?,
        };
        let loaded = self.segment.loaded.as_mut();
        loaded.expect("a scanned segment is open").file = file;
        Ok(())
    }

    fn cut_tail(&self) -> Result<(), OpenError> {
        let cut = self.file.set_len(self.segment.end.position);
        cut.map_err(|error| OpenError::io(&self.segment.path, error))
    }

    fn flush(&self) -> Result<(), OpenError> {
        let flushed = self.file.sync_all();
        flushed.map_err(|error| OpenError::io(&self.segment.path, error))
    }

    /// Whether the device is known to have page 0 and the frames above the durable mark.
    fn is_on_device(&self, storage: &dyn Storage) -> Result<bool, OpenError> {
        // If the device refuses the read, the copy still saves what the cache has.
        let device_has = |bytes: &[u8], at| {
            let stored = storage.read_from_device(&self.segment.path, at, bytes.len());
            stored.is_ok_and(|stored| stored == bytes)
        };
        let mut first_page = Vec::new();
        self.read(0, self.chunk, PAGE, &mut first_page)?;
        let mut has_all = device_has(&first_page, 0);
        self.pass_unmarked(|bytes, at| {
            has_all = has_all && device_has(bytes, at);
            Ok(())
        })?;
        Ok(has_all)
    }

    /// Sets both durable marks to the end of the frames, which must be durable.
    pub(super) fn raise_marks(&self) -> Result<(), OpenError> {
        let mark = DurableMark::at(&self.segment.end).encode(self.segment.fingerprint);
        // One flush for each, so that a torn write leaves the other mark valid.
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

    /// Writes the frames above the durable mark again, in place, and flushes them. Only for a
    /// volume without space for a copy: if the power fails meanwhile and the disk leaves a sector
    /// half written, the frames from there on are lost.
    fn write_again(&self) -> Result<(), OpenError> {
        self.pass_unmarked(|bytes, at| self.write(bytes, at))?;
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
        self.pass_frames(PAGE, self.scanned_crc(), |bytes, at| {
            staged.write(bytes, at)
        })
    }

    fn pass_unmarked(
        &self,
        take: impl FnMut(&[u8], u64) -> Result<(), Fault>,
    ) -> Result<(), OpenError> {
        self.pass_frames(self.mark.length.max(PAGE), &self.unmarked_crc, take)
    }

    /// Passes the bytes of the valid frames from a position on, piece by piece, with their
    /// positions. Fails in the end if they are not those that were scanned: the kernel may drop
    /// pages that it failed to write, and then reads what the device had before.
    fn pass_frames(
        &self,
        from: u64,
        scanned: &Crc,
        mut take: impl FnMut(&[u8], u64) -> Result<(), Fault>,
    ) -> Result<(), OpenError> {
        let end = self.segment.end.position;
        let mut at = from;
        let mut crc = Crc::new();
        let mut bytes = Vec::new();
        while at < end {
            self.read(at, self.chunk, end, &mut bytes)?;
            if bytes.is_empty() {
                break;
            }
            take(&bytes, at)?;
            crc.update(&bytes);
            at = at.saturating_add(bytes.len() as u64);
        }
        if at == end && crc.value() == scanned.value() {
            return Ok(());
        }
        let why = io::Error::other("the segment changed while it was opened; check the disk");
        Err(Fault::fatal(&self.segment.path, why).into())
    }
}
