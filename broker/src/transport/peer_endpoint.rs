//! The peer plane's endpoint: brokers listen and usually dial on one socket, and both sides
//! authenticate.
//!
//! Invariant: the endpoint returns a connection only if the other side's certificate comes from the
//! peer CA and names a broker of this cluster. A dialled connection must name the broker
//! that was dialled.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quinn::{ConnectionError, Endpoint, TransportErrorCode};
use quorate_net::{Cause, DialFailure, MTU_NETWORK, NameDialer, PathLimit, Unreached};
use quorate_protocol::ErrorCode;
use rustls::AlertDescription;
use thiserror::Error;
use tokio::sync::{Mutex, mpsc, watch};
use tokio_util::sync::CancellationToken;

use crate::clock::Clock;
use crate::metrics::Metrics;
use crate::transport::acceptor::{ACCEPTED_MAX, Acceptor};
use crate::transport::admission::{ConnectionLimiter, HandshakeLimiter, RefusedAttempts};
use crate::transport::broker_tls::{BrokerTls, TlsSet};
use crate::transport::congestion::EndpointClosing;
use crate::transport::connection_lost::{ConnectionLost, close_reason, to_varint};
use crate::transport::endpoint::{BindError, EndpointParts, EndpointSpec, bind};
use crate::transport::handshake::Handshaker;
use crate::transport::metrics::PlaneMetrics;
use crate::transport::peer_connection::PeerConnection;
use crate::transport::plane::Plane;
use crate::transport::quic;
use crate::transport::quic::{ConnectionProfile, DatagramLimits, Path};
use crate::transport::refusal_log::RefusalLog;
use crate::transport::settings::{Limits, LinkSettings, Timings};
use crate::transport::shared_connection::AuthenticatedConnection;
use crate::transport::socket::Socket;
use crate::transport::source_ports::{BindSocket, SourcePorts};
use crate::transport::tls::{certificate_chain, public_key};

/// The server name in the TLS handshake. It identifies no broker: the principal of the certificate
/// does.
const SERVER_NAME: &str = "peer.invalid";

/// The settings of a peer endpoint.
#[derive(Debug)]
pub struct PeerConfig {
    /// The certificates, and the cluster whose brokers are accepted.
    pub tls: Arc<BrokerTls>,
    /// Limits on connections, handshakes and frames.
    pub limits: Limits,
    /// Deadlines for the other side.
    pub timings: Timings,
}

/// What a connection between brokers is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Traffic {
    /// The control stream and the lanes of replication: small messages that must arrive soon.
    Replication,
    /// Snapshot transfers: many bytes, without a deadline.
    Snapshots,
}

/// Why dialling a broker failed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum DialError {
    /// The address cannot be resolved, or this socket cannot send to it.
    #[error("the address {address} cannot be used: {reason}")]
    Address {
        /// The configured address.
        address: String,
        /// The operating system's error.
        reason: String,
    },
    /// The handshake did not complete in time.
    #[error("no answer from {address}")]
    Timeout {
        /// The resolved address.
        address: SocketAddr,
    },
    /// No address of the name has answered, and more is known than that.
    #[error("no answer from {address}: {reason}")]
    Unreached {
        /// The configured address.
        address: String,
        /// The cause for each resolved address.
        reason: String,
    },
    /// The handshake failed.
    #[error("the handshake with {address} failed: {lost}")]
    Handshake {
        /// The resolved address.
        address: SocketAddr,
        /// Why the connection was lost.
        lost: ConnectionLost,
    },
    /// The address belongs to another broker or program.
    #[error("{address} is not broker `{expected}`: {found}")]
    WrongIdentity {
        /// The resolved address.
        address: SocketAddr,
        /// The name of the broker that was dialled.
        expected: String,
        /// The principal that answered, or what is wrong with its certificate.
        found: String,
    },
    /// A revocation list of this broker refuses the other's certificate.
    #[error(
        "a list in tls.crl_file revokes the certificate at {address}; get a new one from the CA"
    )]
    Revoked {
        /// The resolved address.
        address: SocketAddr,
    },
}

/// Notified when the certificates of an endpoint are replaced.
pub(crate) type CertificateChanges = watch::Receiver<Arc<TlsSet>>;

/// Accepts connections of the other brokers of the cluster, and dials them.
///
/// Its tasks run on the tracker in [`EndpointParts`]; they end once the endpoint is closed and
/// dropped.
pub struct PeerEndpoint {
    ports: SourcePorts,
    routes: NameDialer,
    closing: EndpointClosing,
    address: SocketAddr,
    tls: Arc<BrokerTls>,
    accepted: Mutex<mpsc::Receiver<AuthenticatedConnection>>,
    clock: Arc<dyn Clock>,
    timings: Timings,
    datagrams: DatagramLimits,
    links: LinkSettings,
    metrics: Arc<PlaneMetrics>,
}

