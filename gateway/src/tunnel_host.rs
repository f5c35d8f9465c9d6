//! What the relay of tunnels needs from the broker in its process.

use std::fmt;
use std::net::SocketAddr;
use std::pin::Pin;

use quorate_net::Congestion;
use quorate_net::tunnel::RelayTls;
use quorate_protocol::{BrokerId, ErrorCode};

/// The limits of the relay.
#[derive(Clone, Copy, Debug)]
pub struct TunnelLimits {
    /// New tunnels from one address per second.
    pub handshakes_per_second: u32,
    /// Open tunnels of one principal.
    pub per_principal: u32,
    /// The connections that a broker accepts from one address.
    pub broker_connections: u32,
    /// The handshakes per second that a broker accepts from one address.
    pub broker_handshakes_per_second: u32,
}

/// A member of the cluster.
#[derive(Clone, Debug)]
pub struct TunnelTarget {
    /// Its id.
    pub broker: BrokerId,
    /// Its address for clients.
    pub advertised: String,
    /// Whether it runs in this process.
    pub is_own: bool,
}

/// Why a tunnel is refused or closed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TunnelRefusal {
    /// The label in metrics.
    pub reason: &'static str,
    /// The code for the client.
    pub code: ErrorCode,
    /// The cause and the next step.
    pub text: String,
}

impl TunnelRefusal {
    /// A refusal with these three parts.
    pub fn new(reason: &'static str, code: ErrorCode, text: impl Into<String>) -> Self {
        let text = text.into();
        Self { reason, code, text }
    }
}

/// Resolves when a certificate is no longer trusted.
pub type DistrustFuture<'a> = Pin<Box<dyn Future<Output = TunnelRefusal> + Send + 'a>>;

/// The broker whose gateway relays tunnels.
pub trait TunnelHost: fmt::Debug + Send + Sync + 'static {
    /// The limits in use.
    fn limits(&self) -> TunnelLimits;

    /// The congestion control of the client port.
    fn congestion(&self) -> Congestion;

    /// The TLS configuration of the client port, with the ALPN of tunnels.
    fn tls(&self) -> RelayTls;

    /// The principal of a chain of DER certificates that the handshake has accepted.
    ///
    /// # Errors
    /// It may not open a tunnel.
    fn admit(&self, chain: &[Vec<u8>], from: SocketAddr) -> Result<String, TunnelRefusal>;

    /// Resolves when an admitted chain is no longer trusted.
    fn until_refused<'a>(&'a self, chain: &'a [Vec<u8>]) -> DistrustFuture<'a>;

    /// The member with this id; for `None`, this broker.
    fn target(&self, broker: Option<BrokerId>) -> Option<TunnelTarget>;

    /// The addresses at which this process reaches its own client port.
    fn own_addresses(&self) -> Vec<SocketAddr>;

    /// Counts and logs a refusal.
    fn note_refused(&self, from: SocketAddr, refusal: &TunnelRefusal);

    /// Counts a tunnel as open until the result is dropped.
    fn note_opened(&self) -> Box<dyn Send + Sync>;

    /// Counts the end of a tunnel.
    fn note_closed(&self, reason: &'static str);

    /// Counts bytes from a broker that did not fit into the queue of a tunnel.
    fn note_dropped(&self, bytes: usize);
}
