//! The directory of a spool: two traits, and their implementation on this machine's file system.
//!
//! The content of a file is durable after `sync`, its name after `sync_names`.

use std::fmt::{Debug, Display};
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_pem::sync_directory;
use quorate_protocol::ErrorCode;

use crate::config::OpenLockFile;
use crate::error::{Error, Result};
use crate::runtime::any_executor::on_any_executor;
use crate::runtime::client_runtime::ClientRuntime;
use crate::runtime::platform;

/// The directory of a spool, for simulators. Not part of the stable interface.
#[expect(
    clippy::missing_errors_doc,
    reason = "errors are those of the file system"
)]
pub trait SpoolDirectory: Debug + Send + Sync {
    /// Creates the directory if it is missing, and locks it until the guard is dropped.
    /// `WouldBlock` if it is locked.
    fn lock(&self) -> io::Result<Box<dyn Send + Sync>>;

    /// The names of the files, with their lengths.
    fn list(&self) -> io::Result<Vec<(String, u64)>>;

    /// Opens a file. For writing, a missing file is created.
    fn open(&self, name: &str, for_writing: bool) -> io::Result<Box<dyn SpoolFile>>;

    /// Removes a file.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Makes the names of the files durable.
    fn sync_names(&self) -> io::Result<()>;

    /// Whether calls wait for a device, and so need a thread of their own.
    fn blocks(&self) -> bool;
}

/// An open file of a spool, for simulators. Not part of the stable interface.
#[expect(
    clippy::missing_errors_doc,
    reason = "errors are those of the file system"
)]
pub trait SpoolFile: Debug + Send + Sync {
    /// Reads until the buffer is full or the file ends, and returns the number of bytes.
    fn read(&self, buffer: &mut [u8], position: u64) -> io::Result<usize>;

    /// Writes all bytes. After an error, any part of them may be written.
    fn write(&self, bytes: &[u8], position: u64) -> io::Result<()>;

    /// Shortens the file.
    fn truncate(&self, len: u64) -> io::Result<()>;

    /// Makes the content durable.
    fn sync(&self) -> io::Result<()>;
}

/// A directory, and its path for errors.
#[derive(Debug, Clone)]
pub(super) struct Directory {
    pub(super) files: Arc<dyn SpoolDirectory>,
    pub(super) path: Arc<Path>,
}

impl Directory {
    pub(super) fn on_disk(path: PathBuf) -> Self {
        Self::with_lock_file(path, None)
    }

    /// A directory on the disk whose lock file is opened by this function, if there is one.
    pub(super) fn with_lock_file(path: PathBuf, open: Option<OpenLockFile>) -> Self {
        // The process may change its working directory later.
        let absolute = std::path::absolute(&path).unwrap_or_else(|_| path.clone());
        Self {
            files: Arc::new(DiskDirectory(absolute, open)),
            path: Arc::from(path),
        }
    }

    /// The error for something that could not be done in this directory.
    pub(super) fn failed(&self, action: impl Display, cause: &io::Error) -> Error {
        let code = if is_full(cause) {
            ErrorCode::SPOOL_FULL
        } else {
            ErrorCode::SPOOL_FILES
        };
        Error::new(code, format!("cannot {action}: {cause}")).at(self.path.display())
    }

    /// The length of a file, if it exists.
    pub(super) fn file_len(&self, name: &str) -> io::Result<Option<u64>> {
        let mut listed = self.files.list()?.into_iter();
        Ok(listed.find(|(found, _)| found == name).map(|(_, len)| len))
    }

    /// Runs work on its files without blocking the runtime. The work goes on if the future is
    /// dropped.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        executor: &ClientRuntime,
        work: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        if !self.files.blocks() {
            return work();
        }
        // A new thread inherits the signal mask of the one that starts it, which must not be the
        // caller's.
        let started = executor
            .handle()
            .spawn(async { tokio::task::spawn_blocking(work).await });
        let done = on_any_executor(started).await.and_then(|done| done);
        done.unwrap_or_else(|_| Err(Error::closed("spool's runtime")))
    }
}

/// Whether the disk is full, or the quota of its user.
pub(super) fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

#[derive(Debug)]
struct DiskDirectory(PathBuf, Option<OpenLockFile>);

