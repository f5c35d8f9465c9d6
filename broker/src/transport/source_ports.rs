//! The ports from which a broker dials other brokers: its listener's, and new ones.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use parking_lot::Mutex;
use quinn::Endpoint;
use quorate_net::{CappedSocket, SourcePort, any_source};

use crate::transport::quic;
use crate::transport::runtime::TrackedRuntime;
use crate::transport::socket::Socket;

/// Binds a UDP socket.
pub type BindSocket = Arc<dyn Fn(SocketAddr) -> io::Result<Socket> + Send + Sync>;

/// The endpoints that dial. Only that of the listener accepts connections.
pub(crate) struct SourcePorts {
    listener: Endpoint,
    listener_ip: IpAddr,
    bind: BindSocket,
    runtime: Arc<TrackedRuntime>,
    /// One for each connection from another port; `None` once they are closed.
    others: Mutex<Option<Vec<Endpoint>>>,
}

impl SourcePorts {
    pub(crate) fn new(
        listener: Endpoint,
        listener_ip: IpAddr,
        bind: BindSocket,
        runtime: Arc<TrackedRuntime>,
    ) -> Self {
        Self {
            listener,
            listener_ip,
            bind,
            runtime,
            others: Mutex::new(Some(Vec::new())),
        }
    }

    /// The endpoint for a connection to `to`. An address of the other family than the listener's
    /// always needs a new port.
    pub(crate) fn endpoint(&self, to: IpAddr, port: SourcePort) -> io::Result<Endpoint> {
        let mut others = self.others.lock();
        let closed = || io::Error::other("the endpoint is closed");
        let others = others.as_mut().ok_or_else(closed)?;
        others.retain(|endpoint| endpoint.open_connections() > 0);
        let same_family = self.listener_ip.is_ipv4() == to.is_ipv4();
        let both_families = self.listener_ip.is_ipv6() && self.listener_ip.is_unspecified();
        if port == SourcePort::Usual && (same_family || both_families) {
            return Ok(self.listener.clone());
        }
        let local = if same_family {
            SocketAddr::new(self.listener_ip, 0)
        } else {
            any_source(to)
        };
        let opened = self.open(local, to.to_canonical().is_loopback());
        let endpoint = opened.inspect_err(|error| {
            tracing::debug!(%local, %error, "cannot open another UDP port to dial a broker");
        })?;
        others.push(endpoint.clone());
        Ok(endpoint)
    }

    fn open(&self, local: SocketAddr, loopback: bool) -> io::Result<Endpoint> {
        let _runtime = self.runtime.handle.enter();
        let socket = (self.bind)(local)?;
        socket.enlarge_buffers_quietly()?;
        let socket = socket.open(self.runtime.as_ref())?;
        let socket = Arc::new(CappedSocket::new(socket, quic::payload_max(loopback)));
        let config = quic::endpoint_config(loopback);
        Endpoint::new_with_abstract_socket(config, None, socket, self.runtime.clone())
    }

    /// Returns all endpoints, so that they can be closed, and opens no more.
    pub(crate) fn take_all(&self) -> Vec<Endpoint> {
        let mut all = self.others.lock().take().unwrap_or_default();
        all.push(self.listener.clone());
        all
    }
}