impl fmt::Debug for PeerEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerEndpoint")
            .field("name", &self.tls.name())
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}

impl PeerEndpoint {
    /// Listens on a bound socket, and opens further ones to dial from with `sockets`. Must be
    /// called within a tokio runtime.
    ///
    /// # Errors
    /// The certificates or the socket cannot be used.
    pub fn bind(
        config: PeerConfig,
        links: LinkSettings,
        sockets: BindSocket,
        parts: EndpointParts,
    ) -> Result<Self, BindError> {
        let routes = NameDialer::new(matches!(parts.socket, Socket::Machine(_)));
        let tracker = parts.tracker.clone();
        let clock = parts.clock.clone();
        let metrics = Arc::new(PlaneMetrics::new(Plane::Peer, Arc::clone(&parts.metrics)));
        let datagrams = DatagramLimits::new(config.limits.datagram_bytes_max, &parts.socket);
        let spec = EndpointSpec {
            plane: Plane::Peer,
            tls: &config.tls,
            idle: config.timings.idle,
            datagrams,
            links,
        };
        let bound = bind(&spec, parts)?;
        let (sender, accepted) = mpsc::channel(ACCEPTED_MAX);
        let acceptor = Acceptor {
            endpoint: bound.endpoint.clone(),
            configs: bound.configs,
            limiter: HandshakeLimiter::new(config.limits.clone()),
            refused: RefusedAttempts::default(),
            handshaker: Arc::new(Handshaker {
                plane: Plane::Peer,
                tls: Arc::clone(&config.tls),
                connections: ConnectionLimiter::new(config.limits),
                timings: config.timings.clone(),
                clock: clock.clone(),
                refusals: RefusalLog::default(),
                metrics: Arc::clone(&metrics),
            }),
            sender,
            tracker,
            draining: CancellationToken::new(),
        };
        acceptor.start();
        Ok(Self {
            ports: SourcePorts::new(bound.endpoint, bound.address.ip(), sockets, bound.runtime),
            routes,
            closing: bound.closing,
            address: bound.address,
            tls: config.tls,
            accepted: Mutex::new(accepted),
            clock,
            timings: config.timings,
            datagrams,
            links,
            metrics,
        })
    }

    /// The address the endpoint listens on.
    #[must_use]
    pub const fn local_addr(&self) -> SocketAddr {
        self.address
    }

    /// The name in this broker's own certificate.
    #[must_use]
    pub fn name(&self) -> &str {
        self.tls.name()
    }

    /// The public key in this broker's own certificate.
    pub(crate) fn public_key(&self) -> Option<Vec<u8>> {
        public_key(&self.tls.current().own_chain)
    }

    /// The metrics of the whole broker.
    pub(crate) fn broker_metrics(&self) -> &Arc<Metrics> {
        &self.metrics.metrics
    }

    /// The settings for long links.
    pub(crate) const fn links(&self) -> LinkSettings {
        self.links
    }

    /// Notified when the certificates are replaced.
    pub(crate) fn certificate_changes(&self) -> CertificateChanges {
        self.tls.changes()
    }

    /// The next connection that another broker opens; `None` once the endpoint is closed or has
    /// failed. Cancel-safe.
    pub async fn accept(&self) -> Option<PeerConnection> {
        let authenticated = self.accepted.lock().await.recv().await?;
        Some(self.connection(authenticated))
    }

    /// Connects to the broker `expected` at an address such as `host:port`. The handshake with each
    /// address of the name may take up to `timeout`; the lookup takes as long as the system's
    /// resolver does. A distant broker behind a route with jumbo frames is dialled a second time.
    /// Dropping the future ends the attempt.
    ///
    /// # Errors
    /// The broker cannot be reached, or the address belongs to another broker or program.
    pub async fn dial(
        &self,
        address: &str,
        expected: &str,
        traffic: Traffic,
        timeout: Duration,
    ) -> Result<PeerConnection, DialError> {
        let profile = quic::dialled_profile(match traffic {
            Traffic::Replication => self.links.peer_window,
            Traffic::Snapshots => self.links.peer_window.max(quic::SNAPSHOT_WINDOW_MIN),
        });
        let dial = |bytes_max| self.dial_with(address, expected, profile, bytes_max, timeout);
        let (connection, limit) = dial(u16::MAX).await?;
        if traffic == Traffic::Replication && limit.is_jumbo() {
            let is_far = connection.is_farther_than(self.links.jumbo_round_trip_max());
            if tokio::time::timeout(timeout, is_far).await.unwrap_or(true) {
                // quinn fixes the limit before the handshake has measured a round trip.
                connection.close(ErrorCode::OK, "too far for jumbo frames");
                return Ok(dial(MTU_NETWORK).await?.0);
            }
        }
        Ok(connection)
    }

