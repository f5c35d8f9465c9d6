//! Lasting connections to the gateways. Failures are errors, because gateways restart.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use quorate_certs::Issued;
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::Role;

pub(crate) type WebResult<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;
pub(crate) type WebSocket = WebSocketStream<BufReader<TlsStream<TcpStream>>>;

pub(crate) fn connector(identity: &Issued) -> TlsConnector {
    let chain = |file: &Path| -> Vec<_> {
        let certificates = CertificateDer::pem_file_iter(file).unwrap();
        certificates.map(Result::unwrap).collect()
    };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(chain(&identity.ca_file));
    let key = PrivateKeyDer::from_pem_file(identity.key_file.as_ref().unwrap()).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .with_root_certificates(roots)
        .with_client_auth_cert(chain(&identity.cert_file), key);
    TlsConnector::from(Arc::new(config.unwrap()))
}

pub(crate) struct Https {
    gateway: SocketAddr,
    stream: BufReader<TlsStream<TcpStream>>,
}

impl Https {
    pub(crate) async fn connect(tls: &TlsConnector, gateway: SocketAddr) -> WebResult<Self> {
        let tcp = TcpStream::connect(gateway).await?;
        tcp.set_nodelay(true)?;
        let stream = BufReader::new(tls.connect(ServerName::from(gateway.ip()), tcp).await?);
        Ok(Self { gateway, stream })
    }

    /// Returns the body of the response to a request such as `GET /metrics`, if its status is 200.
    pub(crate) async fn call(&mut self, request: &str, body: &str) -> WebResult<String> {
        let length = body.len();
        let rest =
            format!("Content-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}");
        self.exchange(request, &rest, " 200 ").await
    }

    pub(crate) async fn upgrade(mut self) -> WebResult<WebSocket> {
        let rest = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
                    Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
        self.exchange("GET /v1/ws", rest, " 101 ").await?;
        Ok(WebSocketStream::from_raw_socket(self.stream, Role::Client, None).await)
    }

    async fn exchange(&mut self, request: &str, rest: &str, expected: &str) -> WebResult<String> {
        let text = format!("{request} HTTP/1.1\r\nHost: {}\r\n{rest}", self.gateway);
        self.stream.write_all(text.as_bytes()).await?;
        self.stream.flush().await?;
        let status = self.read_line().await?;
        let (mut length, mut chunked) = (0, false);
        while let Some((name, value)) = self.read_line().await?.split_once(": ") {
            chunked |= name == "transfer-encoding";
            if name == "content-length" {
                length = value.parse()?;
            }
        }
        let mut body = self.read_bytes(length).await?;
        while chunked {
            let length = usize::from_str_radix(&self.read_line().await?, 16)?;
            body.extend(self.read_bytes(length).await?);
            self.read_line().await?;
            chunked = length > 0;
        }
        let body = String::from_utf8(body)?;
        if !status.contains(expected) {
            return Err(format!("{status}: {body}").into());
        }
        Ok(body)
    }

    async fn read_bytes(&mut self, length: usize) -> WebResult<Vec<u8>> {
        let mut bytes = vec![0; length];
        self.stream.read_exact(&mut bytes).await?;
        Ok(bytes)
    }

    async fn read_line(&mut self) -> WebResult<String> {
        let mut line = String::new();
        if self.stream.read_line(&mut line).await? == 0 {
            return Err("the gateway has closed the connection".into());
        }
        Ok(line.trim_end().to_owned())
    }
}
