//! A disk that hangs or is slow, or on which one file cannot be read.

use std::io;
use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use quorate_storage::File;
use rustix::io::Errno;

/// The operations that do not return.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Hanging {
    Reads,
    Flushes,
    All,
}

#[derive(Debug, Default)]
pub(super) struct FaultyDisk {
    hanging: Mutex<Option<Hanging>>,
    mended: Condvar,
    flush_delay: Mutex<Option<Duration>>,
    /// The flush of the file that the broker probes fails.
    pub(super) fails_probes: Mutex<bool>,
    unreadable: Mutex<Option<(PathBuf, Errno)>>,
}

/// The disk hangs until this is dropped.
#[must_use]
pub(super) struct Hang(Arc<FaultyDisk>);

impl Drop for Hang {
    fn drop(&mut self) {
        *self.0.hanging.lock() = None;
        self.0.mended.notify_all();
    }
}

impl FaultyDisk {
    pub(super) fn hang(self: &Arc<Self>, hanging: Hanging) -> Hang {
        *self.hanging.lock() = Some(hanging);
        Hang(Arc::clone(self))
    }

    pub(super) fn delay_flushes(&self, delay: Option<Duration>) {
        *self.flush_delay.lock() = delay;
        self.mended.notify_all();
    }

    pub(super) fn fail_reads(&self, file: &Path, error: Errno) {
        *self.unreadable.lock() = Some((file.to_owned(), error));
    }

    pub(super) fn mend_reads(&self) {
        *self.unreadable.lock() = None;
    }

    /// The error stays with its file, so it does not affect a new one of the same name.
    pub(super) fn note_renamed(&self, from: &Path) {
        let mut unreadable = self.unreadable.lock();
        unreadable.take_if(|(file, _)| file.starts_with(from));
    }

    pub(super) fn wrap(self: &Arc<Self>, path: &Path, real: Arc<dyn File>) -> Arc<dyn File> {
        Arc::new(FaultyFile {
            disk: Arc::clone(self),
            path: path.to_owned(),
            real,
        })
    }

    pub(super) fn wait(&self, operation: Hanging) {
        let delay = *self.flush_delay.lock();
        if let Some(delay) = delay.filter(|_| operation == Hanging::Flushes) {
            self.mended.wait_for(&mut self.hanging.lock(), delay);
        }
        self.mended.wait_while(&mut self.hanging.lock(), |hanging| {
            [Some(operation), Some(Hanging::All)].contains(hanging)
        });
    }
}

#[derive(Debug)]
struct FaultyFile {
    disk: Arc<FaultyDisk>,
    path: PathBuf,
    real: Arc<dyn File>,
}

impl File for FaultyFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.disk.wait(Hanging::Reads);
        let unreadable = self.disk.unreadable.lock().clone();
        match unreadable {
            // A bad sector: the first page and the footer, which a start reads, are intact.
            Some((file, error)) if file == self.path && covers_sector(position, buffer.len()) => {
                Err(error.into())
            }
            _ => self.real.read_at(buffer, position),
        }
    }

    /// Nothing is cached, so every read meets the faults.
    fn read_at_nowait(&self, _: &mut [u8], _: u64) -> io::Result<Option<usize>> {
        Ok(None)
    }

    fn write_vectored_at(&self, slices: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        self.disk.wait(Hanging::All);
        self.real.write_vectored_at(slices, position)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.disk.wait(Hanging::Flushes);
        if *self.disk.fails_probes.lock() && self.path.ends_with("storage.json") {
            return Err(Errno::IO.into());
        }
        self.real.sync_data()
    }

    fn sync_all(&self) -> io::Result<()> {
        self.disk.wait(Hanging::Flushes);
        self.real.sync_all()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.disk.wait(Hanging::All);
        self.real.set_len(len)
    }

    fn len(&self) -> io::Result<u64> {
        self.real.len()
    }
}

/// The position of the bad sector in its file.
pub(super) const SECTOR_AT: usize = 100_000;

fn covers_sector(position: u64, length: usize) -> bool {
    let position = usize::try_from(position).unwrap();
    (position..position + length).contains(&SECTOR_AT)
}
