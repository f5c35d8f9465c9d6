//! A disk on which the flushes of partitions can be held back, while the metadata goes on, or the
//! reverse.

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;

use parking_lot::{Condvar, Mutex};
use quorate_storage::{Access, BootId, DirEntry, File, IoPool, Space, Storage, Work};
use tokio::sync::Notify;

/// Decides whether the flushes of a disk wait.
#[derive(Debug, Default)]
pub struct FlushGate {
    holds_metadata: bool,
    is_closed: Mutex<bool>,
    opened: Condvar,
    reached: Notify,
}

impl FlushGate {
    /// A gate for the log of the metadata, instead of those of partitions.
    #[must_use]
    pub fn of_metadata() -> Self {
        Self {
            holds_metadata: true,
            ..Self::default()
        }
    }

    /// `disk`, with the flushes of its logs behind this gate.
    #[must_use]
    pub fn wrap(self: &Arc<Self>, disk: Arc<dyn Storage>) -> Arc<dyn Storage> {
        Arc::new(Gated(disk, Arc::clone(self)))
    }

    /// Holds back all flushes from now on. The future is ready once one of them waits.
    pub fn close(&self) -> impl Future<Output = ()> {
        let reached = self.reached.notified();
        *self.is_closed.lock() = true;
        reached
    }

    /// Lets the flushes go on.
    pub fn open(&self) {
        *self.is_closed.lock() = false;
        self.opened.notify_all();
    }

    fn pass(&self) {
        let mut is_closed = self.is_closed.lock();
        while *is_closed {
            self.reached.notify_waiters();
            self.opened.wait(&mut is_closed);
        }
    }
}

#[derive(Debug)]
struct Gated<T: ?Sized>(Arc<T>, Arc<FlushGate>);

/// Methods that call those of the real disk or file.
macro_rules! unchanged {
    ($($name:ident($($argument:ident: $type:ty),*) -> $result:ty;)*) => {
        $(fn $name(&self, $($argument: $type),*) -> $result { self.0.$name($($argument),*) })*
    };
}

impl Storage for Gated<dyn Storage> {
    fn open(&self, path: &Path, access: Access) -> io::Result<Arc<dyn File>> {
        let (file, name) = (self.0.open(path, access)?, path.to_string_lossy());
        if name.contains("/g/") && name.contains("/g/0") == self.1.holds_metadata {
            return Ok(Arc::new(Gated(file, Arc::clone(&self.1))));
        }
        Ok(file)
    }

    fn submit(&self, lane: IoPool, work: Work) {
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
    fn sync_data(&self) -> io::Result<()> {
        self.1.pass();
        self.0.sync_data()
    }

    fn sync_all(&self) -> io::Result<()> {
        self.1.pass();
        self.0.sync_all()
    }

    unchanged! {
        read_at(buffer: &mut [u8], position: u64) -> io::Result<usize>;
        read_at_nowait(buffer: &mut [u8], position: u64) -> io::Result<Option<usize>>;
        write_vectored_at(slices: &[IoSlice<'_>], position: u64) -> io::Result<()>;
        set_len(len: u64) -> io::Result<()>;
        len() -> io::Result<u64>;
    }
}
