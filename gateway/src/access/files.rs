//! Reads and writes small secret files. Their permissions follow the rule for private keys.

use std::fs::{DirBuilder, File, Metadata, Permissions};
use std::io;
use std::io::Write;
use std::os::unix::fs::{
    DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown, lchown,
};
use std::path::Path;

const ROOT: u32 = 0;
const GROUP_READS: u32 = 0o640;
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

/// Appends to a secret file; creates it if it does not exist.
pub(crate) fn append_secret(path: &Path, text: &str) -> io::Result<()> {
    let mut options = File::options();
    let options = options.append(true).mode(OWNER_ONLY);
    let mut file = match options.clone().create_new(true).open(path) {
        Ok(file) => share_with_service(&file, path).map(|()| file)?,
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => options.open(path)?,
        Err(error) => return Err(error),
    };
    refuse_shared(&file.metadata()?)?;
    // A single write, so that appends of other processes do not mix with it.
    file.write_all(text.as_bytes())
}

/// Lets the service that owns a directory, or whose group does, read a file that root has just
/// created there.
fn share_with_service(file: &File, path: &Path) -> io::Result<()> {
    let directory = parent(path).metadata()?;
    match (file.metadata()?.uid(), directory.uid(), directory.gid()) {
        (ROOT, ROOT, ROOT) => Ok(()),
        (ROOT, ROOT, group) => {
            fchown(file, None, Some(group))?;
            file.set_permissions(Permissions::from_mode(GROUP_READS))
        }
        (ROOT, owner, group) => fchown(file, Some(owner), Some(group)),
        _ => Ok(()),
    }
}

fn parent(path: &Path) -> &Path {
    let parent = path
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty());
    parent.unwrap_or_else(|| Path::new("."))
}

/// Creates a directory that only its owner can access. If root creates it, the owner is that of its
/// parent.
pub(crate) fn make_private_dir(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    let above = parent(path).metadata()?;
    match (path.symlink_metadata()?.uid(), above.uid()) {
        (ROOT, owner) if owner != ROOT => lchown(path, Some(owner), Some(above.gid())),
        _ => Ok(()),
    }
}

fn refuse_shared(metadata: &Metadata) -> io::Result<()> {
    let mode = metadata.mode() & 0o7777;
    let owner = metadata.uid();
    quorate_pem::check_key_permissions(mode, owner, owner).map_err(|_| {
        let reason = format!(
            "it has mode {mode:04o}, so other users can access it: chmod 600, or chmod 640 if it belongs to root and the \
             broker's group"
        );
        io::Error::new(io::ErrorKind::PermissionDenied, reason)
    })
}

/// Removes a file; `false` if it was removed already.
pub(crate) fn remove(path: &Path) -> io::Result<bool> {
    match std::fs::remove_file(path) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

/// The text of a file that other users cannot access.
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

/// The text of a small file that is no secret.
pub(crate) fn read_public(path: &Path) -> io::Result<String> {
    read_small(File::open(path)?)
}

/// The text without a byte-order mark, which editors on Windows add.
fn read_small(file: File) -> io::Result<String> {
    let bytes = quorate_pem::read_at_most(file, quorate_pem::FILE_BYTES_MAX)?;
    let text = std::str::from_utf8(&bytes).map_err(|error| {
        let reason = format!(
            "it is not UTF-8, at byte {}: save it as UTF-8",
            error.valid_up_to()
        );
        io::Error::new(io::ErrorKind::InvalidData, reason)
    })?;
    Ok(text.strip_prefix('\u{feff}').unwrap_or(text).to_owned())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::chown;

    use super::*;

    const SERVICE: u32 = 996;

    #[test]
    fn byte_order_mark_is_skipped_and_other_encodings_are_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |bytes: &[u8]| {
            fs::write(&file, bytes).unwrap();
            read_public(file.path()).map_err(|error| error.to_string())
        };
        assert_eq!(read(b"\xef\xbb\xbf{}").unwrap(), "{}");
        assert!(
            read(b"\xff\xfe{\0")
                .unwrap_err()
                .contains("not UTF-8, at byte 0")
        );
        assert!(read(b"{\xff").unwrap_err().contains("not UTF-8, at byte 1"));
    }

    #[test]
    fn group_may_read_a_file_of_root_only() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("tokens");
        append_secret(&path, "line").unwrap();
        let is_root = path.metadata().unwrap().uid() == ROOT;
        for (mode, accepted) in [
            (0o600, true),
            (0o640, is_root),
            (0o440, is_root),
            (0o660, false),
            (0o644, false),
        ] {
            fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
            assert_eq!(read_secret(&path).is_ok(), accepted, "{mode:o}");
        }
    }

    #[test]
    fn new_file_can_be_read_by_the_service() {
        let dir = tempfile::tempdir().unwrap();
        let made = |name: &str| {
            let path = dir.path().join(name);
            make_private_dir(parent(&path)).unwrap();
            append_secret(&path, "line").unwrap();
            let made = path.metadata().unwrap();
            (made.uid(), made.gid(), made.mode() & 0o777)
        };
        let (owner, _, mode) = made("own");
        assert_eq!(mode, OWNER_ONLY);
        // Only root can create files for others.
        if owner == ROOT {
            chown(dir.path(), None, Some(SERVICE)).unwrap();
            assert_eq!(made("tokens"), (ROOT, SERVICE, GROUP_READS));
            chown(dir.path(), Some(SERVICE), None).unwrap();
            assert_eq!(made("logins/link"), (SERVICE, SERVICE, OWNER_ONLY));
        }
    }
}
