//! QUIC connections of the bare path, configured like those of brokers and clients: mutual TLS 1.3
//! with AES-128-GCM, large socket buffers, and the largest datagrams that the path supports.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{
    ClientConfig, Connection, Endpoint, EndpointConfig, Runtime, ServerConfig, TokioRuntime,
    TransportConfig, VarInt,
};
use quorate_net::{CappedSocket, payload_bytes_max};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::version::TLS13;
use rustls::{CipherSuite, RootCertStore};

use crate::error::BenchError;

const ALPN: &[u8] = b"quorate-skeleton";
/// A host name in the certificate of every local broker.
const HOST: &str = "localhost";
const SOCKET_BUFFER_BYTES: u64 = 4 << 20;
const STREAM_WINDOW_BYTES: u32 = 4 << 20;
const SEND_WINDOW_BYTES: u64 = 8 << 20;
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// An endpoint that listens and connects. `identity` has `cert.pem` and `key.pem`, and the trusted
/// CA in `ca.pem`.
pub(super) fn bind(identity: &Path, datagram_bytes_max: u16) -> Result<Endpoint, BenchError> {
    let transport = Arc::new(transport(datagram_bytes_max)?);
    let (mut server, mut client) = tls(identity).map_err(BenchError::skeleton)?;
    server.transport_config(transport.clone());
    client.transport_config(transport);

    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0));
    let socket = socket.map_err(BenchError::system("cannot open a UDP socket"))?;
    let enlarged = quorate_net::platform::enlarge_buffers(&socket, SOCKET_BUFFER_BYTES);
    enlarged.map_err(BenchError::system("cannot enlarge socket buffers"))?;

    let payload_max = payload_bytes_max(datagram_bytes_max);
    let mut config = EndpointConfig::default();
    config
        .max_udp_payload_size(payload_max)
        .map_err(BenchError::skeleton)?;
    let runtime = Arc::new(TokioRuntime);
    let socket = runtime
        .wrap_udp_socket(socket)
        .map_err(BenchError::skeleton)?;
    let socket = Arc::new(CappedSocket::new(socket, datagram_bytes_max));
    let endpoint = Endpoint::new_with_abstract_socket(config, Some(server), socket, runtime);
    let mut endpoint = endpoint.map_err(BenchError::skeleton)?;
    endpoint.set_default_client_config(client);
    Ok(endpoint)
}

/// Connects to a port of this machine.
pub(super) async fn connect(endpoint: &Endpoint, port: u16) -> Result<Connection, BenchError> {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let connecting = endpoint
        .connect(address, HOST)
        .map_err(BenchError::skeleton)?;
    connecting.await.map_err(BenchError::skeleton)
}

/// Waits for the next connection.
pub(super) async fn accept(endpoint: &Endpoint) -> Result<Connection, BenchError> {
    match endpoint.accept().await {
        Some(incoming) => incoming.await.map_err(BenchError::skeleton),
        None => Err(BenchError::skeleton("the endpoint was closed")),
    }
}

type IdentityError = Box<dyn std::error::Error + Send + Sync>;

fn tls(identity: &Path) -> Result<(ServerConfig, ClientConfig), IdentityError> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_file_iter(identity.join("ca.pem"))? {
        roots.add(certificate?)?;
    }
    let roots = Arc::new(roots);
    let chain: Result<Vec<_>, _> =
        CertificateDer::pem_file_iter(identity.join("cert.pem"))?.collect();
    let chain = chain?;
    let key = PrivateKeyDer::from_pem_file(identity.join("key.pem"))?;

    let provider = provider();
    let verifier =
        WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone()).build()?;
    let mut server = rustls::ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(verifier)
        .with_single_cert(chain.clone(), key.clone_key())?;
    server.alpn_protocols = vec![ALPN.to_vec()];
    let mut client = rustls::ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&TLS13])?
        .with_root_certificates(roots)
        .with_client_auth_cert(chain, key)?;
    client.alpn_protocols = vec![ALPN.to_vec()];
    Ok((
        ServerConfig::with_crypto(Arc::new(QuicServerConfig::try_from(server)?)),
        ClientConfig::new(Arc::new(QuicClientConfig::try_from(client)?)),
    ))
}

fn provider() -> Arc<CryptoProvider> {
    let mut provider =
        quorate_net::with_fast_packets(rustls::crypto::aws_lc_rs::default_provider());
    let suites = &mut provider.cipher_suites;
    suites.retain(|suite| suite.suite() == CipherSuite::TLS13_AES_128_GCM_SHA256);
    Arc::new(provider)
}

fn transport(datagram_bytes_max: u16) -> Result<TransportConfig, BenchError> {
    let mut transport = TransportConfig::default();
    transport
        .mtu_discovery_config(Some(quorate_net::mtu_discovery(datagram_bytes_max)))
        .stream_receive_window(VarInt::from_u32(STREAM_WINDOW_BYTES))
        .send_window(SEND_WINDOW_BYTES)
        .max_idle_timeout(Some(IDLE_TIMEOUT.try_into().map_err(BenchError::skeleton)?));
    Ok(transport)
}
