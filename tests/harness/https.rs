//! An HTTPS connection to a gateway. Failures are errors, because tests restart gateways and expect
//! refusals.

use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use hyper::Request;
use hyper::body::{Body, Incoming};
use hyper::client::conn::http1;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::Role;

/// The header line of a request whose body is JSON.
pub const JSON: &str = "Content-Type: application/json\r\n";
/// The header lines of a request that opens a WebSocket.
pub const UPGRADE: &str = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
                           Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n";

/// A response whose body has not been read yet.
pub type Response = hyper::Response<Incoming>;
/// An open WebSocket.
pub type WebSocket = WebSocketStream<TokioIo<Upgraded>>;
type AnyError = Box<dyn Error + Send + Sync>;

/// Trusts the CAs in `ca_file`. `identity` is a directory as `cert issue` writes it; without one,
/// the client presents no certificate.
#[must_use]
pub fn client_tls(ca_file: &Path, identity: Option<&Path>) -> ClientConfig {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates(ca_file));

    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .with_root_certificates(roots);
    let Some(dir) = identity else {
        return builder.with_no_client_auth();
    };

    let chain = certificates(&dir.join("cert.pem"));
    let key = PrivateKeyDer::from_pem_file(dir.join("key.pem")).unwrap();
    builder.with_client_auth_cert(chain, key).unwrap()
}

fn certificates(file: &Path) -> Vec<CertificateDer<'static>> {
    let certificates = CertificateDer::pem_file_iter(file).unwrap();
    certificates.map(Result::unwrap).collect()
}

/// Opens a TLS connection without any protocol on top.
///
/// # Errors
/// The connection or the handshake has failed.
pub async fn handshake(
    address: SocketAddr,
    tls: &ClientConfig,
) -> io::Result<TlsStream<TcpStream>> {
    let tcp = TcpStream::connect(address).await?;
    tcp.set_nodelay(true)?;

    let connector = TlsConnector::from(Arc::new(tls.clone()));
    connector.connect(ServerName::from(address.ip()), tcp).await
}

/// Builds a request from a line such as `GET /metrics`, and from header lines.
#[must_use]
pub fn request(line: &str, headers: &str, body: &str) -> Request<Full<Bytes>> {
    let (method, path) = line.split_once(' ').expect("a method and a path");
    let mut request = Request::builder().method(method).uri(path);
    for header in headers.lines() {
        let (name, value) = header.split_once(": ").expect("a name and a value");
        request = request.header(name, value);
    }
    request.body(Full::from(body.to_owned())).expect(line)
}

/// Reads the whole body.
///
/// # Errors
/// The connection has ended before the body.
pub async fn text(response: Response) -> io::Result<String> {
    let body = response.into_body().collect().await;
    let bytes = body.map_err(io::Error::other)?.to_bytes();
    String::from_utf8(bytes.to_vec()).map_err(io::Error::other)
}

/// The next piece of the body; `None` once it has ended in any way.
pub async fn next_piece(response: &mut Response) -> Option<Bytes> {
    response.frame().await?.ok()?.into_data().ok()
}

/// The WebSocket that a request with [`UPGRADE`] has opened.
///
/// # Errors
/// The response has another status than 101, or the connection has failed.
pub async fn websocket(response: Response) -> io::Result<WebSocket> {
    let status = response.status();
    if status != 101 {
        let body = text(response).await?;
        return Err(io::Error::other(format!("{status}: {body}")));
    }

    let upgraded = hyper::upgrade::on(response).await;
    let stream = TokioIo::new(upgraded.map_err(io::Error::other)?);
    Ok(WebSocketStream::from_raw_socket(stream, Role::Client, None).await)
}

/// One connection. It closes when this is dropped, also for a body that is still being read.
#[derive(Debug)]
pub struct Https {
    address: SocketAddr,
    sender: http1::SendRequest<UnsyncBoxBody<Bytes, AnyError>>,
    connection: JoinSet<hyper::Result<()>>,
}

impl Https {
    /// Connects to a gateway.
    ///
    /// # Errors
    /// The connection or the handshake has failed.
    pub async fn connect(address: SocketAddr, tls: &ClientConfig) -> io::Result<Self> {
        let stream = TokioIo::new(handshake(address, tls).await?);
        let (sender, running) = http1::handshake(stream).await.map_err(io::Error::other)?;

        let mut connection = JoinSet::new();
        connection.spawn(running.with_upgrades());
        Ok(Self {
            address,
            sender,
            connection,
        })
    }

    /// Sends a request, and returns when the head of the response has arrived.
    ///
    /// # Errors
    /// The connection has ended. If a TLS alert has ended it, the error contains that alert.
    pub async fn send<B>(&mut self, request: Request<B>) -> io::Result<Response>
    where
        B: Body<Data = Bytes, Error: Into<AnyError>> + Send + 'static,
    {
        let mut request = request.map(|body| body.map_err(Into::into).boxed_unsync());
        let host = self.address.to_string().parse().unwrap();
        request.headers_mut().entry("host").or_insert(host);

        let sending = async {
            self.sender.ready().await?;
            self.sender.send_request(request).await
        };
        match sending.await {
            Ok(response) => Ok(response),
            Err(error) => Err(self.cause(error).await),
        }
    }

    /// hyper gives the reason for the end of a connection to the request, or, if none was waiting
    /// then, to the connection's task.
    async fn cause(&mut self, of_request: hyper::Error) -> io::Error {
        let ended = self.connection.join_next().await;
        let of_connection = ended.and_then(|joined| joined.unwrap().err());

        let alert = of_connection
            .iter()
            .chain([&of_request])
            .find_map(tls_error);
        alert.map_or_else(|| io::Error::other(of_request), io::Error::other)
    }

    /// Returns the body of the response to a request such as `GET /metrics`.
    ///
    /// # Errors
    /// The connection has ended, or the status is not 200.
    pub async fn call(&mut self, line: &str, body: &str) -> io::Result<String> {
        let response = self.send(request(line, JSON, body)).await?;
        let status = response.status();
        let body = text(response).await?;
        if status != 200 {
            return Err(io::Error::other(format!("{status}: {body}")));
        }
        Ok(body)
    }

    /// Turns this connection into the gateway's WebSocket.
    ///
    /// # Errors
    /// The connection has ended, or the gateway refuses.
    pub async fn upgrade(mut self) -> io::Result<WebSocket> {
        websocket(self.send(request("GET /v1/ws", UPGRADE, "")).await?).await
    }
}

fn tls_error(error: &hyper::Error) -> Option<rustls::Error> {
    let mut causes = std::iter::successors(error.source(), |&cause| cause.source());
    let cause = causes.find_map(|cause| cause.downcast_ref::<io::Error>())?;
    cause.get_ref()?.downcast_ref().cloned()
}
