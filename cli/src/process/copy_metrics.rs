//! The Prometheus metrics of `mirror` and `backup create --follow`, over plain HTTP. They hold
//! numbers only, no names.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::header::CONTENT_TYPE;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode, http};
use hyper_util::rt::TokioIo;
use prometheus_client::encoding::text;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use quorate_copy::{CopyProgress, Counters, clock};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{AbortHandle, JoinSet};

use crate::failure::Failure;

/// A further connection closes the oldest one, so idle connections cannot delay a scrape.
const CONNECTIONS_MAX: usize = 64;
const REQUEST_BYTES_MAX: usize = 8 << 10;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const PLAIN_TEXT: &str = "text/plain; charset=utf-8";

/// The option that enables the metrics.
#[derive(Debug, clap::Args)]
pub(crate) struct MetricsOption {
    /// Serve Prometheus metrics of the lag at http://ADDRESS/metrics, such as 127.0.0.1:4751,
    /// without authentication [default: off]
    #[arg(long, value_name = "ADDRESS", help_heading = None::<&str>)]
    pub(crate) metrics_listen: Option<SocketAddr>,
}

#[derive(Clone, Debug)]
struct CopyMetrics {
    kind: &'static str,
    interval: Duration,
    started_us: u64,
    progress: CopyProgress,
}

impl MetricsOption {
    /// Listens at once. The future serves the metrics of a copy with this time between its rounds;
    /// it never ends.
    pub(crate) fn serve(
        &self,
        kind: &'static str,
        interval: Duration,
        progress: &CopyProgress,
    ) -> Result<impl Future<Output = Infallible> + use<>, Failure> {
        let listen = |address: SocketAddr| {
            let listener = std::net::TcpListener::bind(address).and_then(|listener| {
                listener.set_nonblocking(true)?;
                TcpListener::from_std(listener)
            });
            listener.map_err(|error| {
                Failure::system(format!("cannot listen on {address}"), &error)
                    .with_help("choose another address for --metrics-listen")
            })
        };
        let listener = self.metrics_listen.map(listen).transpose()?;

        let metrics = CopyMetrics {
            kind,
            interval,
            started_us: clock::now_us(),
            progress: progress.clone(),
        };
        Ok(async move {
            match listener {
                Some(listener) => metrics.accept(listener, REQUEST_TIMEOUT).await,
                None => std::future::pending().await,
            }
        })
    }
}

