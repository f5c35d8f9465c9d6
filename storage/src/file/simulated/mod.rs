//! A simulated volume in memory, for tests and the simulator: it models what survives a crash.
//!
//! Content survives a crash once it is synced, a name once its directory is. Unsynced bytes and
//! names may or may not survive. Handles opened before a crash fail after it.

mod disk;
mod extents;
mod faults;
mod pages;

use std::collections::VecDeque;
use std::io;
use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

pub use self::disk::Crash;
use self::disk::{Disk, FileChange, Inode};
use self::extents::VolumeExtents;
use self::faults::Faults;
use self::pages::Pages;
use super::{Access, BootId, DirEntry, File, IoPool, Space, Storage, Work};

/// A simulated volume in memory.
#[derive(Debug)]
pub struct SimulatedStorage {
    inner: Arc<Mutex<Machine>>,
    queue: Option<Mutex<WorkQueue>>,
}

#[derive(Debug, Default)]
struct Machine {
    disk: Disk,
    faults: Faults,
    /// Number of crashes so far; a handle of an earlier value is invalid.
    generation: u64,
    /// Number of crashes of the machine so far.
    boots: u64,
    locks: Vec<PathBuf>,
}

#[derive(Default)]
struct WorkQueue(VecDeque<(IoPool, Work)>);

impl std::fmt::Debug for WorkQueue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("WorkQueue").field(&self.0.len()).finish()
    }
}

impl SimulatedStorage {
    /// An empty volume that runs submitted work at once, on the calling thread.
    #[must_use]
    pub fn inline() -> Self {
        Self {
            inner: Arc::default(),
            queue: None,
        }
    }

    /// An empty volume that keeps submitted work until [`SimulatedStorage::run_one`].
    #[must_use]
    pub fn queued() -> Self {
        Self {
            inner: Arc::default(),
            queue: Some(Mutex::default()),
        }
    }

    /// Runs the oldest queued work; returns whether there was any.
    pub fn run_one(&self) -> bool {
        self.run_first(|_| true)
    }

    /// Runs the oldest queued work of a pool; returns whether there was any.
    pub fn run_one_of(&self, lane: IoPool) -> bool {
        self.run_first(|queued| queued == lane)
    }

    fn run_first(&self, wanted: impl Fn(IoPool) -> bool) -> bool {
        let work = self.queue.as_ref().and_then(|queue| {
            let mut queue = queue.lock();
            let at = queue.0.iter().position(|(lane, _)| wanted(*lane))?;
            queue.0.remove(at)
        });
        let found = work.is_some();
        if let Some((_, work)) = work {
            work();
        }
        found
    }

    /// Crashes the machine: queued work is dropped, handles become invalid, injected faults end,
    /// and of unsynced changes only those remain that `crash` allows.
    pub fn crash(&self, crash: Crash) {
        let dropped = self
            .queue
            .as_ref()
            .map(|queue| std::mem::take(&mut *queue.lock()));
        drop(dropped);
        let mut inner = self.inner.lock();
        inner.generation += 1;
        inner.boots += u64::from(crash != Crash::Process);
        inner.locks.clear();
        inner.faults = Faults::default();
        inner.disk.crash(crash);
    }

    /// Lets `count` more syncs succeed and the next one fail, once. The bytes of the failed sync
    /// are lost.
    pub fn fail_sync_after(&self, count: u64) {
        self.inner.lock().faults.fail_sync_after(count);
    }

    /// Lets `count` more changes (writes, truncations, syncs, names) succeed. After them every
    /// change fails, as if the machine had stopped, until [`SimulatedStorage::crash`].
    pub fn stop_after(&self, count: u64) {
        self.inner.lock().faults.stop_after(count);
    }

    /// Files whose paths end like this cannot be renamed or removed; `None` ends that.
    pub fn protect(&self, ending: Option<&str>) {
        self.inner.lock().faults.protected = ending.map(str::to_owned);
    }

    /// Limits the total growth of all files to this many bytes; `None` removes the limit.
    /// Truncation gives bytes back.
    pub fn limit_space(&self, bytes: Option<u64>) {
        self.inner.lock().faults.limit_space(bytes);
    }

    /// Until the next crash, space is used as on btrfs: overwriting needs free space, and bytes
    /// that were written together are freed only together.
    pub fn copy_on_write(&self) {
        self.inner.lock().faults.extents = Some(VolumeExtents::default());
    }

    /// Number of changes since the start or the last crash.
    #[must_use]
    pub fn changes(&self) -> u64 {
        self.inner.lock().faults.changes()
    }

    /// The bytes of a file as readers see them.
    #[must_use]
    pub fn contents(&self, path: &Path) -> Option<Vec<u8>> {
        let inner = self.inner.lock();
        Some(inner.disk.inode(path)?.data.read(0, usize::MAX))
    }

