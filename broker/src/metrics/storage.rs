//! Measures how long the flushes of a [`Storage`] take.

use std::io::IoSlice;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use quorate_storage::{Access, BootId, DirEntry, File, IoPool, OpenFiles, Space, Storage, Work};

use crate::metrics::histogram::Histogram;

/// Returns the time since a fixed point.
pub type Stopwatch = Arc<dyn Fn() -> Duration + Send + Sync>;

/// Measures the duration of flushes.
#[derive(Clone)]
struct Timer {
    flushes: Histogram,
    now: Stopwatch,
}

impl Timer {
    fn time(&self, flush: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let began = (self.now)();
        let flushed = flush();
        self.flushes
            .observe_duration((self.now)().saturating_sub(began));
        flushed
    }
}

impl fmt::Debug for Timer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Timer").finish_non_exhaustive()
    }
}

/// A storage whose flushes are measured.
#[derive(Debug)]
pub struct TimedStorage {
    inner: Arc<dyn Storage>,
    timer: Timer,
}

impl TimedStorage {
    /// Wraps a storage; `flushes` receives the durations.
    pub fn new(inner: Arc<dyn Storage>, flushes: Histogram, now: Stopwatch) -> Self {
        let timer = Timer { flushes, now };
        Self { inner, timer }
    }
}

impl Storage for TimedStorage {
    fn open(&self, path: &Path, access: Access) -> io::Result<Arc<dyn File>> {
        let inner = self.inner.open(path, access)?;
        let timer = self.timer.clone();
        Ok(Arc::new(TimedFile { inner, timer }))
    }

    fn create_unreserved(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        let inner = self.inner.create_unreserved(path)?;
        let timer = self.timer.clone();
        Ok(Arc::new(TimedFile { inner, timer }))
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.inner.create_dir(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.inner.list(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.inner.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.inner.remove(path)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.inner.remove_dir(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.inner.sync_dir(path)
    }

    fn inode(&self, path: &Path) -> Option<(u64, u64)> {
        self.inner.inode(path)
    }

    fn created(&self, path: &Path) -> Option<u64> {
        self.inner.created(path)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.inner.exists(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>> {
        self.inner.lock(path)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        self.inner.space(path)
    }

    fn read_from_device(&self, path: &Path, position: u64, len: usize) -> io::Result<Vec<u8>> {
        self.inner.read_from_device(path, position, len)
    }

    fn boot_id(&self) -> io::Result<BootId> {
        self.inner.boot_id()
    }

    fn threshold(&self, name: &str, least: u64, usual: u64) -> u64 {
        self.inner.threshold(name, least, usual)
    }

    fn open_files(&self) -> Option<Arc<OpenFiles>> {
        self.inner.open_files()
    }

    fn submit(&self, lane: IoPool, work: Work) {
        self.inner.submit(lane, work);
    }
}

#[derive(Debug)]
struct TimedFile {
    inner: Arc<dyn File>,
    timer: Timer,
}

impl File for TimedFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.inner.read_at(buffer, position)
    }

    fn read_at_nowait(&self, buffer: &mut [u8], position: u64) -> io::Result<Option<usize>> {
        self.inner.read_at_nowait(buffer, position)
    }

    fn write_vectored_at(&self, slices: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        self.inner.write_vectored_at(slices, position)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.timer.time(|| self.inner.sync_data())
    }

    fn sync_all(&self) -> io::Result<()> {
        self.timer.time(|| self.inner.sync_all())
    }

    fn release_cache(&self, range: Range<u64>) {
        self.inner.release_cache(range);
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.inner.set_len(len)
    }

    fn is_linked(&self) -> bool {
        self.inner.is_linked()
    }

    fn differs_from(&self, path: &Path) -> bool {
        self.inner.differs_from(path)
    }

    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }

    fn is_empty(&self) -> io::Result<bool> {
        self.inner.is_empty()
    }
}