fn open_options(for_writing: bool) -> OpenOptions {
    let mut options = platform::private_file();
    options.read(true).write(for_writing).create(for_writing);
    options
}

impl SpoolDirectory for DiskDirectory {
    fn lock(&self) -> io::Result<Box<dyn Send + Sync>> {
        let missing = self.0.ancestors().take_while(|path| !path.exists()).count();
        platform::create_private_dir(&self.0)?;
        for parent in self.0.ancestors().skip(1).take(missing) {
            sync_directory(parent)?;
        }
        let (options, path) = (open_options(true), self.0.join("lock"));
        let file = match self.1 {
            Some(open) => open(&options, &path)?,
            None => Box::new(Arc::new(options.open(path)?)),
        };
        match file.try_lock() {
            Ok(()) => Ok(Box::new(DirectoryLock(file, std::process::id()))),
            Err(TryLockError::WouldBlock) => Err(io::ErrorKind::WouldBlock.into()),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }

    fn list(&self) -> io::Result<Vec<(String, u64)>> {
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.0)? {
            let entry = entry?;
            // On Windows, the entry itself has an outdated length while the file is open.
            let metadata = fs::symlink_metadata(entry.path());
            match (entry.file_name().into_string(), metadata) {
                (Ok(name), Ok(metadata)) => files.push((name, metadata.len())),
                (Ok(_), Err(error)) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(error);
                }
                _ => {}
            }
        }
        Ok(files)
    }

    fn open(&self, name: &str, for_writing: bool) -> io::Result<Box<dyn SpoolFile>> {
        let file = open_options(for_writing).open(self.0.join(name))?;
        Ok(Box::new(DiskFile(file)))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.0.join(name))
    }

    fn sync_names(&self) -> io::Result<()> {
        sync_directory(&self.0)
    }

    fn blocks(&self) -> bool {
        true
    }
}

/// The locked file, and the process that has locked it.
struct DirectoryLock(Box<dyn Deref<Target = File> + Send + Sync>, u32);

impl Drop for DirectoryLock {
    /// Closing the file is not enough: a forked child may have it open too.
    fn drop(&mut self) {
        if self.1 == std::process::id()
            && let Err(error) = self.0.unlock()
        {
            tracing::warn!(%error, "could not unlock a spool");
        }
    }
}

#[derive(Debug)]
struct DiskFile(File);

impl SpoolFile for DiskFile {
    fn read(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let mut filled = 0;
        while let Some(rest) = buffer.get_mut(filled..).filter(|rest| !rest.is_empty()) {
            match platform::read_at(&self.0, rest, position + filled as u64) {
                Ok(0) => break,
                Ok(bytes) => filled += bytes,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(filled)
    }

    fn write(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        platform::write_all_at(&self.0, bytes, position)
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn sync(&self) -> io::Result<()> {
        self.0.sync_data()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_directory_is_locked_by_one_holder_at_a_time() {
        let root = tempfile::tempdir().unwrap();
        let files = Directory::on_disk(root.path().join("a").join("b")).files;
        let held = files.lock().unwrap();
        let refused = files.lock().map(drop).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::WouldBlock);
        assert_eq!(files.list().unwrap(), [("lock".to_owned(), 0)]);
        drop(held);
        files.lock().map(drop).unwrap();
    }

    #[test]
    fn open_file_is_measured_shortened_and_removed() {
        let root = tempfile::tempdir().unwrap();
        let directory = Directory::on_disk(root.path().to_owned());
        let writer = directory.files.open("a", true).unwrap();
        let reader = directory.files.open("a", false).unwrap();
        writer.write(b"world", 5).unwrap();
        writer.write(b"hello", 0).unwrap();
        assert_eq!(directory.file_len("a").unwrap(), Some(10));
        writer.truncate(8).unwrap();
        writer.sync().unwrap();
        let mut back = [0; 16];
        assert_eq!(reader.read(&mut back, 3).unwrap(), 5);
        assert_eq!(&back[..5], b"lowor");
        assert_eq!(reader.read(&mut back, 9).unwrap(), 0);
        directory.files.remove("a").unwrap();
        directory.files.sync_names().unwrap();
        assert_eq!(directory.file_len("a").unwrap(), None);
    }
}
