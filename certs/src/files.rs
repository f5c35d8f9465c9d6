//! Writes key and certificate files. Private keys are readable by their owner only; existing files
//! are never overwritten.

use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::{fs, io};

use quorate_pem::PemError;
use rustls_pki_types::PrivateKeyDer;

/// Why new files cannot be written.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    /// These files exist; no file was changed.
    #[error("{} exists already and was not changed; move it away or choose another directory", list(.0))]
    Exists(Vec<PathBuf>),
    /// A system call failed; files that were already written have been removed.
    #[error("cannot write {}: {source}", .path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
}

/// Why a private key file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum KeyFileError {
    /// The file does not exist.
    #[error("the private key {} does not exist", .0.display())]
    Missing(PathBuf),
    /// Other users have access to the file.
    #[error("the private key {} has mode {mode:03o}: {}", .path.display(), .why.explained(.path.display()))]
    ReadableByOthers {
        /// The key file.
        path: PathBuf,
        /// Its permission bits.
        mode: u32,
        /// Why these are refused.
        why: PemError,
    },
    /// The file has no usable private key.
    #[error("the private key {} cannot be used: {why}", .path.display())]
    Unusable {
        /// The key file.
        path: PathBuf,
        /// What is wrong with it, and what to do; nothing of its content.
        why: String,
    },
    /// An I/O error occurred.
    #[error("cannot read the private key {}: {source}", .path.display())]
    Io {
        /// The key file.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
}

fn list(paths: &[PathBuf]) -> String {
    let names: Vec<_> = paths
        .iter()
        .map(|path| path.display().to_string())
        .collect();
    names.join(", ")
}

/// New files that are written all or not at all.
#[derive(Default)]
pub(crate) struct NewFiles {
    files: Vec<NewFile>,
}

struct NewFile {
    path: PathBuf,
    content: String,
    mode: u32,
}

impl NewFiles {
    /// Adds a file that all users may read.
    pub(crate) fn public(&mut self, path: &Path, content: &str) {
        self.add(path, content, 0o644);
    }

    /// Adds a file that only its owner may read.
    pub(crate) fn private(&mut self, path: &Path, content: &str) {
        self.add(path, content, 0o600);
    }

    /// Adds the files of another set.
    pub(crate) fn extend(&mut self, other: Self) {
        self.files.extend(other.files);
    }

    /// Writes all files, or none if one of them exists or cannot be written.
    pub(crate) fn write(&self) -> Result<(), WriteError> {
        let paths = self.files.iter().map(|file| &file.path);
        let existing: Vec<_> = paths
            .filter(|path| path.symlink_metadata().is_ok())
            .cloned()
            .collect();
        if !existing.is_empty() {
            return Err(WriteError::Exists(existing));
        }
        for (written, file) in self.files.iter().enumerate() {
            if let Err(error) = file.write() {
                self.remove_first(written);
                return Err(error);
            }
        }
        Ok(())
    }

    fn add(&mut self, path: &Path, content: &str, mode: u32) {
        self.files.push(NewFile {
            path: path.to_owned(),
            content: content.to_owned(),
            mode,
        });
    }

    /// Removes the first `count` files. If this fails, the next attempt reports them as existing.
    fn remove_first(&self, count: usize) {
        for file in self.files.iter().take(count) {
            drop(fs::remove_file(&file.path));
        }
    }
}

impl NewFile {
    /// Writes a temporary file, flushes it and links it to the target. So the target is complete or
    /// absent, and a file that another process creates at the same time is not overwritten.
    fn write(&self) -> Result<(), WriteError> {
        let dir = self.path.parent().unwrap_or_else(|| Path::new("."));
        let name = self.path.file_name().unwrap_or_default().to_string_lossy();
        let draft = dir.join(format!(".{name}.{}.new", std::process::id()));
        let result = create_dir(dir)
            .and_then(|()| self.write_draft(&draft))
            .map_err(|source| self.failed(source))
            .and_then(|()| fs::hard_link(&draft, &self.path).map_err(|source| self.taken(source)))
            .and_then(|()| sync_dir(dir).map_err(|source| self.failed(source)));
        drop(fs::remove_file(&draft));
        result
    }

    fn failed(&self, source: io::Error) -> WriteError {
        WriteError::Io {
            path: self.path.clone(),
            source,
        }
    }

    fn taken(&self, source: io::Error) -> WriteError {
        match source.kind() {
            io::ErrorKind::AlreadyExists => WriteError::Exists(vec![self.path.clone()]),
            _ => self.failed(source),
        }
    }

