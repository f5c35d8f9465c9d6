//! Upgrades an HTTP request to a WebSocket (RFC 6455 §4.2).

use aws_lc_rs::digest;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper_util::rt::TokioIo;
use quorate_net::memory::Purpose;

use crate::app::App;
use crate::host::Caller;
use crate::listener::ConnectionInfo;
use crate::live::session::Session;
use crate::memory::connection::SOCKET_BYTES;
use crate::problem::Problem;
use crate::request::headers::list_items;
use crate::request::worker::CallerAddress;
use crate::routes::quota;

/// The constant that the RFC appends to the client's key.
const GUID: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// The subprotocol that is confirmed to clients that offer it.
const SUBPROTOCOL: &str = "quorate";

/// Opens a WebSocket: many subscriptions and messages on one connection.
///
/// The client sends `SocketRequest`, the gateway `SocketMessage`, each as JSON in a text message.
///
/// * status 101: The connection is now a WebSocket.
pub(super) async fn socket(
    State(app): State<App>,
    caller: Caller,
    address: CallerAddress,
    mut request: Request,
) -> Result<Response, Problem> {
    let accept = accept(request.headers())?;
    let offered = list_items(request.headers(), header::SEC_WEBSOCKET_PROTOCOL)
        .any(|word| word == SUBPROTOCOL);
    let socket_permit = app.feeds().reserve_socket()?;
    let counted = quota::count_connection(&app, &caller)?;
    if let Some(ConnectionInfo { memory, .. }) = request.extensions().get() {
        if memory.is_from_reserve() {
            return Err(app.memory_for(&caller).refuse(Purpose::Connections));
        }
        memory.resize(SOCKET_BYTES);
    }
    let upgrade = hyper::upgrade::on(&mut request);
    let session_app = app.clone();
    app.tasks().start_transient("WebSocket", async move {
        match upgrade.await {
            Ok(stream) => {
                let session = Session::new(session_app, caller, address, TokioIo::new(stream));
                Box::pin(session.run()).await;
            }
            Err(error) => tracing::debug!(%error, "WebSocket upgrade failed"),
        }
        drop((socket_permit, counted));
    });
    let headers = [
        (header::UPGRADE, HeaderValue::from_static("websocket")),
        (header::CONNECTION, HeaderValue::from_static("upgrade")),
        (header::SEC_WEBSOCKET_ACCEPT, accept),
    ];
    // A browser closes the connection if it has offered subprotocols and the response selects none.
    let chosen = offered.then_some([(header::SEC_WEBSOCKET_PROTOCOL, SUBPROTOCOL)]);
    Ok((StatusCode::SWITCHING_PROTOCOLS, headers, chosen, ()).into_response())
}

/// The value of `Sec-WebSocket-Accept`, if the request is a valid upgrade request.
pub(super) fn accept(headers: &HeaderMap) -> Result<HeaderValue, Problem> {
    let has =
        |name, word: &str| list_items(headers, name).any(|found| found.eq_ignore_ascii_case(word));
    if !has(header::UPGRADE, "websocket") || !has(header::CONNECTION, "upgrade") {
        return Err(Problem::invalid(
            "this path serves WebSockets only: connect to it with wss://",
        ));
    }
    if !has(header::SEC_WEBSOCKET_VERSION, "13") {
        return Err(Problem::socket_version());
    }
    let key = headers.get(header::SEC_WEBSOCKET_KEY);
    let key = key.and_then(|key| key.to_str().ok()).unwrap_or_default();
    if !STANDARD.decode(key).is_ok_and(|key| key.len() == 16) {
        return Err(Problem::invalid(
            "Sec-WebSocket-Key must be 16 bytes in base64",
        ));
    }
    let digest = digest::digest(
        &digest::SHA1_FOR_LEGACY_USE_ONLY,
        format!("{key}{GUID}").as_bytes(),
    );
    HeaderValue::from_str(&STANDARD.encode(digest))
        .map_err(|error| Problem::internal(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asked(change: (&'static str, &'static str)) -> Result<HeaderValue, Problem> {
        let mut headers = HeaderMap::new();
        for (name, value) in [
            ("upgrade", "WebSocket"),
            ("connection", "keep-alive, Upgrade"),
            ("sec-websocket-version", "13"),
            ("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ=="),
            change,
        ] {
            headers.insert(name, HeaderValue::from_static(value));
        }
        accept(&headers)
    }

    #[test]
    fn example_of_the_rfc_is_accepted() {
        let accepted = asked(("host", "localhost")).unwrap();
        assert_eq!(accepted, "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
    }

    #[test]
    fn invalid_upgrade_requests_are_refused() {
        for change in [
            ("upgrade", "h2c"),
            ("connection", "close"),
            ("sec-websocket-version", "8"),
            ("sec-websocket-key", "c2hvcnQ="),
        ] {
            assert!(asked(change).is_err(), "{change:?}");
        }
    }
}
