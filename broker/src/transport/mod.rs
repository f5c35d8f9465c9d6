//! The QUIC endpoints: mutual TLS, admission of connections, framed streams.
//!
//! Invariants: this module returns a connection only with a verified certificate and a parsed
//! principal, and a frame only if its length is within the maximum of its kind. There is no
//! unencrypted mode, no early data and no session resumption.
//!
//! # Limits
//!
//! | limit | client port | peer port | beyond it |
//! |---|---|---|---|
//! | connections | configured | 256; 8 from one broker | refused |
//! | handshakes from unproven addresses | 64 | 16 | a QUIC retry asks for proof |
//! | all handshakes | 512; 256 from one address | 64; 32 from one address | refused or ignored |
//! | streams after the hello; 1 before it | configured | 4 | not opened |
//! | window of a stream | 4 MiB | `raft.window_bytes`; at least 4 MiB for snapshots | the sender waits |
//! | window of a connection before the hello | 256 KiB | 1 MiB | the sender waits |
//! | open requests | 64 | 64 | QRT-0304 |
//!
//! A handshake ends after 5 s of silence or 30 s in all, and has a TLS buffer of 16 KiB. Waiting
//! ones hold 64 KiB each, and 16 MiB together. Unidirectional streams and QUIC datagrams are
//! refused.
//!
//! After the hello, a client's connection window is 9.5 MiB by default, and up to 73 MiB more while
//! it restores or mirrors many partitions. `quic` computes it.

mod acceptor;
mod admission;
mod broker_tls;
mod chain_problem;
mod congestion;
mod connection;
mod connection_lost;
mod crl;
mod dropped_packets;
mod endpoint;
mod frame_assembler;
mod frame_deadline;
mod handshake;
mod handshake_error;
mod identity_rules;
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
mod source_ports;
mod stateless_reset;
mod timer;
mod tls;
mod trust;
mod trusted_cas;
mod verifier;

pub use quorate_net::RevocationLists;

pub use crate::transport::broker_tls::BrokerTls;
pub use crate::transport::chain_problem::{ChainProblem, check_client_chain, order_problem};
pub use crate::transport::connection::Connection;
pub use crate::transport::connection_lost::ConnectionLost;
pub(crate) use crate::transport::crl::{CrlText, ListsInForce, decode_lists};
pub use crate::transport::dropped_packets::dropped_packets;
pub use crate::transport::endpoint::{BindError, EndpointParts};
pub(crate) use crate::transport::frame_assembler::CUT_BYTES;
pub use crate::transport::frame_assembler::ReceivedFrame;
pub use crate::transport::listener::{Listener, ListenerConfig};
pub use crate::transport::peer_connection::{PeerConnection, WeakPeerConnection};
pub(crate) use crate::transport::peer_endpoint::CertificateChanges;
pub use crate::transport::peer_endpoint::{DialError, PeerConfig, PeerEndpoint, Traffic};
pub use crate::transport::plane::Plane;
pub(crate) use crate::transport::quic::PEER_BATCH_BYTES_MAX;
pub(crate) use crate::transport::receiver::SMALL_FRAME_BYTES;
pub use crate::transport::receiver::{FrameReceiver, ReceiveError};
pub use crate::transport::sampler::Sampler;
pub use crate::transport::sender::{FrameSender, SendError};
pub use crate::transport::settings::{Limits, LinkSettings, Timings};
pub use crate::transport::shared_connection::ConnectionStats;
pub use crate::transport::socket::Socket;
pub use crate::transport::source_ports::BindSocket;
pub(crate) use crate::transport::tls::chain_validity;
pub use crate::transport::tls::{Crypto, TlsConfigError};
pub use crate::transport::trust::{Distrust, EXPIRY_DELAY_MAX, Trust, TrustedChain};