impl CopyMetrics {
    async fn accept(self, listener: TcpListener, request_timeout: Duration) -> Infallible {
        let mut answers = JoinSet::new();
        let mut oldest_first = VecDeque::<AbortHandle>::new();
        loop {
            let stream = match listener.accept().await {
                Ok((stream, _)) => stream,
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection for metrics; will retry");
                    tokio::time::sleep(request_timeout).await;
                    continue;
                }
            };

            // The failure of a connection concerns only its caller.
            while answers.try_join_next().is_some() {}
            oldest_first.retain(|answer| !answer.is_finished());
            if oldest_first.len() >= CONNECTIONS_MAX
                && let Some(oldest) = oldest_first.pop_front()
            {
                oldest.abort();
            }

            let answer = tokio::time::timeout(request_timeout, self.clone().answer(stream));
            oldest_first.push_back(answers.spawn(answer));
        }
    }

    /// Serves one request, also if the caller has closed its side of the connection.
    async fn answer(self, stream: TcpStream) -> hyper::Result<()> {
        let service = service_fn(move |request| std::future::ready(self.response(&request)));
        http1::Builder::new()
            .keep_alive(false)
            .half_close(true)
            .title_case_headers(true)
            .max_buf_size(REQUEST_BYTES_MAX)
            .serve_connection(TokioIo::new(stream), service)
            .await
    }

    /// For `HEAD`, hyper leaves the body out.
    fn response(&self, request: &Request<Incoming>) -> http::Result<Response<String>> {
        let respond = |status: StatusCode, content_type: &str, body: String| {
            Response::builder()
                .status(status)
                .header(CONTENT_TYPE, content_type)
                .body(body)
        };

        let is_read = [Method::GET, Method::HEAD].contains(request.method());
        if !is_read || request.uri().path() != "/metrics" {
            let help = "only GET /metrics and HEAD /metrics exist\n";
            return respond(StatusCode::NOT_FOUND, PLAIN_TEXT, help.to_owned());
        }

        match self.text(&self.progress.get()) {
            Ok(text) => respond(StatusCode::OK, OPEN_METRICS, text),
            Err(error) => {
                let message = format!("cannot encode the metrics: {error}\n");
                respond(StatusCode::INTERNAL_SERVER_ERROR, PLAIN_TEXT, message)
            }
        }
    }

    fn text(&self, counters: &Counters) -> Result<String, fmt::Error> {
        let labels = [("kind".into(), self.kind.into())];
        let mut registry = Registry::with_prefix_and_labels("quorate_copy", labels.into_iter());

        let lag = clock::age_of(counters.complete_until_us.unwrap_or(self.started_us));
        registry.register(
            "lag_seconds",
            "Time since the last complete round began, or since the start",
            ConstGauge::new(lag.as_secs_f64()),
        );
        registry.register(
            "interval_seconds",
            "Time between the starts of two rounds",
            ConstGauge::new(self.interval.as_secs_f64()),
        );
        registry.register(
            "incomplete_partitions",
            "Partitions that the last round did not copy to their end",
            ConstGauge::new(counters.incomplete_partitions),
        );

        // The encoder appends `_total` to the name of a counter.
        let mut count =
            |name, help, value: u64| registry.register(name, help, ConstCounter::new(value));
        count("rounds", "Finished rounds", counters.rounds);
        count(
            "failed_rounds",
            "Rounds that ended with an error",
            counters.failed_rounds,
        );
        count(
            "lost_files",
            "Files of the backup that were found missing or damaged",
            counters.lost_files,
        );
        count("records", "Copied records", counters.records);
        count("bytes", "Bytes of copied batches", counters.bytes);
        count(
            "missed_records",
            "Records that the source deleted before they were copied",
            counters.missed_records,
        );
        count(
            "released_records",
            "Finished jobs that group.release deleted before they were copied",
            counters.released_records,
        );

        let mut encoded = String::new();
        text::encode(&mut encoded, &registry)?;
        Ok(encoded)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    const SCRAPE: &str = "GET /metrics HTTP/1.1\r\n\r\n";
    const NO_TIMEOUT: Duration = Duration::MAX;

    fn metrics() -> CopyMetrics {
        CopyMetrics {
            kind: "mirror",
            interval: Duration::from_secs(1),
            started_us: 0,
            progress: CopyProgress::default(),
        }
    }

    /// Serves until the runtime of the test ends.
    async fn start(request_timeout: Duration) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(metrics().accept(listener, request_timeout));
        address
    }

    async fn read_until_closed(stream: &mut TcpStream) -> String {
        let mut response = String::new();
        tokio::time::timeout(
            Duration::from_secs(60),
            stream.read_to_string(&mut response),
        )
        .await
        .expect("the server closes the connection")
        .unwrap();
        response
    }

    async fn ask(address: SocketAddr, request: &str) -> String {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        stream.shutdown().await.unwrap();
        read_until_closed(&mut stream).await
    }

    #[test]
    fn alerts_and_page_name_the_metrics_that_exist() {
        let text = metrics().text(&Counters::default()).unwrap();
        let samples: Vec<_> = text.lines().filter(|line| !line.starts_with('#')).collect();
        let names = |text: &str| -> std::collections::BTreeSet<String> {
            let words = text.split(|c: char| !c.is_ascii_lowercase() && c != '_');
            words
                .filter(|word| word.starts_with("quorate_copy_"))
                .map(str::to_owned)
                .collect()
        };
        let page = |name| {
            let docs = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs");
            names(&std::fs::read_to_string(format!("{docs}/{name}")).unwrap())
        };

        let served = names(&samples.join("\n"));
        assert_eq!(page("reference/metrics.md"), served);
        assert!(page("operations/monitoring/alerts.yml").is_subset(&served));
        assert!(
            samples
                .iter()
                .all(|line| line.contains(r#"{kind="mirror"} "#))
        );
    }

    #[tokio::test]
    async fn other_paths_and_long_requests_are_refused() {
        let address = start(NO_TIMEOUT).await;
        let long = "x".repeat(REQUEST_BYTES_MAX);

        for (request, status) in [
            (SCRAPE, "200"),
            ("GET / HTTP/1.1\r\n\r\n", "404"),
            ("POST /metrics HTTP/1.1\r\n\r\n", "404"),
            (long.as_str(), "431"),
        ] {
            let response = ask(address, request).await;
            assert!(
                response.starts_with(&format!("HTTP/1.1 {status}")),
                "{response}"
            );
        }
    }

    #[tokio::test]
    async fn head_gets_the_headers_of_a_scrape_and_no_body() {
        let address = start(NO_TIMEOUT).await;

        let response = ask(address, "HEAD /metrics HTTP/1.1\r\n\r\n").await;

        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        assert!(head.starts_with("HTTP/1.1 200"), "{head}");
        assert!(head.contains(OPEN_METRICS), "{head}");
        assert_eq!(body, "");
    }

    #[tokio::test]
    async fn scrape_displaces_only_the_oldest_idle_connection() {
        let address = start(NO_TIMEOUT).await;
        let mut oldest = TcpStream::connect(address).await.unwrap();
        let mut younger = Vec::new();
        for _ in 1..CONNECTIONS_MAX {
            younger.push(TcpStream::connect(address).await.unwrap());
        }

        // The second scrape takes the place that the first has left.
        for _ in 0..2 {
            assert!(ask(address, SCRAPE).await.ends_with("# EOF\n"));
        }

        assert_eq!(read_until_closed(&mut oldest).await, "");
        for stream in &mut younger {
            stream.write_all(SCRAPE.as_bytes()).await.unwrap();
            assert!(read_until_closed(stream).await.ends_with("# EOF\n"));
        }
    }

    #[tokio::test]
    async fn idle_connection_is_closed_after_the_timeout() {
        let address = start(Duration::from_millis(10)).await;

        let mut idle = TcpStream::connect(address).await.unwrap();

        assert_eq!(read_until_closed(&mut idle).await, "");
    }
}
