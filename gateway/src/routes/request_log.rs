//! Gives each request an id, returns it in the response, and logs requests that failed with a 5xx
//! status.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue};
use axum::middleware::Next;
use axum::response::Response;
use parking_lot::Mutex;

use crate::clock::GatewayClock;
use crate::problem::Problem;

const ID: HeaderName = HeaderName::from_static("x-request-id");
/// A caller's id that is longer is replaced.
const ID_BYTES_MAX: usize = 128;
/// Least time between two log messages about failed requests; failures in between are counted.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// Assigns request ids and logs failed requests.
#[derive(Debug)]
pub(crate) struct RequestLog {
    clock: GatewayClock,
    /// Start time in milliseconds since the Unix epoch: ids of two runs of the gateway differ.
    run: u128,
    requests: AtomicU64,
    failures: Mutex<FailureLogLimit>,
}

#[derive(Debug, Default)]
struct FailureLogLimit {
    logged_at: Option<Duration>,
    suppressed: u64,
}

impl FailureLogLimit {
    /// Whether to log this failure; if so, how many were suppressed since the last message.
    fn due(&mut self, now: Duration) -> Option<u64> {
        if self
            .logged_at
            .is_some_and(|logged_at| now < logged_at + LOG_INTERVAL)
        {
            self.suppressed += 1;
            return None;
        }
        self.logged_at = Some(now);
        Some(std::mem::take(&mut self.suppressed))
    }
}

impl RequestLog {
    pub(crate) fn new(clock: GatewayClock) -> Self {
        Self {
            clock,
            run: clock.wall().as_millis(),
            requests: AtomicU64::new(0),
            failures: Mutex::default(),
        }
    }

    /// The caller's own id if it is printable ASCII without spaces, so that its log and this one
    /// can be joined.
    fn id(&self, headers: &HeaderMap) -> HeaderValue {
        let plain = |id: &&HeaderValue| {
            let id = id.as_bytes();
            (1..=ID_BYTES_MAX).contains(&id.len()) && id.iter().all(u8::is_ascii_graphic)
        };
        headers.get(ID).filter(plain).cloned().unwrap_or_else(|| {
            let number = self.requests.fetch_add(1, Ordering::Relaxed);
            let id = HeaderValue::try_from(format!("{:x}-{number}", self.run));
            // Hexadecimal digits and a dash are always a valid header value.
            id.unwrap_or(HeaderValue::from_static("unknown"))
        })
    }
}

/// The layer around all paths. It sees a [`Problem`] before `problem::render` writes it as JSON.
pub(crate) async fn log_request(
    State(log): State<Arc<RequestLog>>,
    request: Request,
    next: Next,
) -> Response {
    let id = log.id(request.headers());
    let method = request.method().clone();
    let uri = request.uri().clone();
    let began = log.clock.monotonic();
    let mut response = next.run(request).await;
    let now = log.clock.monotonic();
    // Only a problem counts as a failure: a 503 of `/readyz` is the correct answer of a broker that
    // is not ready.
    if let Some(problem) = response.extensions().get::<Problem>()
        && problem.status().is_server_error()
        && let Some(suppressed) = log.failures.lock().due(now)
    {
        tracing::warn!(
            request = id.to_str().unwrap_or_default(),
            %method,
            path = %without_key(uri.path()).escape_debug(),
            status = problem.status().as_u16(),
            code = %problem.code(),
            detail = %problem.detail().escape_debug(),
            took = ?now.saturating_sub(began),
            suppressed = (suppressed > 0).then_some(suppressed),
            "request failed"
        );
    }
    response.headers_mut().insert(ID, id);
    response
}

/// The key of a record is data of the application, and logs are passed on in debug bundles.
fn without_key(path: &str) -> String {
    let route = path
        .strip_prefix("/v1/topics/")
        .and_then(|rest| rest.split_once('/'));
    match route {
        Some((topic, rest)) if rest.starts_with("keys/") => format!("/v1/topics/{topic}/keys/KEY"),
        _ => path.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn printable_request_id_is_kept_and_others_are_replaced() {
        let log = RequestLog::new(GatewayClock::start());
        let id = |text: &str| {
            let headers = [(ID, HeaderValue::from_str(text).unwrap())];
            log.id(&headers.into_iter().collect())
        };
        assert_eq!(id("till-7/42"), "till-7/42");
        for strange in ["", "a b", &"x".repeat(129)] {
            assert_ne!(id(strange), strange);
        }
        assert_ne!(id(""), id(""), "each request gets its own id");
    }

    #[test]
    fn key_of_a_record_is_not_logged() {
        assert_eq!(
            without_key("/v1/topics/keys/keys/a/keys/b"),
            "/v1/topics/keys/keys/KEY"
        );
        assert_eq!(
            without_key("/v1/topics/keys/records"),
            "/v1/topics/keys/records"
        );
    }

    #[test]
    fn failures_are_logged_once_a_second_with_a_count() {
        let mut failures = FailureLogLimit::default();
        let logged_at: Vec<_> = (0..25)
            .map(|tenth| failures.due(Duration::from_millis(100 * tenth)))
            .collect();
        let lines: Vec<_> = logged_at.into_iter().flatten().collect();
        assert_eq!(lines, [0, 9, 9]);
    }
}
