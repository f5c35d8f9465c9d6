//! The QUIC endpoints: mutual TLS, admission of connections, framed streams.
//!
//! Invariants: this module returns a connection only with a verified certificate and a parsed
//! principal, and a frame only if its length is within the maximum of its kind. There is no
//! unencrypted mode, no early data and no session resumption.

mod acceptor;
mod admission;
mod broker_tls;
mod congestion;
mod connection;
mod connection_lost;
mod dropped_packets;
mod endpoint;
mod frame_assembler;
mod frame_deadline;
mod handshake;
mod handshake_error;
mod listener;
mod metrics;
mod open_connections;
mod peer_connection;
mod peer_endpoint;
mod plane;
mod quic;
mod receiver;
mod refusal_log;
mod runtime;
mod sampler;
mod sender;
mod settings;
mod shared_connection;
mod socket;
mod stateless_reset;
mod timer;
mod tls;
mod verifier;

pub use crate::transport::broker_tls::BrokerTls;
pub use crate::transport::connection::Connection;
pub use crate::transport::connection_lost::ConnectionLost;
pub use crate::transport::dropped_packets::dropped_packets;
pub use crate::transport::endpoint::BindError;
pub use crate::transport::endpoint::EndpointParts;
pub use crate::transport::frame_assembler::ReceivedFrame;
pub use crate::transport::listener::Listener;
pub use crate::transport::listener::ListenerConfig;
pub use crate::transport::peer_connection::PeerConnection;
pub use crate::transport::peer_connection::WeakPeerConnection;
pub(crate) use crate::transport::peer_endpoint::CertificateChanges;
pub use crate::transport::peer_endpoint::DialError;
pub use crate::transport::peer_endpoint::PeerConfig;
pub use crate::transport::peer_endpoint::PeerEndpoint;
pub use crate::transport::peer_endpoint::Traffic;
pub use crate::transport::receiver::FrameReceiver;
pub use crate::transport::receiver::ReceiveError;
pub use crate::transport::sampler::Sampler;
pub use crate::transport::sender::FrameSender;
pub use crate::transport::sender::SendError;
pub use crate::transport::settings::Limits;
pub use crate::transport::settings::Timings;
pub use crate::transport::shared_connection::ConnectionStats;
pub use crate::transport::socket::Socket;
pub use crate::transport::tls::Crypto;
pub use crate::transport::tls::TlsConfigError;
