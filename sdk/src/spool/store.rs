//! Changes the files of a spool: appends, flushes, saves the state, and deletes. Every call blocks.
//!
//! Invariants: only the newest file has bytes that are not flushed. A file is deleted only after a
//! saved state says that none of its messages waits. The reserve has its full length whenever a
//! message is accepted.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use quorate_protocol::{ErrorCode, Outcome};
use tokio::sync::watch;

use crate::config::{Flush, SpoolOptions, WhenFull};
use crate::error::{Error, Result};
use crate::spool::contents::{MessageFile, SpoolContents};
use crate::spool::directory::{Directory, SpoolFile, is_full};
use crate::spool::frame::{FrameAddress, FrameBody, FrameNumbers};
use crate::spool::ledger::SpoolLedger;
use crate::spool::reserve::{RESERVE_FILE, SpoolReserve, reserve_for};
use crate::spool::state::SpoolState;
use crate::spool::state_files::{StateFiles, resumed_state};

/// A file ends at an eighth of the spool's size, but not before this length. The reserve is as
/// large as a file.
const FILE_BYTES_MIN: u64 = 1 << 20;

/// The files of an open spool.
pub(super) struct SpoolStore {
    pub(super) directory: Directory,
    pub(super) options: SpoolOptions,
    pub(super) ledger: Arc<watch::Sender<SpoolLedger>>,
    /// The newest file, while messages are appended to it.
    newest: Option<Box<dyn SpoolFile>>,
    /// The length of its flushed part.
    flushed_len: u64,
    state_files: StateFiles,
    pub(super) reserve: SpoolReserve,
    /// Why no more messages are accepted.
    failure: Option<Error>,
    _lock: Box<dyn Send + Sync>,
}

