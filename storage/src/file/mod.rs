//! Access to volumes: the traits [`Storage`] and [`File`], and their implementations on disk, in
//! memory, and simulated.
//!
//! All code that relies on the semantics of fsync, rename and directory syncs is in this module.
//! The content of a file is durable only after `sync_data` or `sync_all`, its *name* only after
//! `sync_dir` of its directory. An error of any sync is final: the kernel may have dropped the
//! pages, and reports the error only once.

mod deferred_close;
mod disk;
mod fault;
#[cfg(target_os = "linux")]
mod linux;
mod open_files;
mod platform;
mod ram;
mod replace;
mod reserve;
mod restoring;
mod simulated;
mod spare_descriptors;
mod thread_pool;

use std::fmt::Debug;
use std::io;
use std::io::IoSlice;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

pub use disk::DiskStorage;
pub use open_files::{CountedDescriptor, OpenFiles};
pub use ram::RamStorage;
pub use simulated::{Crash, SimulatedStorage};
pub use spare_descriptors::waiting_for_descriptors;

pub(crate) use fault::{Fault, is_full, is_temporary};
pub(crate) use open_files::{FileCache, ListedCache};
pub(crate) use replace::{Staged, TEMPORARY, create_dir_durably, remove_if_exists, replace};
pub use replace::{read_file, write_file};
pub use reserve::{CheckSpace, ReservedStorage};
pub use restoring::{DeletedFiles, RestoringStorage};

/// How a file is opened.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Access {
    /// An existing file, for reading.
    Read,
    /// An existing file, for reading and writing.
    Write,
    /// A new file, for reading and writing; fails if the name exists.
    CreateNew,
}

/// The thread pool that runs work given to [`Storage::submit`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum IoPool {
    /// Writes and flushes that a caller waits for: at most 16 at once.
    Flush,
    /// Reads that may have to wait for the device: at most 4 at once.
    Read,
    /// Preallocation and cleaning up: one at a time, in order of submission.
    Background,
}

/// One entry of a directory.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct DirEntry {
    /// Name inside the directory.
    pub name: String,
    /// Whether the entry is a directory.
    pub is_dir: bool,
    /// Length in bytes; zero for a directory.
    pub len: u64,
}

/// How busy the device of a volume is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskLoad {
    /// How many flushes it has completed.
    pub flushes: u64,
    /// The longest flush, or wait for a thread that flushes, that has ended in the last seconds.
    pub longest_wait: Duration,
    /// Writes wait because of their bytes, not because of the number of flushes.
    pub is_bandwidth_limited: bool,
}

/// Space on a volume.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Space {
    /// Bytes that can still be written.
    pub free: u64,
    /// Size of the volume.
    pub total: u64,
}

/// Identifies one boot of the kernel. Bytes that were written but not flushed survive until the
/// next boot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BootId(pub u128);

/// Work for one of the thread pools.
pub type Work = Box<dyn FnOnce() + Send>;

/// A volume: directories, files, and the threads that do their I/O.
pub trait Storage: Debug + Send + Sync {
    /// Opens a file.
    ///
    /// # Errors
    /// The underlying I/O error.
    fn open(&self, path: &Path, access: Access) -> io::Result<Arc<dyn File>>;

    /// Creates a file that can wait for free space, so that it takes none from the reserve of a
    /// [`ReservedStorage`].
    ///
    /// # Errors
    /// As for [`Access::CreateNew`].
    fn create_unreserved(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.open(path, Access::CreateNew)
    }

    /// Creates one directory; its parent must exist.
    ///
    /// # Errors
    /// The underlying I/O error; `AlreadyExists` if the name exists.
    fn create_dir(&self, path: &Path) -> io::Result<()>;

    /// Removes the permissions that a file or directory gives to users other than its owner and its
    /// group. Does nothing on a volume without permissions.
    ///
    /// # Errors
    /// `PermissionDenied` if it belongs to another user, or is a directory that all users share.
    fn close_to_others(&self, _path: &Path) -> io::Result<()> {
        Ok(())
    }

    /// Lists a directory, sorted by name.
    ///
    /// # Errors
    /// The underlying I/O error.
    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>>;

    /// Renames a file within its directory, replacing a file that has the new name; or renames a
    /// directory to an unused name. Durable after [`Storage::sync_dir`].
    ///
    /// # Errors
    /// The underlying I/O error.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Removes a file's name. Durable after [`Storage::sync_dir`]; open handles stay usable.
    ///
    /// # Errors
    /// The underlying I/O error.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Removes an empty directory.
    ///
    /// # Errors
    /// The underlying I/O error.
    fn remove_dir(&self, path: &Path) -> io::Result<()>;

    /// Makes the names in a directory durable.
    ///
    /// # Errors
    /// The underlying I/O error. The volume must not be used after it.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;

    /// Whether a name exists.
    ///
    /// # Errors
    /// The underlying I/O error.
    fn exists(&self, path: &Path) -> io::Result<bool>;

    /// When a file was created, in nanoseconds since the Unix epoch; `None` if the file system does
    /// not record it. A copy of a file has another time.
    fn created(&self, path: &Path) -> Option<u64>;

