//! Storage on the file systems of the machine: buffered I/O on its own threads.

use std::io::IoSlice;
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;
use std::sync::Arc;
use std::time::UNIX_EPOCH;
use std::{fs, io};

use rustix::io::Errno;

use super::deferred_close::DeferredClose;
use super::fault::lacks_files;
use super::spare_descriptors::SpareDescriptors;
use super::thread_pool::ThreadPool;
use super::{
    Access, BootId, CountedDescriptor, DirEntry, File, IoPool, OpenFiles, Space, Storage, Work,
    platform,
};

/// Flushes that run at once. The writes of a log that waits for a thread are flushed together.
const FLUSH_THREADS_MAX: usize = 16;
/// Reads have their own threads, so that they never take one from a flush that an ack waits for.
const READ_THREADS_MAX: usize = 4;
/// `IoPool::Background` promises the order of submission, which only one thread keeps.
const BACKGROUND_THREADS_MAX: usize = 1;
/// Slices that one system call accepts (`IOV_MAX`).
const SLICES_MAX: usize = 1024;
/// New files and directories are closed to other users. The umask decides about their group.
const FILE_MODE: u32 = 0o660;
const DIR_MODE: u32 = 0o770;
/// The permissions of users that are neither the owner nor in the group.
const OTHERS: u32 = 0o007;
/// Marks a directory that all users share, such as `/tmp`.
const STICKY: u32 = 0o1000;
/// Above every default threshold, and below the highest that can be set, so that a test can still
/// raise the alarm.
const FIXED_SPACE: Space = Space {
    free: 400 << 30,
    total: 1000 << 30,
};

/// Storage on the machine's file systems.
#[derive(Debug)]
pub struct DiskStorage {
    flush: ThreadPool,
    read: ThreadPool,
    background: Arc<ThreadPool>,
    spares: SpareDescriptors,
    open_files: Option<Arc<OpenFiles>>,
    fixed_space: Option<Space>,
}

impl DiskStorage {
    /// Creates the storage. Threads start when there is work for them.
    #[must_use]
    pub fn new() -> Self {
        Self {
            flush: ThreadPool::new("quorate-flush", FLUSH_THREADS_MAX),
            read: ThreadPool::new("quorate-read", READ_THREADS_MAX),
            background: Arc::new(ThreadPool::new("quorate-disk", BACKGROUND_THREADS_MAX)),
            spares: SpareDescriptors::default(),
            open_files: None,
            fixed_space: None,
        }
    }

    /// Creates a storage that reports the same free space on every machine, so that a test does not
    /// depend on its host's disk.
    #[must_use]
    pub fn with_fixed_space() -> Self {
        Self {
            fixed_space: Some(FIXED_SPACE),
            ..Self::new()
        }
    }

    /// Waits until all submitted work has run. A program that stops a broker and uses its files
    /// calls this after the broker's tasks have ended.
    pub fn wait_idle(&self) {
        ThreadPool::wait_idle([&self.flush, &self.read, &self.background]);
    }

    /// The same storage, with its open files counted in an account.
    #[must_use]
    pub fn counted_in(self, account: Arc<OpenFiles>) -> Self {
        Self {
            open_files: Some(account),
            ..self
        }
    }
}

impl Default for DiskStorage {
    fn default() -> Self {
        Self::new()
    }
}

/// Locks a file until the result is dropped.
fn locked(file: fs::File) -> io::Result<Box<dyn Send + Sync>> {
    file.try_lock().map_err(|error| match error {
        fs::TryLockError::WouldBlock => io::Error::from(io::ErrorKind::WouldBlock),
        fs::TryLockError::Error(error) => error,
    })?;
    Ok(Box::new(file))
}

impl Storage for DiskStorage {
    fn open(&self, path: &Path, access: Access) -> io::Result<Arc<dyn File>> {
        let mut options = fs::OpenOptions::new();
        options.mode(FILE_MODE);
        match access {
            Access::Read => options.read(true),
            Access::Write => options.read(true).write(true),
            Access::CreateNew => options.read(true).write(true).create_new(true),
        };
        let opened = self.spares.open(|| options.open(path));
        let account = self.open_files.as_deref();
        if let Some(account) = account
            && opened.as_ref().is_err_and(lacks_files)
        {
            account.note_shortage();
        }
        let file = Arc::new(opened?);
        Ok(Arc::new(DiskFile {
            _counted: account.map(OpenFiles::count_file),
            _close: DeferredClose::new(&file, &self.background),
            allows_cached_reads: platform::allow_cached_reads(&file),
            file,
        }))
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        fs::DirBuilder::new().mode(DIR_MODE).create(path)
    }

