//! A backup in a directory. Only its owner can read the files.

use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use bytes::Bytes;

use crate::error::{Error, Result};
use crate::store::files::{LEASE, Stored, check_size, number_of};
use crate::task::blocking;

#[derive(Clone, Debug)]
pub(super) struct Directory(PathBuf);

impl Directory {
    pub(super) const fn new(path: PathBuf) -> Self {
        Self(path)
    }

    pub(super) fn absolute(&self) -> Option<PathBuf> {
        std::path::absolute(&self.0).ok()
    }

    /// Creates the directory and locks it; `None` if its file system cannot lock directories.
    pub(super) async fn lock(&self) -> Result<Option<File>> {
        let path = self.0.clone();
        blocking(move || {
            let opened = create_directory(&path).and_then(|()| File::open(&path));
            let directory = opened.map_err(failed("create", &path))?;
            match directory.try_lock() {
                Ok(()) => Ok(Some(directory)),
                Err(TryLockError::Error(_)) => Ok(None),
                Err(TryLockError::WouldBlock) => {
                    Err(Error::second_writer(&path.display().to_string()))
                }
            }
        })
        .await
    }

    pub(super) async fn read(&self, name: &str) -> Result<Option<Stored>> {
        let (path, name) = (self.0.join(name), name.to_owned());
        blocking(move || {
            if let Some(found) = if_exists(fs::metadata(&path)).map_err(failed("read", &path))? {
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
        let path = self.0.join(name);
        blocking(move || write(&path, &bytes, replace).map_err(failed("write", &path))).await
    }

    pub(super) async fn delete(&self, name: &str) -> Result<()> {
        let path = self.0.join(name);
        blocking(move || {
            let deleted = if_exists(fs::remove_file(&path));
            deleted.map(drop).map_err(failed("delete", &path))
        })
        .await
    }

    pub(super) async fn list(&self, directory: &str) -> Result<Vec<u64>> {
        let path = self.0.join(directory);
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
        let (path, after) = (self.0.join(directory), after.to_owned());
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
        let path = self.0.clone();
        blocking(move || {
            for entry in fs::read_dir(&path).map_err(failed("list", &path))? {
                let name = entry.map_err(failed("list", &path))?.file_name();
                let name = name.to_string_lossy().into_owned();
                let is_own = name == LEASE || name.ends_with(".partial");
                if !is_own && name != "lost+found" && !name.starts_with('.') {
                    return Ok(Some(name));
                }
            }
            Ok(None)
        })
        .await
    }
}

fn write(path: &Path, bytes: &[u8], replace: bool) -> io::Result<bool> {
    let directory = parent(path);
    create_directory(directory)?;
    // What a killed writer left may be a second name of a finished file, so it is not truncated.
    let partial = path.with_extension("partial");
    if_exists(fs::remove_file(&partial))?;
    let mut options = OpenOptions::new();
    let mut file = options
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&partial)?;
    let written = file.write_all(bytes).and_then(|()| file.sync_all());
    let placed = written.and_then(|()| place(&partial, path, replace));
    if_exists(fs::remove_file(&partial))?;
    File::open(directory)?.sync_all()?;
    placed
}

fn place(partial: &Path, path: &Path, replace: bool) -> io::Result<bool> {
    // Without hard links, only the lock of the backup excludes a second writer.
    if !replace && fs::hard_link(partial, path).is_ok() {
        return Ok(true);
    }
    if !replace && path.try_exists()? {
        return Ok(false);
    }
    fs::rename(partial, path).map(|()| true)
}

fn create_directory(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    if !parent(path).try_exists()? {
        create_directory(parent(path))?;
    }
    match DirBuilder::new().mode(0o700).create(path) {
        Err(error) if !path.is_dir() => Err(error),
        _ => File::open(parent(path))?.sync_all(),
    }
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
