//! Verifies the files of an open log as its next start would find them: by name, and on the device.
//! Open handles would hide a deleted file, and the page cache a wrong sector.
//!
//! A check keeps no file from being removed. A failure counts only if the log still has the file.

use std::io;
use std::path::{Path, PathBuf};

use quorate_protocol::{HybridTime, LogIndex};

use super::LogReader;
use super::recovery::{NextFrame, check_frame};
use super::replica_file::{decode_replica, replica_path};
use super::segment_state::Segment;
use crate::compacted::manifest::manifest_path;
use crate::error::ReadError;
use crate::file::{Access, Storage};
use crate::ids::start_path;
use crate::layout::{Crc, in_memory};
use crate::segment::{Footer, LogCursor, PAGE, SegmentHeader, checkpoint_index, checkpoint_path};

/// Bytes read in one step, unless one frame is longer.
const STEP_BYTES: usize = 1 << 20;
/// The CRC32C of any bytes that end with their own CRC32C.
const CRC_RESIDUE: u32 = 0x4867_4bc7;
/// Every replica is created with this checkpoint, so no snapshot needs it.
const INITIAL_CHECKPOINT: LogIndex = LogIndex::new(1);
/// The cache releases only whole folios, which have up to this size.
const FOLIO_BYTES: u64 = 2 << 20;

/// The files that a check reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckScope {
    /// All that the log needs to serve its records, to fill another replica, and to be opened.
    All,
    /// Those that opening a log does not read completely.
    Sealed,
    /// One whose read has failed. It passes if the log does not need it any more.
    File(PathBuf),
}

/// What a file must contain.
#[derive(Debug)]
enum ExpectedContent {
    Segment {
        header: SegmentHeader,
        /// The active segment has none yet, but its frames must reach what this one says.
        footer: Footer,
        sealed: bool,
    },
    /// Bytes with this checksum.
    Sum(u32),
    /// Bytes that end with their checksum.
    Trailer,
    Replica,
    /// A table of the key index, which has only a handle.
    Unlinked,
}

/// One file to verify.
#[derive(Debug)]
struct CheckedFile {
    path: PathBuf,
    content: ExpectedContent,
    /// The epoch of the log when the file was listed.
    epoch: u64,
}

/// How far a file is verified.
#[derive(Debug)]
struct CheckPosition {
    at: u64,
    crc: Crc,
    /// In a segment, once its header is verified.
    cursor: Option<LogCursor>,
}

impl CheckPosition {
    fn start() -> Self {
        Self {
            at: 0,
            crc: Crc::new(),
            cursor: None,
        }
    }
}

/// A check in progress. It covers the entries that the log had when it began.
#[derive(Debug)]
pub struct DeviceCheck {
    log: LogReader,
    /// The last one is being read.
    files: Vec<CheckedFile>,
    position: CheckPosition,
    /// The page cache may have what a reader has failed on.
    releases_cache: bool,
}

impl DeviceCheck {
    /// Lists the files. Does not wait for the device.
    #[must_use]
    pub fn new(log: &LogReader, scope: &CheckScope) -> Self {
        let mut files = list(log, scope);
        files.reverse();
        Self {
            log: log.clone(),
            files,
            position: CheckPosition::start(),
            releases_cache: matches!(scope, CheckScope::File(_)),
        }
    }

    /// Reads the files by descending name, beginning at `first` if an earlier check got that far.
    /// In this order, new segments do not keep an often interrupted check from ending.
    #[must_use]
    pub fn resuming_at(mut self, first: Option<&str>) -> Self {
        self.files.sort_by(|one, other| one.path.cmp(&other.path));
        if let Some(first) = first {
            let first = self.log.dir().join(first);
            self.files.retain(|file| file.path <= first);
        }
        self
    }

    /// The name of the file that the next step begins; `None` within a file, and at the end.
    #[must_use]
    pub fn next_file(&self) -> Option<&str> {
        let next = self.files.last().filter(|_| self.position.at == 0)?;
        next.path.file_name()?.to_str()
    }

    /// Whether no file is left.
    #[must_use]
    pub const fn is_done(&self) -> bool {
        self.files.is_empty()
    }

    /// Verifies about 1 MiB, and returns how many bytes. Blocks on disk I/O.
    ///
    /// # Errors
    /// A file is missing, unreadable or damaged. The next step continues with the next file.
    pub fn step(&mut self) -> Result<u64, ReadError> {
        let Some(file) = self.files.pop() else {
            return Ok(0);
        };
        let mut position = std::mem::replace(&mut self.position, CheckPosition::start());
        let before = position.at;
        let read = self.read(&file, &mut position);
        let bytes = position.at - before;
        match read {
            Ok(true) => {}
            Ok(false) => {
                self.files.push(file);
                self.position = position;
            }
            Err(error) => self.handle_failure(&file, error)?,
        }
        Ok(bytes)
    }

