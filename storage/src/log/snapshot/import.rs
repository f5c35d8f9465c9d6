//! Receiving a snapshot: its files are stored beside the log, and those of an interrupted transfer
//! are reused.

use std::collections::BTreeMap;
use std::io;
use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_protocol::{LogIndex, SnapshotFile, SnapshotFileKind};

use super::{discard_incoming, incoming_path, is_incoming, name_of};
use crate::checkpoint::FILE_BYTES_MAX as CHECKPOINT_BYTES_MAX;
use crate::file::{Access, Fault, File, Storage};
use crate::segment::{PAGE, TRAILER_LEN};

const TOO_LARGE: &str = "the files are larger than a volume can be";

/// Why received files were not accepted.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotImportError {
    /// The other replica sent an invalid list or chunk.
    #[error("the snapshot is refused: {why}")]
    Refused {
        /// What is wrong.
        why: &'static str,
    },
    /// A received file is damaged. It was removed and must be sent again.
    #[error("the received file {} is damaged: {why}; it is requested again", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        why: &'static str,
    },
    /// The system is out of disk space, quota or file descriptors. All received files were removed.
    #[error("temporarily unable to receive a snapshot: {}: {source}", path.display())]
    Temporary {
        /// The file that could not be written.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The volume must not be used until the broker has restarted.
    #[error("cannot receive a snapshot: {}: {source}; restart the broker", path.display())]
    Fatal {
        /// The file or directory concerned.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
}

impl From<Fault> for SnapshotImportError {
    fn from(fault: Fault) -> Self {
        match fault {
            Fault::Temporary { path, source } => Self::Temporary { path, source },
            Fault::Fatal { path, source } => Self::Fatal { path, source },
        }
    }
}

/// The files of a snapshot that is being received.
#[derive(Debug)]
pub struct SnapshotImport {
    storage: Arc<dyn Storage>,
    dir: PathBuf,
    files: Vec<SnapshotFile>,
    /// Per file, the number of bytes received so far.
    received: Vec<u64>,
    open: Option<(usize, Arc<dyn File>)>,
}

impl SnapshotImport {
    /// Prepares to receive these files in the directory of a log, and removes received files that
    /// are not among them.
    ///
    /// # Errors
    /// The list is not a checkpoint at `point` with the segments after it, the volume has too
    /// little space, or the operating system reports an error.
    pub fn begin(
        storage: &Arc<dyn Storage>,
        dir: &Path,
        point: LogIndex,
        files: &[SnapshotFile],
    ) -> Result<Self, SnapshotImportError> {
        check_list(point, files).map_err(|why| SnapshotImportError::Refused { why })?;
        let received = keep_received(&**storage, dir, files)?;
        let import = Self {
            storage: Arc::clone(storage),
            dir: dir.into(),
            files: files.into(),
            received,
            open: None,
        };
        import.check_space()?;
        Ok(import)
    }

    /// Per file, the number of bytes received so far.
    #[must_use]
    pub fn received(&self) -> &[u64] {
        &self.received
    }

    /// The files of the snapshot.
    #[must_use]
    pub fn files(&self) -> &[SnapshotFile] {
        &self.files
    }

    /// Appends a chunk to a file; returns whether the file is complete.
    ///
    /// # Errors
    /// The chunk does not follow the received bytes, the volume is full, or the operating system
    /// reports an error.
    #[expect(
        clippy::indexing_slicing,
        reason = "the number of the file is checked first"
    )]
    pub fn write(
        &mut self,
        file: usize,
        at: u64,
        bytes: &[u8],
    ) -> Result<bool, SnapshotImportError> {
        let refused = |why| SnapshotImportError::Refused { why };
        let (about, have) = self
            .files
            .get(file)
            .zip(self.received.get(file).copied())
            .ok_or_else(|| refused("a chunk belongs to no file in the list"))?;
        let end = at.saturating_add(bytes.len() as u64);
        if at != have || end > about.len {
            return Err(refused("a chunk does not follow the previous one"));
        }
        let path = incoming_path(&self.dir, about);
        let len = about.len;
        let written = self.handle(file, &path).and_then(|open| {
            open.write_vectored_at(&[IoSlice::new(bytes)], at)
                .map_err(|error| Fault::of(&path, error))
        });
        match written {
            Ok(()) => {}
            Err(Fault::Temporary { path, source }) => {
                self.open = None;
                self.discard()?;
                return Err(SnapshotImportError::Temporary { path, source });
            }
            Err(fault) => return Err(fault.into()),
        }
        self.received[file] = end;
        Ok(end == len)
    }

    /// Removes all received files.
    ///
    /// # Errors
    /// The operating system reports an error.
    pub fn discard(&self) -> Result<(), SnapshotImportError> {
        let removed = discard_incoming(&*self.storage, &self.dir);
        removed.map_err(|error| Fault::of(&self.dir, error).into())
    }

    fn check_space(&self) -> Result<(), SnapshotImportError> {
        let whole: u64 = self.files.iter().map(|file| file.len).sum();
        let have: u64 = self.received.iter().sum();
        let space = self
            .storage
            .space(&self.dir)
            .map_err(|error| Fault::fatal(&self.dir, error))?;
        if whole.saturating_sub(have) <= space.free {
            return Ok(());
        }
        self.discard()?;
        let path = self.dir.clone();
        let source = io::ErrorKind::StorageFull.into();
        Err(SnapshotImportError::Temporary { path, source })
    }

    fn handle(&mut self, number: usize, path: &Path) -> Result<Arc<dyn File>, Fault> {
        if let Some((open, file)) = &self.open
            && *open == number
        {
            return Ok(Arc::clone(file));
        }
        let exists = self.storage.exists(path);
        let access = if exists.map_err(|error| Fault::fatal(path, error))? {
            Access::Write
        } else {
            Access::CreateNew
        };
        let file = self
            .storage
            .open(path, access)
            .map_err(|error| Fault::of(path, error))?;
        self.open = Some((number, Arc::clone(&file)));
        Ok(file)
    }
}

