//! A volume that knows which of its operations wait for the disk, and which of its files cannot be
//! read.

use std::io;
use std::io::IoSlice;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_storage::{
    Access, BootId, DirEntry, DiskLoad, File, IoPool, OpenFiles, Space, Storage, Work,
};

use crate::clock::Clock;
use crate::monitor::disk_activity::Direction::{Read, Write};
use crate::monitor::disk_activity::{Direction, DiskActivity};
use crate::monitor::disk_meter::DiskMeter;
use crate::replication::unreadable::UnreadableFiles;

/// What a [`WatchedStorage`] has seen. No lock is held during I/O.
#[derive(Debug)]
pub(crate) struct DiskHealth {
    pub(super) clock: Arc<dyn Clock>,
    pub(super) meter: Mutex<DiskMeter>,
    pub(super) activity: Mutex<DiskActivity>,
    pub(super) unreadable: Mutex<UnreadableFiles>,
}

impl DiskHealth {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            meter: Mutex::default(),
            activity: Mutex::default(),
            unreadable: Mutex::default(),
        }
    }

    /// Runs an operation that may wait for the disk.
    pub(super) fn track<T>(&self, direction: Direction, operation: impl FnOnce() -> T) -> T {
        let pending = self.activity.lock().begin(direction, false);
        let done = operation();
        self.activity.lock().end(pending);
        done
    }

    /// Runs a read or a flush, whose return shows that the disk works.
    fn progress<T>(&self, direction: Direction, operation: impl FnOnce() -> T) -> T {
        let done = self.track(direction, operation);
        self.activity.lock().note_progress(direction);
        done
    }

    /// Runs the flush of a file, which counts as progress and is timed.
    fn flush<T>(&self, operation: impl FnOnce() -> T) -> T {
        let began = self.clock.monotonic();
        let done = self.progress(Write, operation);
        let took = self.clock.monotonic().saturating_sub(began);
        self.meter.lock().note_flush(took);
        done
    }
}

/// The volume of a running broker.
#[derive(Debug)]
pub(crate) struct WatchedStorage {
    pub(crate) inner: Arc<dyn Storage>,
    pub(crate) health: Arc<DiskHealth>,
}

impl WatchedStorage {
    fn watched(
        &self,
        open: impl FnOnce() -> io::Result<Arc<dyn File>>,
    ) -> io::Result<Arc<dyn File>> {
        let inner = self.health.track(Write, open)?;
        let health = Arc::clone(&self.health);
        Ok(Arc::new(WatchedFile { inner, health }))
    }

    /// Runs an operation after which these names are free, or those of other files.
    fn removing(&self, paths: &[&Path], change: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        self.health.track(Write, change)?;
        let mut unreadable = self.health.unreadable.lock();
        paths.iter().for_each(|path| unreadable.forget(path));
        Ok(())
    }
}

impl Storage for WatchedStorage {
    fn open(&self, path: &Path, access: Access) -> io::Result<Arc<dyn File>> {
        self.watched(|| self.inner.open(path, access))
    }

    fn create_unreserved(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.watched(|| self.inner.create_unreserved(path))
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.health.track(Write, || self.inner.create_dir(path))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.health.track(Write, || self.inner.list(path))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.removing(&[from, to], || self.inner.rename(from, to))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.removing(&[path], || self.inner.remove(path))
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.removing(&[path], || self.inner.remove_dir(path))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.health.progress(Write, || self.inner.sync_dir(path))
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.health.track(Write, || self.inner.exists(path))
    }

    fn created(&self, path: &Path) -> Option<u64> {
        self.inner.created(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>> {
        self.inner.lock(path)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        self.health.track(Write, || self.inner.space(path))
    }

    fn boot_id(&self) -> io::Result<BootId> {
        self.inner.boot_id()
    }

    fn read_from_device(&self, path: &Path, position: u64, len: usize) -> io::Result<Vec<u8>> {
        self.health
            .progress(Read, || self.inner.read_from_device(path, position, len))
    }

    fn threshold(&self, name: &str, least: u64, usual: u64) -> u64 {
        self.inner.threshold(name, least, usual)
    }

    fn report_unreadable(&self, path: &Path, error: &io::Error) -> bool {
        self.health.unreadable.lock().note(path, error)
    }

    fn is_damaged(&self, path: &Path) -> bool {
        self.health.unreadable.lock().is_damaged(path)
    }

    fn reported_files(&self, dir: &Path) -> Vec<PathBuf> {
        self.health.unreadable.lock().reported_in(dir)
    }

    fn report_intact(&self, path: &Path) {
        self.health.unreadable.lock().forget(path);
    }

    fn open_files(&self) -> Option<Arc<OpenFiles>> {
        self.inner.open_files()
    }

    fn disk_load(&self) -> DiskLoad {
        self.health.meter.lock().load()
    }

    fn submit(&self, lane: IoPool, work: Work) {
        if lane != IoPool::Flush {
            return self.inner.submit(lane, work);
        }
        let (health, queued) = (Arc::clone(&self.health), self.health.clock.monotonic());
        let timed = move || {
            let waited = health.clock.monotonic().saturating_sub(queued);
            health.meter.lock().note_queued(waited);
            work();
        };
        self.inner.submit(lane, Box::new(timed));
    }
}

#[derive(Debug)]
struct WatchedFile {
    inner: Arc<dyn File>,
    health: Arc<DiskHealth>,
}

impl File for WatchedFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.health
            .progress(Read, || self.inner.read_at(buffer, position))
    }

    fn read_at_nowait(&self, buffer: &mut [u8], position: u64) -> io::Result<Option<usize>> {
        self.inner.read_at_nowait(buffer, position)
    }

    fn write_vectored_at(&self, slices: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        let bytes = slices.iter().map(|slice| slice.len() as u64).sum();
        self.health.meter.lock().note_written(bytes);
        self.health
            .track(Write, || self.inner.write_vectored_at(slices, position))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.health.flush(|| self.inner.sync_data())
    }

    fn sync_all(&self) -> io::Result<()> {
        self.health.flush(|| self.inner.sync_all())
    }

    fn release_cache(&self, range: Range<u64>) {
        self.inner.release_cache(range);
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.health.track(Write, || self.inner.set_len(len))
    }

    fn differs_from(&self, path: &Path) -> bool {
        self.inner.differs_from(path)
    }

    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }
}
