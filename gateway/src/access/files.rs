//! Reads and writes small secret files. Files that other users can access are refused.

use std::fs::DirBuilder;
use std::fs::File;
use std::fs::Metadata;
use std::io;
use std::io::Read;
use std::io::Write;
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::fs::MetadataExt;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// A larger file is surely the wrong one.
const FILE_BYTES_MAX: u64 = 1 << 20;
/// The permission bits of group and others.
const SHARED_BITS: u32 = 0o077;
const OWNER_ONLY: u32 = 0o600;

/// Distinguishes the versions of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FileVersion {
    inode: u64,
    len: u64,
    changed: (i64, i64),
}

impl FileVersion {
    fn of(metadata: &Metadata) -> Self {
        Self {
            inode: metadata.ino(),
            len: metadata.len(),
            changed: (metadata.ctime(), metadata.ctime_nsec()),
        }
    }

    /// The current version of a file.
    pub(crate) fn at(path: &Path) -> io::Result<Self> {
        path.metadata().map(|metadata| Self::of(&metadata))
    }
}

/// Appends to a file that only its owner can access; creates it if it does not exist.
pub(crate) fn append_secret(path: &Path, text: &str) -> io::Result<()> {
    let mut options = File::options();
    let options = options.append(true).create(true).mode(OWNER_ONLY);
    let mut file = options.open(path)?;
    refuse_shared(&file.metadata()?)?;
    // A single write, so that appends of other processes do not mix with it.
    file.write_all(text.as_bytes())
}

/// Creates a folder that only its owner can access.
pub(crate) fn make_private_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

fn refuse_shared(metadata: &Metadata) -> io::Result<()> {
    let mode = metadata.mode() & 0o7777;
    if mode & SHARED_BITS == 0 {
        return Ok(());
    }
    Err(io::Error::new(
        io::ErrorKind::PermissionDenied,
        format!("it has mode {mode:04o}, so other users can access it: chmod 600"),
    ))
}

/// Removes a file; `false` if it was removed already.
pub(crate) fn remove(path: &Path) -> io::Result<bool> {
    match std::fs::remove_file(path) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

/// The text of a file that only its owner can access.
pub(crate) fn read_secret(path: &Path) -> io::Result<(String, FileVersion)> {
    let file = File::open(path)?;
    // Metadata of the open file, because the path could name another file by now.
    let metadata = file.metadata()?;
    refuse_shared(&metadata)?;
    Ok((read_small(file)?, FileVersion::of(&metadata)))
}

/// The text of a file that [`read_secret`] refuses only because other users can access it.
pub(crate) fn read_shared(path: &Path) -> Option<String> {
    let file = File::open(path).ok()?;
    refuse_shared(&file.metadata().ok()?).err()?;
    read_small(file).ok()
}

fn read_small(file: File) -> io::Result<String> {
    let mut text = String::new();
    let mut limited = file.take(FILE_BYTES_MAX + 1);
    limited.read_to_string(&mut text)?;
    if limited.limit() == 0 {
        let error = io::Error::new(io::ErrorKind::InvalidData, "it is larger than 1 MiB");
        return Err(error);
    }
    Ok(text)
}