    /// After the next successful sync of a file, the kernel drops its pages: bytes that an earlier
    /// sync failed to write are gone.
    pub fn evict_at_next_sync(&self) {
        self.inner.lock().faults.evicts = true;
    }

    /// Replaces the bytes of a file durably, without a counted change. Open handles see the new
    /// bytes.
    pub fn plant(&self, path: &Path, bytes: &[u8]) {
        self.inner.lock().disk.plant(path, bytes);
    }
}

impl Storage for SimulatedStorage {
    fn open(&self, path: &Path, access: Access) -> io::Result<Arc<dyn File>> {
        let mut inner = self.inner.lock();
        if access == Access::CreateNew {
            inner.faults.change()?;
            inner.disk.create(path)?;
        }
        let inode = inner.disk.open(path)?;
        let file = MemoryFile {
            inner: Arc::clone(&self.inner),
            inode,
            generation: inner.generation,
        };
        Ok(Arc::new(file))
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        let mut inner = self.inner.lock();
        inner.faults.change()?;
        inner.disk.create_dir(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.inner.lock().disk.list(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut inner = self.inner.lock();
        inner.faults.unlink(from)?;
        inner.disk.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut inner = self.inner.lock();
        inner.faults.unlink(path)?;
        inner.disk.remove(path)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        let mut inner = self.inner.lock();
        inner.faults.change()?;
        inner.disk.remove_dir(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        let mut inner = self.inner.lock();
        inner.faults.change()?;
        inner.faults.sync()?;
        inner.disk.sync_dir(path)
    }

    fn created(&self, _path: &Path) -> Option<u64> {
        None
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        Ok(self.inner.lock().disk.exists(path))
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>> {
        let mut inner = self.inner.lock();
        if inner.locks.iter().any(|held| held == path) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        inner.locks.push(path.into());
        let path = path.to_path_buf();
        let generation = inner.generation;
        Ok(Box::new(SimulatedLock {
            inner: Arc::clone(&self.inner),
            path,
            generation,
        }))
    }

    fn space(&self, _path: &Path) -> io::Result<Space> {
        let inner = self.inner.lock();
        let total = 1 << 40;
        Ok(Space {
            free: inner.faults.space().unwrap_or(total),
            total,
        })
    }

    fn read_from_device(&self, path: &Path, position: u64, len: usize) -> io::Result<Vec<u8>> {
        let inner = self.inner.lock();
        let inode = inner.disk.inode(path).ok_or(io::ErrorKind::NotFound)?;
        // Linux first writes the dirty pages to the cache of the device, which is not modelled.
        if !inode.is_flushed() {
            return Err(io::ErrorKind::Unsupported.into());
        }
        Ok(inode.read_durable(position, len))
    }

    fn boot_id(&self) -> io::Result<BootId> {
        Ok(BootId(self.inner.lock().boots.into()))
    }

    fn submit(&self, lane: IoPool, work: Work) {
        match &self.queue {
            None => work(),
            Some(queue) => queue.lock().0.push_back((lane, work)),
        }
    }
}

/// A held lock. A crash releases it.
struct SimulatedLock {
    inner: Arc<Mutex<Machine>>,
    path: PathBuf,
    generation: u64,
}

impl Drop for SimulatedLock {
    fn drop(&mut self) {
        let mut inner = self.inner.lock();
        if inner.generation == self.generation {
            inner.locks.retain(|held| *held != self.path);
        }
    }
}

#[derive(Debug)]
struct MemoryFile {
    inner: Arc<Mutex<Machine>>,
    inode: u64,
    generation: u64,
}

impl MemoryFile {
    fn with<T>(
        &self,
        work: impl FnOnce(&mut Faults, &mut Inode) -> io::Result<T>,
    ) -> io::Result<T> {
        let mut inner = self.inner.lock();
        if inner.generation != self.generation {
            return Err(io::Error::other(
                "the simulated machine has crashed since this file was opened",
            ));
        }
        let Machine { disk, faults, .. } = &mut *inner;
        let inode = disk.by_id(self.inode).ok_or(io::ErrorKind::NotFound)?;
        work(faults, inode)
    }

    fn sync(&self) -> io::Result<()> {
        self.with(|faults, inode| {
            faults.change()?;
            if let Err(error) = faults.sync() {
                inode.lose_pending();
                return Err(error);
            }
            inode.sync();
            if let Some(extents) = &mut faults.extents {
                extents.of(self.inode, inode.data.len()).sync();
            }
            if std::mem::take(&mut faults.evicts) {
                inode.evict();
            }
            Ok(())
        })
    }
}

impl Drop for MemoryFile {
    fn drop(&mut self) {
        let mut inner = self.inner.lock();
        if inner.generation == self.generation {
            inner.disk.close(self.inode);
        }
    }
}

impl File for MemoryFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.with(|_, inode| Ok(inode.read(buffer, position)))
    }

    fn read_at_nowait(&self, buffer: &mut [u8], position: u64) -> io::Result<Option<usize>> {
        self.read_at(buffer, position).map(Some)
    }

    fn write_vectored_at(&self, slices: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        let mut bytes = Pages::default();
        for slice in slices {
            bytes.write(bytes.len(), slice);
        }
        self.with(|faults, inode| {
            faults.change()?;
            let needed = match faults.extents {
                Some(_) => bytes.len(),
                None => inode.growth(position, bytes.len()),
            };
            let missing = needed.saturating_sub(faults.grow(needed));
            bytes.resize(bytes.len().saturating_sub(missing));
            if let Some(extents) = &mut faults.extents {
                let written = position..position.saturating_add(bytes.len() as u64);
                let freed = extents.of(self.inode, inode.data.len()).write(written);
                faults.shrink(freed);
            }
            inode.apply(FileChange::Write(position, bytes));
            if missing > 0 {
                Err(io::ErrorKind::StorageFull.into())
            } else {
                Ok(())
            }
        })
    }

    fn sync_data(&self) -> io::Result<()> {
        self.sync()
    }

    fn sync_all(&self) -> io::Result<()> {
        self.sync()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.with(|faults, inode| {
            faults.change()?;
            let freed = match &mut faults.extents {
                Some(extents) => extents.of(self.inode, inode.data.len()).truncate(len),
                None => (inode.data.len() as u64).saturating_sub(len),
            };
            faults.shrink(freed);
            inode.apply(FileChange::SetLen(len));
            Ok(())
        })
    }

    fn len(&self) -> io::Result<u64> {
        self.with(|_, inode| Ok(inode.data.len() as u64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(storage: &SimulatedStorage, path: &str, bytes: &[u8]) -> Arc<dyn File> {
        let file = storage.open(Path::new(path), Access::CreateNew).unwrap();
        file.write_vectored_at(&[IoSlice::new(bytes)], 0).unwrap();
        file
    }

    #[test]
    fn synced_file_is_lost_when_its_name_is_not_synced() {
        let storage = SimulatedStorage::inline();
        written(&storage, "a", b"x").sync_all().unwrap();
        storage.crash(Crash::Synced);
        assert!(!storage.exists(Path::new("a")).unwrap());
    }

    #[test]
    fn file_is_empty_when_only_its_name_is_synced() {
        let storage = SimulatedStorage::inline();
        written(&storage, "a", b"x");
        storage.sync_dir(Path::new(".")).unwrap();
        storage.crash(Crash::Synced);
        assert_eq!(storage.contents(Path::new("a")).unwrap(), b"");
    }

    #[test]
    fn unsynced_rename_is_undone_by_a_crash() {
        let storage = SimulatedStorage::inline();
        written(&storage, "a", b"x").sync_all().unwrap();
        storage.sync_dir(Path::new(".")).unwrap();
        storage.rename(Path::new("a"), Path::new("b")).unwrap();
        storage.crash(Crash::Synced);
        assert!(storage.exists(Path::new("a")).unwrap());
        assert!(!storage.exists(Path::new("b")).unwrap());
    }

    #[test]
    fn failed_sync_is_reported_once_and_loses_its_bytes() {
        let storage = SimulatedStorage::inline();
        let file = written(&storage, "a", b"x");
        storage.sync_dir(Path::new(".")).unwrap();
        storage.fail_sync_after(0);
        assert!(file.sync_all().is_err());
        file.sync_all().unwrap();
        assert_eq!(storage.contents(Path::new("a")).unwrap(), b"x");
        storage.crash(Crash::Synced);
        assert_eq!(storage.contents(Path::new("a")).unwrap(), b"");
    }

    #[test]
    fn process_crash_loses_only_handles_and_locks() {
        let storage = SimulatedStorage::inline();
        let file = written(&storage, "a", b"x");
        let held = storage.lock(Path::new("lock")).unwrap();
        storage.crash(Crash::Process);
        assert_eq!(storage.contents(Path::new("a")).unwrap(), b"x");
        assert!(file.len().is_err());
        let again = storage.lock(Path::new("lock")).unwrap();
        drop(held);
        assert!(storage.lock(Path::new("lock")).is_err());
        drop(again);
    }

    #[test]
    fn seed_decides_which_blocks_survive() {
        let outcome = |seed| {
            let storage = SimulatedStorage::inline();
            let file = written(&storage, "a", &[1; 4096]);
            file.sync_all().unwrap();
            storage.sync_dir(Path::new(".")).unwrap();
            file.write_vectored_at(&[IoSlice::new(&[2; 4096])], 0)
                .unwrap();
            storage.crash(Crash::Seeded(seed));
            storage.contents(Path::new("a")).unwrap()
        };
        assert_eq!(outcome(7), outcome(7));
        let mixed = (0..20)
            .map(outcome)
            .any(|data| data.contains(&1) && data.contains(&2));
        assert!(mixed);
    }
}
