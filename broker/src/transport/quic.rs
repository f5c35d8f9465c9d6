//! The QUIC settings of each plane.
//!
//! Connection windows are derived from what the streams may leave unread, never configured. With a
//! smaller window, streams that are left unread would stall all other streams permanently.
//!
//! quinn fixes the stream window of a connection before the handshake. Until the other side is
//! admitted, a small connection window therefore limits what it can make this side buffer.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{
    AckFrequencyConfig, ClientConfig, EndpointConfig, IdleTimeout, ServerConfig, TransportConfig,
    ValidationTokenConfig, VarInt,
};
use quorate_net::narrow_link::{DelayLimitFactory, SEND_WINDOW_BYTES};
use quorate_net::{MTU_JUMBO, PathLimit};

use crate::clock::Clock;
use crate::transport::congestion::{CloseableFactory, EndpointClosing};
use crate::transport::plane::Plane;
use crate::transport::runtime::WallTime;
use crate::transport::settings::LinkSettings;
use crate::transport::socket::Socket;

const MIB: u32 = 1024 * 1024;
/// Bytes that one connection attempt may buffer before it is admitted.
const INCOMING_BYTES_EACH: u64 = 64 * 1024;
const CRYPTO_BUFFER_BYTES: usize = 16 * 1024;
const RETRY_TOKEN_LIFETIME: Duration = Duration::from_secs(15);

/// The largest datagram payload that path MTU discovery tries on loopback.
const MTU_LOOPBACK: u16 = 16_384;
/// The largest payload for datagrams to clients on loopback. quinn keeps one send buffer per
/// connection, which has 13,200 bytes after the handshake and doubles for a larger probe. Five such
/// datagrams fill one segmented send.
const MTU_LOOPBACK_CLIENT: u16 = 13_000;

/// Streams the dialling broker opens on one connection: the control stream, and one for each lane.
pub(crate) const PEER_STREAMS: u32 = 4;
/// The smallest stream window on which snapshots are received: four of their chunks.
pub(crate) const SNAPSHOT_WINDOW_MIN: u32 = 4 * MIB;
/// The largest batch a broker accepts from another, in bytes: the upper limit of
/// `limits.batch_bytes_max`.
pub(crate) const PEER_BATCH_BYTES_MAX: u32 = 8 * MIB;

/// The QUIC limits of one kind of connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ConnectionProfile {
    /// Receive window of the connection, in bytes. For accepted connections: that before HelloAck
    /// or PeerHelloAck.
    connection_window: u64,
    /// Receive window of one stream, in bytes.
    stream_window: u32,
    /// Bytes this side may have sent without an acknowledgement.
    send_window: u64,
    /// Whether the congestion window follows the delay. Brokers pace their appends instead.
    limits_delay: bool,
    /// The largest datagram that is sent on loopback.
    mtu_loopback: u16,
    keep_alive: Option<Duration>,
    /// How often the other side acknowledges packets.
    acknowledgements: fn() -> AckFrequencyConfig,
    /// The round trip assumed before one is measured. A lost first packet is sent again after three
    /// times this.
    initial_rtt: Duration,
    /// Initial congestion window in bytes; `None`: ten datagrams.
    initial_window: Option<u64>,
    /// Connection attempts that may wait for admission.
    incoming_max: usize,
    /// Bytes that all waiting connection attempts may buffer.
    incoming_bytes_total: u64,
}

/// What a client may leave unread on a stream other than COPY without stalling the others.
const CLIENT_STREAM_BYTES: u32 = 256 * 1024;
/// What a broker may send before PeerHelloAck.
const PEER_GREETING_BYTES: u32 = MIB;

/// The client plane, before HelloAck.
const CLIENT: ConnectionProfile = ConnectionProfile {
    connection_window: CLIENT_STREAM_BYTES as u64,
    stream_window: 4 * MIB,
    send_window: SEND_WINDOW_BYTES,
    limits_delay: true,
    mtu_loopback: MTU_LOOPBACK_CLIENT,
    keep_alive: None,
    acknowledgements: quorate_net::client_acknowledgements,
    initial_rtt: Duration::from_millis(333),
    initial_window: None,
    incoming_max: 1_024,
    incoming_bytes_total: 16 * MIB as u64,
};

