//! Sizes that Linux lowers silently and other systems refuse, and the switch with which tests on
//! Linux run the code for those systems.

use std::net::UdpSocket;
use std::sync::LazyLock;
use std::{env, io};

/// A system that refuses socket buffers of this size has another fault.
const BUFFER_BYTES_MIN: u64 = 64 << 10;
/// With the switch, larger buffers are refused. It is less than clients and brokers ask for.
const PORTABLE_BUFFER_BYTES_MAX: u64 = 3 << 20;

/// Whether to use what only Linux has. In a build with debug assertions, the environment variable
/// `QRT_PORTABLE` turns that off.
#[must_use]
pub fn is_linux() -> bool {
    static PORTABLE: LazyLock<bool> = LazyLock::new(|| env::var_os("QRT_PORTABLE").is_some());
    cfg!(target_os = "linux") && !(cfg!(debug_assertions) && *PORTABLE)
}

/// Whether this is `EMSGSIZE`, for which the standard library has no kind.
pub(crate) fn is_too_large(error: &io::Error) -> bool {
    let code = if cfg!(target_os = "linux") {
        90
    } else if cfg!(windows) {
        10_040
    } else {
        40
    };
    error.raw_os_error() == Some(code)
}

/// Whether an error has `EMFILE` or `ENFILE` as its cause. Such an error says nothing about the file
/// that was to be read.
#[cfg(unix)]
#[must_use]
pub fn is_lack_of_descriptors(error: &(dyn std::error::Error + 'static)) -> bool {
    use rustix::io::Errno;

    let causes = std::iter::successors(Some(error), |error| error.source());
    causes
        .filter_map(|cause| Errno::from_io_error(cause.downcast_ref()?))
        .any(|errno| [Errno::MFILE, Errno::NFILE].contains(&errno))
}

/// Halves `wanted` until `set` accepts it, and returns that value. Fails with the last refusal if
/// the next value would be less than `least`.
fn largest_accepted(
    wanted: u64,
    least: u64,
    mut set: impl FnMut(u64) -> io::Result<()>,
) -> io::Result<u64> {
    let mut value = wanted;
    loop {
        match set(value) {
            Err(_) if value / 2 >= least.max(1) => value /= 2,
            outcome => return outcome.map(|()| value),
        }
    }
}

/// Raises the soft limit of open files as far as the system allows, and returns it; `None` if there
/// is no limit.
///
/// # Errors
/// The system refuses every higher limit.
#[cfg(unix)]
pub fn raise_open_files() -> io::Result<Option<u64>> {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let Some(least) = current else {
        return Ok(None);
    };
    // macOS has no hard limit, but refuses a high soft one.
    let wanted = maximum.unwrap_or(1 << 20).max(least);
    let raised = largest_accepted(wanted, least, |files| {
        let current = Some(files);
        Ok(setrlimit(Resource::Nofile, Rlimit { current, maximum })?)
    });
    raised.map(Some)
}

/// Asks for socket buffers of this size, or the largest that the system accepts. Returns the usable
/// sizes of the receive buffer and the send buffer in bytes.
///
/// # Errors
/// The operating system's error.
pub fn enlarge_buffers(socket: &UdpSocket, bytes: u64) -> io::Result<[u64; 2]> {
    let socket = socket2::SockRef::from(socket);
    for set in [
        socket2::Socket::set_recv_buffer_size,
        socket2::Socket::set_send_buffer_size,
    ] {
        largest_accepted(bytes, BUFFER_BYTES_MIN, |bytes| {
            if cfg!(target_os = "linux") && !is_linux() && bytes > PORTABLE_BUFFER_BYTES_MAX {
                return Err(io::ErrorKind::OutOfMemory.into());
            }
            set(&socket, usize::try_from(bytes).map_err(io::Error::other)?)
        })?;
    }
    // Linux reports twice the usable size.
    let factor = if cfg!(target_os = "linux") { 2 } else { 1 };
    let reported = [socket.recv_buffer_size()?, socket.send_buffer_size()?];
    Ok(reported.map(|bytes| bytes as u64 / factor))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refused_value_is_halved_down_to_the_least() {
        let with_limit = |limit| {
            let set = |value| {
                if value <= limit {
                    Ok(())
                } else {
                    Err(io::Error::other(format!("refused {value}")))
                }
            };
            largest_accepted(64, 8, set).map_err(|error| error.to_string())
        };
        assert_eq!(with_limit(64), Ok(64));
        assert_eq!(with_limit(63), Ok(32));
        assert_eq!(with_limit(8), Ok(8));
        assert_eq!(with_limit(7), Err("refused 8".to_owned()));
    }
}
