//! UDP sockets and QUIC settings of the client.
//!
//! `initial_mtu` and `min_mtu` stay at 1200. Only the upper bound of discovery is raised.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quinn::crypto::rustls::QuicClientConfig;
use quinn::{
    ClientConfig, Endpoint, EndpointConfig, IdleTimeout, TokioRuntime, TransportConfig, VarInt,
};
use quorate_net::connecting::first_connection_id;
use quorate_net::narrow_link::{DelayLimitFactory, SEND_WINDOW_BYTES};
use quorate_net::{
    CappedSocket, Congestion, MTU_JUMBO, PathLimit, SourcePort, payload_bytes_max, with_preferences,
};
use quorate_protocol::ErrorCode;
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::CryptoProvider;
use rustls::sign::SingleCertAndKey;
use rustls::version::TLS13;

use crate::config::ClientOptions;
use crate::connection::attempt::DialAttempt;
use crate::connection::environment::Environment;
use crate::connection::identity::Identity;
use crate::connection::verifier::{BrokerVerifier, NameCheck};
use crate::error::{Error, Result};
use crate::runtime::client_runtime::ClientRuntime;
use crate::runtime::random::random_id;
use crate::runtime::timers::Timers;

const ALPN: &[u8] = b"quorate/1";
const STREAM_WINDOW_BYTES: u32 = 4 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 256 << 20;
/// Longer than the 10 s between two pings of the control stream, so that an idle client does not
/// send both.
const KEEP_ALIVE: Duration = Duration::from_secs(11);
const IDLE_TIMEOUT_MS: u32 = 30_000;
/// How long closing waits for a close frame that cannot be sent. A broker that missed the close
/// detects it by timeout.
pub(super) const LINGER: Duration = Duration::from_secs(1);
/// QUIC has no event for a frame that has left.
const SENT_CHECK: Duration = Duration::from_millis(1);
const MTU_LOOPBACK: u16 = 16_384;

/// The kind of an address. Loopback addresses have their own socket, because they carry larger
/// datagrams.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Reach {
    v6: bool,
    loopback: bool,
}

impl Reach {
    fn of(address: IpAddr) -> Self {
        Self {
            v6: address.is_ipv6(),
            loopback: address.is_loopback(),
        }
    }

    /// The largest datagram on any path of this kind.
    fn mtu(self) -> u16 {
        if self.loopback {
            MTU_LOOPBACK
        } else {
            MTU_JUMBO
        }
    }

    fn local(self) -> SocketAddr {
        let ip: IpAddr = match (self.v6, self.loopback) {
            (false, false) => Ipv4Addr::UNSPECIFIED.into(),
            (false, true) => Ipv4Addr::LOCALHOST.into(),
            (true, false) => Ipv6Addr::UNSPECIFIED.into(),
            (true, true) => Ipv6Addr::LOCALHOST.into(),
        };
        SocketAddr::new(ip, 0)
    }
}

/// The UDP sockets of one client. Connections share one per kind of address, opened at first use.
///
/// Attempts from a new port get others. Each endpoint has a receive buffer of 2 MiB, which costs
/// no memory while it is untouched. The allocator clears one that takes the place of a freed one,
/// so endpoints are kept and get another socket.
#[derive(Debug)]
pub(super) struct Endpoints {
    environment: Environment,
    open: Mutex<Vec<OpenEndpoint>>,
}

#[derive(Debug)]
struct OpenEndpoint {
    /// Each attempt in progress has a reference.
    endpoint: Arc<Endpoint>,
    kind: (Reach, SourcePort),
    /// The addresses for which its port is not new.
    dialled: BTreeSet<SocketAddr>,
}

impl OpenEndpoint {
    fn has_attempts(&self) -> bool {
        Arc::strong_count(&self.endpoint) > 1
    }

    /// Attempts at the same time share a new port if their addresses differ.
    fn fits(&self, address: SocketAddr) -> bool {
        self.kind.1 == SourcePort::Usual
            || (self.has_attempts() && !self.dialled.contains(&address))
    }

    fn is_idle(&self) -> bool {
        !self.has_attempts() && self.endpoint.open_connections() == 0
    }

    fn begin_attempt(&mut self, address: SocketAddr) -> Arc<Endpoint> {
        if self.kind.1 == SourcePort::New {
            self.dialled.insert(address);
        }
        Arc::clone(&self.endpoint)
    }
}

impl Endpoints {
    pub(super) fn new(environment: Environment) -> Self {
        Self {
            environment,
            open: Mutex::default(),
        }
    }

