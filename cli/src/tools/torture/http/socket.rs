//! Requests and events on a WebSocket.

use futures_util::{SinkExt, StreamExt};
use hyper::StatusCode;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};

use crate::tools::torture::http::error::{AttemptError, in_time, parse_json};
use crate::tools::torture::http::gateways::{GatewayConnection, GatewayRequest};

/// The library fills its buffer with zeros before each read, and most messages are small.
const READ_BYTES: usize = 4 << 10;

/// A WebSocket with one request at a time, so that replies need no `request_id`.
#[derive(Debug)]
pub(crate) struct GatewaySocket(WebSocketStream<TokioIo<Upgraded>>);

impl GatewaySocket {
    pub(super) async fn open(mut connection: GatewayConnection) -> Result<Self, AttemptError> {
        let request = GatewayRequest::get("/v1/ws")
            .header("connection", "upgrade")
            .header("upgrade", "websocket")
            .header("sec-websocket-version", "13")
            // The key guards against caches, and none is in between.
            .header("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ==");
        let response = connection.send(&request, StatusCode::SWITCHING_PROTOCOLS);
        let upgraded = hyper::upgrade::on(response.await?).await;
        let stream = TokioIo::new(upgraded.map_err(AttemptError::disconnected)?);

        let config = WebSocketConfig::default().read_buffer_size(READ_BYTES);
        let socket = WebSocketStream::from_raw_socket(stream, Role::Client, Some(config));
        Ok(Self(socket.await))
    }

    /// Returns the `ack` of a request. The events that come before it go to `on_event`.
    pub(crate) async fn request(
        &mut self,
        request: &Value,
        mut on_event: impl FnMut(&Value) -> Result<(), AttemptError>,
    ) -> Result<Value, AttemptError> {
        in_time(async {
            // The gateway may have sent events before it closed. The reads get them, and then fail.
            if let Err(error) = self.0.send(Message::text(request.to_string())).await {
                tracing::debug!(%error, "cannot send on a WebSocket");
            }

            loop {
                let message = self.next().await?;
                if type_of(&message) == Some("ack") {
                    return Ok(message);
                }
                on_event(&message)?;
            }
        })
        .await
    }

    /// Waits for the next `event` or `ack`. The end of the connection is an error. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Result<Value, AttemptError> {
        loop {
            let received = self.0.next().await.transpose();
            let message = match received.map_err(AttemptError::disconnected)? {
                Some(Message::Text(text)) => parse_json(text.as_bytes())?,
                Some(Message::Close(Some(frame))) => return Err(AttemptError::disconnected(frame)),
                None => return Err(AttemptError::disconnected("the WebSocket has ended")),
                Some(_) => continue,
            };

            match type_of(&message) {
                Some("event" | "ack") => return Ok(message),
                Some("error") => return Err(AttemptError::reported(&message)),
                // The checker finds the records of a gap to be missing.
                _ => {}
            }
        }
    }
}

fn type_of(message: &Value) -> Option<&str> {
    message.get("type")?.as_str()
}