    /// Dials for datagrams of at most `bytes_max`, and returns their limit too.
    async fn dial_with(
        &self,
        address: &str,
        expected: &str,
        profile: ConnectionProfile,
        bytes_max: u16,
        timeout: Duration,
    ) -> Result<(PeerConnection, PathLimit), DialError> {
        let connect = |to: SocketAddr, port| {
            let endpoint = self.ports.endpoint(to.ip(), port)?;
            let limit = if to.ip().to_canonical().is_loopback() {
                self.datagrams.loopback(profile)
            } else {
                self.datagrams.network(to)
            };
            Ok(self.handshake(endpoint, to, expected, profile, limit.at_most(bytes_max)))
        };
        let dialled = self.routes.dial(address, timeout, connect).await;
        dialled.map_err(|failure| match failure {
            DialFailure::Attempt(error) => error,
            DialFailure::Unreached(why) => unreached(address, &why),
        })
    }

    async fn handshake(
        &self,
        endpoint: Endpoint,
        address: SocketAddr,
        expected: &str,
        profile: ConnectionProfile,
        limit: PathLimit,
    ) -> Result<(PeerConnection, PathLimit), DialError> {
        let path = Path {
            idle: self.timings.idle,
            limit,
            links: self.links,
        };
        let tls = Arc::clone(&self.tls.current().dial);
        let closing = self.closing.clone();
        let config = quic::client_config(profile, tls, path, closing);
        let connecting = endpoint.connect_with(config, address, SERVER_NAME);
        let connecting = connecting.map_err(|error| DialError::Address {
            address: address.to_string(),
            reason: error.to_string(),
        })?;
        let quinn = connecting
            .await
            .map_err(|error| handshake_error(address, error))?;
        Ok((self.authenticate(quinn, expected)?, limit))
    }

    /// Closes the endpoint and every connection, with a code and a text.
    pub fn close(&self, code: ErrorCode, text: &str) {
        let code = to_varint(code);
        let reason = close_reason(text);
        for endpoint in self.ports.take_all() {
            self.closing.close(&endpoint, code, reason);
        }
    }

    /// Closes the connection unless the certificate names the expected broker.
    fn authenticate(
        &self,
        quinn: quinn::Connection,
        expected: &str,
    ) -> Result<PeerConnection, DialError> {
        let wrong_identity = |found: String| DialError::WrongIdentity {
            address: quinn.remote_address(),
            expected: expected.to_owned(),
            found,
        };
        let chain = certificate_chain(&quinn).unwrap_or_default();
        let checked = self
            .tls
            .check_chain(&chain, Plane::Peer, quorate_net::Purpose::Server);
        let error = match checked
            .map(|trusted| (trusted.verdict(), trusted.principal, trusted.certificate))
        {
            Ok((verdict, found, certificate))
                if Plane::Peer.admits(&found) && found.name() == expected =>
            {
                return Ok(self.connection(AuthenticatedConnection {
                    quinn,
                    principal: found,
                    certificate,
                    verdict,
                    origin: None,
                    slot: None,
                    open: Arc::clone(self.tls.open_connections(Plane::Peer)),
                    metrics: self.metrics.connection_opens(),
                }));
            }
            Ok((_, found, _)) => wrong_identity(format!("its certificate names {found}")),
            Err(error) => wrong_identity(error.to_string()),
        };
        let text = error.to_string();
        quinn.close(to_varint(ErrorCode::IDENTITY_REJECTED), close_reason(&text));
        Err(error)
    }

    fn connection(&self, authenticated: AuthenticatedConnection) -> PeerConnection {
        PeerConnection::new(
            authenticated,
            self.clock.clone(),
            self.timings.clone(),
            self.links.peer_window,
        )
    }
}

fn unreached(name: &str, why: &Unreached) -> DialError {
    let (address, reason) = (name.to_owned(), why.to_string());
    match (why.addresses.as_slice(), &why.lookup_failure) {
        ([], _) => DialError::Address { address, reason },
        (&[(address, Cause::Silence)], None) => DialError::Timeout { address },
        _ => DialError::Unreached { address, reason },
    }
}

fn handshake_error(address: SocketAddr, error: ConnectionError) -> DialError {
    let revoked = TransportErrorCode::crypto(AlertDescription::CertificateRevoked.into());
    match error {
        // An alert of the other side would be `ConnectionClosed`.
        ConnectionError::TransportError(own) if own.code == revoked => {
            DialError::Revoked { address }
        }
        other => DialError::Handshake {
            address,
            lost: other.into(),
        },
    }
}
