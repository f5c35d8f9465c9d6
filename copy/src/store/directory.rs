//! A backup in a directory. Only its owner can read the files, unless that is changed for them.

use std::fs::{self, DirBuilder, File, Metadata, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use quorate_protocol::internal::hex;

use crate::clock;
use crate::error::{Error, Result};
use crate::store::cipher::random;
use crate::store::files::{HEAD, LEASE, Stored, check_size, number_of};
use crate::store::ownership::{adopt_directory, adopt_file};
use crate::task::blocking;

const TEMPORARY: &str = ".partial";
/// A temporary file of this age was left by a process that was killed.
const TEMPORARY_AGE_MAX: Duration = Duration::from_secs(600);

#[derive(Clone, Debug)]
pub(super) struct Directory {
    path: PathBuf,
    /// The device and the inode that a writer has locked. The path may name another one by now.
    locked: Option<(u64, u64)>,
}

/// What a write expects in the place of its file.
enum Expected {
    Nothing,
    Anything,
    Content(Bytes),
}

impl Directory {
    pub(super) const fn new(path: PathBuf) -> Self {
        Self { path, locked: None }
    }

    pub(super) fn absolute(&self) -> Option<PathBuf> {
        std::path::absolute(&self.path).ok()
    }

    /// Creates the directory and locks it; `None` if its file system cannot lock directories.
    pub(super) async fn lock(&mut self) -> Result<Option<File>> {
        let path = self.path.clone();
        let locked = blocking(move || {
            let opened = create_directory(&path, &path, None).and_then(|()| File::open(&path));
            let directory = opened.map_err(failed("create", &path))?;
            let found = directory.metadata().map_err(failed("read", &path))?;
            match directory.try_lock() {
                Ok(()) => Ok(Some((directory, (found.dev(), found.ino())))),
                Err(TryLockError::Error(_)) => Ok(None),
                Err(TryLockError::WouldBlock) => {
                    Err(Error::second_writer(&path.display().to_string()))
                }
            }
        });
        let (file, inode) = locked.await?.unzip();
        self.locked = inode;
        Ok(file)
    }

    /// Whether the path names another directory than the locked one, or none.
    pub(super) async fn has_moved(&self) -> Result<bool> {
        let this = self.clone();
        blocking(move || Ok(this.check_locked().is_err())).await
    }

    fn check_locked(&self) -> io::Result<()> {
        let Some(locked) = self.locked else {
            return Ok(());
        };
        let found = fs::metadata(&self.path)?;
        if (found.dev(), found.ino()) == locked {
            return Ok(());
        }
        Err(io::Error::other("the directory of the backup was replaced"))
    }

    pub(super) async fn read(&self, name: &str) -> Result<Option<Stored>> {
        let (path, name) = (self.path.join(name), name.to_owned());
        blocking(move || {
            if let Some(found) = if_exists(fs::metadata(&path)).map_err(failed("read", &path))? {
                // A device or a pipe has no size to check, and may have no end.
                if !found.is_file() && !found.is_dir() {
                    return Err(Error::damaged(&name, "is not a regular file"));
                }
                check_size(&name, found.len())?;
            }
            let bytes = if_exists(fs::read(&path)).map_err(failed("read", &path))?;
            Ok(bytes.map(|bytes| Stored {
                bytes: bytes.into(),
                version: None,
            }))
        })
        .await
    }

    pub(super) async fn put(&self, name: &str, bytes: Bytes, replace: bool) -> Result<bool> {
        let expected = if replace {
            Expected::Anything
        } else {
            Expected::Nothing
        };
        self.write(name, bytes, expected).await
    }

    /// Replaces a file if it still has this content, and returns whether it has.
    pub(super) async fn update(&self, name: &str, seen: Bytes, bytes: Bytes) -> Result<bool> {
        self.write(name, bytes, Expected::Content(seen)).await
    }

    async fn write(&self, name: &str, bytes: Bytes, expected: Expected) -> Result<bool> {
        let (this, path) = (self.clone(), self.path.join(name));
        // A writer and `backup prune` may write the same file at once.
        let partial = self
            .path
            .join(format!("{name}.{}{TEMPORARY}", hex(&random::<8>()?)));
        blocking(move || {
            let written = this.write_through(&partial, &path, &bytes, &expected);
            written.map_err(failed("write", &path))
        })
        .await
    }

    fn write_through(
        &self,
        partial: &Path,
        path: &Path,
        bytes: &[u8],
        expected: &Expected,
    ) -> io::Result<bool> {
        self.check_locked()?;
        let model = match if_exists(fs::metadata(path))? {
            None => if_exists(fs::metadata(self.path.join(HEAD)))?,
            replaced => replaced,
        };
        create_directory(parent(path), &self.path, model.as_ref())?;
        let mut options = OpenOptions::new();
        let mut file = options
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(partial)?;
        let placed = (model.map_or(Ok(()), |model| adopt_file(&file, &model)))
            // From here on, the temporary file moves with its directory.
            .and_then(|()| self.check_locked())
            .and_then(|()| file.write_all(bytes))
            .and_then(|()| file.sync_all())
            .and_then(|()| place(partial, path, expected));
        if_exists(fs::remove_file(partial))?;
        File::open(parent(path))?.sync_all()?;
        placed
    }

    pub(super) async fn delete(&self, name: &str) -> Result<()> {
        let (this, path) = (self.clone(), self.path.join(name));
        blocking(move || {
            let deleted = this
                .check_locked()
                .and_then(|()| if_exists(fs::remove_file(&path)));
            deleted.map(drop).map_err(failed("delete", &path))
        })
        .await
    }

    pub(super) async fn subdirectories(&self, directory: &str) -> Result<Vec<String>> {
        let path = self.path.join(directory);
        blocking(move || {
            let mut names = Vec::new();
            let entries = if_exists(fs::read_dir(&path)).map_err(failed("list", &path))?;
            for entry in entries.into_iter().flatten() {
                let entry = entry.map_err(failed("list", &path))?;
                let kind = if_exists(entry.file_type()).map_err(failed("list", &path))?;
                if kind.is_some_and(|kind| !kind.is_file()) {
                    names.push(entry.file_name().to_string_lossy().into_owned());
                }
            }
            Ok(names)
        })
        .await
    }

    /// The names and sizes of the temporary files that killed processes have left in a directory.
    pub(super) async fn abandoned_files(&self, directory: &str) -> Result<Vec<(String, u64)>> {
        let path = self.path.join(directory);
        let list = |path: &Path| {
            let mut files = Vec::new();
            for entry in if_exists(fs::read_dir(path))?.into_iter().flatten() {
                let entry = entry?;
                let name = entry.file_name().to_string_lossy().into_owned();
                if name.ends_with(TEMPORARY)
                    && let Some(found) = if_exists(entry.metadata())?
                    && clock::age_of(clock::micros_of(found.modified()?)) > TEMPORARY_AGE_MAX
                {
                    files.push((name, found.len()));
                }
            }
            Ok(files)
        };
        blocking(move || list(&path).map_err(failed("list", &path))).await
    }

    pub(super) async fn list(&self, directory: &str) -> Result<Vec<u64>> {
        let path = self.path.join(directory);
        blocking(move || {
            let mut numbers = Vec::new();
            let entries = if_exists(fs::read_dir(&path)).map_err(failed("list", &path))?;
            for entry in entries.into_iter().flatten() {
                let name = entry.map_err(failed("list", &path))?.file_name();
                numbers.extend(number_of(&name.to_string_lossy()));
            }
            Ok(numbers)
        })
        .await
    }

    pub(super) async fn list_after(
        &self,
        directory: &str,
        after: &str,
    ) -> Result<(Vec<(String, u64)>, bool)> {
        let (path, after) = (self.path.join(directory), after.to_owned());
        blocking(move || {
            let mut files = Vec::new();
            let entries = if_exists(fs::read_dir(&path)).map_err(failed("list", &path))?;
            for entry in entries.into_iter().flatten() {
                let entry = entry.map_err(failed("list", &path))?;
                let name = entry.file_name().to_string_lossy().into_owned();
                if name > after {
                    let found = if_exists(entry.metadata()).map_err(failed("list", &path))?;
                    files.extend(found.map(|found| (name, found.len())));
                }
            }
            files.sort();
            Ok((files, false))
        })
        .await
    }

    /// An entry that neither the file system nor a writer without a first file has created.
    pub(super) async fn foreign_entry(&self) -> Result<Option<String>> {
        let path = self.path.clone();
        blocking(move || {
            for entry in fs::read_dir(&path).map_err(failed("list", &path))? {
                let name = entry.map_err(failed("list", &path))?.file_name();
                let name = name.to_string_lossy().into_owned();
                let is_own = name == LEASE || name.ends_with(TEMPORARY);
                if !is_own && name != "lost+found" && !name.starts_with('.') {
                    return Ok(Some(name));
                }
            }
            Ok(None)
        })
        .await
    }
}

fn place(partial: &Path, path: &Path, expected: &Expected) -> io::Result<bool> {
    let mut locked = None;
    match expected {
        Expected::Nothing if fs::hard_link(partial, path).is_ok() => return Ok(true),
        // Without hard links, only the lock of the backup excludes a second writer.
        Expected::Nothing if path.try_exists()? => return Ok(false),
        Expected::Nothing | Expected::Anything => {}
        Expected::Content(seen) => {
            locked = if_exists(File::open(path))?;
            if let Some(Err(error)) = locked.as_ref().map(File::lock) {
                tracing::debug!(%error, "cannot lock a file; it is replaced without the lock");
            }
            // By its path, because the last holder of the lock may have replaced the file.
            if if_exists(fs::read(path))?.as_deref() != Some(seen) {
                return Ok(false);
            }
        }
    }
    fs::rename(partial, path)?;
    drop(locked);
    Ok(true)
}

/// `model` is a file of the backup in `root`, whose owner the new directories get.
fn create_directory(path: &Path, root: &Path, model: Option<&Metadata>) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    if !parent(path).try_exists()? {
        create_directory(parent(path), root, model)?;
    }
    match (DirBuilder::new().mode(0o700).create(path), model) {
        (Err(error), _) if !path.is_dir() => return Err(error),
        (Ok(()), Some(model)) => adopt_directory(path, root, model)?,
        _ => {}
    }
    File::open(parent(path))?.sync_all()
}

fn parent(path: &Path) -> &Path {
    let parent = path.parent().filter(|path| !path.as_os_str().is_empty());
    parent.unwrap_or_else(|| Path::new("."))
}

fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

fn failed(verb: &str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |error| Error::store(format!("{verb} {}", path.display()), error)
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[tokio::test]
    async fn new_directory_gets_the_mode_of_the_backup_when_its_parent_is_new_too() {
        let root = tempfile::tempdir().unwrap();
        let store = Directory::new(root.path().to_owned());
        store.put(HEAD, Bytes::new(), false).await.unwrap();
        fs::set_permissions(root.path(), Permissions::from_mode(0o755)).unwrap();
        fs::set_permissions(root.path().join(HEAD), Permissions::from_mode(0o640)).unwrap();
        // Another write has created it, and has not set its mode yet.
        DirBuilder::new()
            .mode(0o700)
            .create(root.path().join("a"))
            .unwrap();

        store.put("a/b/file", Bytes::new(), false).await.unwrap();

        let created = fs::metadata(root.path().join("a/b")).unwrap();
        assert_eq!(created.mode() & 0o777, 0o750);
    }
}
