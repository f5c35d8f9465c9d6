//! Changes the files of a spool: appends, flushes, saves the state, and deletes. Every call blocks.
//!
//! Invariants: only the newest file has bytes that are not flushed. A file is deleted only after a saved state says that none of its
//! messages waits.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use quorate_protocol::{ErrorCode, Outcome};
use tokio::sync::watch;

use crate::backoff::random;
use crate::config::{Flush, SpoolOptions, WhenFull};
use crate::error::{Error, Result};
use crate::spool::contents::{MessageFile, STATE_FILES, SpoolContents};
use crate::spool::directory::{Directory, SpoolFile};
use crate::spool::frame::{FrameAddress, FrameBody, FrameNumbers};
use crate::spool::ledger::SpoolLedger;
use crate::spool::state::SpoolState;

/// The files of an open spool.
pub(super) struct SpoolStore {
    pub(super) directory: Directory,
    pub(super) options: SpoolOptions,
    pub(super) ledger: Arc<watch::Sender<SpoolLedger>>,
    /// The newest file, while messages are appended to it.
    newest: Option<Box<dyn SpoolFile>>,
    /// The length of its flushed part.
    flushed_len: u64,
    /// What both state files have.
    saved: Option<SpoolState>,
    /// The state file that is written first: the other one is whole.
    spare: usize,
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
            state: SpoolState {
                bytes_max: options.bytes_max,
                ..state
            },
            accepted: contents.end,
            files: contents.files.clone(),
            ..SpoolLedger::default()
        };
        let mut store = Self {
            directory,
            options,
            ledger: Arc::new(watch::Sender::new(ledger)),
            newest: None,
            flushed_len: 0,
            saved: None,
            spare: contents.state.as_ref().map_or(0, |(_, whole)| 1 - whole),
            failure: None,
            _lock: lock,
        };
        if let Some(newest) = contents.files.last() {
            store.resume(*newest, contents.torn)?;
        }
        store.sync_names()?;
        store.save()?;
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
                file.truncate(newest.len)?;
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
            let used = self.ledger.borrow().bytes();
            let written = match used + bytes <= self.options.bytes_max {
                true => self.write(bodies, now_us),
                false => Err(self.full(used)),
            };
            match written {
                Err(error) if error.code() == ErrorCode::SPOOL_FULL && self.free_oldest()? => {}
                written => return written,
            }
        }
    }

    fn full(&self, used: u64) -> Error {
        let limit = self.options.bytes_max;
        let message = format!(
            "the spool is full: its files take {used} bytes, and spool.bytes_max is {limit}"
        );
        Error::new(ErrorCode::SPOOL_FULL, message).at(self.directory.path.display())
    }

    fn write(&mut self, bodies: &[FrameBody], accepted_us: u64) -> Result<Range<u64>> {
        let file = self.writable_file()?;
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
            let undone = opened.truncate(file.len).and_then(|()| opened.sync());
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
        let (newest, first) = {
            let ledger = self.ledger.borrow();
            (ledger.files.last().copied(), ledger.accepted)
        };
        if let Some(newest) = newest.filter(|file| file.len < self.options.file_bytes()) {
            return Ok(newest);
        }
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
        (self.newest, self.flushed_len) = (Some(created), 0);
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

    /// After a failed flush, the kernel may show bytes that the disk does not have, and does not report the error again.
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

    /// Deletes the oldest file if none of its messages waits, or if they may be dropped. Returns whether it did.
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
        self.save_state()?;
        self.remove_oldest(file).map(|()| true)
    }

    /// Saves the state if it has changed, and deletes the older files whose messages do not wait.
    pub(super) fn save(&mut self) -> Result<()> {
        let from = self.save_state()?;
        loop {
            let done = {
                let ledger = self.ledger.borrow();
                ledger
                    .oldest_file()
                    .filter(|(_, end)| *end <= from && ledger.files.len() > 1)
            };
            match done {
                Some((file, _)) => self.remove_oldest(file)?,
                None => return Ok(()),
            }
        }
    }

    /// Whether the state differs from the saved one by more than new messages, which the files show too.
    pub(super) fn has_progress(&self) -> bool {
        self.saved.as_ref().is_none_or(|saved| {
            let now = self.ledger.borrow().state.clone();
            *saved
                != SpoolState {
                    flushed: saved.flushed,
                    ..now
                }
        })
    }

    /// Returns the saved `from`. The files are overwritten in place, which works on a full disk.
    fn save_state(&mut self) -> Result<u64> {
        let state = self.ledger.borrow().state.clone();
        let from = state.from;
        if self.saved.as_ref() == Some(&state) {
            return Ok(from);
        }
        self.saved = None;
        let bytes = state.encode();
        for _ in STATE_FILES {
            let name = STATE_FILES.get(self.spare).copied().unwrap_or_default();
            let file = self.directory.files.open(name, true);
            let written = file.and_then(|file| file.write(&bytes, 0).and_then(|()| file.sync()));
            written.map_err(|error| self.directory.failed(format_args!("write {name}"), &error))?;
            self.spare = 1 - self.spare;
        }
        self.saved = Some(state);
        Ok(from)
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
        let saved = self.save();
        flushed.and(saved)
    }
}

/// The state with which a process begins.
fn resumed_state(
    directory: &Directory,
    contents: &SpoolContents,
    topic: &str,
) -> Result<SpoolState> {
    let mut state = match &contents.state {
        Some((state, _)) if state.topic != topic => {
            let message = format!(
                "the spool belongs to the topic {}, not {topic}",
                state.topic
            );
            let error = Error::invalid(message).at(directory.path.display());
            return Err(error.with_help("use one directory for each topic"));
        }
        Some((state, _)) => state.clone(),
        None => {
            let mut state = SpoolState {
                topic: topic.to_owned(),
                spool: random(),
                from: contents.files.first().map_or(0, |oldest| oldest.first),
                ..SpoolState::default()
            };
            state.doubt(contents.end);
            if !contents.files.is_empty() {
                let directory = directory.path.display();
                tracing::warn!(%directory, "the state of a spool is missing or damaged; all its messages are sent again");
            }
            state
        }
    };
    state.flushed = contents.end;
    if let Some((_, end)) = state.epochs.last_mut().filter(|_| state.sending) {
        *end = contents.end;
    }
    (state.sending, state.obstacle) = (false, None);
    Ok(state)
}