/// The dialling side of the peer plane, whose streams have this window.
pub(crate) fn dialled_profile(stream_window: u32) -> ConnectionProfile {
    let connection_window = receive_window(PEER_STREAMS, stream_window).into_inner();
    ConnectionProfile {
        connection_window,
        stream_window,
        // Bytes that wait for a full lane must leave room for the other lanes.
        send_window: connection_window.max(20 * u64::from(MIB)),
        limits_delay: false,
        mtu_loopback: MTU_LOOPBACK,
        keep_alive: Some(Duration::from_secs(3)),
        acknowledgements: quorate_net::acknowledgements,
        initial_rtt: Duration::from_millis(50),
        // Brokers are usually near each other, and an envelope must not need several round trips.
        initial_window: Some(512 * 1024),
        incoming_max: 64,
        incoming_bytes_total: MIB.into(),
    }
}

/// The limits of accepted connections.
pub(crate) fn accepted_profile(plane: Plane, links: LinkSettings) -> ConnectionProfile {
    match plane {
        Plane::Client => CLIENT,
        Plane::Peer => ConnectionProfile {
            connection_window: PEER_GREETING_BYTES.into(),
            ..dialled_profile(links.peer_window)
        },
    }
}

/// The connection window of a client that may open `streams` streams. `producers` of them are
/// COPY streams, on which it may leave `producer_bytes` unread in all.
pub(crate) fn client_window(streams: u32, producers: u64, producer_bytes: u64) -> VarInt {
    let unread = producer_bytes.min(producers.saturating_mul(CLIENT.stream_window.into()));
    let others = receive_window(streams, CLIENT_STREAM_BYTES).into_inner();
    VarInt::from_u64(others + (unread * 8).div_ceil(7)).unwrap_or(VarInt::MAX)
}

/// The properties of the network path of a connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Path {
    /// The idle timeout.
    pub(crate) idle: Duration,
    pub(crate) limit: PathLimit,
    pub(crate) links: LinkSettings,
}

/// Chooses the largest datagram that path MTU discovery tries on each connection of an endpoint.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DatagramLimits {
    bytes_max: u16,
    /// Whether the routes of this machine apply to the endpoint's socket.
    has_routes: bool,
}

impl DatagramLimits {
    pub(crate) const fn new(bytes_max: u16, socket: &Socket) -> Self {
        Self {
            bytes_max,
            has_routes: matches!(socket, Socket::Machine(_)),
        }
    }

    pub(crate) fn loopback(self, profile: ConnectionProfile) -> PathLimit {
        PathLimit::loopback(profile.mtu_loopback.min(self.bytes_max))
    }

    pub(crate) fn ethernet(self) -> PathLimit {
        PathLimit::ETHERNET.at_most(self.bytes_max)
    }

    /// The limit for an address other than loopback.
    pub(crate) fn network(self, to: SocketAddr) -> PathLimit {
        if self.has_routes {
            PathLimit::route(to, self.bytes_max)
        } else {
            PathLimit::simulated(self.bytes_max)
        }
    }
}

/// The connection window for `streams` open streams: the smallest multiple of the stream window
/// that cannot stall.
///
/// quinn announces connection credit in steps of an eighth of the window, hence 8/7.
pub(crate) fn receive_window(streams: u32, stream_window: u32) -> VarInt {
    let unread = u64::from(streams) * u64::from(stream_window);
    let least = (unread + u64::from(MIB)).max((unread * 8).div_ceil(7));
    let window = least.next_multiple_of(u64::from(stream_window));
    assert!(
        window * 7 / 8 >= unread && window >= unread + u64::from(MIB),
        "a connection window must hold all streams' windows and one announcement step"
    );
    VarInt::from_u64(window).unwrap_or(VarInt::MAX)
}

/// The largest datagram payload that an endpoint receives.
pub(crate) const fn payload_max(on_loopback: bool) -> u16 {
    if on_loopback { MTU_LOOPBACK } else { MTU_JUMBO }
}

/// The endpoint's configuration. Its receive buffers hold the largest datagram that any of its
/// paths carries.
pub(crate) fn endpoint_config(on_loopback: bool) -> EndpointConfig {
    let mut config = EndpointConfig::default();
    let accepted = config
        .max_udp_payload_size(payload_max(on_loopback))
        .is_ok();
    assert!(accepted, "QUIC needs datagrams of at least 1,200 bytes");
    config
}

