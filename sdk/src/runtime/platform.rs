//! What differs between Unix and Windows: access rights, positions in files, the directory of
//! contexts, the range of times, and the id of a boot.

#[cfg(unix)]
pub(crate) use unix::*;
#[cfg(windows)]
pub(crate) use windows::*;

/// What tells this start of the machine from others. Only Linux has it.
pub(crate) fn boot_id() -> Option<Vec<u8>> {
    std::fs::read("/proc/sys/kernel/random/boot_id").ok()
}

#[cfg(unix)]
mod unix {
    use std::fs::{DirBuilder, File, OpenOptions};
    use std::io;
    use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
    use std::path::Path;

    use quorate_pem::PemError;

    /// The environment variable, and the path below it, of a user's configuration.
    pub(crate) const CONFIG_HOME: (&str, &str) = ("HOME", ".config");

    /// Limits microseconds since the Unix epoch to what a `SystemTime` holds.
    #[inline]
    pub(crate) const fn representable(micros: u64) -> u64 {
        micros
    }

    /// Creates a directory and its parents, for this user only.
    pub(crate) fn create_private_dir(path: &Path) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(path)
    }

    /// Options that create files for this user only.
    pub(crate) fn private_file() -> OpenOptions {
        let mut options = OpenOptions::new();
        options.mode(0o600);
        options
    }

    pub(crate) fn read_at(file: &File, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        file.read_at(buffer, position)
    }

    pub(crate) fn write_all_at(file: &File, bytes: &[u8], position: u64) -> io::Result<()> {
        file.write_all_at(bytes, position)
    }

    /// Whether other users are kept from reading this private key.
    pub(crate) fn check_permissions(key: &File) -> io::Result<Result<(), PemError>> {
        let metadata = key.metadata()?;
        let own_uid = rustix::process::geteuid().as_raw();
        Ok(quorate_pem::check_key_permissions(
            metadata.mode(),
            metadata.uid(),
            own_uid,
        ))
    }
}

/// New files inherit the access rights of their directory, and no rights are checked. Reads and
/// writes move the cursor of a file, which nothing uses.
#[cfg(windows)]
mod windows {
    use std::fs::{File, OpenOptions};
    use std::os::windows::fs::FileExt;
    use std::path::Path;
    use std::{fs, io};

    use quorate_pem::PemError;

    pub(crate) const CONFIG_HOME: (&str, &str) = ("APPDATA", "");

    /// Times end in the year 30828.
    pub(crate) fn representable(micros: u64) -> u64 {
        micros.min(910_000_000_000_000_000)
    }

    pub(crate) fn create_private_dir(path: &Path) -> io::Result<()> {
        fs::create_dir_all(path)
    }

    pub(crate) fn private_file() -> OpenOptions {
        OpenOptions::new()
    }

    pub(crate) fn read_at(file: &File, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        file.seek_read(buffer, position)
    }

    pub(crate) fn write_all_at(file: &File, bytes: &[u8], position: u64) -> io::Result<()> {
        let mut done = 0;
        while let Some(rest) = bytes.get(done..).filter(|rest| !rest.is_empty()) {
            match file.seek_write(rest, position + done as u64)? {
                0 => return Err(io::ErrorKind::WriteZero.into()),
                written => done += written,
            }
        }
        Ok(())
    }

    pub(crate) fn check_permissions(_key: &File) -> io::Result<Result<(), PemError>> {
        Ok(Ok(()))
    }
}

/// The network namespace of the calling thread, which a new thread inherits. `None` on systems
/// that show none.
pub(crate) fn network_namespace() -> Option<std::path::PathBuf> {
    std::fs::read_link("/proc/thread-self/ns/net").ok()
}
