//! What a client takes from its environment: UDP sockets, cryptography, and the wall clock.

use std::net::{SocketAddr, UdpSocket};
use std::sync::{Arc, LazyLock};
use std::{fmt, io};

use quinn::AsyncUdpSocket;
use rustls::crypto::CryptoProvider;

use crate::runtime::clock::is_real_time;

const SOCKET_BUFFER_BYTES: u64 = 4 << 20;

/// Binds a UDP socket.
pub(crate) type Sockets =
    Arc<dyn Fn(SocketAddr) -> io::Result<Arc<dyn AsyncUdpSocket>> + Send + Sync>;

static MACHINE_SOCKETS: LazyLock<Sockets> = LazyLock::new(|| Arc::new(bind));

/// The sockets, cryptography and clock of a client.
#[derive(Clone)]
pub struct Environment {
    /// Binds the UDP sockets.
    pub sockets: Sockets,
    /// The cryptography of TLS.
    pub crypto: Arc<CryptoProvider>,
    /// Replaces the wall clock: returns microseconds since the Unix epoch.
    pub wall: Option<fn() -> u64>,
}

impl Environment {
    /// False in a simulation, and in the paused time of a test.
    pub(crate) fn is_real(&self) -> bool {
        self.has_machine_sockets() && self.wall.is_none() && is_real_time()
    }

    /// Whether the sockets are those of this machine, and not of a simulated network.
    pub(super) fn has_machine_sockets(&self) -> bool {
        Arc::ptr_eq(&self.sockets, &MACHINE_SOCKETS)
    }
}

impl Default for Environment {
    /// The sockets and the clock of this machine.
    fn default() -> Self {
        Self {
            sockets: Arc::clone(&MACHINE_SOCKETS),
            crypto: Arc::new(provider()),
            wall: None,
        }
    }
}

#[cfg(feature = "aws-lc-rs")]
fn provider() -> CryptoProvider {
    quorate_net::with_fast_packets(rustls::crypto::aws_lc_rs::default_provider())
}

#[cfg(all(feature = "ring", not(feature = "aws-lc-rs")))]
#[expect(deprecated, reason = "the program has chosen ring, for its size")]
fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

#[cfg(not(any(feature = "aws-lc-rs", feature = "ring")))]
compile_error!("choose the cryptography of TLS: the feature `aws-lc-rs` or `ring`");

impl fmt::Debug for Environment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Environment").finish_non_exhaustive()
    }
}

fn bind(address: SocketAddr) -> io::Result<Arc<dyn AsyncUdpSocket>> {
    let socket = UdpSocket::bind(address)?;
    quorate_net::platform::enlarge_buffers(&socket, SOCKET_BUFFER_BYTES)?;
    quorate_net::machine_socket(socket)
}
