//! Connections through a gateway: the unchanged datagrams of QUIC travel in a TLS stream.
//!
//! Each connection has its own stream, socket and endpoint. They end when the connection does.

mod gateway;
mod proxy;
mod race;
mod socket;

use std::net::SocketAddr;
use std::sync::Arc;

use quinn::{Endpoint, EndpointConfig, TokioRuntime};
use quorate_net::tunnel::TunnelRequest;
use quorate_protocol::{BrokerId, ErrorCode};
use tokio_util::task::TaskTracker;

use crate::config::ClientOptions;
use crate::connection::attempt::DialAttempt;
use crate::connection::endpoint::{LINGER, client_config, host_of};
use crate::connection::environment::Environment;
use crate::connection::identity::Identity;
use crate::connection::tunnel::gateway::TunnelGateway;
use crate::error::{Error, Result};
use crate::runtime::client_runtime::ClientRuntime;
use crate::runtime::timers::Timers;

pub(super) use gateway::OpenTunnel;
pub(super) use race::udp_or_tunnel;
pub(super) use socket::TunnelSocket;

/// The tunnels of one client.
#[derive(Debug)]
pub(super) struct Tunnels {
    gateway: Arc<TunnelGateway>,
    environment: Environment,
    executor: ClientRuntime,
    tasks: TaskTracker,
}

impl Tunnels {
    /// `None` without `client.tunnel`.
    pub(super) fn new(
        options: &ClientOptions,
        environment: &Environment,
        executor: &ClientRuntime,
    ) -> Option<Self> {
        Some(Self {
            gateway: Arc::new(TunnelGateway::new(options)?),
            environment: environment.clone(),
            executor: executor.clone(),
            tasks: TaskTracker::new(),
        })
    }

    /// The value of `client.tunnel`.
    pub(super) fn address(&self) -> &str {
        &self.gateway.address
    }

    /// Opens a tunnel to a broker; `None`: to that of the gateway.
    pub(super) async fn open(
        &self,
        broker: Option<BrokerId>,
        identity: &Identity,
    ) -> Result<OpenTunnel> {
        let tls = TunnelGateway::tls(identity, &self.environment)?;
        let request = TunnelRequest {
            broker: broker.map_or(0, BrokerId::get),
            resumes: false,
        };
        Box::pin(self.gateway.open(tls, request)).await
    }

    /// Notes that no connection came about in a tunnel through this address.
    pub(super) fn avoid(&self, peer: SocketAddr) {
        self.gateway.avoid(peer);
    }

    /// Starts the QUIC handshake in a tunnel. The broker's certificate must name the host that the
    /// broker advertises, which is not resolved.
    pub(super) fn connect(
        &self,
        tunnel: OpenTunnel,
        identity: &Identity,
        options: &ClientOptions,
        attempt: &DialAttempt,
    ) -> Result<(quinn::Connecting, Arc<TunnelSocket>)> {
        let failed = |error: &dyn std::error::Error| {
            let message = format!("cannot start connecting to {}: {error}", tunnel.advertised);
            Error::new(ErrorCode::CONNECT, message)
        };
        // Also on loopback: the stream may lead to a slow link, and the next one to another relay.
        let limit = quorate_net::PathLimit::ETHERNET.at_most(options.datagram_bytes_max);
        let config = client_config(
            identity,
            &self.environment,
            limit,
            options.congestion,
            attempt,
        )?;
        let socket = Arc::new(TunnelSocket::new(Arc::clone(&self.gateway), tunnel.peer));
        let defaults = EndpointConfig::default();
        let runtime = Arc::new(TokioRuntime);
        let endpoint = Endpoint::new_with_abstract_socket(defaults, None, socket.clone(), runtime)
            .map_err(|error| failed(&error))?;
        let connecting = endpoint
            .connect_with(config, tunnel.peer, host_of(&tunnel.advertised))
            .map_err(|error| failed(&error))?;
        let relaying = Arc::clone(&socket).run(endpoint, tunnel);
        self.executor.spawn(self.tasks.track_future(relaying));
        Ok((connecting, socket))
    }

    /// Waits at most `LINGER` until the brokers know that their connections were closed.
    pub(super) async fn close(&self, executor: &ClientRuntime) {
        self.tasks.close();
        let _ = executor.timeout(LINGER, self.tasks.wait()).await;
    }
}
