//! A view of a disk on which the first steps of a start can run next to a running broker: reads are
//! real, and a write only checks that this process would be permitted to make it.

use std::collections::BTreeSet;
use std::io;
use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_storage::{Access, BootId, DirEntry, File, IoPool, Space, Storage, Work};

/// Changes nothing on the disk, and takes no lock. What is written to it cannot be read back.
#[derive(Debug)]
pub(super) struct DryStorage {
    disk: Arc<dyn Storage>,
    created_dirs: Mutex<BTreeSet<PathBuf>>,
    removed: Mutex<BTreeSet<PathBuf>>,
}

impl DryStorage {
    pub(super) fn over(disk: &Arc<dyn Storage>) -> Arc<dyn Storage> {
        Arc::new(Self {
            disk: Arc::clone(disk),
            created_dirs: Mutex::default(),
            removed: Mutex::default(),
        })
    }

    /// Checks that this name can be added to its directory, or removed from it.
    fn check_entry(&self, path: &Path) -> io::Result<()> {
        let parent = path
            .parent()
            .filter(|parent| !parent.as_os_str().is_empty());
        let parent = parent.unwrap_or_else(|| Path::new("."));
        if self.created_dirs.lock().contains(parent) {
            Ok(())
        } else {
            // The dot is refused unless the parent is a directory that may be searched.
            check_writable(&parent.join("."))
        }
    }
}

fn check_writable(path: &Path) -> io::Result<()> {
    Ok(rustix::fs::access(path, rustix::fs::Access::WRITE_OK)?)
}

impl Storage for DryStorage {
    fn open(&self, path: &Path, access: Access) -> io::Result<Arc<dyn File>> {
        match access {
            Access::Read => return self.disk.open(path, access),
            Access::Write => check_writable(path)?,
            Access::CreateNew => self.check_entry(path)?,
        }
        Ok(Arc::new(DiscardedFile))
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        if self.disk.exists(path)? {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        self.check_entry(path)?;
        self.created_dirs.lock().insert(path.to_owned());
        Ok(())
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.disk.list(path)
    }

    fn rename(&self, _from: &Path, to: &Path) -> io::Result<()> {
        self.check_entry(to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.check_entry(path)?;
        self.removed.lock().insert(path.to_owned());
        Ok(())
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.remove(path)
    }

    fn sync_dir(&self, _path: &Path) -> io::Result<()> {
        Ok(())
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        Ok(!self.removed.lock().contains(path) && self.disk.exists(path)?)
    }

    fn created(&self, path: &Path) -> Option<u64> {
        self.disk.created(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>> {
        if self.disk.exists(path)? {
            // Closing this descriptor does not release the lock of a running broker, which belongs
            // to another one.
            self.disk.open(path, Access::Write)?;
        } else {
            self.check_entry(path)?;
        }
        Ok(Box::new(()))
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        self.disk.space(path)
    }

    fn boot_id(&self) -> io::Result<BootId> {
        self.disk.boot_id()
    }

    fn submit(&self, lane: IoPool, work: Work) {
        self.disk.submit(lane, work);
    }
}

#[derive(Debug)]
struct DiscardedFile;

impl File for DiscardedFile {
    fn read_at(&self, _buffer: &mut [u8], _position: u64) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn read_at_nowait(&self, _buffer: &mut [u8], _position: u64) -> io::Result<Option<usize>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn write_vectored_at(&self, _slices: &[IoSlice<'_>], _position: u64) -> io::Result<()> {
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn sync_all(&self) -> io::Result<()> {
        Ok(())
    }

    fn set_len(&self, _len: u64) -> io::Result<()> {
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
