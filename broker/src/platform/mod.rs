//! What differs between Linux and macOS: the clock, the size of the memory, and `/proc`.

use std::fs;
use std::process::Command;
use std::sync::LazyLock;

use quorate_net::platform::{is_lack_of_descriptors, is_linux};
use rustix::time::ClockId;

/// A monotonic clock that also runs while the machine is suspended.
#[cfg(target_os = "linux")]
pub(crate) const SINCE_BOOT: ClockId = ClockId::Boottime;
/// On macOS, this one does.
#[cfg(not(target_os = "linux"))]
pub(crate) const SINCE_BOOT: ClockId = ClockId::Monotonic;

/// If the system does not tell. Every machine with a current macOS has this much.
const ASSUMED_MEMORY_BYTES: u64 = 4 << 30;

/// The memory of the machine in bytes.
pub(crate) fn memory_bytes() -> u64 {
    static ASKED: LazyLock<u64> = LazyLock::new(|| {
        memory_by_sysctl().unwrap_or_else(|| {
            tracing::warn!("could not read hw.memsize; assuming 4 GiB of memory");
            ASSUMED_MEMORY_BYTES
        })
    });
    #[cfg(target_os = "linux")]
    if is_linux() {
        let info = rustix::system::sysinfo();
        return info.totalram.saturating_mul(u64::from(info.mem_unit));
    }
    *ASKED
}

/// The system call would need unsafe code.
fn memory_by_sysctl() -> Option<u64> {
    let mut sysctl = Command::new("/usr/sbin/sysctl");
    let output = sysctl.args(["-n", "hw.memsize"]).output().ok()?;
    str::from_utf8(&output.stdout).ok()?.trim().parse().ok()
}

/// Whether this process can open no further file.
pub(crate) fn lacks_descriptors() -> bool {
    fs::File::open("/dev/null").is_err_and(|error| is_lack_of_descriptors(&error))
}

/// A file of `/proc`, if this system has it.
pub(crate) fn read_proc(path: &str) -> Option<String> {
    is_linux().then(|| fs::read_to_string(path).ok())?
}

/// The `sysctl` settings that allow receive buffers and send buffers of this size.
pub(crate) fn buffer_settings(bytes: u64) -> [String; 2] {
    if is_linux() {
        ["rmem_max", "wmem_max"].map(|name| format!("net.core.{name}={bytes}"))
    } else {
        // One limit for both, which includes the kernel's overhead.
        [(); 2].map(|()| format!("kern.ipc.maxsockbuf={}", 2 * bytes))
    }
}
