//! A disk that counts what is read of partitions, and that can hold back the opening of one.

use std::collections::BTreeSet;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use parking_lot::{Condvar, Mutex};
use quorate_storage::{Access, BootId, DirEntry, File, IoPool, Space, Storage, Work};

#[derive(Debug, Default)]
pub(crate) struct ReadGate {
    bytes: AtomicUsize,
    logs: Mutex<BTreeSet<PathBuf>>,
    logs_max: Mutex<Option<usize>>,
    released: Condvar,
    /// Each task that asks for a read panics.
    pub(crate) panics: AtomicBool,
}

/// Holds a start back until it is dropped, which also happens if a test fails.
pub(crate) struct HeldStart(Arc<ReadGate>);

impl Drop for HeldStart {
    fn drop(&mut self) {
        *self.0.logs_max.lock() = None;
        self.0.released.notify_all();
    }
}

impl ReadGate {
    pub(crate) fn wrap(self: &Arc<Self>, disk: Arc<dyn Storage>) -> Arc<dyn Storage> {
        Arc::new(Counted(disk, Arc::clone(self)))
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Lets only so many partitions be opened.
    pub(crate) fn hold_after(self: Arc<Self>, logs: usize) -> HeldStart {
        *self.logs_max.lock() = Some(logs);
        HeldStart(self)
    }

    fn pass(&self, dir: &Path) {
        let mut max = self.logs_max.lock();
        self.released.wait_while(&mut max, |max| {
            let logs = self.logs.lock();
            *max == Some(logs.len()) && !logs.contains(dir)
        });
        self.logs.lock().insert(dir.into());
    }
}

#[derive(Debug)]
struct Counted<T: ?Sized>(Arc<T>, Arc<ReadGate>);

/// Methods that call those of the real disk or file.
macro_rules! unchanged {
    ($($name:ident($($argument:ident: $type:ty),*) -> $result:ty;)*) => {
        $(fn $name(&self, $($argument: $type),*) -> $result { self.0.$name($($argument),*) })*
    };
}

impl Storage for Counted<dyn Storage> {
    fn open(&self, path: &Path, access: Access) -> io::Result<Arc<dyn File>> {
        let (file, name) = (self.0.open(path, access)?, path.to_string_lossy());
        if !name.contains("/g/") || name.contains("/g/0-") {
            return Ok(file);
        }

        self.1.pass(path.parent().unwrap());
        Ok(Arc::new(Counted(file, Arc::clone(&self.1))))
    }

    /// An ordinary read, so that the count is the same on every file system.
    fn read_from_device(&self, path: &Path, position: u64, len: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; len];
        let count = self
            .open(path, Access::Read)?
            .read_at(&mut bytes, position)?;
        bytes.truncate(count);
        Ok(bytes)
    }

    fn submit(&self, lane: IoPool, work: Work) {
        let panics = lane == IoPool::Read && self.1.panics.load(Ordering::Relaxed);
        assert!(!panics, "a panic that a test asked for");
        self.0.submit(lane, work);
    }

    unchanged! {
        create_dir(path: &Path) -> io::Result<()>;
        list(path: &Path) -> io::Result<Vec<DirEntry>>;
        rename(from: &Path, to: &Path) -> io::Result<()>;
        remove(path: &Path) -> io::Result<()>;
        remove_dir(path: &Path) -> io::Result<()>;
        sync_dir(path: &Path) -> io::Result<()>;
        exists(path: &Path) -> io::Result<bool>;
        created(path: &Path) -> Option<u64>;
        lock(path: &Path) -> io::Result<Box<dyn Send + Sync>>;
        space(path: &Path) -> io::Result<Space>;
        boot_id() -> io::Result<BootId>;
    }
}

impl File for Counted<dyn File> {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let count = self.0.read_at(buffer, position)?;
        self.1.bytes.fetch_add(count, Ordering::Relaxed);
        Ok(count)
    }

    fn read_at_nowait(&self, buffer: &mut [u8], position: u64) -> io::Result<Option<usize>> {
        self.read_at(buffer, position).map(Some)
    }

    unchanged! {
        write_vectored_at(slices: &[IoSlice<'_>], position: u64) -> io::Result<()>;
        sync_data() -> io::Result<()>;
        sync_all() -> io::Result<()>;
        set_len(len: u64) -> io::Result<()>;
        len() -> io::Result<u64>;
    }
}