/// The configuration of accepted connections.
pub(crate) fn server_config(
    profile: ConnectionProfile,
    tls: Arc<QuicServerConfig>,
    clock: Arc<dyn Clock>,
    path: Path,
    endpoint: EndpointClosing,
) -> ServerConfig {
    let mut no_tokens = ValidationTokenConfig::default();
    no_tokens.sent(0);
    let mut config = ServerConfig::with_crypto(tls);
    config
        .transport_config(accepted_transport(profile, path, endpoint))
        // A NAT may give a client or another broker a new address or port.
        .migration(true)
        .max_incoming(profile.incoming_max)
        .incoming_buffer_size(INCOMING_BYTES_EACH)
        .incoming_buffer_size_total(profile.incoming_bytes_total)
        .retry_token_lifetime(RETRY_TOKEN_LIFETIME)
        .validation_token_config(no_tokens)
        .time_source(Arc::new(WallTime(clock)));
    config
}

/// The part of [`server_config`] that depends on the path.
pub(crate) fn accepted_transport(
    profile: ConnectionProfile,
    path: Path,
    endpoint: EndpointClosing,
) -> Arc<TransportConfig> {
    Arc::new(transport_config(profile, path, 1, endpoint))
}

/// The configuration of dialled connections. The accepting side may not open streams on them.
pub(crate) fn client_config(
    profile: ConnectionProfile,
    tls: Arc<QuicClientConfig>,
    path: Path,
    endpoint: EndpointClosing,
) -> ClientConfig {
    let mut config = ClientConfig::new(tls);
    config.transport_config(Arc::new(transport_config(profile, path, 0, endpoint)));
    config
}

fn transport_config(
    profile: ConnectionProfile,
    path: Path,
    accepted_streams: u32,
    endpoint: EndpointClosing,
) -> TransportConfig {
    let mut config = TransportConfig::default();
    config
        .max_concurrent_bidi_streams(VarInt::from_u32(accepted_streams))
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .datagram_receive_buffer_size(None)
        .stream_receive_window(VarInt::from_u32(profile.stream_window))
        .receive_window(VarInt::from_u64(profile.connection_window).unwrap_or(VarInt::MAX))
        .send_window(profile.send_window)
        .max_idle_timeout(IdleTimeout::try_from(path.idle).ok())
        .keep_alive_interval(profile.keep_alive)
        .initial_rtt(profile.initial_rtt)
        .crypto_buffer_size(CRYPTO_BUFFER_BYTES)
        .allow_spin(false)
        .ack_frequency_config(Some((profile.acknowledgements)()))
        .mtu_discovery_config(Some(path.limit.discovery()));
    let mut inner = path
        .limit
        .controllers(path.links.congestion, profile.initial_window);
    if profile.limits_delay {
        inner = Arc::new(DelayLimitFactory(inner));
    }
    config.congestion_controller_factory(Arc::new(CloseableFactory { inner, endpoint }));
    config
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_window_suffices_for_every_stream_count() {
        let window = |streams| client_window(streams, 0, 0).into_inner();
        assert_eq!(window(1), 5 * 256 * 1024);
        let measured_stall_free = 9_900_000;
        assert!(window(33) >= measured_stall_free);
        for stream_window in [CLIENT_STREAM_BYTES, MIB, 8 * MIB, 64 * MIB] {
            for streams in 1..=1_025 {
                let unread = u64::from(streams) * u64::from(stream_window);
                let window = receive_window(streams, stream_window).into_inner();
                assert!(window >= unread + u64::from(MIB), "{streams}");
                assert!(window * 7 >= unread * 8, "{streams}");
            }
        }
    }

    #[test]
    fn window_of_a_client_grows_only_with_its_producers() {
        let more = |producers, bytes| {
            client_window(33, producers, bytes).into_inner() - client_window(33, 0, 0).into_inner()
        };
        let mib = u64::from(MIB);
        assert_eq!(more(0, 63 * mib), 0);
        assert_eq!(more(7, 63 * mib), 32 * mib);
        assert_eq!(more(32, 63 * mib), 72 * mib);
    }

    #[test]
    fn send_window_covers_the_receive_window_of_a_peer() {
        for profile in [MIB, 8 * MIB, 64 * MIB].map(dialled_profile) {
            let window = receive_window(PEER_STREAMS, profile.stream_window);
            assert!(profile.send_window >= window.into_inner());
        }
    }
}