    /// Returns whether the file is complete.
    fn read(&self, file: &CheckedFile, position: &mut CheckPosition) -> Result<bool, ReadError> {
        let (shared, path) = (self.log.shared(), &file.path);
        let storage = &*shared.storage;
        let is_complete = match &file.content {
            ExpectedContent::Unlinked => return shared.keys.verify_table(path).map(|()| true),
            ExpectedContent::Sum(crc) => verify_sum(storage, path, *crc, position)?,
            ExpectedContent::Trailer => verify_sum(storage, path, CRC_RESIDUE, position)?,
            ExpectedContent::Replica => {
                let bytes = read_device(storage, path, 0, in_memory(PAGE))?;
                if decode_replica(&bytes) != Ok(shared.identity) {
                    return Err(ReadError::damaged(path, 0, "it does not name this replica"));
                }
                true
            }
            ExpectedContent::Segment {
                header,
                footer,
                sealed,
            } => {
                let is_complete = verify_frames(storage, path, header, footer, position)?;
                if is_complete && *sealed {
                    verify_footer(storage, path, footer, position.crc.value())?;
                }
                is_complete
            }
        };
        if is_complete && self.releases_cache {
            let open = storage.open(path, Access::Read);
            let open = open.map_err(|error| ReadError::io(path, error))?;
            open.release_cache(0..position.at + FOLIO_BYTES);
        }
        Ok(is_complete)
    }

    /// Returns the error, unless the log has removed or changed the file meanwhile.
    fn handle_failure(&mut self, file: &CheckedFile, error: ReadError) -> Result<(), ReadError> {
        let shared = self.log.shared();
        if shared.compaction.lock().replacing {
            let why = io::Error::new(io::ErrorKind::Interrupted, "a snapshot replaces the log");
            return Err(ReadError::io(&file.path, why));
        }
        let now = list(&self.log, &CheckScope::File(file.path.clone())).pop();
        let is_unlinked = |file: &CheckedFile| matches!(file.content, ExpectedContent::Unlinked);
        match now.filter(|now| is_unlinked(now) == is_unlinked(file)) {
            Some(now) if now.epoch != file.epoch => self.files.push(now),
            Some(_) if !self.is_spare_checkpoint(&file.path)? => return Err(error),
            Some(_) | None => {}
        }
        Ok(())
    }

    /// Whether this is a checkpoint that no snapshot needs, and a later one can open the log.
    fn is_spare_checkpoint(&self, path: &Path) -> Result<bool, ReadError> {
        let Some(own) = checkpoint_of(path) else {
            return Ok(false);
        };
        let names = self.log.storage().list(self.log.dir());
        let names = names.map_err(|error| ReadError::io(path, error))?;
        let mut indices = names.iter().filter_map(|one| checkpoint_index(&one.name));
        let is_missing = indices.clone().all(|index| index != own);
        let is_optional = own == INITIAL_CHECKPOINT || is_missing;
        Ok(is_optional && indices.any(|index| index > own))
    }
}

fn checkpoint_of(path: &Path) -> Option<LogIndex> {
    checkpoint_index(path.file_name()?.to_str()?)
}

fn list(log: &LogReader, scope: &CheckScope) -> Vec<CheckedFile> {
    use ExpectedContent::{Replica, Sum, Trailer, Unlinked};
    let shared = log.shared();
    let dir = &shared.dir;
    let state = shared.state.read();
    let (epoch, start) = (state.epoch, state.first_index().prev());
    let mut files: Vec<_> = state.segments().map(segment_content).collect();
    let unread = state.active.is_unread.then(|| state.active.path.clone());
    drop(state);
    if let Some(view) = shared.compacted() {
        let parts = view.parts.iter().zip(&view.manifest.parts);
        files.extend(parts.map(|(file, (_, part))| (file.path.clone(), Sum(part.crc))));
        files.push((view.keys_file.path.clone(), Sum(view.manifest.keys.crc)));
        files.push((manifest_path(dir), Trailer));
    }
    let tables = log.ids().tables();
    files.extend(tables.checksums(dir).map(|(path, crc)| (path, Sum(crc))));
    if tables.export_start(shared.identity.tag).is_some() {
        files.push((start_path(dir), Trailer));
    }
    files.push((checkpoint_path(dir, start), Trailer));
    files.push((replica_path(dir), Replica));
    match scope {
        CheckScope::All => {}
        CheckScope::Sealed => files.retain(|(path, content)| {
            unread.as_ref() == Some(path)
                || matches!(
                    content,
                    Sum(_) | ExpectedContent::Segment { sealed: true, .. }
                )
        }),
        CheckScope::File(wanted) => {
            files.retain(|(path, _)| path == wanted);
            if files.is_empty() {
                // A snapshot begins at a later checkpoint while older segments await removal.
                let is_later = checkpoint_of(wanted) > Some(start);
                files.push((wanted.clone(), if is_later { Trailer } else { Unlinked }));
            }
        }
    }
    let listed = |(path, content)| CheckedFile {
        path,
        content,
        epoch,
    };
    files.into_iter().map(listed).collect()
}

