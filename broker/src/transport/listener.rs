//! The client plane's listener: returns authenticated connections.

use std::net::SocketAddr;
use std::sync::Arc;

use quinn::Endpoint;
use quorate_protocol::ErrorCode;
use tokio::sync::{Mutex, mpsc};
use tokio_util::sync::CancellationToken;

use crate::clock::Clock;
use crate::config::{Config, LimitsConfig};
use crate::transport::acceptor::{ACCEPTED_MAX, Acceptor};
use crate::transport::admission::{ConnectionLimiter, HandshakeLimiter, RefusedAttempts};
use crate::transport::broker_tls::BrokerTls;
use crate::transport::congestion::EndpointClosing;
use crate::transport::connection::Connection;
use crate::transport::connection_lost::{close_reason, to_varint};
use crate::transport::endpoint::{BindError, EndpointParts, EndpointSpec, bind};
use crate::transport::handshake::Handshaker;
use crate::transport::metrics::PlaneMetrics;
use crate::transport::plane::Plane;
use crate::transport::quic::DatagramLimits;
use crate::transport::refusal_log::RefusalLog;
use crate::transport::settings::{Limits, LinkSettings, Timings};
use crate::transport::shared_connection::AuthenticatedConnection;

/// The settings of the client plane's listener.
#[derive(Debug)]
pub struct ListenerConfig {
    /// The certificates, and the cluster whose clients are accepted.
    pub tls: Arc<BrokerTls>,
    /// Limits on connections, handshakes and frames.
    pub limits: Limits,
    /// Deadlines for the other side.
    pub timings: Timings,
}

/// The client plane's listener.
///
/// Its tasks run on the tracker in [`EndpointParts`]; they end once the listener is closed and
/// dropped.
#[derive(Debug)]
pub struct Listener {
    endpoint: Endpoint,
    closing: EndpointClosing,
    address: SocketAddr,
    accepted: Mutex<mpsc::Receiver<AuthenticatedConnection>>,
    clock: Arc<dyn Clock>,
    timings: Timings,
    batch_bytes_max: u32,
    connections: ConnectionLimiter,
    draining: CancellationToken,
}

impl Listener {
    /// Listens on a bound socket. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// The certificates or the socket cannot be used.
    pub fn bind(
        config: ListenerConfig,
        links: LinkSettings,
        parts: EndpointParts,
    ) -> Result<Self, BindError> {
        let tracker = parts.tracker.clone();
        let clock = parts.clock.clone();
        let metrics = Arc::new(PlaneMetrics::new(Plane::Client, Arc::clone(&parts.metrics)));
        let spec = EndpointSpec {
            plane: Plane::Client,
            tls: &config.tls,
            idle: config.timings.idle,
            datagrams: DatagramLimits::new(config.limits.datagram_bytes_max, &parts.socket),
            links,
        };
        let bound = bind(&spec, parts)?;
        let (sender, accepted) = mpsc::channel(ACCEPTED_MAX);
        let connections = ConnectionLimiter::new(config.limits.clone());
        let draining = CancellationToken::new();
        let acceptor = Acceptor {
            endpoint: bound.endpoint.clone(),
            configs: bound.configs,
            limiter: HandshakeLimiter::new(config.limits.clone()),
            refused: RefusedAttempts::default(),
            handshaker: Arc::new(Handshaker {
                plane: Plane::Client,
                tls: config.tls,
                connections: connections.clone(),
                timings: config.timings.clone(),
                clock: clock.clone(),
                refusals: RefusalLog::default(),
                metrics,
            }),
            sender,
            tracker,
            draining: draining.clone(),
        };
        acceptor.start();
        Ok(Self {
            endpoint: bound.endpoint,
            closing: bound.closing,
            address: bound.address,
            accepted: Mutex::new(accepted),
            clock,
            timings: config.timings,
            batch_bytes_max: config.limits.batch_bytes_max,
            connections,
            draining,
        })
    }

    /// The address the listener is bound to.
    #[must_use]
    pub const fn local_addr(&self) -> SocketAddr {
        self.address
    }

    /// The next connection whose certificate was verified and whose principal may connect; `None`
    /// once the listener is closed or its endpoint has failed. Cancel-safe.
    pub async fn accept(&self) -> Option<Connection> {
        let authenticated = self.accepted.lock().await.recv().await?;
        let clock = self.clock.clone();
        let timings = self.timings.clone();
        let limit = self.batch_bytes_max;
        Some(Connection::new(authenticated, clock, timings, limit))
    }

    /// Sets how many connections there may be. Open ones stay.
    pub fn set_limits(&self, limits: &LimitsConfig) {
        self.connections.set_limits(Limits::from(limits));
    }

    /// Like [`Self::set_limits`], with the limit for one address too.
    pub(crate) fn reload_limits(&self, config: &Config) {
        self.connections.set_limits(Limits::of_clients(config));
    }

    /// Refuses new clients before their handshake, if they back off. Open connections stay.
    pub fn drain(&self) {
        self.draining.cancel();
    }

    /// Closes the listener and every connection, with a code and a text.
    pub fn close(&self, code: ErrorCode, text: &str) {
        let code = to_varint(code);
        let reason = close_reason(text);
        self.closing.close(&self.endpoint, code, reason);
    }

    /// Waits until every connection is closed and its last packets are sent.
    pub async fn wait_idle(&self) {
        self.endpoint.wait_idle().await;
    }
}