/// Checks that the list is a checkpoint at `point` and the segments after it, without gaps.
fn check_list(point: LogIndex, files: &[SnapshotFile]) -> Result<(), &'static str> {
    let Some((checkpoint, segments)) = files.split_first() else {
        return Err("the list is empty");
    };
    // A sender that lacks the checkpoint at `point` sends the one at the end of a segment.
    let ends_there = |file: &SnapshotFile| {
        file.kind == SnapshotFileKind::SEGMENT && file.last == checkpoint.last
    };
    let at_point = checkpoint.kind == SnapshotFileKind::CHECKPOINT
        && checkpoint.base == point
        && (checkpoint.last == point || segments.iter().any(ends_there));
    if !at_point || checkpoint.len > CHECKPOINT_BYTES_MAX {
        return Err("the first file is not the requested checkpoint");
    }
    let mut last = point;
    let mut whole = checkpoint.len;
    let compacted = segments.partition_point(SnapshotFile::has_entries);
    let (segments, compacted) = segments.split_at(compacted);
    let is_of_ids = |file: &&SnapshotFile| {
        [SnapshotFileKind::ID_START, SnapshotFileKind::ID_TABLE].contains(&file.kind)
    };
    let ids = compacted.iter().rev().take_while(is_of_ids).count();
    check_compacted(compacted.split_at(compacted.len() - ids).0)?;
    for file in compacted {
        whole = whole.checked_add(file.len).ok_or(TOO_LARGE)?;
    }
    for segment in segments {
        let follows = segment.kind == SnapshotFileKind::SEGMENT
            && segment.base == last.next()
            && segment.last >= segment.base;
        if !follows {
            return Err("a segment does not follow the previous file");
        }
        if segment.len <= PAGE + TRAILER_LEN as u64 {
            return Err("a segment is too short to hold an entry");
        }
        whole = whole.checked_add(segment.len).ok_or(TOO_LARGE)?;
        last = segment.last;
    }
    Ok(())
}

/// Checks that these are the files of one compacted log, if there are any.
fn check_compacted(files: &[SnapshotFile]) -> Result<(), &'static str> {
    let mut kinds = files.iter().map(|file| file.kind);
    let head = (kinds.next(), kinds.next());
    let expected = (
        Some(SnapshotFileKind::COMPACTED),
        Some(SnapshotFileKind::KEYS),
    );
    let whole = head == expected && kinds.all(|kind| kind == SnapshotFileKind::PART);
    if files.is_empty() || whole {
        Ok(())
    } else {
        Err("the compacted files are not complete")
    }
}

/// Removes received files that are not in the list; returns how many bytes of each file in it are
/// present.
#[expect(
    clippy::indexing_slicing,
    reason = "the numbers are those of the files"
)]
fn keep_received(
    storage: &dyn Storage,
    dir: &Path,
    files: &[SnapshotFile],
) -> Result<Vec<u64>, Fault> {
    let fatal = |error| Fault::fatal(dir, error);
    let names = files.iter().enumerate();
    let names: BTreeMap<_, _> = names
        .map(|(number, file)| (name_of(&incoming_path(dir, file)), (number, file.len)))
        .collect();
    let mut have = vec![0; files.len()];
    for entry in storage.list(dir).map_err(|error| Fault::of(dir, error))? {
        if !is_incoming(&entry.name) {
            continue;
        }
        match names.get(&entry.name) {
            Some((number, len)) if entry.len <= *len => have[*number] = entry.len,
            _ => storage.remove(&dir.join(&entry.name)).map_err(fatal)?,
        }
    }
    Ok(have)
}
