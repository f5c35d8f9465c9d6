//! An open file whose descriptor can be replaced by that of a copy.

use std::io;
use std::io::IoSlice;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{Mutex, RwLock};

use super::directories::Directories;
use crate::file::File;

/// Whether the next start would find what is written to a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum NameState {
    Named,
    /// It has no name, and could not be copied yet.
    Deleted,
    /// A flush has failed while it was restored, with this error. The kernel reports an error only
    /// once, so the writer learns it from here.
    FlushFailed(String),
}

/// A file that is open for writing.
#[derive(Debug)]
pub(super) struct RestorableFile {
    /// Shared by changes of the file, and exclusive while it is copied. Reads never wait for it.
    pub(super) state: RwLock<NameState>,
    pub(super) descriptor: Mutex<Arc<dyn File>>,
    /// Whether the file system has recognized the descriptor under its own name.
    has_identity: AtomicBool,
    dir: PathBuf,
    directories: Arc<Directories>,
}

impl RestorableFile {
    pub(super) fn new(
        descriptor: Arc<dyn File>,
        dir: &Path,
        directories: Arc<Directories>,
    ) -> Arc<Self> {
        Arc::new(Self {
            state: RwLock::new(NameState::Named),
            descriptor: Mutex::new(descriptor),
            has_identity: AtomicBool::new(false),
            dir: dir.into(),
            directories,
        })
    }

    pub(super) fn current(&self) -> Arc<dyn File> {
        Arc::clone(&self.descriptor.lock())
    }

    /// Call this when the descriptor is new, and `path` is its name. Some file systems give the two
    /// different inode numbers, and every check would copy the file there.
    pub(super) fn probe_identity(&self, path: &Path) {
        let is_recognized = !self.current().differs_from(path);
        self.has_identity.store(is_recognized, Ordering::Relaxed);
    }

    fn change(&self, change: impl FnOnce(&dyn File) -> io::Result<()>) -> io::Result<()> {
        match &*self.state.read() {
            NameState::Named | NameState::Deleted => change(&*self.current()),
            NameState::FlushFailed(why) => Err(io::Error::other(why.clone())),
        }
    }
}

impl File for RestorableFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.current().read_at(buffer, position)
    }

    fn read_at_nowait(&self, buffer: &mut [u8], position: u64) -> io::Result<Option<usize>> {
        self.current().read_at_nowait(buffer, position)
    }

    fn write_vectored_at(&self, slices: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        match &*self.state.read() {
            NameState::Named => {
                self.directories.check_writable(&self.dir)?;
                self.current().write_vectored_at(slices, position)
            }
            // Writers repeat a write that finds no space, and keep the file open meanwhile.
            NameState::Deleted => Err(io::Error::new(
                io::ErrorKind::StorageFull,
                "the file was deleted, and is not restored yet",
            )),
            NameState::FlushFailed(why) => Err(io::Error::other(why.clone())),
        }
    }

    fn sync_data(&self) -> io::Result<()> {
        self.change(|file| file.sync_data())
    }

    fn sync_all(&self) -> io::Result<()> {
        self.change(|file| file.sync_all())
    }

    fn release_cache(&self, range: Range<u64>) {
        self.current().release_cache(range);
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.change(|file| file.set_len(len))
    }

    fn differs_from(&self, path: &Path) -> bool {
        self.has_identity.load(Ordering::Relaxed) && self.current().differs_from(path)
    }

    fn len(&self) -> io::Result<u64> {
        self.current().len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::file::{Access, DiskStorage, Storage};

    #[test]
    fn identity_counts_only_if_it_has_matched_at_first() {
        let (dir, disk) = (tempfile::tempdir().unwrap(), Arc::new(DiskStorage::new()));
        let directories = Arc::new(Directories::new(disk.clone(), dir.path()));
        let (own, other) = (dir.path().join("own"), dir.path().join("other"));
        let handle = RestorableFile::new(
            disk.open(&own, Access::CreateNew).unwrap(),
            dir.path(),
            directories,
        );
        disk.open(&other, Access::CreateNew).unwrap();
        handle.probe_identity(&own);
        assert!(!handle.differs_from(&own));
        assert!(handle.differs_from(&other));
        handle.probe_identity(&other);
        assert!(!handle.differs_from(&other));
    }
}
