//! A volume that restores the files which another program deletes while a broker uses them.
//!
//! Writes and flushes of a deleted file succeed, and its bytes vanish when it is closed. So this
//! volume remembers which names should exist (`known`), looks for them regularly, and writes a
//! missing file again (`write_back`). Its users keep their handles (`handle`) and notice nothing.
//! An open file also counts as deleted if another file has taken its name.
//!
//! Invariants:
//! * A name that was removed through this volume never returns.
//! * A path is not used while one of its `directories` is known to lead elsewhere.

mod directories;
mod handle;
mod known;
mod write_back;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use parking_lot::{Mutex, RwLock};

use self::directories::{Directories, moved_error};
use self::handle::RestorableFile;
use self::known::{FileRole, KnownFile, KnownFiles, dir_of};
use self::write_back::MissingFile;
use super::{
    Access, BootId, DirEntry, File, IoPool, OpenFiles, Space, Storage, Work, read_file,
    remove_if_exists,
};

/// The largest file that is kept in memory. A log has at most five, and usually 300 bytes of them.
const COPY_BYTES_MAX: usize = 4 << 10;
/// Replaces `COPY_BYTES_MAX` for the two files of the data directory itself, which list its starts
/// and brokers.
const ROOT_COPY_BYTES_MAX: usize = 64 << 10;

/// The deleted files that are still missing after a check.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct DeletedFiles {
    /// A directory whose path leads elsewhere. Nothing in it is restored or written meanwhile.
    pub moved: Option<PathBuf>,
    /// A file whose restoration has failed, and the error. Later checks try again.
    pub unrestored: Option<(PathBuf, String)>,
    /// Files that were deleted together with a restored one, and were not open. Reported once.
    pub lost: Vec<PathBuf>,
}

/// A volume that restores the deleted files of a data directory. Removing a file that is missing
/// succeeds.
#[derive(Debug)]
pub struct RestoringStorage {
    volume: Arc<dyn Storage>,
    root: PathBuf,
    /// Shared while a name and its entry in `known` change, and exclusive while a file is restored.
    names: RwLock<()>,
    known: Mutex<KnownFiles>,
    directories: Arc<Directories>,
    /// The directory after which the next check continues.
    checked_until: Mutex<Option<PathBuf>>,
    unrestored: Mutex<BTreeMap<PathBuf, String>>,
    lost: Mutex<Vec<PathBuf>>,
}

impl RestoringStorage {
    /// Watches the files below the data directory `root`.
    pub fn new(volume: Arc<dyn Storage>, root: &Path) -> Self {
        Self {
            directories: Arc::new(Directories::new(Arc::clone(&volume), root)),
            volume,
            root: root.into(),
            names: RwLock::default(),
            known: Mutex::default(),
            checked_until: Mutex::default(),
            unrestored: Mutex::default(),
            lost: Mutex::default(),
        }
    }

    /// Restores the files of the next `dirs_max` directories. Blocks on disk I/O.
    pub fn check_next(&self, dirs_max: usize) -> DeletedFiles {
        let last = self.checked_until.lock().clone();
        let dirs = self.known.lock().dirs_after(last.as_deref(), dirs_max);
        *self.checked_until.lock() = dirs.last().filter(|_| dirs.len() == dirs_max).cloned();
        self.check(&dirs)
    }

    /// Restores the files of all directories. Blocks on disk I/O.
    pub fn check_all(&self) -> DeletedFiles {
        let dirs = self.known.lock().dirs_after(None, usize::MAX);
        self.check(&dirs)
    }

    fn check(&self, dirs: &[PathBuf]) -> DeletedFiles {
        let moved = self.check_directories(dirs);
        dirs.iter().for_each(|dir| self.restore_dir(dir));

        let mut unrestored = self.unrestored.lock();
        unrestored.retain(|path, _| self.restorable_in(dir_of(path)).contains(path));
        let first = unrestored.first_key_value();
        DeletedFiles {
            moved,
            unrestored: first.map(|(path, why)| (path.clone(), why.clone())),
            lost: std::mem::take(&mut self.lost.lock()),
        }
    }

    /// Stops or resumes the writes to open files. Returns a directory that has moved.
    fn check_directories(&self, dirs: &[PathBuf]) -> Option<PathBuf> {
        let before = self.directories.moved();
        let checked = dirs.iter().chain(&before).chain([&self.root]);
        let mut moved: BTreeSet<_> = checked
            .filter_map(|dir| self.find_moved(dir))
            .map(PathBuf::from)
            .collect();

        if moved != before {
            // This volume may have been renaming one of them.
            let _names = self.names.write();
            moved.retain(|dir| self.find_moved(dir).is_some());
            self.directories.set_moved(&moved);
        }
        moved.pop_first()
    }

