//! Builds the QUIC endpoint of a plane on a UDP socket.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quinn::{Endpoint, ServerConfig};
use quorate_net::{CappedSocket, PathLimit};
use thiserror::Error;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::clock::Clock;
use crate::metrics::{Metrics, float};
use crate::transport::broker_tls::{BrokerTls, TlsSet};
use crate::transport::congestion::EndpointClosing;
use crate::transport::plane::Plane;
use crate::transport::quic::{DatagramLimits, Path};
use crate::transport::runtime::TrackedRuntime;
use crate::transport::settings::LinkSettings;
use crate::transport::socket::Socket;
use crate::transport::tls::TlsConfigError;
use crate::transport::{quic, stateless_reset};

/// What an endpoint gets from its owner.
#[derive(Debug)]
pub struct EndpointParts {
    /// The bound socket.
    pub socket: Socket,
    /// The clock for deadlines.
    pub clock: Arc<dyn Clock>,
    /// Tracks the tasks of the endpoint and its connections.
    pub tracker: TaskTracker,
    /// Cancels the tasks of quinn, which frees the socket.
    pub cancel: CancellationToken,
    /// The metrics of connections, handshakes and the socket.
    pub metrics: Arc<Metrics>,
}

/// Why an endpoint cannot be opened.
#[derive(Debug, Error)]
pub enum BindError {
    /// The certificates cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsConfigError),
    /// The socket cannot be used.
    #[error("the UDP socket cannot be used: {0}")]
    Socket(#[from] io::Error),
}

/// An open endpoint.
pub(crate) struct BoundEndpoint {
    pub(crate) endpoint: Endpoint,
    pub(crate) closing: EndpointClosing,
    pub(crate) address: SocketAddr,
    pub(crate) configs: AcceptConfigs,
    pub(crate) runtime: Arc<TrackedRuntime>,
}

/// The plane, certificates and limits of an endpoint.
pub(crate) struct EndpointSpec<'a> {
    pub(crate) plane: Plane,
    pub(crate) tls: &'a Arc<BrokerTls>,
    pub(crate) idle: Duration,
    pub(crate) datagrams: DatagramLimits,
    pub(crate) links: LinkSettings,
}

/// The configurations of accepted connections. They are rebuilt after the certificates have
/// changed.
pub(crate) struct AcceptConfigs {
    plane: Plane,
    tls: Arc<BrokerTls>,
    idle: Duration,
    datagrams: DatagramLimits,
    links: LinkSettings,
    clock: Arc<dyn Clock>,
    closing: EndpointClosing,
    /// The certificates that the two configurations were built from.
    made_with: Arc<TlsSet>,
    loopback: Arc<ServerConfig>,
    network: Arc<ServerConfig>,
}

impl AcceptConfigs {
    fn new(spec: &EndpointSpec<'_>, clock: &Arc<dyn Clock>, closing: &EndpointClosing) -> Self {
        let made_with = spec.tls.current();
        let profile = quic::accepted_profile(spec.plane, spec.links);
        let config = |limit| {
            let path = Path {
                idle: spec.idle,
                limit,
                links: spec.links,
            };
            let tls = Arc::clone(&made_with.accept(spec.plane).config);
            let clock = Arc::clone(clock);
            let closing = closing.clone();
            Arc::new(quic::server_config(profile, tls, clock, path, closing))
        };
        let loopback = config(spec.datagrams.loopback(profile));
        let network = config(spec.datagrams.ethernet());
        Self {
            plane: spec.plane,
            tls: Arc::clone(spec.tls),
            idle: spec.idle,
            datagrams: spec.datagrams,
            links: spec.links,
            clock: Arc::clone(clock),
            closing: closing.clone(),
            made_with,
            loopback,
            network,
        }
    }

    /// The configuration for a connection from this address.
    pub(crate) fn of(&mut self, remote: SocketAddr) -> Arc<ServerConfig> {
        if !Arc::ptr_eq(&self.made_with, &self.tls.current()) {
            let spec = EndpointSpec {
                plane: self.plane,
                tls: &self.tls,
                idle: self.idle,
                datagrams: self.datagrams,
                links: self.links,
            };
            *self = Self::new(&spec, &self.clock, &self.closing);
        }
        if remote.ip().to_canonical().is_loopback() {
            return Arc::clone(&self.loopback);
        }
        match self.datagrams.network(remote) {
            limit if limit == self.datagrams.ethernet() => Arc::clone(&self.network),
            limit => Arc::new(self.network_with(limit)),
        }
    }

    fn network_with(&self, limit: PathLimit) -> ServerConfig {
        let path = Path {
            idle: self.idle,
            limit,
            links: self.links,
        };
        let profile = quic::accepted_profile(self.plane, self.links);
        let mut config = ServerConfig::clone(&self.network);
        config.transport_config(quic::accepted_transport(
            profile,
            path,
            self.closing.clone(),
        ));
        config
    }
}

pub(crate) fn bind(spec: &EndpointSpec<'_>, parts: EndpointParts) -> io::Result<BoundEndpoint> {
    let closing = EndpointClosing::default();
    let configs = AcceptConfigs::new(spec, &parts.clock, &closing);
    if let Some(buffer) = parts.socket.enlarge_buffers()? {
        let buffers = &parts.metrics.udp_rcvbuf_bytes;
        let plane = spec.plane.name();
        buffers.of("plane", plane).set(float(buffer));
    }
    let address = parts.socket.local_addr()?;
    let on_loopback = address.ip().is_loopback() || address.ip().is_unspecified();
    let mut endpoint_config = quic::endpoint_config(on_loopback);
    stateless_reset::configure(&mut endpoint_config, spec.plane, spec.tls.first_key());
    let runtime = Arc::new(TrackedRuntime {
        handle: tokio::runtime::Handle::current(),
        plane: spec.plane,
        tracker: parts.tracker,
        busiest: parts
            .metrics
            .busiest_task_seconds
            .of("pool", spec.plane.name()),
        clock: parts.clock,
        metrics: parts.metrics,
        cancel: parts.cancel,
    });
    let socket = parts.socket.open(runtime.as_ref())?;
    let socket = CappedSocket::new(socket, quic::payload_max(on_loopback));
    // This configuration stays for the tokens of address validation, whose key must not change.
    let network = ServerConfig::clone(&configs.network);
    let endpoint = Endpoint::new_with_abstract_socket(
        endpoint_config,
        Some(network),
        Arc::new(socket),
        runtime.clone(),
    )?;
    Ok(BoundEndpoint {
        endpoint,
        closing,
        address,
        configs,
        runtime,
    })
}
