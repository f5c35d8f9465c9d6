//! What differs between Linux and macOS. Flushes do not: the standard library uses `F_FULLFSYNC` on
//! macOS, where `fsync` leaves the bytes in the cache of the device.
#![cfg_attr(
    not(target_os = "linux"),
    expect(unused_variables, reason = "only Linux needs the arguments")
)]

use std::fs::File;
use std::num::NonZeroU64;
use std::path::Path;
use std::process::Command;
use std::sync::{LazyLock, OnceLock};
use std::{env, fs, io};

/// Whether to use what only Linux has. In a build with debug assertions, the environment variable
/// `QRT_PORTABLE` turns that off.
fn is_linux() -> bool {
    static PORTABLE: LazyLock<bool> = LazyLock::new(|| env::var_os("QRT_PORTABLE").is_some());
    cfg!(target_os = "linux") && !(cfg!(debug_assertions) && *PORTABLE)
}

/// Reads from the device. Elsewhere no read is certain to bypass the cache.
pub(super) fn read_direct(path: &Path, position: u64, len: usize) -> io::Result<Vec<u8>> {
    #[cfg(target_os = "linux")]
    if is_linux() {
        return super::linux::read_direct(path, position, len);
    }
    Err(io::ErrorKind::Unsupported.into())
}

/// Prepares a file for [`read_cached`]. Returns false if such a read could wait for the device.
pub(super) fn allow_cached_reads(file: &File) -> bool {
    #[cfg(target_os = "linux")]
    if is_linux() {
        return super::linux::keep_access_time(file);
    }
    false
}

/// Reads from the cache. Elsewhere every read may wait for the device, so the result is `None`.
pub(super) fn read_cached(
    file: &File,
    buffer: &mut [u8],
    position: u64,
) -> io::Result<Option<usize>> {
    #[cfg(target_os = "linux")]
    if is_linux() {
        return super::linux::read_cached(file, buffer, position);
    }
    Ok(None)
}

/// Hints that these bytes need not stay in the cache. macOS takes no such hint.
pub(super) fn release_cache(file: &File, position: u64, len: NonZeroU64) {
    #[cfg(target_os = "linux")]
    if is_linux() {
        super::linux::release_cache(file, position, len);
    }
}

/// The UUID of this boot, as text.
pub(super) fn boot_id() -> io::Result<String> {
    static KNOWN: OnceLock<String> = OnceLock::new();
    if is_linux() {
        return fs::read_to_string("/proc/sys/kernel/random/boot_id");
    }
    if let Some(known) = KNOWN.get() {
        return Ok(known.clone());
    }
    // The system call would need unsafe code.
    let output = Command::new("/usr/sbin/sysctl")
        .args(["-n", "kern.bootsessionuuid"])
        .output()?;
    if !output.status.success() {
        return Err(io::ErrorKind::Unsupported.into());
    }
    let text = String::from_utf8(output.stdout).map_err(io::Error::other)?;
    Ok(KNOWN.get_or_init(|| text).clone())
}