fn segment_content(segment: &Segment) -> (PathBuf, ExpectedContent) {
    let content = ExpectedContent::Segment {
        header: segment.header,
        footer: segment.footer(0),
        sealed: segment.sealed,
    };
    (segment.path.clone(), content)
}

/// Linux writes the dirty pages of a range before it reads the range directly. A volume without
/// direct reads is asked to release its cache instead, which keeps the pages that are not flushed.
fn read_device(
    storage: &dyn Storage,
    path: &Path,
    at: u64,
    len: usize,
) -> Result<Vec<u8>, ReadError> {
    let failed = |error| ReadError::io(path, error);
    match storage.read_from_device(path, at, len) {
        Err(error) if error.kind() == io::ErrorKind::Unsupported => {}
        read => return read.map_err(failed),
    }
    let file = storage.open(path, Access::Read).map_err(failed)?;
    file.release_cache(at - at % FOLIO_BYTES..(at + len as u64).next_multiple_of(FOLIO_BYTES));
    let left = file.len().map_err(failed)?.saturating_sub(at);
    let mut bytes = vec![0; len.min(in_memory(left))];
    let count = file.read_at(&mut bytes, at).map_err(failed)?;
    bytes.truncate(count);
    Ok(bytes)
}

/// Returns whether the file has ended.
fn verify_sum(
    storage: &dyn Storage,
    path: &Path,
    crc: u32,
    position: &mut CheckPosition,
) -> Result<bool, ReadError> {
    let bytes = read_device(storage, path, position.at, STEP_BYTES)?;
    position.crc.update(&bytes);
    position.at += bytes.len() as u64;
    let has_ended = bytes.len() < STEP_BYTES;
    if has_ended && position.crc.value() != crc {
        let why = "its content differs from its checksum";
        return Err(ReadError::damaged(path, 0, why));
    }
    Ok(has_ended)
}

/// Returns whether the frames have ended.
fn verify_frames(
    storage: &dyn Storage,
    path: &Path,
    header: &SegmentHeader,
    footer: &Footer,
    position: &mut CheckPosition,
) -> Result<bool, ReadError> {
    if position.cursor.is_none() {
        let page = read_device(storage, path, 0, in_memory(PAGE))?;
        if SegmentHeader::decode(&page) != Ok(*header) {
            let why = "its header differs from the one that was written";
            return Err(ReadError::damaged(path, 0, why));
        }
    }
    let start = LogCursor::start(header, HybridTime::new(0));
    let cursor = position.cursor.get_or_insert(start);
    let from = cursor.position;
    let left = in_memory(footer.frames_end - from);
    let mut asked = left.min(STEP_BYTES);
    let mut bytes = read_device(storage, path, from, asked)?;
    while cursor.position < footer.frames_end {
        let (_, rest) = bytes.split_at(in_memory(cursor.position - from));
        match check_frame(rest, cursor) {
            NextFrame::Valid((frame, batch)) => {
                let (whole, _) = rest.split_at(in_memory(frame.total_len()));
                position.crc.update(whole);
                cursor.pass(&frame, &batch);
            }
            NextFrame::Incomplete(_) if cursor.position > from => break,
            NextFrame::Incomplete(len) if asked < len && len <= left => {
                asked = len;
                bytes = read_device(storage, path, from, asked)?;
            }
            NextFrame::Incomplete(_) => {
                let why = "the file ends inside a frame";
                return Err(ReadError::damaged(path, from, why));
            }
            NextFrame::Invalid(why) => return Err(ReadError::damaged(path, cursor.position, why)),
        }
    }
    position.at = cursor.position;
    let has_ended = cursor.position == footer.frames_end;
    if has_ended && cursor.chain != footer.chain {
        let why = "its frames differ from those that were written";
        return Err(ReadError::damaged(path, PAGE, why));
    }
    Ok(has_ended)
}

fn verify_footer(
    storage: &dyn Storage,
    path: &Path,
    known: &Footer,
    file_crc: u32,
) -> Result<(), ReadError> {
    let footer = Footer {
        file_crc,
        ..known.clone()
    };
    let expected = footer.encode();
    // One byte more, to detect bytes after the footer.
    if read_device(storage, path, footer.frames_end, expected.len() + 1)? == expected {
        return Ok(());
    }
    let why = "its footer differs from the one that was written";
    Err(ReadError::damaged(path, footer.frames_end, why))
}