    fn write_draft(&self, draft: &Path) -> io::Result<()> {
        if draft.symlink_metadata().is_ok() {
            fs::remove_file(draft)?;
        }
        let mut options = fs::OpenOptions::new();
        let mut file = options
            .write(true)
            .create_new(true)
            .mode(self.mode)
            .open(draft)?;
        file.write_all(self.content.as_bytes())?;
        file.sync_all()
    }
}

fn sync_dir(dir: &Path) -> io::Result<()> {
    let dir = if dir.as_os_str().is_empty() {
        Path::new(".")
    } else {
        dir
    };
    fs::File::open(dir)?.sync_all()
}

fn create_dir(dir: &Path) -> io::Result<()> {
    if dir.as_os_str().is_empty() || dir.is_dir() {
        return Ok(());
    }
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(dir)
}

/// Checks that a private key file exists and is private.
///
/// # Errors
/// The file is missing, or other users have access to it.
pub fn check_key_file(path: &Path) -> Result<(), KeyFileError> {
    let metadata = fs::metadata(path).map_err(|source| key_file_error(path, source))?;
    let own_uid = rustix::process::geteuid().as_raw();
    let checked = quorate_pem::check_key_permissions(metadata.mode(), metadata.uid(), own_uid);
    checked.map_err(|why| KeyFileError::ReadableByOthers {
        path: path.to_owned(),
        mode: metadata.mode() & 0o777,
        why,
    })
}

/// Reads a private key after [`check_key_file`].
pub(crate) fn read_key_file(path: &Path) -> Result<PrivateKeyDer<'static>, KeyFileError> {
    check_key_file(path)?;
    let text = quorate_pem::read_file(path).map_err(|source| key_file_error(path, source))?;
    quorate_pem::private_key(&text).map_err(|error| KeyFileError::Unusable {
        path: path.to_owned(),
        why: error.explained(path.display()),
    })
}

fn key_file_error(path: &Path, source: io::Error) -> KeyFileError {
    match source.kind() {
        io::ErrorKind::NotFound => KeyFileError::Missing(path.to_owned()),
        _ => KeyFileError::Io {
            path: path.to_owned(),
            source,
        },
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn mode_of(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o777
    }

    #[test]
    fn private_file_has_mode_0600_and_leaves_no_draft() {
        let dir = tempfile::tempdir().unwrap();
        let key = dir.path().join("a/b/key.pem");
        let mut files = NewFiles::default();
        files.private(&key, "secret");
        files.write().unwrap();
        assert_eq!(fs::read_to_string(&key).unwrap(), "secret");
        assert_eq!(mode_of(&key), 0o600);
        assert_eq!(fs::read_dir(key.parent().unwrap()).unwrap().count(), 1);
    }

    #[test]
    fn existing_file_is_named_and_nothing_is_written() {
        let dir = tempfile::tempdir().unwrap();
        let first = dir.path().join("first");
        let second = dir.path().join("second");
        fs::write(&second, "mine").unwrap();
        let mut files = NewFiles::default();
        files.public(&first, "new");
        files.public(&second, "new");
        let refused = files.write().unwrap_err().to_string();
        assert!(refused.contains(&second.display().to_string()), "{refused}");
        assert!(!first.exists());
        assert_eq!(fs::read_to_string(&second).unwrap(), "mine");
    }

    #[test]
    fn failed_write_removes_the_earlier_files() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("plain"), "").unwrap();
        let first = dir.path().join("first");
        let mut files = NewFiles::default();
        files.public(&first, "new");
        files.public(&dir.path().join("plain/below-a-file"), "new");
        assert!(matches!(files.write(), Err(WriteError::Io { .. })));
        assert!(!first.exists());
    }

    #[test]
    fn key_readable_by_others_is_refused_with_help() {
        let dir = tempfile::tempdir().unwrap();
        let key = dir.path().join("key.pem");
        assert!(matches!(
            check_key_file(&key),
            Err(KeyFileError::Missing(_))
        ));
        fs::write(&key, "secret").unwrap();
        fs::set_permissions(&key, fs::Permissions::from_mode(0o644)).unwrap();
        let refused = check_key_file(&key).unwrap_err().to_string();
        assert!(
            refused.contains("chmod 600") && refused.contains("644"),
            "{refused}"
        );
        fs::set_permissions(&key, fs::Permissions::from_mode(0o400)).unwrap();
        check_key_file(&key).unwrap();
    }
}
