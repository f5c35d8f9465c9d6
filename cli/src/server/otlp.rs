//! Sends finished spans to an OpenTelemetry collector, as OTLP in JSON over plain HTTP, which every
//! collector accepts.
//!
//! The collector must run on this machine or in a trusted network. The broker never waits for it:
//! if the queue is full, spans are dropped and counted.

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use hyper::Request;
use hyper::client::conn::http1;
use hyper::header::{CONNECTION, CONTENT_TYPE, HOST};
use hyper::http::response::Parts;
use hyper_util::rt::TokioIo;
use quorate_broker::metrics::{Span, SpanSink};
use quorate_net::{DialFailure, NameDialer};
use serde::Serialize;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval, timeout};

/// The capacity of the span queue.
const WAITING_MAX: usize = 4_096;
/// The most spans per request.
const BATCH_MAX: usize = 512;
/// The longest wait for a batch to fill, and the time between requests while they fail.
const INTERVAL: Duration = Duration::from_secs(1);
/// The time limit of a connection to one address, and that of a request on it.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The path for traces, below that of the endpoint.
const TRACES: &str = "/v1/traces";
/// The most bytes of a response's head. Its body is not read.
const ANSWER_BYTES_MAX: usize = 8 << 10;

/// The queue to the collector.
#[derive(Debug)]
struct Exporter {
    waiting: mpsc::Sender<Span>,
    dropped: Arc<AtomicU64>,
}

