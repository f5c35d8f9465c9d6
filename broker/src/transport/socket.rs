//! The UDP socket under quinn: where it comes from, and its kernel buffers.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;

use quinn::{AsyncUdpSocket, Runtime};

/// The size of the kernel's buffers that a socket asks for.
const BUFFER_BYTES: u64 = 8 * 1024 * 1024;
/// The size of the kernel's buffers below which the broker logs a warning.
const BUFFER_BYTES_MIN: u64 = 4 * 1024 * 1024;

/// A bound socket: one of the operating system, or one of a simulated network.
#[derive(Debug)]
pub enum Socket {
    /// A socket of the operating system.
    Machine(UdpSocket),
    /// Any other datagram transport.
    Other(Arc<dyn AsyncUdpSocket>),
}

impl From<UdpSocket> for Socket {
    fn from(socket: UdpSocket) -> Self {
        Self::Machine(socket)
    }
}

impl Socket {
    /// The address the socket is bound to.
    ///
    /// # Errors
    /// The operating system's error.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Machine(socket) => socket.local_addr(),
            Self::Other(socket) => socket.local_addr(),
        }
    }

    /// Asks the kernel for large buffers. Returns the size of the receive buffer in bytes; `None`
    /// for a socket that is not one of the operating system.
    pub(crate) fn enlarge_buffers(&self) -> io::Result<Option<u64>> {
        match self {
            Self::Machine(socket) => enlarge_buffers(socket).map(Some),
            Self::Other(_) => Ok(None),
        }
    }

    /// Asks for large buffers without a warning, for a socket beside a listener's, which has had
    /// one.
    pub(crate) fn enlarge_buffers_quietly(&self) -> io::Result<()> {
        if let Self::Machine(socket) = self {
            quorate_net::platform::enlarge_buffers(socket, BUFFER_BYTES)?;
        }
        Ok(())
    }

    /// Converts the socket for quinn.
    pub(crate) fn open(self, runtime: &impl Runtime) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        match self {
            Self::Machine(socket) => runtime.wrap_udp_socket(socket),
            Self::Other(socket) => Ok(socket),
        }
    }
}

/// Asks the kernel for large buffers, and logs a warning if it grants small ones. Returns the size
/// of the receive buffer in bytes.
fn enlarge_buffers(socket: &UdpSocket) -> io::Result<u64> {
    let granted = quorate_net::platform::enlarge_buffers(socket, BUFFER_BYTES)?;
    let settings = crate::platform::buffer_settings(BUFFER_BYTES);
    for (setting, bytes) in settings.iter().zip(granted) {
        if bytes < BUFFER_BYTES_MIN {
            tracing::warn!(
                "small UDP buffers of {bytes} bytes: packets may be lost under load; \
                 run `sysctl -w {setting}`"
            );
        }
    }
    let [received, _] = granted;
    Ok(received)
}
