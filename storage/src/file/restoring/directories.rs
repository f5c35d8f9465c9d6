//! Finds the directories whose paths no longer lead to them: after a rename, an unmount, or the
//! change of a symbolic link.
//!
//! A second directory at such a path would begin a second history, and a start from the first would
//! lack its receipts. The data directory counts as moved whatever has happened to it, because a
//! move to another file system looks like a deletion.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};

use crate::file::Storage;

/// The directories in which files were written, up to the data directory.
#[derive(Debug)]
pub(super) struct Directories {
    volume: Arc<dyn Storage>,
    root: PathBuf,
    /// Their open files keep these numbers from being reused.
    inodes: Mutex<BTreeMap<PathBuf, Option<(u64, u64)>>>,
    /// What the last check has found.
    moved: RwLock<BTreeSet<PathBuf>>,
}

impl Directories {
    pub(super) fn new(volume: Arc<dyn Storage>, root: &Path) -> Self {
        Self {
            volume,
            root: root.into(),
            inodes: Mutex::default(),
            moved: RwLock::default(),
        }
    }

    /// Remembers where `dir` and the directories above it lead, unless that is known.
    pub(super) fn remember(&self, dir: &Path) {
        for dir in dir
            .ancestors()
            .take_while(|dir| dir.starts_with(&self.root))
        {
            if !self.inodes.lock().contains_key(dir) {
                let inode = self.volume.inode(dir);
                self.inodes.lock().insert(dir.into(), inode);
            }
        }
    }

    pub(super) fn forget(&self, dir: &Path) {
        self.inodes.lock().remove(dir);
    }

    /// The highest directory of `path` that has moved. One below the data directory was deleted
    /// instead, unless it `has_linked_file`.
    pub(super) fn find_moved<'a>(
        &self,
        path: &'a Path,
        has_linked_file: impl Fn(&Path) -> bool,
    ) -> Option<&'a Path> {
        let mut moved = None;
        for dir in path.ancestors() {
            let Some(inode) = self.inodes.lock().get(dir).copied() else {
                continue;
            };
            if self.leads_to(dir, inode) {
                break;
            }

            let is_elsewhere = dir == self.root || has_linked_file(dir);
            let mut inodes = self.inodes.lock();
            if inodes.get(dir) != Some(&inode) {
                // Another thread has found it deleted, and may have restored its files.
                continue;
            }
            if is_elsewhere {
                moved = Some(dir);
            } else {
                inodes.remove(dir);
            }
        }
        moved
    }

    /// An error of the disk proves no move.
    fn leads_to(&self, dir: &Path, inode: Option<(u64, u64)>) -> bool {
        match inode.zip(self.volume.inode(dir)) {
            Some((known, found)) => known == found,
            None => !matches!(self.volume.exists(dir), Ok(false)),
        }
    }

    pub(super) fn moved(&self) -> BTreeSet<PathBuf> {
        self.moved.read().clone()
    }

    /// Lets the open files in these directories, and only those, refuse writes.
    pub(super) fn set_moved(&self, moved: &BTreeSet<PathBuf>) {
        let before = std::mem::replace(&mut *self.moved.write(), moved.clone());
        for dir in moved.difference(&before) {
            tracing::error!(folder = %dir.display(), "a directory was moved, unmounted or deleted; nothing is restored, and writes wait");
        }
        for dir in before.difference(moved) {
            tracing::info!(folder = %dir.display(), "writes no longer wait for a moved directory");
        }
    }

    /// Never waits for the disk.
    pub(super) fn check_writable(&self, dir: &Path) -> io::Result<()> {
        let moved = self.moved.read();
        let above = moved.iter().find(|moved| dir.starts_with(moved));
        above.map_or(Ok(()), |moved| Err(moved_error(moved)))
    }
}

/// Has the kind of a full disk, after which writers keep their files and try again.
pub(super) fn moved_error(dir: &Path) -> io::Error {
    let why = format!("{} was moved, unmounted or deleted", dir.display());
    io::Error::new(io::ErrorKind::StorageFull, why)
}
