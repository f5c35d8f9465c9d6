//! A caller of a gateway, with its credentials. Each call has a new connection, and must not fail.

use std::net::SocketAddr;
use std::path::Path;

use futures_util::{SinkExt, StreamExt};
use quorate_tests::https::{self, Https, JSON, Response, UPGRADE, client_tls};
use rustls::ClientConfig;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio_tungstenite::tungstenite::Message;

pub(crate) const EVENTS: &str = "Accept: text/event-stream\r\nConnection: close\r\n";

pub(crate) struct HttpsCaller {
    gateway: SocketAddr,
    tls: ClientConfig,
    /// Header lines of every request.
    credentials: String,
}

/// The header line that returns the cookie which this response sets.
pub(crate) fn cookie(response: &Response) -> Option<String> {
    let value = response.headers().get("set-cookie")?.to_str().unwrap();
    Some(format!("Cookie: {}", value.split_once(';').unwrap().0))
}

impl HttpsCaller {
    /// `identity` is a directory as `cert issue` writes it.
    pub(crate) fn new(gateway: SocketAddr, identity: &Path) -> Self {
        Self {
            gateway,
            tls: client_tls(&identity.join("ca.pem"), Some(identity)),
            credentials: String::new(),
        }
    }

    /// A caller that trusts the CA of `identity`, and presents no certificate.
    pub(crate) fn anonymous(self, identity: &Path) -> Self {
        Self {
            gateway: self.gateway,
            tls: client_tls(&identity.join("ca.pem"), None),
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
        let (response, _connection) = self.send(&request, "", "").await;
        cookie(&response).ok_or_else(|| response.status().as_u16())
    }

    async fn send(&self, line: &str, headers: &str, body: &str) -> (Response, Https) {
        let request = https::request(line, &(self.credentials.clone() + headers), body);
        let mut connection = Https::connect(self.gateway, &self.tls).await.unwrap();
        (connection.send(request).await.expect(line), connection)
    }

    /// Returns the status and the body for a request such as `GET /metrics`.
    pub(crate) async fn request(&self, request: &str, body: &str) -> (u16, String) {
        let (response, _connection) = self.send(request, JSON, body).await;
        let status = response.status().as_u16();
        (status, https::text(response).await.unwrap())
    }

    /// Asks for server-sent events, and ends the stream once it is accepted.
    pub(crate) async fn events(&self, request: &str) -> (u16, String) {
        let (response, _connection) = self.send(request, EVENTS, "").await;
        match response.status().as_u16() {
            200 => (200, String::new()),
            status => (status, https::text(response).await.unwrap()),
        }
    }

    /// Opens a stream of server-sent events. The returned future has all of it, once it has ended.
    pub(crate) async fn follow(&self, request: &str) -> impl Future<Output = String> + use<> {
        let (response, connection) = self.send(request, EVENTS, "").await;
        assert_eq!(response.status(), 200);

        async move {
            let _open = connection;
            https::text(response).await.unwrap()
        }
    }

    /// Opens an event stream, or the WebSocket. The returned future resolves when the connection
    /// has ended in any way.
    pub(crate) async fn open(&self, request: &str) -> impl Future<Output = ()> + use<> {
        let is_socket = request.ends_with("/ws");
        let (headers, expected) = if is_socket {
            (UPGRADE, 101)
        } else {
            (EVENTS, 200)
        };
        let (mut response, connection) = self.send(request, headers, "").await;
        assert_eq!(response.status(), expected);

        async move {
            let _open = connection;
            if is_socket {
                let mut socket = https::websocket(response).await.unwrap();
                while let Some(Ok(_)) = socket.next().await {}
            } else {
                while https::next_piece(&mut response).await.is_some() {}
            }
        }
    }

    /// Whether the gateway ends a new connection without a response.
    pub(crate) async fn is_refused(&self) -> bool {
        // A gateway that does not listen has refused no certificate.
        TcpStream::connect(self.gateway).await.unwrap();

        let answer = async {
            let mut connection = Https::connect(self.gateway, &self.tls).await?;
            connection.send(https::request("GET /livez", "", "")).await
        };
        answer.await.is_err()
    }

    /// Sends one request on a new WebSocket, and returns its reply.
    pub(crate) async fn socket(&self, request: &str) -> Value {
        let (response, _connection) = self.send("GET /v1/ws", UPGRADE, "").await;
        let mut socket = https::websocket(response).await.unwrap();

        socket.send(Message::text(request)).await.unwrap();
        loop {
            if let Message::Text(reply) = socket.next().await.unwrap().unwrap() {
                return serde_json::from_str(&reply).unwrap();
            }
        }
    }
}
