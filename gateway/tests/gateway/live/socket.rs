//! A WebSocket client on top of a third-party library, so that client and gateway cannot share a
//! mistake.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::{SinkExt, StreamExt};
use quorate_certs::Issued;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::Role;

use crate::contract;
use crate::http_client::dial;
use crate::server::TestServer;

/// One connection to `/ws`.
pub(crate) struct Socket {
    stream: WebSocketStream<TlsStream<TcpStream>>,
}

impl Socket {
    /// Connects with the certificate of the first administrator.
    pub(crate) async fn admin(server: &TestServer) -> Self {
        let identity = Some(&server.files.certificates.admin);
        Self::open(server, "/ws", identity, "").await.unwrap()
    }

    /// Connects with additional header lines. Returns the response's first line if it is not an
    /// upgrade.
    pub(crate) async fn open(
        server: &TestServer,
        path: &str,
        identity: Option<&Issued>,
        headers: &str,
    ) -> Result<Self, String> {
        let address = server.gateway.address();
        let stream = dial(server, address, identity).await.unwrap();
        let stream = upgrade(stream, address, path, headers).await?;
        let stream = WebSocketStream::from_raw_socket(stream, Role::Client, None).await;
        Ok(Self { stream })
    }

    pub(crate) async fn send(&mut self, message: Message) {
        self.stream.send(message).await.unwrap();
    }

    /// Sends a request after checking it against the OpenAPI document.
    pub(crate) async fn ask(&mut self, request: Value) {
        contract::is_a("SocketRequest", &request);
        self.send(Message::text(request.to_string())).await;
    }

    /// Sends a request and returns the next message.
    pub(crate) async fn answer(&mut self, request: Value) -> Value {
        self.ask(request).await;
        self.next().await
    }

    pub(crate) async fn subscribe(&mut self, topic: &str, client_id: &str, more: Value) {
        let mut request = json!({"type":"subscribe","topic":topic,"client_id":client_id});
        let more = more.as_object().unwrap().clone();
        request.as_object_mut().unwrap().extend(more);
        let answer = self.answer(request).await;
        assert_eq!(answer["type"], "ack", "{answer}");
    }

    /// Publishes without waiting for the receipt.
    pub(crate) async fn publish(&mut self, topic: &str, payload: impl Into<Value>) {
        let message = json!({"payload": payload.into()});
        self.ask(json!({"type":"publish","topic":topic,"message":message}))
            .await;
    }

    /// The next message except pings, checked against the OpenAPI document.
    pub(crate) async fn next(&mut self) -> Value {
        let Message::Text(text) = self.receive().await else {
            panic!("expected text");
        };
        let message = serde_json::from_str(&text).unwrap();
        contract::is_a("SocketMessage", &message);
        message
    }

    pub(crate) async fn receive(&mut self) -> Message {
        loop {
            match self.stream.next().await.unwrap().unwrap() {
                Message::Ping(_) | Message::Pong(_) => {}
                message => return message,
            }
        }
    }

    /// Awaits `work` without reading. The gateway would close a socket that is silent for a minute.
    pub(crate) async fn keep_alive_during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = Box::pin(work);
        loop {
            self.stream
                .send(Message::Pong(Vec::new().into()))
                .await
                .unwrap();
            if let Ok(result) = tokio::time::timeout(Duration::from_secs(5), &mut work).await {
                return result;
            }
        }
    }

    /// Expects a close frame and returns its code.
    pub(crate) async fn closed(&mut self) -> u16 {
        match self.receive().await {
            Message::Close(Some(frame)) => frame.code.into(),
            other => panic!("expected the end, not {other:?}"),
        }
    }
}

async fn upgrade(
    mut stream: TlsStream<TcpStream>,
    address: SocketAddr,
    path: &str,
    headers: &str,
) -> Result<TlsStream<TcpStream>, String> {
    let request = format!(
        "GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
         Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n{headers}\r\n"
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = Vec::new();
    while !answer.ends_with(b"\r\n\r\n") {
        answer.push(stream.read_u8().await.unwrap());
    }
    let answer = String::from_utf8(answer).unwrap();
    if !answer.starts_with("HTTP/1.1 101 ") {
        return Err(answer.lines().next().unwrap().to_owned());
    }
    let chosen = answer.contains("sec-websocket-protocol: quorate\r\n");
    assert_eq!(chosen, headers.contains("Sec-WebSocket-Protocol: quorate"));
    Ok(stream)
}