    fn close_to_others(&self, path: &Path) -> io::Result<()> {
        let mode = fs::metadata(path)?.mode();
        if mode & OTHERS == 0 {
            return Ok(());
        }
        if mode & STICKY != 0 {
            return Err(io::ErrorKind::PermissionDenied.into());
        }

        fs::set_permissions(path, fs::Permissions::from_mode(mode & !OTHERS))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        let mut entries = self
            .spares
            .open_or_wait(|| fs::read_dir(path))?
            .filter_map(|entry| entry.and_then(|entry| existing(&entry)).transpose())
            .collect::<io::Result<Vec<_>>>()?;
        entries.sort();
        Ok(entries)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.spares
            .open_or_wait(|| fs::File::open(path))?
            .sync_all()
    }

    fn inode(&self, path: &Path) -> Option<(u64, u64)> {
        let found = fs::metadata(path).ok()?;
        Some((found.dev(), found.ino()))
    }

    fn created(&self, path: &Path) -> Option<u64> {
        let created = fs::metadata(path).ok()?.created().ok()?;
        let since = created.duration_since(UNIX_EPOCH).ok()?;
        u64::try_from(since.as_nanos()).ok()
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        fs::exists(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>> {
        let file = fs::OpenOptions::new()
            .create(true)
            .truncate(false)
            .mode(FILE_MODE)
            .write(true)
            .open(path)?;
        locked(file)
    }

    fn lock_existing(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>> {
        locked(fs::File::open(path)?)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        let volume = rustix::fs::statvfs(path)?;
        Ok(self.fixed_space.unwrap_or_else(|| Space {
            free: volume.f_bavail.saturating_mul(volume.f_frsize),
            total: volume.f_blocks.saturating_mul(volume.f_frsize),
        }))
    }

    fn read_from_device(&self, path: &Path, position: u64, len: usize) -> io::Result<Vec<u8>> {
        platform::read_direct(path, position, len)
    }

    fn boot_id(&self) -> io::Result<BootId> {
        // Without the id, a log that was not flushed counts as incomplete.
        let text = self.spares.open_or_wait(platform::boot_id)?;
        let digits: String = text.chars().filter(char::is_ascii_hexdigit).collect();
        let number = u128::from_str_radix(&digits, 16);
        number.map(BootId).map_err(io::Error::other)
    }

    fn open_files(&self) -> Option<Arc<OpenFiles>> {
        self.open_files.clone()
    }

    fn submit(&self, lane: IoPool, work: Work) {
        match lane {
            IoPool::Flush => self.flush.submit(work),
            IoPool::Read => self.read.submit(work),
            IoPool::Background => self.background.submit(work),
        }
    }
}

/// Describes an entry of a directory, unless another thread has removed it since the directory was
/// read.
fn existing(entry: &fs::DirEntry) -> io::Result<Option<DirEntry>> {
    let about = match entry.metadata() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        about => about?,
    };
    let len = if about.is_dir() { 0 } else { about.len() };
    Ok(Some(DirEntry {
        name: entry.file_name().to_string_lossy().into_owned(),
        is_dir: about.is_dir(),
        len,
    }))
}

#[derive(Debug)]
struct DiskFile {
    file: Arc<fs::File>,
    allows_cached_reads: bool,
    /// Fields are dropped in this order.
    _close: DeferredClose,
    _counted: Option<CountedDescriptor>,
}

impl File for DiskFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let mut done = 0;
        while let Some(rest) = buffer.get_mut(done..).filter(|rest| !rest.is_empty()) {
            match self
                .file
                .read_at(rest, position.saturating_add(done as u64))
            {
                Ok(0) => break,
                Ok(count) => done += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(done)
    }

    fn read_at_nowait(&self, buffer: &mut [u8], position: u64) -> io::Result<Option<usize>> {
        if self.allows_cached_reads {
            platform::read_cached(&self.file, buffer, position)
        } else {
            Ok(None)
        }
    }

    fn write_vectored_at(&self, slices: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        let mut position = position;
        for group in slices.chunks(SLICES_MAX) {
            position = self.write_group(group, position)?;
        }
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn sync_all(&self) -> io::Result<()> {
        self.file.sync_all()
    }

    fn release_cache(&self, range: Range<u64>) {
        let Some(len) = NonZeroU64::new(range.end.saturating_sub(range.start)) else {
            return;
        };
        platform::release_cache(&self.file, range.start, len);
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn is_linked(&self) -> bool {
        self.file.metadata().is_ok_and(|open| open.nlink() > 0)
    }

    fn differs_from(&self, path: &Path) -> bool {
        // The link count would miss a file that has kept another name, as every open one on NFS.
        match (self.file.metadata(), fs::metadata(path)) {
            (Ok(open), Ok(named)) => (open.dev(), open.ino()) != (named.dev(), named.ino()),
            _ => false,
        }
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }
}

impl DiskFile {
    /// One `pwritev`. The rest of a short write is written slice by slice.
    fn write_group(&self, group: &[IoSlice<'_>], position: u64) -> io::Result<u64> {
        let mut written = loop {
            match rustix::io::pwritev(&self.file, group, position) {
                Ok(count) => break count,
                Err(Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        };
        let mut next = position;
        for slice in group {
            let done = written.min(slice.len());
            written -= done;
            if let Some(rest) = slice.get(done..).filter(|rest| !rest.is_empty()) {
                self.file
                    .write_all_at(rest, next.saturating_add(done as u64))?;
            }
            next = next.saturating_add(slice.len() as u64);
        }
        Ok(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn storage() -> (tempfile::TempDir, DiskStorage) {
        (tempfile::tempdir().unwrap(), DiskStorage::new())
    }

    #[test]
    fn slices_beyond_the_limit_of_a_call_are_written_in_order() {
        let (dir, storage) = storage();
        let file = storage
            .open(&dir.path().join("a"), Access::CreateNew)
            .unwrap();
        let bytes: Vec<u8> = (0..5000u32).map(|n| (n % 251) as u8).collect();
        let slices: Vec<IoSlice<'_>> = bytes.chunks(2).map(IoSlice::new).collect();
        file.write_vectored_at(&slices, 3).unwrap();
        let mut back = vec![0; 6000];
        assert_eq!(file.read_at(&mut back, 3).unwrap(), 5000);
        assert_eq!(&back[..5000], &bytes[..]);
    }

    #[test]
    fn cached_bytes_are_read_without_waiting() {
        let (dir, storage) = storage();
        let file = storage
            .open(&dir.path().join("a"), Access::CreateNew)
            .unwrap();
        file.write_vectored_at(&[IoSlice::new(b"hello")], 0)
            .unwrap();
        let mut back = [0; 8];
        if let Some(count) = file.read_at_nowait(&mut back, 0).unwrap() {
            assert_eq!(&back[..count], b"hello");
        }
    }

    #[test]
    fn listing_leaves_out_a_file_removed_meanwhile() {
        let (dir, _) = storage();
        for name in ["kept", "removed"] {
            fs::write(dir.path().join(name), name).unwrap();
        }
        let entries: Vec<_> = fs::read_dir(dir.path())
            .unwrap()
            .map(Result::unwrap)
            .collect();
        fs::remove_file(dir.path().join("removed")).unwrap();
        let listed = entries.iter().filter_map(|entry| existing(entry).unwrap());
        let names: Vec<_> = listed.map(|entry| entry.name).collect();
        assert_eq!(names, ["kept"]);
    }

    #[test]
    fn boot_id_is_stable_within_a_boot() {
        let (_, storage) = storage();
        let first = storage.boot_id().ok();
        assert_eq!(first, storage.boot_id().ok());
        let is_switched = cfg!(target_os = "linux") && std::env::var_os("QRT_PORTABLE").is_some();
        assert_eq!(first.is_none(), is_switched);
    }

    #[test]
    fn lock_is_refused_while_another_holder_has_it() {
        let (dir, storage) = storage();
        let path = dir.path().join("lock");
        let held = storage.lock(&path).unwrap();
        let refused = storage.lock(&path).map(drop).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::WouldBlock);
        drop(held);
        storage.lock(&path).map(drop).unwrap();
    }
}
