//! Sends finished spans to an OpenTelemetry collector, as OTLP in JSON over plain HTTP, which every
//! collector accepts.
//!
//! The collector must run on this machine or in a trusted network. The broker never waits for it:
//! if the queue is full, spans are dropped and counted.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use std::{io, mem};

use quorate_broker::metrics::{Span, SpanSink};
use quorate_net::{DialFailure, NameDialer};
use serde::Serialize;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::timeout;

/// The capacity of the span queue.
const WAITING_MAX: usize = 4_096;
/// The most spans per request.
const BATCH_MAX: usize = 512;
/// Time between two requests.
const INTERVAL: Duration = Duration::from_secs(1);
/// The time limit of a connection to one address, and that of a request on it.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The path for traces, below that of the endpoint.
const TRACES: &str = "/v1/traces";
const NOT_FOUND: &str = "404";
/// The most bytes of a response that are read.
const ANSWER_BYTES_MAX: u64 = 256;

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
    /// The fallback path, tried if the collector answers 404.
    other_path: Option<String>,
    routes: Arc<NameDialer>,
    broker: String,
}

/// Starts a task that sends spans to `http://HOST:PORT[/PATH]` in the name of this broker. Must be
/// called within a tokio runtime.
pub(crate) fn start(endpoint: &str, broker: &str) -> Arc<dyn SpanSink> {
    let place = endpoint.trim_start_matches("http://");
    let (host, path) = place.split_once('/').unwrap_or((place, ""));
    let (path, other_path) = paths(path);
    let collector = Collector {
        host: host.to_owned(),
        path,
        other_path,
        routes: Arc::new(NameDialer::new(false)),
        broker: broker.to_owned(),
    };
    let (waiting, spans) = mpsc::channel(WAITING_MAX);
    let dropped = Arc::new(AtomicU64::new(0));
    // The task ends with the broker, which has the only sender.
    tokio::spawn(collector.serve(spans, Arc::clone(&dropped)));
    Arc::new(Exporter { waiting, dropped })
}

/// The trace path of a collector, and its fallback. An endpoint is a base URL, as for
/// `OTEL_EXPORTER_OTLP_ENDPOINT`; one with a path may also be the full URL, as for
/// `OTEL_EXPORTER_OTLP_TRACES_ENDPOINT`.
fn paths(path: &str) -> (String, Option<String>) {
    let path = match path.trim_end_matches('/') {
        "" => return (TRACES.to_owned(), None),
        path => format!("/{path}"),
    };
    if path.ends_with(TRACES) {
        (path, None)
    } else {
        (format!("{path}{TRACES}"), Some(path))
    }
}

impl Collector {
    async fn serve(mut self, mut spans: mpsc::Receiver<Span>, dropped: Arc<AtomicU64>) {
        let mut batch = Vec::new();
        let mut reached = true;
        while spans.recv_many(&mut batch, BATCH_MAX).await > 0 {
            let sent = self.send(&batch).await;
            let dropped = dropped.swap(0, Ordering::Relaxed);
            match &sent {
                // Log the first failure only, and the next one after a success.
                Err(error) if reached => {
                    let host = &self.host;
                    let spans = batch.len();
                    tracing::warn!(host, %error, spans, "cannot send traces to the collector; will retry");
                }
                Ok(()) if !reached => {
                    tracing::info!(host = self.host, "sending traces to the collector again")
                }
                _ => {}
            }
            if dropped > 0 {
                tracing::warn!(dropped, "trace queue full; spans dropped");
            }
            reached = sent.is_ok();
            batch.clear();
            tokio::time::sleep(INTERVAL).await;
        }
    }

    async fn send(&mut self, spans: &[Span]) -> io::Result<()> {
        let body = serde_json::to_vec(&request(&self.broker, spans))?;
        let mut answer = self.post(&body).await?;
        if let Some(other) = &mut self.other_path
            && status(&answer) == Some(NOT_FOUND)
        {
            mem::swap(&mut self.path, other);
            answer = self.post(&body).await?;
        }
        check_status(&answer)
    }

    /// Sends a request and returns the first line of the response.
    async fn post(&self, body: &[u8]) -> io::Result<String> {
        let connect = |address, _| Ok(TcpStream::connect(address));
        let dialled = self.routes.dial(&self.host, REQUEST_TIMEOUT, connect).await;
        let stream = dialled.map_err(|failure| match failure {
            DialFailure::Attempt(error) => error,
            DialFailure::Unreached(why) => io::Error::other(why.to_string()),
        })?;
        timeout(REQUEST_TIMEOUT, self.exchange(stream, body)).await?
    }

    async fn exchange(&self, mut stream: TcpStream, body: &[u8]) -> io::Result<String> {
        let head = format!(
            "POST {} HTTP/1.1\r\nHost: {}\r\nContent-Type: application/json\r\n\
             Content-Length: {}\r\nConnection: close\r\n\r\n",
            self.path,
            self.host,
            body.len()
        );
        stream.write_all(head.as_bytes()).await?;
        stream.write_all(body).await?;
        let mut answer = BufReader::new(stream.take(ANSWER_BYTES_MAX));
        let mut line = Vec::new();
        answer.read_until(b'\n', &mut line).await?;
        Ok(String::from_utf8_lossy(line.trim_ascii_end()).into_owned())
    }
}

/// The status in the first line of a response.
fn status(line: &str) -> Option<&str> {
    line.split(' ').nth(1)
}

/// Fails unless the response has a status of success.
fn check_status(line: &str) -> io::Result<()> {
    match status(line) {
        Some(status) if status.starts_with('2') => Ok(()),
        _ => Err(io::Error::other(format!(
            "the collector responded: {}",
            line.escape_debug()
        ))),
    }
}

/// A string value in OTLP.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct StringValue {
    string_value: String,
}

#[derive(Serialize)]
struct Attribute {
    key: &'static str,
    value: StringValue,
}

impl Attribute {
    fn new(key: &'static str, value: &str) -> Self {
        let string_value = value.to_owned();
        Self {
            key,
            value: StringValue { string_value },
        }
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
            attributes: vec![("messaging.destination.name", "orders".to_owned())],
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
    }

    #[test]
    fn only_a_success_status_is_accepted() {
        assert!(check_status("HTTP/1.1 200 OK").is_ok());
        assert!(check_status("HTTP/1.1 404 Not Found").is_err());
        assert!(check_status("").is_err());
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
        let exporter = start(&format!("http://{address}/spans"), "broker-1");
        exporter.record(span(1));
        let request = serve(&listener, "404 Not Found").await;
        assert_eq!(request, "POST /spans/v1/traces HTTP/1.1");
        assert_eq!(serve(&listener, "200 OK").await, "POST /spans HTTP/1.1");
    }
}