    /// Starts a handshake with an address. The broker's certificate must name `host`.
    pub(super) fn connect(
        &self,
        endpoint: &Arc<Endpoint>,
        address: SocketAddr,
        host: &str,
        identity: &Identity,
        options: &ClientOptions,
        attempt: &DialAttempt,
    ) -> Result<quinn::Connecting> {
        let reach = Reach::of(address.ip());
        let limit = if reach.loopback {
            PathLimit::loopback(options.datagram_bytes_max.min(MTU_LOOPBACK))
        } else if self.environment.has_machine_sockets() {
            PathLimit::route(address, options.datagram_bytes_max)
        } else {
            PathLimit::simulated(options.datagram_bytes_max)
        };
        let config = client_config(
            identity,
            &self.environment,
            limit,
            options.congestion,
            attempt,
        )?;
        let connecting = endpoint.connect_with(config, address, host);
        connecting.map_err(|error| {
            if error == quinn::ConnectError::EndpointStopping {
                // The socket has failed. The next attempt opens another one.
                self.open
                    .lock()
                    .retain(|open| !Arc::ptr_eq(&open.endpoint, endpoint));
            }
            let message = format!("cannot start connecting: {error}");
            Error::new(ErrorCode::CONNECT, message)
        })
    }

    /// The socket for a connection to `address`.
    pub(super) fn endpoint(
        &self,
        address: SocketAddr,
        port: SourcePort,
    ) -> io::Result<Arc<Endpoint>> {
        let reach = Reach::of(address.ip());
        let kind = (reach, port);
        let mut open = self.open.lock();
        if let Some(shared) = open
            .iter_mut()
            .find(|open| open.kind == kind && open.fits(address))
        {
            return Ok(shared.begin_attempt(address));
        }
        let failed = |error: io::Error| {
            tracing::debug!(%address, %error, "cannot open a UDP socket");
            let local = reach.local();
            io::Error::other(format!("cannot open a UDP socket on {local}: {error}"))
        };
        let socket = (self.environment.sockets)(reach.local()).map_err(failed)?;
        let socket = Arc::new(CappedSocket::new(socket, reach.mtu()));
        if let Some(idle) = open
            .iter_mut()
            .find(|open| open.kind == kind && open.is_idle())
        {
            idle.endpoint.rebind_abstract(socket).map_err(failed)?;
            idle.dialled.clear();
            return Ok(idle.begin_attempt(address));
        }
        let mut new = OpenEndpoint {
            endpoint: Arc::new(endpoint_on(socket, reach).map_err(failed)?),
            kind,
            dialled: BTreeSet::new(),
        };
        let endpoint = new.begin_attempt(address);
        open.push(new);
        Ok(endpoint)
    }

    /// Closes every connection, and waits at most `LINGER` until `is_sent` says that the close
    /// frames have left. It does not wait for QUIC's draining period.
    pub(super) async fn close(&self, executor: &ClientRuntime, is_sent: impl Fn() -> bool) {
        let open = std::mem::take(&mut *self.open.lock());
        for OpenEndpoint { endpoint, .. } in &open {
            endpoint.close(VarInt::from_u32(0), b"closed");
        }
        let quiet = async {
            for OpenEndpoint { endpoint, .. } in &open {
                endpoint.wait_idle().await;
            }
        };
        let sent = async {
            let mut quiet = pin!(quiet);
            while executor.timeout(SENT_CHECK, &mut quiet).await.is_err() && !is_sent() {}
        };
        let _ = executor.timeout(LINGER, sent).await;
    }
}

