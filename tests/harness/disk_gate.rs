//! A disk that holds back the flushes or the opening of logs on demand, and counts what is read of
//! them. It covers the logs of the partitions while the metadata goes on, or the reverse.

use std::collections::BTreeSet;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use parking_lot::{Condvar, Mutex};
use quorate_storage::{Access, BootId, DirEntry, File, IoPool, Space, Storage, Work};
use tokio::sync::Notify;

/// Decides what waits on a disk.
#[derive(Debug, Default)]
pub struct DiskGate {
    covers_metadata: bool,
    holds: Mutex<Holds>,
    released: Condvar,
    flush_waits: Notify,
    bytes_read: AtomicUsize,
    reads_panic: AtomicBool,
}

#[derive(Debug, Default)]
struct Holds {
    flushes: bool,
    opened_logs: BTreeSet<PathBuf>,
    logs_max: Option<usize>,
}

/// Holds a start back until it is dropped, which also happens if a test fails.
#[derive(Debug)]
pub struct HeldStart(Arc<DiskGate>);

impl Drop for HeldStart {
    fn drop(&mut self) {
        self.0.holds.lock().logs_max = None;
        self.0.released.notify_all();
    }
}

impl DiskGate {
    /// A gate for the log of the metadata, instead of those of partitions.
    #[must_use]
    pub fn of_metadata() -> Self {
        Self {
            covers_metadata: true,
            ..Self::default()
        }
    }

    /// `disk`, with its logs behind this gate.
    #[must_use]
    pub fn wrap(self: &Arc<Self>, disk: Arc<dyn Storage>) -> Arc<dyn Storage> {
        Arc::new(Gated(disk, Arc::clone(self)))
    }

    /// Holds back all flushes from now on. The future is ready once one of them waits.
    pub fn hold_flushes(&self) -> impl Future<Output = ()> {
        let waits = self.flush_waits.notified();
        self.holds.lock().flushes = true;
        waits
    }

    /// Lets the flushes go on.
    pub fn release_flushes(&self) {
        self.holds.lock().flushes = false;
        self.released.notify_all();
    }

    /// Lets only so many logs be opened.
    #[must_use]
    pub fn hold_start_after(self: Arc<Self>, logs: usize) -> HeldStart {
        self.holds.lock().logs_max = Some(logs);
        HeldStart(self)
    }

    /// How much has been read of the logs.
    pub fn bytes_read(&self) -> usize {
        self.bytes_read.load(Ordering::Relaxed)
    }

    /// From now on, each task that asks for a read panics.
    pub fn panic_at_reads(&self) {
        self.reads_panic.store(true, Ordering::Relaxed);
    }

    fn pass_flush(&self) {
        let mut holds = self.holds.lock();
        while holds.flushes {
            self.flush_waits.notify_waiters();
            self.released.wait(&mut holds);
        }
    }

    fn pass_open(&self, log: &Path) {
        let mut holds = self.holds.lock();
        self.released.wait_while(&mut holds, |holds| {
            holds.logs_max == Some(holds.opened_logs.len()) && !holds.opened_logs.contains(log)
        });
        holds.opened_logs.insert(log.into());
    }
}

#[derive(Debug)]
struct Gated<T: ?Sized>(Arc<T>, Arc<DiskGate>);

/// Methods that call those of the real disk or file.
macro_rules! unchanged {
    ($($name:ident($($argument:ident: $type:ty),*) -> $result:ty;)*) => {
        $(fn $name(&self, $($argument: $type),*) -> $result { self.0.$name($($argument),*) })*
    };
}

impl Storage for Gated<dyn Storage> {
    fn open(&self, path: &Path, access: Access) -> io::Result<Arc<dyn File>> {
        let (file, name) = (self.0.open(path, access)?, path.to_string_lossy());
        if !name.contains("/g/") || name.contains("/g/0-") != self.1.covers_metadata {
            return Ok(file);
        }

        self.1.pass_open(path.parent().unwrap());
        Ok(Arc::new(Gated(file, Arc::clone(&self.1))))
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
        let panics = lane == IoPool::Read && self.1.reads_panic.load(Ordering::Relaxed);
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

impl File for Gated<dyn File> {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let count = self.0.read_at(buffer, position)?;
        self.1.bytes_read.fetch_add(count, Ordering::Relaxed);
        Ok(count)
    }

    fn read_at_nowait(&self, buffer: &mut [u8], position: u64) -> io::Result<Option<usize>> {
        self.read_at(buffer, position).map(Some)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.1.pass_flush();
        self.0.sync_data()
    }

    fn sync_all(&self) -> io::Result<()> {
        self.1.pass_flush();
        self.0.sync_all()
    }

    unchanged! {
        write_vectored_at(slices: &[IoSlice<'_>], position: u64) -> io::Result<()>;
        set_len(len: u64) -> io::Result<()>;
        len() -> io::Result<u64>;
    }
}