    /// The device and inode that a path leads to; `None` if it is missing, or the volume cannot
    /// tell.
    fn inode(&self, _path: &Path) -> Option<(u64, u64)> {
        None
    }

    /// Takes an exclusive lock on a file, creating the file if needed. The lock is held until the
    /// guard is dropped or the process ends.
    ///
    /// # Errors
    /// `WouldBlock` if another process or guard holds the lock.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>>;

    /// As [`lock`](Self::lock), but creates no file and needs no permission to write.
    ///
    /// # Errors
    /// `NotFound` if there is no such file; `WouldBlock` if another process or guard holds the
    /// lock.
    fn lock_existing(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>> {
        self.open(path, Access::Read)?;
        self.lock(path)
    }

    /// Space on the volume that holds `path`.
    ///
    /// # Errors
    /// The underlying I/O error.
    fn space(&self, path: &Path) -> io::Result<Space>;

    /// The current boot of the kernel, which keeps unflushed bytes.
    ///
    /// # Errors
    /// The boot cannot be identified. Then unflushed bytes must be assumed lost after a restart.
    fn boot_id(&self) -> io::Result<BootId>;

    /// Reads up to `len` bytes of a flushed file from the device, not from the page cache; fewer if
    /// the file ends.
    ///
    /// # Errors
    /// `Unsupported` if the volume cannot promise to bypass the cache, or the underlying I/O error.
    fn read_from_device(&self, _path: &Path, _position: u64, _len: usize) -> io::Result<Vec<u8>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// The size or interval at which code that uses this volume begins another batch, buffer or
    /// file. It is `usual`, except in the simulator, which chooses a value down to `least` so that
    /// its short histories cross the threshold.
    fn threshold(&self, _name: &str, _least: u64, usual: u64) -> u64 {
        usual
    }

    /// Reports that a file could not be read, or with `InvalidData` that its content is wrong.
    /// Returns whether the file counts as damaged. Only the volume of a running broker keeps such
    /// reports. Never waits for the device.
    fn report_unreadable(&self, _path: &Path, _error: &io::Error) -> bool {
        false
    }

    /// Whether [`Storage::report_unreadable`] has found that readers of this file fail.
    fn is_damaged(&self, _path: &Path) -> bool {
        false
    }

    /// The files of a directory that were reported as unreadable, and not as intact since.
    fn reported_files(&self, _dir: &Path) -> Vec<PathBuf> {
        Vec::new()
    }

    /// Withdraws the reports about a file.
    fn report_intact(&self, _path: &Path) {}

    /// The account that counts this volume's open files; `None` if it observes no limit.
    fn open_files(&self) -> Option<Arc<OpenFiles>> {
        None
    }

    /// How busy the device is, if this volume measures that. Never waits for the device.
    fn disk_load(&self) -> DiskLoad {
        DiskLoad::default()
    }

    /// Runs work on a thread of a pool. The caller limits how much work it has outstanding.
    fn submit(&self, lane: IoPool, work: Work);
}

/// One open file. All operations name their position, so a handle can be shared.
pub trait File: Debug + Send + Sync {
    /// Reads until the buffer is full or the file ends; returns the number of bytes read.
    ///
    /// # Errors
    /// The underlying I/O error.
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize>;

    /// As [`File::read_at`], but from memory only: `None` if the read would have to wait for a
    /// device.
    ///
    /// # Errors
    /// The underlying I/O error.
    fn read_at_nowait(&self, buffer: &mut [u8], position: u64) -> io::Result<Option<usize>>;

    /// Writes all slices one after another. After an error, any part of them may be written.
    ///
    /// # Errors
    /// The underlying I/O error.
    fn write_vectored_at(&self, slices: &[IoSlice<'_>], position: u64) -> io::Result<()>;

    /// Makes the content and the length durable.
    ///
    /// # Errors
    /// The underlying I/O error. The volume must not be used after it.
    fn sync_data(&self) -> io::Result<()>;

    /// Makes the content and all attributes durable.
    ///
    /// # Errors
    /// The underlying I/O error. The volume must not be used after it.
    fn sync_all(&self) -> io::Result<()>;

    /// Hints that these durable bytes will not be read soon, so that their memory can be reclaimed.
    /// Changes no content.
    fn release_cache(&self, _range: Range<u64>) {}

    /// Truncates the file, or extends it with zeros.
    ///
    /// # Errors
    /// The underlying I/O error.
    fn set_len(&self, len: u64) -> io::Result<()>;

    /// Current length in bytes.
    ///
    /// # Errors
    /// The underlying I/O error.
    fn len(&self) -> io::Result<u64>;

    /// Whether `path` names another file than this one. False if the name is missing, or if the
    /// volume cannot tell.
    fn differs_from(&self, _path: &Path) -> bool {
        false
    }

    /// Whether the file is known to have a name in some directory.
    fn is_linked(&self) -> bool {
        false
    }

    /// Whether the file has no bytes.
    ///
    /// # Errors
    /// The underlying I/O error.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
}