    fn find_moved<'a>(&self, path: &'a Path) -> Option<&'a Path> {
        self.directories.find_moved(path, |dir| {
            let handles = self.known.lock().first_handles_below(dir);
            handles.iter().any(|handle| handle.current().is_linked())
        })
    }

    fn refuse_moved(&self, path: &Path) -> io::Result<()> {
        self.find_moved(path)
            .map_or(Ok(()), |dir| Err(moved_error(dir)))
    }

    /// The files of a closed log are not restored: an operator may remove its directory.
    fn restorable_in(&self, dir: &Path) -> Vec<PathBuf> {
        let known = self.known.lock();
        if dir == self.root || known.is_in_use(dir) {
            known.files_in(dir, true)
        } else {
            Vec::new()
        }
    }

    /// An error of the disk proves no deletion, and the next check looks again.
    fn is_missing(&self, path: &Path) -> bool {
        matches!(self.volume.exists(path), Ok(false))
    }

    /// Whether another file has taken the name of one that is open for writing.
    fn is_displaced(&self, path: &Path) -> bool {
        let mut known = self.known.lock();
        let handle = known.get_mut(path).and_then(|file| file.oldest_handle());
        drop(known);
        handle.is_some_and(|handle| handle.differs_from(path))
    }

    /// The other file lacks the newest bytes, and the restoration discards what is written to it.
    fn refuse_displaced(&self, path: &Path) -> io::Result<()> {
        if self.is_displaced(path) {
            let why = "another program has replaced the file, and it is not restored yet";
            return Err(io::Error::new(io::ErrorKind::NotFound, why));
        }
        Ok(())
    }

    /// Another file under the name of an unrestored one is not the file that is open.
    fn needs_restoring(&self, path: &Path) -> bool {
        self.is_missing(path)
            || self.is_displaced(path)
            || self.unrestored.lock().contains_key(path)
    }

    fn restore_dir(&self, dir: &Path) {
        let mut has_restored = false;
        for path in self.restorable_in(dir) {
            has_restored |= self.needs_restoring(&path) && self.restore(&path);
        }
        if !has_restored {
            return;
        }
        let _names = self.names.write();
        let closed = self.known.lock().files_in(dir, false);
        for path in closed.into_iter().filter(|path| self.is_missing(path)) {
            self.known.lock().forget(&path);
            self.lost.lock().push(path);
        }
    }

    /// Returns whether the file was missing and is restored.
    fn restore(&self, path: &Path) -> bool {
        let _names = self.names.write();
        // Another thread may have removed or restored it meanwhile.
        let known = self.known.lock().get_mut(path).cloned();
        let Some(known) =
            known.filter(|_| self.needs_restoring(path) && self.find_moved(path).is_none())
        else {
            return false;
        };
        let (volume, root) = (&*self.volume, &*self.root);
        let missing = MissingFile { volume, root, path };
        let handles: Vec<_> = known.handles.iter().filter_map(Weak::upgrade).collect();
        let written = match known.copy {
            Some(bytes) => missing.write_bytes(&bytes),
            None if handles.is_empty() => return false,
            None => missing.write_open(&handles),
        };
        self.directories.remember(dir_of(path));

        let mut unrestored = self.unrestored.lock();
        if let Err(error) = written {
            if unrestored.insert(path.into(), error.to_string()).is_none() {
                tracing::error!(path = %path.display(), %error, "could not restore a deleted file; will retry");
            }
            return false;
        }
        unrestored.remove(path);
        tracing::warn!(path = %path.display(), "restored a file that another program has deleted");
        true
    }

    /// Runs an operation that may miss `dir`, or a file in it, before a check does.
    fn in_dir<T>(&self, dir: &Path, operation: impl Fn() -> io::Result<T>) -> io::Result<T> {
        self.refuse_moved(dir)?;
        match operation() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => self.restore_dir(dir),
            done => return done,
        }

        self.refuse_moved(dir)?;
        operation()
    }

    fn role_of(&self, path: &Path) -> Option<FileRole> {
        FileRole::of(path).filter(|_| path.starts_with(&self.root))
    }

    /// A file that is large or unreadable has no copy, so its loss is only reported.
    fn with_copy(&self, path: &Path) -> KnownFile {
        let bytes_max = if dir_of(path) == self.root {
            ROOT_COPY_BYTES_MAX
        } else {
            COPY_BYTES_MAX
        };
        let bytes = read_file(&*self.volume, path, bytes_max).ok().flatten();
        KnownFile {
            handles: Vec::new(),
            copy: bytes.map(Arc::from),
        }
    }

    fn open_known(
        &self,
        path: &Path,
        access: Access,
        open: impl Fn() -> io::Result<Arc<dyn File>>,
    ) -> io::Result<Arc<dyn File>> {
        self.in_dir(dir_of(path), || {
            let Some(role) = self.role_of(path) else {
                return open();
            };
            let _names = self.names.read();
            let file = open()?;
            if access == Access::CreateNew {
                self.known.lock().insert(path, KnownFile::default());
            } else {
                self.refuse_displaced(path)?;
                self.note_existing(path, role);
            }
            if access == Access::Read {
                return Ok(file);
            }
            self.directories.remember(dir_of(path));
            let handle = RestorableFile::new(file, dir_of(path), Arc::clone(&self.directories));
            // Another thread may have removed the file since it was opened.
            if let Some(known) = self.known.lock().get_mut(path) {
                known.handles.retain(|other| other.strong_count() > 0);
                known.handles.push(Arc::downgrade(&handle));
            }
            handle.probe_identity(path);
            Ok(handle)
        })
    }

    fn note_existing(&self, path: &Path, role: FileRole) {
        if self.known.lock().covers(path) {
            return;
        }
        let file = match role {
            FileRole::Replaced => self.with_copy(path),
            _ => KnownFile::default(),
        };
        let mut known = self.known.lock();
        if known.covers(path) {
            return;
        }
        known.insert(path, file);
        drop(known);
        // A removal by another thread may have ended before the file was inserted.
        if self.is_missing(path) {
            self.known.lock().forget(path);
        }
    }

    fn rename_known(&self, from: &Path, to: &Path) -> io::Result<()> {
        let _names = self.names.read();
        self.refuse_moved(from)?;
        self.volume.rename(from, to)?;
        self.directories.forget(from);
        let moved = self.known.lock().forget(from);
        let file = match self.role_of(to) {
            Some(FileRole::Replaced) => self.with_copy(to),
            Some(FileRole::Appended | FileRole::Temporary) => moved.unwrap_or_default(),
            Some(FileRole::Closed) => KnownFile::default(),
            None => return Ok(()),
        };
        self.known.lock().insert(to, file);
        Ok(())
    }
}

