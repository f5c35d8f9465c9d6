//! Gives each request an id, returns it in the response, and counts and logs the requests that
//! were refused or have failed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::Response;
use parking_lot::Mutex;
use quorate_protocol::{ErrorCode, Text};

use crate::app::App;
use crate::clock::GatewayClock;
use crate::listener::ConnectionInfo;
use crate::problem::Problem;
use crate::routes::authenticate::bearer;

const ID: HeaderName = HeaderName::from_static("x-request-id");
/// A caller's id that is longer is replaced.
const ID_BYTES_MAX: usize = 128;
/// Least time between two log messages about failed requests; failures in between are counted.
const LOG_INTERVAL: Duration = Duration::from_secs(1);
/// Least time between two log messages for refusals of one kind, which anyone can cause.
const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(10);
/// The logged part of a path. That of every route is shorter.
const PATH_BYTES_MAX: usize = 256;

/// Assigns request ids and logs failed requests.
#[derive(Debug)]
pub(crate) struct RequestLog {
    clock: GatewayClock,
    /// Start time in milliseconds since the Unix epoch: ids of two runs of the gateway differ.
    run: u128,
    requests: AtomicU64,
    failures: Mutex<FailureLogLimit>,
    /// By status, and by whether a token was sent: anonymous requests hide no expired token.
    refusals: Mutex<BTreeMap<(StatusCode, bool), FailureLogLimit>>,
}

#[derive(Debug, Default)]
struct FailureLogLimit {
    logged_at: Option<Duration>,
    suppressed: u64,
}

impl FailureLogLimit {
    /// Whether to log this failure; if so, how many were suppressed since the last message.
    fn due(&mut self, now: Duration, interval: Duration) -> Option<u64> {
        if self
            .logged_at
            .is_some_and(|logged_at| now < logged_at + interval)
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
            refusals: Mutex::default(),
        }
    }

    fn due(&self, now: Duration, status: StatusCode, has_token: bool) -> Option<u64> {
        if status.is_server_error() {
            return self.failures.lock().due(now, LOG_INTERVAL);
        }
        let mut refusals = self.refusals.lock();
        let limit = refusals.entry((status, has_token)).or_default();
        limit.due(now, REFUSAL_LOG_INTERVAL)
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
    State((log, app)): State<(Arc<RequestLog>, App)>,
    request: Request,
    next: Next,
) -> Response {
    let id = log.id(request.headers());
    let method = request.method().clone();
    let uri = request.uri().clone();
    let has_token = matches!(bearer(request.headers()), Ok(Some(_)));
    let connection = request.extensions().get::<ConnectionInfo>();
    let remote = connection.map(|connection| connection.address);
    let has_credentials = request.headers().contains_key(header::AUTHORIZATION)
        || connection.is_some_and(|connection| connection.certificate.is_some());
    let began = log.clock.monotonic();
    let mut response = next.run(request).await;
    let now = log.clock.monotonic();
    // Only a problem counts as a failure: a 503 of `/readyz` is the correct answer of a broker that
    // is not ready.
    if let Some(problem) = response.extensions().get::<Problem>() {
        let status = problem.status();
        let is_token_refused = has_token && status == StatusCode::UNAUTHORIZED;
        app.host().count_error(status.as_u16(), is_token_refused);

        if is_failed_publish(&method, uri.path(), problem, has_credentials) {
            app.host().count_publish_error(status.as_u16());
        }

        if let Some(suppressed) = log.due(now, status, has_token) {
            let request = id.to_str().unwrap_or_default();
            let path = Text::<PATH_BYTES_MAX>::clipped(&without_key(uri.path()));
            let path = path.as_str().escape_debug();
            let suppressed = (suppressed > 0).then_some(suppressed);
            if status.is_server_error() {
                tracing::warn!(
                    request,
                    %method,
                    %path,
                    status = status.as_u16(),
                    code = %problem.code(),
                    detail = %problem.detail().escape_debug(),
                    took = ?now.saturating_sub(began),
                    suppressed,
                    "request failed"
                );
            } else {
                tracing::info!(
                    request,
                    remote = remote.map(tracing::field::display),
                    %method,
                    %path,
                    status = status.as_u16(),
                    code = %problem.code(),
                    detail = detail_about_caller(problem),
                    suppressed,
                    "request refused"
                );
            }
        }
    }
    response.headers_mut().insert(ID, id);
    response
}

/// The detail of a refusal of the caller. That of an invalid request may quote a key or a value.
fn detail_about_caller(problem: &Problem) -> Option<&str> {
    let about_caller = [
        StatusCode::UNAUTHORIZED,
        StatusCode::FORBIDDEN,
        StatusCode::TOO_MANY_REQUESTS,
    ];
    about_caller
        .contains(&problem.status())
        .then(|| problem.detail())
}

/// Whether a problem is of a publish, and no routine answer for its sender.
fn is_failed_publish(
    method: &Method,
    path: &str,
    problem: &Problem,
    has_credentials: bool,
) -> bool {
    let is_unauthorized = problem.status() == StatusCode::UNAUTHORIZED;
    // Programs renew their tokens, and expect that a condition can be unmet.
    let is_routine = is_unauthorized || problem.code() == ErrorCode::PRECONDITION_FAILED;

    match (method.as_str(), topic_and_route(path)) {
        // Some senders begin each delivery without their password, and wait for the challenge.
        ("POST", Some((_, "ingest"))) => has_credentials || !is_unauthorized,
        ("POST", Some((_, "records"))) => !is_routine,
        ("PUT" | "DELETE", Some((_, route))) => route.starts_with("keys/") && !is_routine,
        _ => false,
    }
}

fn topic_and_route(path: &str) -> Option<(&str, &str)> {
    path.strip_prefix("/v1/topics/")?.split_once('/')
}

/// The key of a record is data of the application, and logs are passed on in debug bundles.
fn without_key(path: &str) -> String {
    match topic_and_route(path) {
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

    #[tokio::test]
    async fn each_kind_of_refusal_has_its_own_rate_limit() {
        let log = RequestLog::new(GatewayClock::start());
        let due =
            |seconds, status, has_token| log.due(Duration::from_secs(seconds), status, has_token);
        assert_eq!(due(0, StatusCode::UNAUTHORIZED, false), Some(0));
        assert_eq!(due(9, StatusCode::UNAUTHORIZED, false), None);
        assert_eq!(due(9, StatusCode::UNAUTHORIZED, true), Some(0));
        assert_eq!(due(9, StatusCode::NOT_FOUND, false), Some(0));
        assert_eq!(due(10, StatusCode::UNAUTHORIZED, false), Some(1));
    }

    #[test]
    fn detail_of_an_invalid_request_is_not_logged() {
        assert_eq!(detail_about_caller(&Problem::invalid("a value")), None);
        assert_eq!(detail_about_caller(&Problem::not_found("a key")), None);
        assert!(detail_about_caller(&Problem::forbidden("no rule")).is_some());
    }

    #[test]
    fn failures_are_logged_once_a_second_with_a_count() {
        let mut failures = FailureLogLimit::default();
        let logged_at: Vec<_> = (0..25)
            .map(|tenth| failures.due(Duration::from_millis(100 * tenth), LOG_INTERVAL))
            .collect();
        let lines: Vec<_> = logged_at.into_iter().flatten().collect();
        assert_eq!(lines, [0, 9, 9]);
    }
}