impl SpoolStore {
    pub(super) fn open(directory: Directory, topic: &str, options: SpoolOptions) -> Result<Self> {
        let lock = directory.files.lock().map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => {
                let message = "the spool is open already, in this process or another";
                Error::new(ErrorCode::SPOOL_LOCKED, message).at(directory.path.display())
            }
            _ => directory.failed("create and lock the directory", &error),
        })?;
        let contents = SpoolContents::read(&directory)?;
        let state = resumed_state(&directory, &contents, topic)?;
        let ledger = SpoolLedger {
            reported_lost: state.exceptions.lost_by_cluster,
            state: SpoolState {
                bytes_max: options.bytes_max,
                ..state
            },
            accepted: contents.end,
            files: contents.files.clone(),
            ..SpoolLedger::default()
        };
        let reserve = SpoolReserve::open(directory.clone());
        let mut store = Self {
            state_files: StateFiles::open(directory.clone(), &contents)?,
            reserve: reserve.map_err(|error| directory.failed("list the directory", &error))?,
            directory,
            options,
            ledger: Arc::new(watch::Sender::new(ledger)),
            newest: None,
            flushed_len: 0,
            failure: None,
            _lock: lock,
        };
        if let Some(newest) = contents.files.last() {
            store.resume(*newest, contents.torn)?;
        }
        store.sync_names()?;
        match store.save() {
            // The earlier state is valid until a batch is sent. The status has the error.
            Err(error) if error.code() == ErrorCode::SPOOL_FULL && contents.state.is_some() => {}
            saved => saved?,
        }
        store.refill_reserve()?;
        store.sync_names()?;
        Ok(store)
    }

    /// Cuts the torn end off the newest file, and flushes what a killed process has written.
    fn resume(&mut self, newest: MessageFile, torn: u64) -> Result<()> {
        let name = newest.name();
        let opened = self.directory.files.open(&name, true).and_then(|file| {
            if torn > 0 {
                let directory = self.directory.path.display();
                tracing::warn!(%directory, file = name, bytes = torn, "cutting an incomplete write off a spool's file");
                self.reserve.spend(0, || file.truncate(newest.len))?;
            }
            file.sync().map(|()| file)
        });
        let failed = |error| self.directory.failed(format_args!("write {name}"), &error);
        self.newest = Some(opened.map_err(failed)?);
        self.flushed_len = newest.len;
        Ok(())
    }

    fn sync_names(&self) -> Result<()> {
        let synced = self.directory.files.sync_names();
        synced.map_err(|error| self.directory.failed("flush the directory", &error))
    }

    /// Writes all bodies or none, and returns the numbers of their messages. Does not flush them.
    pub(super) fn append(&mut self, bodies: &[FrameBody], now_us: u64) -> Result<Range<u64>> {
        let bytes: u64 = bodies.iter().map(FrameBody::len).sum();
        loop {
            if let Some(failure) = &self.failure {
                return Err(failure.clone().with_outcome(Outcome::NotApplied));
            }
            let (used, reserved) = (self.ledger.borrow().bytes(), self.reserve.len());
            let is_allowed = used + bytes <= self.options.bytes_max;
            let written = if is_allowed {
                self.write(bodies, bytes, now_us)
            } else {
                Err(self.full(used))
            };
            if !written
                .as_ref()
                .is_err_and(|error| error.code() == ErrorCode::SPOOL_FULL)
            {
                return written;
            }
            // The reserve may have grown for this call, or for files that are gone.
            if is_allowed {
                self.trim_reserve()?;
            }
            if self.reserve.len() >= reserved && !self.free_oldest()? {
                return written;
            }
        }
    }

    fn reserve_failed(&self, cause: &io::Error) -> Error {
        self.directory
            .failed(format_args!("write {RESERVE_FILE}"), cause)
    }

    /// The length of the reserve that the present files need.
    fn reserve_needed(&self) -> u64 {
        self.ledger.borrow().largest_file().map_or(0, reserve_for)
    }

    /// Extends the reserve as far as the disk has space.
    fn refill_reserve(&mut self) -> Result<()> {
        match self.reserve.extend(self.reserve_needed()) {
            Err(cause) if !is_full(&cause) => Err(self.reserve_failed(&cause)),
            _ => Ok(()),
        }
    }

    fn trim_reserve(&mut self) -> Result<()> {
        let trimmed = self.reserve.shorten(self.reserve_needed());
        trimmed.map_err(|cause| self.reserve_failed(&cause))
    }

    fn full(&self, used: u64) -> Error {
        let limit = self.options.bytes_max;
        let message = format!(
            "the spool is full: its files take {used} bytes, and spool.bytes_max is {limit}"
        );
        Error::new(ErrorCode::SPOOL_FULL, message).at(self.directory.path.display())
    }

    fn write(&mut self, bodies: &[FrameBody], len: u64, accepted_us: u64) -> Result<Range<u64>> {
        let file = self.writable_file()?;
        let needed = self.reserve_needed().max(reserve_for(file.len + len));
        let reserved = self.reserve.extend(needed);
        reserved.map_err(|cause| self.reserve_failed(&cause))?;
        let (first, flushed) = {
            let ledger = self.ledger.borrow();
            (ledger.accepted, ledger.state.flushed)
        };
        let (mut bytes, mut end) = (Vec::new(), first);
        for body in bodies {
            let numbers = FrameNumbers {
                first: end,
                flushed,
                accepted_us,
            };
            let at = FrameAddress {
                file: file.first,
                position: file.len + bytes.len() as u64,
            };
            body.encode(numbers, at, &mut bytes);
            end += u64::from(body.count);
        }
        let opened = self.newest.as_ref().ok_or_else(|| Error::closed("spool"))?;
        if let Err(cause) = opened.write(&bytes, file.len) {
            // Whole frames of a failed call would count as accepted when the spool is opened again.
            let undo = || opened.truncate(file.len).and_then(|()| opened.sync());
            let undone = self.reserve.spend(0, undo);
            return Err(match undone {
                Ok(()) => self
                    .directory
                    .failed(format_args!("write {}", file.name()), &cause),
                Err(cause) => self.fail(&cause),
            });
        }
        self.ledger.send_modify(|ledger| {
            ledger.accepted = end;
            if let Some(newest) = ledger.files.last_mut() {
                newest.len += bytes.len() as u64;
            }
        });
        Ok(first..end)
    }

    /// The file for the next messages: the newest, or a new one if that is full.
    fn writable_file(&mut self) -> Result<MessageFile> {
        let (newest, first, used) = {
            let ledger = self.ledger.borrow();
            (
                ledger.files.last().copied(),
                ledger.accepted,
                ledger.bytes(),
            )
        };
        let limit = self.options.file_bytes().min(FILE_BYTES_MIN.max(used / 8));
        if let Some(newest) = newest.filter(|file| file.len < limit) {
            return Ok(newest);
        }
        // Opening looks for a torn write only in the newest file, so the one before has to be
        // whole.
        self.flush()?;
        let file = MessageFile { first, len: 0 };
        let created = self.directory.files.open(&file.name(), true);
        let created = created.map_err(|error| {
            self.directory
                .failed(format_args!("create {}", file.name()), &error)
        })?;
        if let Err(cause) = self.directory.files.sync_names() {
            return Err(self.fail(&cause));
        }
        self.newest = Some(created);
        self.flushed_len = 0;
        self.ledger.send_modify(|ledger| ledger.files.push(file));
        Ok(file)
    }

    /// Makes all accepted messages durable. Only then are they forwarded.
    pub(super) fn flush(&mut self) -> Result<()> {
        let (flushed, accepted, len) = {
            let ledger = self.ledger.borrow();
            let len = ledger.files.last().map_or(0, |newest| newest.len);
            (ledger.state.flushed, ledger.accepted, len)
        };
        if let Some(failure) = &self.failure {
            return Err(failure.clone());
        }
        let Some(file) = self.newest.as_ref().filter(|_| flushed < accepted) else {
            return Ok(());
        };
        if let Err(cause) = file.sync() {
            return Err(self.fail(&cause));
        }
        self.flushed_len = len;
        self.ledger
            .send_modify(|ledger| ledger.state.flushed = accepted);
        Ok(())
    }

    /// After a failed flush, the kernel may show bytes that the disk does not have, and does not
    /// report the error again.
    fn fail(&mut self, cause: &io::Error) -> Error {
        let message = format!(
            "cannot flush the spool's files: {cause}; it accepts no messages until it is opened again"
        );
        let error = Error::new(ErrorCode::SPOOL_FILES, message).at(self.directory.path.display());
        tracing::error!(%error, "a spool has failed");
        // With `batch`, no call has returned for these bytes.
        if let Some(file) = self
            .newest
            .as_ref()
            .filter(|_| self.options.flush == Flush::Batch)
            && file.truncate(self.flushed_len).is_ok()
        {
            self.ledger.send_modify(|ledger| {
                ledger.accepted = ledger.state.flushed;
                if let Some(newest) = ledger.files.last_mut() {
                    newest.len = self.flushed_len;
                }
            });
        }
        self.failure
            .insert(error.with_outcome(Outcome::Unknown))
            .clone()
    }

    /// Deletes the oldest file if none of its messages waits, or if they may be dropped. Returns
    /// whether it did.
    fn free_oldest(&mut self) -> Result<bool> {
        let (oldest, from) = {
            let ledger = self.ledger.borrow();
            (ledger.oldest_file(), ledger.state.from)
        };
        let may_drop = self.options.when_full == WhenFull::DropOldest;
        let Some((file, end)) = oldest.filter(|(file, end)| {
            (file.len > 0 || file.first < *end) && (*end <= from || may_drop)
        }) else {
            return Ok(false);
        };
        self.flush()?;
        let mut dropped = 0;
        self.ledger.send_modify(|ledger| {
            dropped = ledger.state.advance(end);
            ledger.state.exceptions.dropped += dropped;
        });
        if dropped > 0 {
            let directory = self.directory.path.display();
            tracing::warn!(%directory, dropped, "a spool is full; dropped its oldest messages");
        }
        self.save_essentials()?;
        self.remove_oldest(file).map(|()| true)
    }

    /// Saves the state if it has changed, and deletes the older files whose messages do not wait.
    /// The status has the error.
    pub(super) fn save(&mut self) -> Result<()> {
        let saved = self.save_and_free();
        self.ledger.send_if_modified(|ledger| {
            let had_failed = ledger.unsaved.is_some();
            ledger.unsaved = saved.clone().err();
            had_failed != saved.is_err()
        });
        saved
    }

    fn save_and_free(&mut self) -> Result<()> {
        let from = self.ledger.borrow().state.from;
        match self.save_state() {
            // The newest file is kept for the next messages.
            Ok(()) => self.remove_forwarded(1),
            // On a full disk, deleting the forwarded files, the newest too, frees the space for the
            // whole state.
            Err(error)
                if error.code() == ErrorCode::SPOOL_FULL
                    && self.forwarded_file(from, 0).is_some() =>
            {
                if self.forwarded_file(self.state_files.from, 0).is_none() {
                    self.save_short_state()?;
                }
                self.remove_forwarded(0)?;
                self.save_state()
            }
            Err(error) => Err(error),
        }
    }

    /// Saves what sending a batch and deleting a file depend on. On a full disk without a reserve,
    /// that may be all that fits.
    pub(super) fn save_essentials(&mut self) -> Result<()> {
        match self.save_state() {
            Err(error) if error.code() == ErrorCode::SPOOL_FULL => self.save_short_state(),
            saved => saved,
        }
    }

    /// Deletes the older files whose messages do not wait, if there are any.
    pub(super) fn free_forwarded(&mut self) -> Result<()> {
        let from = self.ledger.borrow().state.from;
        self.forwarded_file(from, 1).map_or(Ok(()), |_| self.save())
    }

    /// The oldest file, if its messages are below `from` and there are more than `kept` files.
    fn forwarded_file(&self, from: u64, kept: usize) -> Option<MessageFile> {
        let ledger = self.ledger.borrow();
        let (file, end) = ledger.oldest_file()?;
        (end <= from && ledger.files.len() > kept).then_some(file)
    }

    /// Deletes the files whose messages do not wait according to the saved state, except for the
    /// newest `kept`.
    fn remove_forwarded(&mut self, kept: usize) -> Result<()> {
        while let Some(file) = self.forwarded_file(self.state_files.from, kept) {
            self.remove_oldest(file)?;
            // At once, because another program may be waiting for space.
            self.refill_reserve()?;
        }
        Ok(())
    }

    /// Whether there is more to save than new messages, which the files show too.
    pub(super) fn has_progress(&self) -> bool {
        let ledger = self.ledger.borrow();
        ledger.unsaved.is_some() || self.state_files.lacks_progress(ledger.state.clone())
    }

    fn save_state(&mut self) -> Result<()> {
        let state = self.ledger.borrow().state.clone();
        self.state_files.save(state, &mut self.reserve)
    }

    fn save_short_state(&mut self) -> Result<()> {
        let state = self.ledger.borrow().state.clone().shortened();
        self.state_files.save(state, &mut self.reserve)
    }

    fn remove_oldest(&mut self, file: MessageFile) -> Result<()> {
        let name = file.name();
        // A reader may have the file open, and then its space would not be freed.
        let emptied = self
            .directory
            .files
            .open(&name, true)
            .and_then(|file| file.truncate(0));
        let removed = emptied.and_then(|()| self.directory.files.remove(&name));
        removed.map_err(|error| self.directory.failed(format_args!("delete {name}"), &error))?;
        self.ledger
            .send_modify(|ledger| ledger.files.retain(|kept| *kept != file));
        if self.ledger.borrow().files.is_empty() {
            self.newest = None;
        }
        Ok(())
    }

    /// Flushes and saves, after the last batch was sent.
    pub(super) fn close(mut self) -> Result<()> {
        let flushed = self.flush();
        self.ledger
            .send_modify(|ledger| ledger.state.sending = false);
        let saved = self.save().and_then(|()| self.trim_reserve());
        flushed.and(saved)
    }
}
