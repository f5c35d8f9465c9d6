//! Writes responses of server-sent events.
//!
//! A browser's `EventSource` reconnects after the end of a stream, but never after a status other
//! than 200. Transient errors are therefore reported in a stream.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_core::Stream;
use serde::Serialize;
use tokio::sync::mpsc;

use crate::json_text::json_text;
use crate::problem::Problem;

/// How long a client may stop reading before it counts as stalled.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(1);

/// The shortest time after which a reader should reconnect when a stream has failed.
const RECONNECT_TIME: Duration = Duration::from_secs(3);

pub(crate) const LAST_EVENT_ID: &str = "last-event-id";

/// The media types that a request lists before server-sent events, if it accepts those.
pub(crate) fn accepted_before_events(headers: &HeaderMap) -> Option<&str> {
    let accepted = headers.get(header::ACCEPT)?.to_str().ok()?;
    Some(accepted.split_once("text/event-stream")?.0)
}

/// Whether a request prefers server-sent events to JSON. A generated Java client lists both, and
/// waits for the end of the response.
pub(crate) fn wants_events(headers: &HeaderMap) -> bool {
    accepted_before_events(headers).is_some_and(|before| !before.contains("application/json"))
}

/// The layer around requests for events: reports a transient error as an event, with the status
/// 200.
///
/// A reader that is refused because of a limit gets the status 429, unless it had been accepted
/// before.
pub(crate) async fn report_failure(request: Request, next: Next) -> Response {
    if !wants_events(request.headers()) {
        return next.run(request).await;
    }
    let query = request.uri().query().unwrap_or_default();
    let resumes = request.headers().contains_key(LAST_EVENT_ID) || query.contains("lastEventId=");
    let response = next.run(request).await;
    let problem = response.extensions().get::<Problem>().filter(|problem| {
        let is_limit = problem.status() == StatusCode::TOO_MANY_REQUESTS;
        problem.is_retryable() && (resumes || !is_limit)
    });
    let Some(problem) = problem else {
        return response;
    };
    let mut events = Vec::new();
    write_failure(&mut events, problem);
    let mut reported = with_headers(Body::from(events));
    // Outer layers log it.
    reported.extensions_mut().insert(problem.clone());
    reported
}

/// A response of server-sent events.
pub(crate) fn event_stream(chunks: SseChunks) -> Response {
    with_headers(Body::from_stream(chunks))
}

fn with_headers(body: Body) -> Response {
    let headers = [
        (header::CONTENT_TYPE.as_str(), "text/event-stream"),
        (header::CACHE_CONTROL.as_str(), "no-store"),
        // nginx buffers responses unless this header forbids it.
        ("x-accel-buffering", "no"),
    ];
    (headers, body).into_response()
}

/// Ends a stream with a problem, unless its client has stalled.
pub(crate) async fn send_failure(sender: &mpsc::Sender<Bytes>, problem: &Problem) {
    let mut out = Vec::new();
    write_failure(&mut out, problem);
    // A reader that misses it connects again, and is refused.
    let _ = sender.send_timeout(Bytes::from(out), STALL_TIMEOUT).await;
}

/// Writes the last events of a stream that failed: the same problem as `failed` and as `error`.
/// Browsers also pass `error` to the handler of broken connections.
pub(crate) fn write_failure(out: &mut Vec<u8>, problem: &Problem) {
    if problem.is_retryable() {
        let wait = problem.retry_after().unwrap_or_default();
        let wait = wait.max(RECONNECT_TIME).as_millis();
        out.extend_from_slice(format!("retry: {wait}\n").as_bytes());
    }
    write_sse_event(out, Some("failed"), &problem.details());
    write_sse_event(out, Some("error"), &problem.details());
}

/// Writes an event, with or without a name.
pub(crate) fn write_sse_event(out: &mut Vec<u8>, event: Option<&str>, data: &impl Serialize) {
    if let Some(event) = event {
        out.extend_from_slice(format!("event: {event}\n").as_bytes());
    }
    let data = json_text(data);
    out.extend_from_slice(format!("data: {data}\n\n").as_bytes());
}

/// The response body as a stream of chunks.
pub(crate) struct SseChunks(pub(crate) mpsc::Receiver<Bytes>);

impl Stream for SseChunks {
    type Item = Result<Bytes, std::convert::Infallible>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_recv(cx).map(|chunk| chunk.map(Ok))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_of_json_and_events_is_chosen() {
        for (accepted, is_stream) in [
            ("text/event-stream", true),
            ("text/event-stream, application/json", true),
            ("application/json, text/event-stream", false),
            ("*/*", false),
        ] {
            let headers = HeaderMap::from_iter([(header::ACCEPT, accepted.parse().unwrap())]);
            assert_eq!(wants_events(&headers), is_stream, "{accepted}");
        }
    }
}