impl SpanSink for Exporter {
    fn record(&self, span: Span) {
        if self.waiting.try_send(span).is_err() {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// The collector's address, and the name of the sending broker.
#[derive(Debug, Clone)]
struct Collector {
    host: String,
    path: String,
    routes: Arc<NameDialer>,
    broker: String,
}

/// Starts a task that sends spans to `http://HOST:PORT[/PATH]` in the name of this broker. Must be
/// called within a tokio runtime.
pub(crate) fn start(endpoint: &str, broker: &str) -> Arc<dyn SpanSink> {
    let place = endpoint.trim_start_matches("http://");
    let (host, path) = place.split_once('/').unwrap_or((place, ""));
    let collector = Collector {
        host: host.to_owned(),
        path: traces_path(path),
        routes: Arc::new(NameDialer::new(false)),
        broker: broker.to_owned(),
    };
    let (waiting, spans) = mpsc::channel(WAITING_MAX);
    let dropped = Arc::new(AtomicU64::new(0));
    // The task ends with the broker, which has the only sender.
    tokio::spawn(collector.serve(spans, Arc::clone(&dropped)));
    Arc::new(Exporter { waiting, dropped })
}

/// The path for traces at a collector. An endpoint is a base URL, as for
/// `OTEL_EXPORTER_OTLP_ENDPOINT`, unless it ends with that path already.
fn traces_path(path: &str) -> String {
    let path = format!("/{path}");
    let base = path.trim_end_matches('/');
    format!("{}{TRACES}", base.strip_suffix(TRACES).unwrap_or(base))
}

impl Collector {
    async fn serve(self, mut spans: mpsc::Receiver<Span>, dropped: Arc<AtomicU64>) {
        let mut batch = Vec::new();
        let mut reached = true;
        let mut ticks = interval(INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        while spans.recv_many(&mut batch, BATCH_MAX).await > 0 {
            let is_tick = tokio::select! {
                biased;
                _ = ticks.tick() => true,
                () = fill(&mut batch, &mut spans), if reached => false,
            };

            let sent = self.send(&batch).await;
            match &sent {
                // Log the first failure only, and the next one after a success.
                Err(error) if reached => {
                    let host = &self.host;
                    let spans = batch.len();
                    tracing::warn!(host, %error, spans, "cannot send traces to the collector; dropping them");
                }
                Ok(()) if !reached => {
                    tracing::info!(host = self.host, "sending traces to the collector again")
                }
                _ => {}
            }
            if (is_tick || spans.is_empty())
                && let dropped @ 1.. = dropped.swap(0, Ordering::Relaxed)
            {
                tracing::warn!(dropped, "trace queue full; spans dropped");
            }
            reached = sent.is_ok();
            batch.clear();
        }
    }

    async fn send(&self, spans: &[Span]) -> io::Result<()> {
        let body = serde_json::to_string(&request(&self.broker, spans))?;
        check_status(&self.post(&body).await?)
    }

    /// Sends a request and returns the head of the response.
    async fn post(&self, body: &str) -> io::Result<Parts> {
        let request = Request::post(self.path.as_str())
            .header(HOST, self.host.as_str())
            .header(CONTENT_TYPE, "application/json")
            .header(CONNECTION, "close")
            .body(body.to_owned())
            .map_err(io::Error::other)?;
        let connect = |address, _| Ok(TcpStream::connect(address));
        let dialled = self.routes.dial(&self.host, REQUEST_TIMEOUT, connect).await;
        let stream = dialled.map_err(|failure| match failure {
            DialFailure::Attempt(error) => error,
            DialFailure::Unreached(why) => io::Error::other(why.to_string()),
        })?;
        let answer = timeout(REQUEST_TIMEOUT, exchange(stream, request)).await?;
        // For a failure of the socket, only the source says what has happened.
        answer.map_err(|error| match error.source() {
            Some(cause) => io::Error::other(cause.to_string()),
            None => io::Error::other(format!("the collector responded: {error}")),
        })
    }
}

/// Ends when the batch is full, or the broker has stopped. Cancel-safe.
async fn fill(batch: &mut Vec<Span>, spans: &mut mpsc::Receiver<Span>) {
    while spans.recv_many(batch, BATCH_MAX - batch.len()).await > 0 {}
}

async fn exchange(stream: TcpStream, request: Request<String>) -> hyper::Result<Parts> {
    let (mut sender, connection) = http1::Builder::new()
        .title_case_headers(true)
        .max_buf_size(ANSWER_BYTES_MAX)
        .handshake(TokioIo::new(stream))
        .await?;
    let mut answer = pin!(sender.send_request(request));
    let response = tokio::select! {
        response = &mut answer => response?,
        // A connection may end in the same step in which it delivers the response.
        ended = connection => answer.await.map_err(|error| ended.err().unwrap_or(error))?,
    };
    Ok(response.into_parts().0)
}

/// Fails unless the response has a status of success.
fn check_status(answer: &Parts) -> io::Result<()> {
    if answer.status.is_success() {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "the collector responded: {:?} {}",
        answer.version, answer.status
    )))
}

/// The attributes that are numbers in the conventions, or in the spans of clients.
const INTEGERS: [&str; 2] = ["messaging.batch.message_count", "messaging.quorate.offset"];

/// The JSON of OTLP writes an integer as a string too.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
enum AttributeValue {
    StringValue(String),
    IntValue(String),
}

#[derive(Serialize)]
struct Attribute {
    key: &'static str,
    value: AttributeValue,
}

impl Attribute {
    fn new(key: &'static str, value: &str) -> Self {
        let value = if INTEGERS.contains(&key) {
            AttributeValue::IntValue(value.to_owned())
        } else {
            AttributeValue::StringValue(value.to_owned())
        };
        Self { key, value }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct OtlpSpan {
    trace_id: String,
    span_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    parent_span_id: Option<String>,
    name: &'static str,
    kind: u8,
    start_time_unix_nano: String,
    end_time_unix_nano: String,
    attributes: Vec<Attribute>,
    status: BTreeMap<&'static str, u8>,
}

/// The body of an export request.
fn request(broker: &str, spans: &[Span]) -> serde_json::Value {
    let spans: Vec<_> = spans.iter().map(otlp_span).collect();
    let resource = [
        Attribute::new("service.name", "quorate"),
        Attribute::new("service.instance.id", broker),
        Attribute::new("service.version", env!("CARGO_PKG_VERSION")),
    ];
    serde_json::json!({
        "resourceSpans": [{
            "resource": { "attributes": resource },
            "scopeSpans": [{ "scope": { "name": "quorate" }, "spans": spans }],
        }],
    })
}

fn otlp_span(span: &Span) -> OtlpSpan {
    /// The OTLP codes of a server span and of a failure.
    const SERVER: u8 = 2;
    const ERROR: u8 = 2;
    let nanos = |micros: u64| (u128::from(micros) * 1_000).to_string();
    let attributes = span.attributes.iter();
    OtlpSpan {
        trace_id: format!("{:032x}", span.trace),
        span_id: format!("{:016x}", span.id),
        parent_span_id: span.parent.map(|parent| format!("{parent:016x}")),
        name: span.name,
        kind: SERVER,
        start_time_unix_nano: nanos(span.began_us),
        end_time_unix_nano: nanos(span.ended_us),
        attributes: attributes
            .map(|(key, value)| Attribute::new(key, value))
            .collect(),
        status: span.failed.then_some(("code", ERROR)).into_iter().collect(),
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    fn span(id: u64) -> Span {
        Span {
            trace: 0xabc,
            id,
            parent: (id > 1).then_some(1),
            name: "publish",
            began_us: 1_000_001,
            ended_us: 1_000_009,
            failed: id > 1,
            attributes: vec![
                ("messaging.destination.name", "orders".to_owned()),
                ("messaging.quorate.offset", "7".to_owned()),
            ],
        }
    }

    #[test]
    fn spans_are_encoded_as_otlp() {
        let body = request("broker-1", &[span(1), span(2)]);
        let spans = &body["resourceSpans"][0]["scopeSpans"][0]["spans"];
        assert_eq!(spans[0]["traceId"], "00000000000000000000000000000abc");
        assert_eq!(spans[0]["startTimeUnixNano"], "1000001000");
        assert_eq!(spans[0].get("parentSpanId"), None);
        assert_eq!(spans[1]["parentSpanId"], "0000000000000001");
        assert_eq!(spans[1]["status"]["code"], 2);
        let attribute = &spans[0]["attributes"][0];
        assert_eq!(attribute["value"]["stringValue"], "orders");
        assert_eq!(spans[0]["attributes"][1]["value"]["intValue"], "7");
    }

    #[quorate_tests::test(start_paused = true)]
    async fn full_batches_are_sent_while_the_clock_stands_still() {
        // The paused clock does not advance while a blocking task runs.
        let (_running, ended) = tokio::sync::oneshot::channel::<()>();
        tokio::task::spawn_blocking(move || ended.blocking_recv());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let exporter = start(
            &format!("http://{}", listener.local_addr().unwrap()),
            "broker-1",
        );

        (0..=WAITING_MAX).for_each(|_| exporter.record(span(1)));

        for _ in 0..WAITING_MAX / BATCH_MAX {
            assert_eq!(serve(&listener, "200 OK").await, "POST /v1/traces HTTP/1.1");
        }
    }

    #[tokio::test]
    async fn only_a_success_status_is_accepted() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let collector = Collector {
            host: listener.local_addr().unwrap().to_string(),
            path: TRACES.to_owned(),
            routes: Arc::new(NameDialer::new(false)),
            broker: "broker-1".to_owned(),
        };
        let framing = "HTTP/1.1 200 \r\n\r\n".len();
        let of_length = |bytes: usize| format!("200 {}", "x".repeat(bytes - framing));
        let (longest, too_long) = (of_length(ANSWER_BYTES_MAX), of_length(ANSWER_BYTES_MAX + 1));
        let spans = [span(1)];
        for (status, refusal) in [
            ("200 OK", None),
            ("204 No Content", None),
            ("200 OK\r\nContent-Length: 9", None),
            (longest.as_str(), None),
            (too_long.as_str(), Some("message head is too large")),
            ("404 Not Found", Some("HTTP/1.1 404 Not Found")),
            ("fine", Some("invalid HTTP status-code parsed")),
        ] {
            let (sent, _) = tokio::join!(collector.send(&spans), serve(&listener, status));
            let expected = refusal.map(|text| format!("the collector responded: {text}"));
            assert_eq!(sent.err().map(|error| error.to_string()), expected);
        }
    }

    /// Accepts one request, answers with this status, and returns the first line of the request.
    async fn serve(listener: &TcpListener, status: &str) -> String {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut heard = Vec::new();
        while !heard.ends_with(b"}]}]}]}") {
            stream.read_buf(&mut heard).await.unwrap();
        }
        let answer = format!("HTTP/1.1 {status}\r\n\r\n");
        stream.write_all(answer.as_bytes()).await.unwrap();
        let heard = String::from_utf8(heard).unwrap();
        heard.lines().next().unwrap().to_owned()
    }

    #[tokio::test]
    async fn endpoint_is_a_base_url_or_the_whole_address() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        for (path, expected) in [
            ("", "/v1/traces"),
            ("/", "/v1/traces"),
            ("/otlp/", "/otlp/v1/traces"),
            ("/otlp/v1/traces", "/otlp/v1/traces"),
        ] {
            let exporter = start(&format!("http://{address}{path}"), "broker-1");
            exporter.record(span(1));
            let request = serve(&listener, "200 OK").await;
            assert_eq!(request, format!("POST {expected} HTTP/1.1"));
        }
    }
}