/// The host of `host:port`, as certificates name it.
pub(super) fn host_of(server: &str) -> &str {
    let host = server.rsplit_once(':').map_or(server, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}

fn endpoint_on(socket: Arc<CappedSocket>, reach: Reach) -> io::Result<Endpoint> {
    let payload_max = payload_bytes_max(reach.mtu());
    let mut config = EndpointConfig::default();
    config
        .max_udp_payload_size(payload_max)
        .map_err(io::Error::other)?;
    Endpoint::new_with_abstract_socket(config, None, socket, Arc::new(TokioRuntime))
}

pub(super) fn client_config(
    identity: &Identity,
    environment: &Environment,
    limit: PathLimit,
    congestion: Congestion,
    attempt: &DialAttempt,
) -> Result<ClientConfig> {
    let tls =
        tls_config(identity, environment, NameCheck::Always).map_err(|error| unusable(&error))?;
    let crypto = QuicClientConfig::try_from(tls)
        .map_err(|error| Error::new(ErrorCode::INTERNAL, error.to_string()))?;
    let mut config = ClientConfig::new(Arc::new(crypto));
    config.transport_config(Arc::new(transport(limit, congestion, attempt)));

    let rank = attempt.rank;
    config.initial_dst_cid_provider(Arc::new(move || first_connection_id(rank, random_id())));
    Ok(config)
}

pub(super) fn unusable(error: &rustls::Error) -> Error {
    let message = format!("the identity files cannot be used for TLS: {error}");
    Error::new(ErrorCode::IDENTITY_FILES, message)
        .with_help("use the ca.pem, cert.pem and key.pem of one identity: quorate doctor")
}

pub(super) fn tls_config(
    identity: &Identity,
    environment: &Environment,
    name: NameCheck,
) -> std::result::Result<rustls::ClientConfig, rustls::Error> {
    let provider = offered(environment);
    let roots = Arc::new(identity.roots.clone());
    let webpki = WebPkiServerVerifier::builder_with_provider(roots, Arc::clone(&provider))
        .build()
        .map_err(|error| rustls::Error::General(error.to_string()))?;
    let verifier = BrokerVerifier::new(webpki, identity, environment, name);
    let mut tls = rustls::ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(
            identity.certified_key.clone(),
        )));
    tls.alpn_protocols = vec![ALPN.to_vec()];
    tls.resumption = Resumption::disabled();
    tls.enable_early_data = false;
    Ok(tls)
}

fn offered(environment: &Environment) -> Arc<CryptoProvider> {
    Arc::new(with_preferences(CryptoProvider::clone(&environment.crypto)))
}

fn transport(limit: PathLimit, congestion: Congestion, attempt: &DialAttempt) -> TransportConfig {
    let controllers = limit.controllers(congestion, None);
    let mut transport = TransportConfig::default();
    transport
        .congestion_controller_factory(Arc::new(DelayLimitFactory(controllers)))
        .mtu_discovery_config(Some(limit.discovery()))
        .stream_receive_window(VarInt::from_u32(STREAM_WINDOW_BYTES))
        .receive_window(VarInt::from_u32(CONNECTION_WINDOW_BYTES))
        .send_window(SEND_WINDOW_BYTES)
        .max_concurrent_bidi_streams(VarInt::from_u32(0))
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .datagram_receive_buffer_size(None)
        .allow_spin(false)
        .ack_frequency_config(Some(quorate_net::client_acknowledgements()))
        .initial_rtt(attempt.initial_rtt())
        .keep_alive_interval(Some(KEEP_ALIVE))
        .max_idle_timeout(Some(IdleTimeout::from(VarInt::from_u32(IDLE_TIMEOUT_MS))));
    transport
}

#[cfg(test)]
mod tests {
    use rustls::{CipherSuite, NamedGroup};

    use super::*;

    #[tokio::test]
    async fn new_ports_reuse_endpoints() {
        let endpoints = Endpoints::new(Environment::default());
        let new = |broker| {
            let address = SocketAddr::from((Ipv4Addr::LOCALHOST, broker));
            endpoints.endpoint(address, SourcePort::New).unwrap()
        };
        let mut last = None;
        for _ in 0..5 {
            let attempts = [1, 2, 1].map(new);
            let [first, other, again] = attempts.map(|endpoint| endpoint.local_addr().unwrap());
            assert_eq!(first, other);
            assert_ne!(first, again);
            assert_ne!(last.replace(first), Some(first));
            assert_eq!(endpoints.open.lock().len(), 2);
        }
    }

    #[test]
    fn first_key_exchange_of_each_kind_is_one_that_brokers_accept() {
        let mut environment = Environment::default();
        for _ in 0..environment.crypto.kx_groups.len() {
            // Each version of each provider may have another order.
            Arc::make_mut(&mut environment.crypto)
                .kx_groups
                .rotate_left(1);

            let offered = offered(&environment);
            let mut names = offered.kx_groups.iter().map(|group| group.name());

            let first = names.clone().next().unwrap();
            assert!(quorate_net::KEY_EXCHANGES.contains(&first), "{first:?}");
            let classical = names.find(|name| !name.post_quantum_secure());
            assert_eq!(classical, Some(NamedGroup::X25519));
        }
    }

    #[test]
    fn client_offers_only_tls_1_3_and_prefers_aes_128() {
        let suites = offered(&Environment::default()).cipher_suites.clone();
        assert!(suites.iter().all(|suite| suite.tls13().is_some()));
        let first = suites.first().map(|suite| suite.suite());
        assert_eq!(first, Some(CipherSuite::TLS13_AES_128_GCM_SHA256));
    }
}
