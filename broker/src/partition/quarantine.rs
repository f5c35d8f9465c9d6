//! Quarantines the directory of a damaged or superseded replica by renaming it, so that operators
//! can still inspect it.

use std::io;
use std::path::{Path, PathBuf};

use quorate_storage::Storage;

/// Maximum number of quarantined directories per Raft group.
const KEPT_MAX: u32 = 1_000;

/// Renames a directory durably and returns its new path; `None` if there is no such directory.
pub(crate) fn quarantine(storage: &dyn Storage, dir: &Path) -> io::Result<Option<PathBuf>> {
    if !storage.exists(dir)? {
        return Ok(None);
    }
    for number in 1..=KEPT_MAX {
        let mut name = dir.as_os_str().to_owned();
        name.push(format!(".damaged-{number}"));
        let quarantined = PathBuf::from(name);
        if storage.exists(&quarantined)? {
            continue;
        }
        storage.rename(dir, &quarantined)?;
        if let Some(parent) = dir.parent() {
            storage.sync_dir(parent)?;
        }
        return Ok(Some(quarantined));
    }
    Err(io::Error::new(
        io::ErrorKind::AlreadyExists,
        format!(
            "{}: {KEPT_MAX} directories of this replica are already quarantined: remove some",
            dir.display()
        ),
    ))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_storage::SimulatedStorage;

    use super::*;

    #[test]
    fn quarantined_directory_gets_an_unused_name() {
        let storage = Arc::new(SimulatedStorage::inline());
        let dir = Path::new("g/7-0");
        for name in ["g", "g/7-0", "g/7-0.damaged-1"] {
            storage.create_dir(Path::new(name)).unwrap();
        }
        let quarantined = quarantine(storage.as_ref(), dir).unwrap();
        assert_eq!(quarantined.as_deref(), Some(Path::new("g/7-0.damaged-2")));
        assert!(!storage.exists(dir).unwrap());
        assert!(storage.exists(Path::new("g/7-0.damaged-2")).unwrap());
        assert_eq!(quarantine(storage.as_ref(), dir).unwrap(), None);
    }
}
