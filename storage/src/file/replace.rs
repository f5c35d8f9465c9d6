//! Atomic replacement of whole files: write under a temporary name, flush, rename, flush the
//! directory.
//!
//! After a crash the file has either its old content or its new content.

use std::io;
use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{Access, Fault, File, Storage};

/// Extension of a temporary name. A file that still has it after a crash was never used.
pub(crate) const TEMPORARY: &str = "tmp";

/// A new file that still has its temporary name.
#[derive(Debug)]
pub(crate) struct Staged {
    temporary: PathBuf,
    path: PathBuf,
    file: Arc<dyn File>,
}

impl Staged {
    /// Creates the temporary file, removing one that an earlier attempt left.
    pub(crate) fn create(storage: &dyn Storage, path: &Path) -> Result<Self, Fault> {
        Self::create_with(storage, path, |name| storage.open(name, Access::CreateNew))
    }

    /// As [`Self::create`], for a file that takes no space from the reserve of a full disk.
    pub(crate) fn create_unreserved(storage: &dyn Storage, path: &Path) -> Result<Self, Fault> {
        Self::create_with(storage, path, |name| storage.create_unreserved(name))
    }

    /// Removes the temporary file that an attempt to write `path` left, if there is one. Returns
    /// its name.
    pub(crate) fn remove_leftover(storage: &dyn Storage, path: &Path) -> Result<PathBuf, Fault> {
        let mut name = path.as_os_str().to_owned();
        name.push(".");
        name.push(TEMPORARY);
        let temporary = PathBuf::from(name);
        if storage
            .exists(&temporary)
            .map_err(|error| Fault::of(&temporary, error))?
        {
            storage
                .remove(&temporary)
                .map_err(|error| Fault::of(&temporary, error))?;
        }
        Ok(temporary)
    }

    fn create_with(
        storage: &dyn Storage,
        path: &Path,
        create: impl FnOnce(&Path) -> io::Result<Arc<dyn File>>,
    ) -> Result<Self, Fault> {
        let temporary = Self::remove_leftover(storage, path)?;
        let file = create(&temporary).map_err(|error| Fault::of(&temporary, error))?;
        Ok(Self {
            temporary,
            path: path.into(),
            file,
        })
    }

    /// Uses an existing file with a temporary name as the new one. It keeps its length and its
    /// blocks.
    pub(crate) fn reuse(
        storage: &dyn Storage,
        temporary: &Path,
        path: &Path,
    ) -> Result<Self, Fault> {
        let file = storage
            .open(temporary, Access::Write)
            .map_err(|error| Fault::of(temporary, error))?;
        Ok(Self {
            temporary: temporary.into(),
            path: path.into(),
            file,
        })
    }

    /// Writes bytes at a position of the new file.
    pub(crate) fn write(&self, bytes: &[u8], position: u64) -> Result<(), Fault> {
        self.file
            .write_vectored_at(&[IoSlice::new(bytes)], position)
            .map_err(|error| Fault::of(&self.temporary, error))
    }

    /// The length of the new file.
    pub(crate) fn len(&self) -> Result<u64, Fault> {
        self.file
            .len()
            .map_err(|error| Fault::fatal(&self.temporary, error))
    }

    /// Makes the content durable; the name is still the temporary one.
    pub(crate) fn flush(&self) -> Result<(), Fault> {
        self.file
            .sync_all()
            .map_err(|error| Fault::fatal(&self.temporary, error))
    }

    /// Renames the flushed file to its final name, durably, and returns its handle.
    pub(crate) fn publish(self, storage: &dyn Storage) -> Result<Arc<dyn File>, Fault> {
        storage
            .rename(&self.temporary, &self.path)
            .map_err(|error| Fault::fatal(&self.path, error))?;
        sync_parent(storage, &self.path)?;
        Ok(self.file)
    }

    /// The final name.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// The handle of the file, which stays usable without a name.
    pub(crate) fn into_file(self) -> Arc<dyn File> {
        self.file
    }

    /// Removes the temporary file.
    pub(crate) fn discard(self, storage: &dyn Storage) -> Result<(), Fault> {
        storage
            .remove(&self.temporary)
            .map_err(|error| Fault::of(&self.temporary, error))
    }
}

/// Replaces or creates a file atomically. Durable when this returns.
pub(crate) fn replace(storage: &dyn Storage, path: &Path, bytes: &[u8]) -> Result<(), Fault> {
    let staged = Staged::create(storage, path)?;
    if let Err(fault) = staged.write(bytes, 0) {
        if matches!(fault, Fault::Temporary { .. }) {
            staged.discard(storage)?;
        }
        return Err(fault);
    }
    staged.flush()?;
    staged.publish(storage)?;
    Ok(())
}

/// Writes a small file atomically: after a crash it has its old content or the new one.
///
/// # Errors
/// The underlying I/O error; the file is unchanged.
pub fn write_file(storage: &dyn Storage, path: &Path, bytes: &[u8]) -> io::Result<()> {
    replace(storage, path, bytes).map_err(|fault| match fault {
        Fault::Temporary { source, .. } | Fault::Fatal { source, .. } => source,
    })
}

/// Reads a small file, if there is one. Blocks on disk I/O.
///
/// # Errors
/// The underlying I/O error, or `InvalidData` if the file is longer than `bytes_max`.
pub fn read_file(
    storage: &dyn Storage,
    path: &Path,
    bytes_max: usize,
) -> io::Result<Option<Vec<u8>>> {
    if !storage.exists(path)? {
        return Ok(None);
    }
    let file = storage.open(path, Access::Read)?;
    let length = usize::try_from(file.len()?).unwrap_or(usize::MAX);
    if length > bytes_max {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut bytes = vec![0; length];
    let count = file.read_at(&mut bytes, 0)?;
    bytes.truncate(count);
    Ok(Some(bytes))
}

/// Removes a file's name, unless another program has done so.
pub(crate) fn remove_if_exists(storage: &dyn Storage, path: &Path) -> io::Result<()> {
    match storage.remove(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Creates a directory, and its parent if needed. Both names are durable when this returns, even if
/// an earlier process created them and crashed before it could flush them.
pub(crate) fn create_dir_durably(storage: &dyn Storage, path: &Path) -> Result<(), Fault> {
    let above = path.parent().filter(|above| !above.as_os_str().is_empty());
    for directory in above.into_iter().chain([path]) {
        match storage.create_dir(directory) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
                return Err(Fault::of(directory, error));
            }
            _ => sync_parent(storage, directory)?,
        }
    }
    Ok(())
}

fn sync_parent(storage: &dyn Storage, path: &Path) -> Result<(), Fault> {
    let parent = match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    };
    storage
        .sync_dir(parent)
        .map_err(|error| Fault::fatal(parent, error))
}
