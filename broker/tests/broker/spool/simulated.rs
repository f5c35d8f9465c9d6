//! The directory of a spool on a simulated volume. The simulator uses this file too.

use std::io;
use std::io::IoSlice;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate::{SpoolDirectory, SpoolFile};
use quorate_storage::{Access, Crash, File, SimulatedStorage, Storage};

const ROOT: &str = "/";

/// The directory as one process sees it.
#[derive(Debug)]
pub(crate) struct SimulatedDirectory {
    pub(crate) volume: Arc<SimulatedStorage>,
    ended: AtomicBool,
}

impl SimulatedDirectory {
    pub(crate) fn new() -> Arc<Self> {
        Self::on(Arc::new(SimulatedStorage::inline()))
    }

    fn on(volume: Arc<SimulatedStorage>) -> Arc<Self> {
        let ended = AtomicBool::new(false);
        Arc::new(Self { volume, ended })
    }

    /// Ends the process, which changes nothing from now on. Returns the directory for the next one.
    pub(crate) fn crash(&self, crash: Crash) -> Arc<Self> {
        self.ended.store(true, Ordering::Relaxed);
        self.volume.crash(crash);
        Self::on(Arc::clone(&self.volume))
    }

    fn volume(&self) -> io::Result<&SimulatedStorage> {
        if self.ended.load(Ordering::Relaxed) {
            Err(io::Error::other("the process has ended"))
        } else {
            Ok(&self.volume)
        }
    }
}

impl SpoolDirectory for SimulatedDirectory {
    fn lock(&self) -> io::Result<Box<dyn Send + Sync>> {
        self.volume()?.lock(&Path::new(ROOT).join("lock"))
    }

    fn list(&self) -> io::Result<Vec<(String, u64)>> {
        let entries = self.volume()?.list(Path::new(ROOT))?.into_iter();
        Ok(entries.map(|entry| (entry.name, entry.len)).collect())
    }

    fn open(&self, name: &str, for_writing: bool) -> io::Result<Box<dyn SpoolFile>> {
        let (volume, path) = (self.volume()?, Path::new(ROOT).join(name));
        let access = if !for_writing {
            Access::Read
        } else if volume.exists(&path)? {
            Access::Write
        } else {
            Access::CreateNew
        };
        Ok(Box::new(VolumeFile(volume.open(&path, access)?)))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.volume()?.remove(&Path::new(ROOT).join(name))
    }

    fn sync_names(&self) -> io::Result<()> {
        self.volume()?.sync_dir(Path::new(ROOT))
    }

    fn blocks(&self) -> bool {
        false
    }
}

#[derive(Debug)]
struct VolumeFile(Arc<dyn File>);

impl SpoolFile for VolumeFile {
    fn read(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.0.read_at(buffer, position)
    }

    fn write(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        self.0.write_vectored_at(&[IoSlice::new(bytes)], position)
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn sync(&self) -> io::Result<()> {
        self.0.sync_data()
    }
}
