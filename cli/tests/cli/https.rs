//! HTTP requests and WebSockets to a gateway, with a client certificate.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use futures_util::{SinkExt, StreamExt};
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::Role;

pub(crate) const UPGRADE: &str = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
                       Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n";

pub(crate) struct HttpsCaller {
    gateway: SocketAddr,
    tls: TlsConnector,
    /// Header lines of every request.
    credentials: String,
}

fn status(head: &str) -> u16 {
    head[9..12].parse().unwrap()
}

impl HttpsCaller {
    /// `identity` is a directory as `cert issue` writes it.
    pub(crate) fn new(gateway: SocketAddr, identity: &Path) -> Self {
        Self::with_tls(gateway, identity, true)
    }

    /// A caller that trusts the CA of `identity`, and presents no certificate.
    pub(crate) fn anonymous(self, identity: &Path) -> Self {
        Self::with_tls(self.gateway, identity, false)
    }

    fn with_tls(gateway: SocketAddr, identity: &Path, has_certificate: bool) -> Self {
        let chain = |name: &str| {
            let certificates = CertificateDer::pem_file_iter(identity.join(name)).unwrap();
            certificates.map(Result::unwrap).collect::<Vec<_>>()
        };
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(chain("ca.pem"));
        let key = PrivateKeyDer::from_pem_file(identity.join("key.pem")).unwrap();
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let tls = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .unwrap()
            .with_root_certificates(roots);
        let tls = if has_certificate {
            tls.with_client_auth_cert(chain("cert.pem"), key).unwrap()
        } else {
            tls.with_no_client_auth()
        };
        let tls = TlsConnector::from(Arc::new(tls));
        Self {
            gateway,
            tls,
            credentials: String::new(),
        }
    }

    /// The same caller with a header such as `Authorization: Bearer TOKEN`, which takes precedence
    /// over its certificate.
    pub(crate) fn with_header(self, header: &str) -> Self {
        let credentials = format!("{header}\r\n");
        Self {
            credentials,
            ..self
        }
    }

    /// Opens a login link at this gateway, whichever host it names. Returns the header with the
    /// cookie, or else the status.
    pub(crate) async fn log_in(&self, link: &str) -> Result<String, u16> {
        let request = format!("GET /login{}", link.split_once("/login").unwrap().1);
        let (head, _) = self.head(&request, "", "").await;
        let cookie = head
            .split_once("set-cookie: ")
            .ok_or_else(|| status(&head))?
            .1;
        Ok(format!("Cookie: {}", cookie.split_once(';').unwrap().0))
    }

    /// Returns the status, and the connection behind the head of the response.
    async fn send(
        &self,
        request: &str,
        headers: &str,
        body: &str,
    ) -> (u16, BufReader<TlsStream<TcpStream>>) {
        let (head, stream) = self.head(request, headers, body).await;
        (status(&head), stream)
    }

    async fn head(
        &self,
        request: &str,
        headers: &str,
        body: &str,
    ) -> (String, BufReader<TlsStream<TcpStream>>) {
        let (gateway, credentials, length) = (self.gateway, &self.credentials, body.len());
        let tcp = TcpStream::connect(gateway).await.unwrap();
        let stream = self.tls.connect(ServerName::from(gateway.ip()), tcp).await;
        let mut stream = BufReader::new(stream.unwrap());
        let text = format!(
            "{request} HTTP/1.1\r\nHost: {gateway}\r\nContent-Length: {length}\r\n{credentials}{headers}\r\n{body}"
        );
        stream.write_all(text.as_bytes()).await.unwrap();
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert_ne!(
                stream.read_line(&mut head).await.unwrap(),
                0,
                "{request}: {head}"
            );
        }
        (head, stream)
    }

    /// Returns the status and the body for a request such as `GET /metrics`.
    pub(crate) async fn request(&self, request: &str, body: &str) -> (u16, String) {
        let headers = "Content-Type: application/json\r\nConnection: close\r\n";
        let (status, mut stream) = self.send(request, headers, body).await;
        let mut body = String::new();
        stream.read_to_string(&mut body).await.unwrap();
        (status, body)
    }

    /// Asks for server-sent events, and ends the stream once it is accepted.
    pub(crate) async fn events(&self, request: &str) -> (u16, String) {
        let headers = "Accept: text/event-stream\r\nConnection: close\r\n";
        let (status, mut stream) = self.send(request, headers, "").await;
        let mut body = String::new();
        if status != 200 {
            stream.read_to_string(&mut body).await.unwrap();
        }
        (status, body)
    }

    /// Opens a stream of server-sent events. The returned future has all of it, once it has ended.
    pub(crate) async fn follow(&self, request: &str) -> impl Future<Output = String> + use<> {
        let headers = "Accept: text/event-stream\r\nConnection: close\r\n";
        let (status, mut stream) = self.send(request, headers, "").await;
        assert_eq!(status, 200);
        async move {
            let mut events = String::new();
            stream.read_to_string(&mut events).await.unwrap();
            events
        }
    }

    /// Opens an event stream, or the WebSocket. The returned future resolves when the connection
    /// has ended in any way.
    pub(crate) async fn open(&self, request: &str) -> impl Future<Output = ()> + use<> {
        let (headers, expected) = if request.ends_with("/ws") {
            (UPGRADE, 101)
        } else {
            ("Accept: text/event-stream\r\n", 200)
        };
        let (status, mut stream) = self.send(request, headers, "").await;
        assert_eq!(status, expected);
        async move { drop(stream.read_to_end(&mut Vec::new()).await) }
    }

    /// Whether the gateway ends a new connection without a response.
    pub(crate) async fn is_refused(&self) -> bool {
        let tcp = TcpStream::connect(self.gateway).await.unwrap();
        let answer = async {
            let mut stream = self
                .tls
                .connect(ServerName::from(self.gateway.ip()), tcp)
                .await?;
            stream
                .write_all(b"GET /livez HTTP/1.1\r\nHost: a\r\n\r\n")
                .await?;
            stream.read_u8().await
        };
        answer.await.is_err()
    }

    /// Sends one request on a new WebSocket, and returns its reply.
    pub(crate) async fn socket(&self, request: &str) -> Value {
        let (status, stream) = self.send("GET /v1/ws", UPGRADE, "").await;
        assert_eq!(status, 101);
        let mut socket = WebSocketStream::from_raw_socket(stream, Role::Client, None).await;
        socket.send(Message::text(request)).await.unwrap();
        loop {
            if let Message::Text(reply) = socket.next().await.unwrap().unwrap() {
                return serde_json::from_str(&reply).unwrap();
            }
        }
    }
}