impl Storage for RestoringStorage {
    fn open(&self, path: &Path, access: Access) -> io::Result<Arc<dyn File>> {
        self.open_known(path, access, || self.volume.open(path, access))
    }

    fn create_unreserved(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.open_known(path, Access::CreateNew, || {
            self.volume.create_unreserved(path)
        })
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.refuse_moved(path)?;
        self.in_dir(dir_of(path), || self.volume.create_dir(path))?;
        // The files of a closed log that was deleted here do not belong to the new one.
        let mut known = self.known.lock();
        if !known.is_in_use(path) {
            known.forget(path);
        }
        Ok(())
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.refuse_moved(path)?;
        // The caller may remove what it finds, and a file that it misses would return afterwards.
        self.restore_dir(path);
        self.volume.list(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        match self.rename_known(from, to) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.restore(from);
                self.rename_known(from, to)
            }
            done => done,
        }
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let _names = self.names.read();
        self.refuse_moved(path)?;
        remove_if_exists(&*self.volume, path)?;
        self.known.lock().forget(path);
        Ok(())
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        let _names = self.names.read();
        self.refuse_moved(path)?;
        self.volume.remove_dir(path)?;
        self.directories.forget(path);
        self.known.lock().forget(path);
        Ok(())
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        // After a roll, the previous segment may be closed before the next check.
        let files = self.restorable_in(path);
        if files.iter().any(|file| self.is_displaced(file)) {
            self.restore_dir(path);
        }
        self.in_dir(path, || self.volume.sync_dir(path))
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.refuse_moved(path)?;
        if self.volume.exists(path)? {
            return Ok(true);
        }
        // As in `list`.
        if self.known.lock().is_in_use(path) {
            self.restore_dir(path);
        } else if self.known.lock().get_mut(path).is_some() {
            self.restore_dir(dir_of(path));
        } else {
            return Ok(false);
        }
        self.volume.exists(path)
    }

    fn created(&self, path: &Path) -> Option<u64> {
        self.volume.created(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>> {
        self.volume.lock(path)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        self.volume.space(path)
    }

    fn boot_id(&self) -> io::Result<BootId> {
        self.volume.boot_id()
    }

    fn read_from_device(&self, path: &Path, position: u64, len: usize) -> io::Result<Vec<u8>> {
        self.in_dir(dir_of(path), || {
            self.refuse_displaced(path)?;
            self.volume.read_from_device(path, position, len)
        })
    }

    fn threshold(&self, name: &str, least: u64, usual: u64) -> u64 {
        self.volume.threshold(name, least, usual)
    }

    fn open_files(&self) -> Option<Arc<OpenFiles>> {
        self.volume.open_files()
    }

    fn submit(&self, lane: IoPool, work: Work) {
        self.volume.submit(lane, work);
    }
}
