//! Carries the datagrams of one QUIC connection through a TLS stream: what the client and the
//! gateway's relay share. `internal/net/TUNNEL.md` specifies the protocol.
//!
//! A tunnel is closed if its handshake and request take 5 s, after 32 Initial packets, or when its
//! client sends or reads nothing for 60 s. Its queue holds 256 KiB, and all its buffers less than
//! 1 MiB. The headers of a proxy's answer may have 16 KiB. Tunnels leave a tenth of a broker's
//! limits to the gateway's HTTP requests.

mod queue;
mod wire;

use std::io;

use tokio::net::TcpStream;

use crate::congestion::Congestion;

pub use crate::tunnel::queue::FrameQueue;
pub use crate::tunnel::wire::{Burst, FRAME_BYTES_MAX, TunnelAnswer, TunnelRequest};

/// The ALPN identifier of a tunnel on the gateway's port.
pub const ALPN: &[u8] = b"quorate-tunnel/1";

/// The TLS configuration with which a relay accepts tunnels.
pub type RelayTls = std::sync::Arc<rustls::ServerConfig>;

/// Keeps the delay in the kernel short. Its send buffer grows to megabytes, in which a small
/// message would wait for seconds behind a producer that saturates the link.
///
/// TCP also gets the congestion control that was chosen for QUIC, if the system allows that. Where
/// BBR is the default, it overfills a router's buffer, and each loss delays all that follows.
///
/// # Errors
/// The operating system's error.
pub fn limit_delay(stream: &TcpStream, congestion: Congestion) -> io::Result<()> {
    /// Bytes that may wait in the kernel before they are sent for the first time.
    const UNSENT_BYTES_MAX: u32 = 32 << 10;
    let socket = socket2::SockRef::from(stream);
    #[cfg(target_os = "linux")]
    {
        socket.set_tcp_notsent_lowat(UNSENT_BYTES_MAX)?;
        let name: &[u8] = match congestion {
            Congestion::Cubic => b"cubic",
            Congestion::Bbr => b"bbr",
        };
        let _ = socket.set_tcp_congestion(name);
    }
    #[cfg(not(target_os = "linux"))]
    {
        let _ = congestion;
        // This also counts the bytes in flight: it allows 100 Mbit/s at a round trip of 40 ms.
        socket.set_send_buffer_size(16 * UNSENT_BYTES_MAX as usize)?;
    }
    stream.set_nodelay(true)
}
