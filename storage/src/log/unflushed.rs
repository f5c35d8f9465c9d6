//! The file `unflushed`, which marks a log that is written without flushing. After a crash of the
//! machine, the end of such a log may be missing.
//!
//! The file exists from before the first unflushed write until a flush has covered the last one.
//!
//! Its 16 bytes are the boot id of the kernel as a u128, or zeros if that is not known.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::error::WriteError;
use crate::file::{Access, BootId, Storage, replace};

const FILE: &str = "unflushed";
/// The length of the kernel's boot id.
const BYTES: usize = 16;

/// Marks the log, durably: until the next boot, the kernel may hold bytes of it that are not on
/// disk.
///
/// # Errors
/// The volume reports an error.
pub fn mark_unflushed(storage: &Arc<dyn Storage>, dir: &Path) -> Result<(), WriteError> {
    // Without a boot id, zeros are written: they never equal a boot id, so the log counts as
    // incomplete.
    let boot = storage
        .boot_id()
        .map_or([0; BYTES], |boot| boot.0.to_le_bytes());
    Ok(replace(&**storage, &path(dir), &boot)?)
}

/// Removes the mark, durably. The whole log must be on disk.
///
/// # Errors
/// The underlying I/O error.
pub fn mark_flushed(storage: &Arc<dyn Storage>, dir: &Path) -> io::Result<()> {
    let path = path(dir);
    if !storage.exists(&path)? {
        return Ok(());
    }
    storage.remove(&path)?;
    storage.sync_dir(dir)
}

/// Whether written bytes of the log may be lost although its files are intact.
///
/// # Errors
/// The underlying I/O error.
pub fn may_have_lost_writes(storage: &Arc<dyn Storage>, dir: &Path) -> io::Result<bool> {
    let path = path(dir);
    if !storage.exists(&path)? {
        return Ok(false);
    }
    let mut marked = [0; BYTES];
    let read = storage.open(&path, Access::Read)?.read_at(&mut marked, 0)?;
    let marked = BootId(u128::from_le_bytes(marked));
    let same = storage.boot_id().is_ok_and(|now| now == marked);
    Ok(read != BYTES || !same)
}

/// Whether the log may have been written without flushing since it was last closed.
pub(super) fn is_marked_unflushed(storage: &dyn Storage, dir: &Path) -> io::Result<bool> {
    storage.exists(&path(dir))
}

fn path(dir: &Path) -> PathBuf {
    dir.join(FILE)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::file::{Crash, SimulatedStorage};

    #[test]
    fn writes_may_be_lost_only_after_a_reboot_without_a_flush() {
        let memory = Arc::new(SimulatedStorage::inline());
        let storage: Arc<dyn Storage> = memory.clone();
        let dir = Path::new("/g");
        storage.create_dir(dir).unwrap();
        storage.sync_dir("/".as_ref()).unwrap();
        assert!(!may_have_lost_writes(&storage, dir).unwrap());
        mark_unflushed(&storage, dir).unwrap();
        memory.crash(Crash::Process);
        assert!(!may_have_lost_writes(&storage, dir).unwrap());
        memory.crash(Crash::Synced);
        assert!(may_have_lost_writes(&storage, dir).unwrap());
        mark_unflushed(&storage, dir).unwrap();
        mark_flushed(&storage, dir).unwrap();
        mark_flushed(&storage, dir).unwrap();
        memory.crash(Crash::Synced);
        assert!(!may_have_lost_writes(&storage, dir).unwrap());
        memory.plant("/g/unflushed".as_ref(), b"short");
        assert!(may_have_lost_writes(&storage, dir).unwrap());
    }
}
