//! The error response of the gateway: one type for all handlers, written in the format of the
//! request's path.
//!
//! Paths below `/v1` answer with `application/problem+json`, all others with
//! `{"error":{"code","message"}}`. Handlers return a [`Problem`]; the outermost layer, [`render`],
//! writes it.

use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use quorate::{Error, ErrorCode, Outcome};
use quorate_json::outcome_name;
use serde::Serialize;

use crate::json_text::json_text;

const PROBLEM_JSON: HeaderValue = HeaderValue::from_static("application/problem+json");
const JSON: HeaderValue = HeaderValue::from_static("application/json");
/// A problem type identifies an error code (RFC 9457 §3.1.1).
const TYPE_PREFIX: &str = "urn:quorate:error:";
const BEARER: HeaderValue = HeaderValue::from_static("Bearer realm=\"quorate\"");

/// The longest detail, not counting the marker of the omitted part.
const DETAIL_BYTES_MAX: usize = 1024;

/// A refused or failed request.
#[derive(Clone, Debug)]
pub(crate) struct Problem {
    /// For a denial by this gateway: the version of the access rules, which may be out of date.
    pub(crate) denied_by: Option<u64>,
    status: StatusCode,
    name: &'static str,
    code: ErrorCode,
    detail: String,
    outcome: Outcome,
    retry_after: Option<Duration>,
}

/// An error below `/v1`, or the error of one message (RFC 9457).
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct ProblemDetails<'a> {
    /// A URI that identifies the error code.
    r#type: String,
    title: &'static str,
    status: u16,
    detail: &'a str,
    #[cfg_attr(test, schemars(pattern("^QRT-[0-9A-F]{4}$")))]
    code: String,
    retryable: bool,
    #[cfg_attr(test, schemars(extend("enum" = ["not_applied", "applied", "unknown"])))]
    outcome: &'static str,
    retry_after_ms: Option<u64>,
}

/// An error outside `/v1`.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct UnversionedError<'a> {
    error: ErrorFields<'a>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct ErrorFields<'a> {
    code: &'static str,
    message: &'a str,
}

impl Problem {
    fn new(status: StatusCode, name: &'static str, code: ErrorCode, detail: String) -> Self {
        Self {
            denied_by: None,
            status,
            name,
            code,
            detail: shortened(detail),
            outcome: Outcome::NotApplied,
            retry_after: None,
        }
    }

    /// The problem with the HTTP status and short name of an error code.
    pub(crate) fn of(code: ErrorCode, detail: impl Into<String>) -> Self {
        let (status, name) = status_and_name(code);
        Self::new(status, name, code, detail.into())
    }

    /// The request is malformed or contradicts itself.
    pub(crate) fn invalid(detail: impl Into<String>) -> Self {
        let code = ErrorCode::INVALID_ARGUMENT;
        Self::new(StatusCode::BAD_REQUEST, "BAD_REQUEST", code, detail.into())
    }

    /// The caller is not authenticated.
    pub(crate) fn unauthorized(detail: impl Into<String>) -> Self {
        let code = ErrorCode::IDENTITY_REJECTED;
        Self::new(
            StatusCode::UNAUTHORIZED,
            "UNAUTHORIZED",
            code,
            detail.into(),
        )
    }

    /// The caller has no permission.
    pub(crate) fn forbidden(detail: impl Into<String>) -> Self {
        let code = ErrorCode::AUTHORIZATION_FAILED;
        Self::new(StatusCode::FORBIDDEN, "FORBIDDEN", code, detail.into())
    }

    /// This gateway's broker may be behind with the metadata, so another gateway should be asked.
    pub(crate) fn behind(detail: impl Into<String>) -> Self {
        Self::of(ErrorCode::STALE_TOPOLOGY, detail)
    }

    /// The request was meant for another host.
    pub(crate) fn misdirected(detail: impl Into<String>) -> Self {
        let status = StatusCode::MISDIRECTED_REQUEST;
        let code = ErrorCode::INVALID_ARGUMENT;
        Self::new(status, "BAD_REQUEST", code, detail.into())
    }

    /// The path or the named object does not exist.
    pub(crate) fn not_found(detail: impl Into<String>) -> Self {
        let code = ErrorCode::INVALID_ARGUMENT;
        Self::new(StatusCode::NOT_FOUND, "NOT_FOUND", code, detail.into())
    }

    /// The path exists, but does not support the method.
    pub(crate) fn method(detail: impl Into<String>) -> Self {
        let status = StatusCode::METHOD_NOT_ALLOWED;
        let code = ErrorCode::INVALID_ARGUMENT;
        Self::new(status, "METHOD_NOT_ALLOWED", code, detail.into())
    }

    /// The body is larger than allowed.
    pub(crate) fn too_large(detail: impl Into<String>) -> Self {
        let status = StatusCode::PAYLOAD_TOO_LARGE;
        let code = ErrorCode::BATCH_TOO_LARGE;
        Self::new(status, "TOO_LARGE", code, detail.into())
    }

    /// The path does not accept the body's media type.
    pub(crate) fn media_type(detail: impl Into<String>) -> Self {
        let status = StatusCode::UNSUPPORTED_MEDIA_TYPE;
        let code = ErrorCode::INVALID_ARGUMENT;
        Self::new(status, "UNSUPPORTED_MEDIA_TYPE", code, detail.into())
    }

    /// The client must use version 13 of the WebSocket protocol.
    pub(crate) fn socket_version() -> Self {
        let status = StatusCode::UPGRADE_REQUIRED;
        let code = ErrorCode::INVALID_ARGUMENT;
        let detail = "Sec-WebSocket-Version must be 13".to_owned();
        Self::new(status, "BAD_REQUEST", code, detail)
    }

    /// The request did not arrive in time.
    pub(crate) fn slow(detail: impl Into<String>) -> Self {
        let status = StatusCode::REQUEST_TIMEOUT;
        let code = ErrorCode::FRAME_TIMEOUT;
        Self::new(status, "TIMEOUT", code, detail.into())
    }

    /// A bug in the gateway.
    pub(crate) fn internal(detail: impl Into<String>) -> Self {
        let status = StatusCode::INTERNAL_SERVER_ERROR;
        Self::new(status, "INTERNAL", ErrorCode::INTERNAL, detail.into())
    }

    /// A limit of the gateway is reached; the request may succeed in a second.
    pub(crate) fn overloaded(detail: impl Into<String>) -> Self {
        let status = StatusCode::SERVICE_UNAVAILABLE;
        let code = ErrorCode::OVERLOADED;
        let problem = Self::new(status, "UNAVAILABLE", code, detail.into());
        problem.with_retry_after(Duration::from_secs(1))
    }

    /// The caller exceeds its rate limit.
    pub(crate) fn throttled(detail: impl Into<String>, wait: Duration) -> Self {
        let status = StatusCode::TOO_MANY_REQUESTS;
        let code = ErrorCode::QUOTA_EXCEEDED;
        Self::new(status, "THROTTLED", code, detail.into()).with_retry_after(wait)
    }

    /// The caller has as many streams as its quota allows.
    pub(crate) fn too_many_connections(detail: String, wait: Duration) -> Self {
        let status = StatusCode::TOO_MANY_REQUESTS;
        let code = ErrorCode::TOO_MANY_CONNECTIONS;
        Self::new(status, "THROTTLED", code, detail).with_retry_after(wait)
    }

    /// Answers with another status than the usual one of the error code.
    pub(crate) fn with_status(mut self, status: StatusCode) -> Self {
        self.status = status;
        self
    }

    /// For a request of which a part may have been applied. `progress` says what is known.
    pub(crate) fn partly_applied(mut self, progress: &str) -> Self {
        self.detail = shortened(format!("{progress}: {}", self.detail));
        self.outcome = Outcome::Unknown;
        self
    }

    pub(crate) fn with_retry_after(mut self, wait: Duration) -> Self {
        self.retry_after = Some(wait);
        self
    }

    /// The HTTP status.
    pub(crate) const fn status(&self) -> StatusCode {
        self.status
    }

    /// The short name, such as `TOPIC_NOT_FOUND`.
    pub(crate) const fn name(&self) -> &'static str {
        self.name
    }

    /// The stable code, shown as `QRT-040A`.
    pub(crate) const fn code(&self) -> ErrorCode {
        self.code
    }

    /// What happened, as human-readable text.
    pub(crate) fn detail(&self) -> &str {
        &self.detail
    }

    /// Whether the same request may succeed later.
    pub(crate) fn is_retryable(&self) -> bool {
        self.code.is_retryable() || self.retry_after.is_some()
    }

    /// Whether a publish may succeed later, also with a new producer or at another gateway.
    pub(crate) fn is_temporary(&self) -> bool {
        let is_of_producer = self.code.class() == ErrorCode::PRODUCER_FENCED.class()
            || self.code == ErrorCode::TOPIC_MISMATCH;
        self.is_retryable() || self.status.is_server_error() || is_of_producer || self.is_blocked()
    }

    /// Whether a publish has to wait for a failover, a restore, or room in a quota.
    pub(crate) fn is_blocked(&self) -> bool {
        self.code == ErrorCode::READ_ONLY_TOPIC || self.code == ErrorCode::QUOTA_EXCEEDED
    }

    /// How long to wait before the same request; `None`: unknown.
    pub(crate) const fn retry_after(&self) -> Option<Duration> {
        self.retry_after
    }

    /// `not_applied`, `applied` or `unknown`.
    pub(crate) const fn outcome(&self) -> &'static str {
        outcome_name(self.outcome)
    }

    /// The protocol's titles name certificates, but a caller may have a token or a login. They also
    /// name local problems, which only the command has.
    fn title(&self) -> &'static str {
        match self.code {
            ErrorCode::IDENTITY_REJECTED => "the credentials are missing or not accepted",
            ErrorCode::REVOKED => "the credentials are no longer valid",
            ErrorCode::INTERNAL => "the broker has a defect",
            code => code.info().map_or("error", |info| info.title),
        }
    }

    /// The fields of `application/problem+json`.
    pub(crate) fn details(&self) -> ProblemDetails<'_> {
        let code = self.code().to_string();
        ProblemDetails {
            r#type: format!("{TYPE_PREFIX}{code}"),
            title: self.title(),
            status: self.status().as_u16(),
            detail: self.detail(),
            code,
            retryable: self.is_retryable(),
            outcome: self.outcome(),
            retry_after_ms: self
                .retry_after
                .and_then(|wait| u64::try_from(wait.as_millis()).ok()),
        }
    }

    fn write(&self, versioned: bool) -> Response {
        let (kind, text) = if versioned {
            (PROBLEM_JSON, json_text(&self.details()))
        } else {
            let code = self.name();
            let message = self.detail();
            let error = ErrorFields { code, message };
            (JSON, json_text(&UnversionedError { error }))
        };
        let mut response = Response::new(Body::from(text));
        *response.status_mut() = self.status;
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, kind);
        if self.status == StatusCode::UNAUTHORIZED {
            headers.insert(header::WWW_AUTHENTICATE, BEARER);
        }
        if self.status == StatusCode::UPGRADE_REQUIRED {
            headers.insert(
                header::SEC_WEBSOCKET_VERSION,
                HeaderValue::from_static("13"),
            );
            headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
            headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
        }
        if let Some(wait) = self.retry_after {
            let seconds = wait.as_secs() + u64::from(wait.subsec_nanos() > 0);
            headers.insert(header::RETRY_AFTER, HeaderValue::from(seconds));
        }
        response
    }
}

/// Leaves out the middle of a long detail, which repeats the caller's input. Its end says what is
/// expected.
fn shortened(mut detail: String) -> String {
    if detail.len() > DETAIL_BYTES_MAX {
        let from = detail.floor_char_boundary(DETAIL_BYTES_MAX / 2);
        let to = detail.ceil_char_boundary(detail.len() - DETAIL_BYTES_MAX / 2);
        detail.replace_range(from..to, "[..]");
        detail.shrink_to_fit();
    }
    detail
}

/// The HTTP status and short name of an error code. Unassigned codes, which a newer broker may
/// send, are treated like the other codes of their class.
fn status_and_name(code: ErrorCode) -> (StatusCode, &'static str) {
    let in_class_of = |known: ErrorCode| code.class() == known.class();
    match code {
        ErrorCode::PROTOCOL_VIOLATION
        | ErrorCode::UNSUPPORTED_VERSION
        | ErrorCode::INVALID_ARGUMENT
        | ErrorCode::PARTIAL_DUPLICATE => (StatusCode::BAD_REQUEST, "BAD_REQUEST"),
        ErrorCode::CERTIFICATE_EXPIRED
        | ErrorCode::IDENTITY_REJECTED
        | ErrorCode::REVOKED
        | ErrorCode::AUTH_TIMEOUT
        | ErrorCode::NOT_MEMBER => (StatusCode::UNAUTHORIZED, "UNAUTHORIZED"),
        ErrorCode::AUTHORIZATION_FAILED => (StatusCode::FORBIDDEN, "FORBIDDEN"),
        ErrorCode::UNKNOWN_TOPIC => (StatusCode::NOT_FOUND, "TOPIC_NOT_FOUND"),
        ErrorCode::UNKNOWN_PARTITION | ErrorCode::UNKNOWN_GROUP => {
            (StatusCode::NOT_FOUND, "NOT_FOUND")
        }
        ErrorCode::ALREADY_EXISTS => (StatusCode::CONFLICT, "TOPIC_EXISTS"),
        ErrorCode::PRECONDITION_FAILED | ErrorCode::TOPIC_MISMATCH | ErrorCode::READ_ONLY_TOPIC => {
            (StatusCode::CONFLICT, "CONFLICT")
        }
        ErrorCode::FRAME_TOO_LARGE | ErrorCode::BATCH_TOO_LARGE => {
            (StatusCode::PAYLOAD_TOO_LARGE, "TOO_LARGE")
        }
        ErrorCode::OFFSET_OUT_OF_RANGE => {
            (StatusCode::RANGE_NOT_SATISFIABLE, "OFFSET_OUT_OF_RANGE")
        }
        ErrorCode::SLOW_CONSUMER => (StatusCode::TOO_MANY_REQUESTS, "SLOW_CONSUMER"),
        ErrorCode::DISK_FULL => (StatusCode::INSUFFICIENT_STORAGE, "STORAGE_FULL"),
        ErrorCode::TIMEOUT | ErrorCode::AMBIGUOUS_COMMIT | ErrorCode::WAIT_TIMEOUT => {
            (StatusCode::GATEWAY_TIMEOUT, "TIMEOUT")
        }
        ErrorCode::NOT_ENOUGH_REPLICAS
        | ErrorCode::LEADER_NOT_READY
        | ErrorCode::DATA_UNAVAILABLE => (StatusCode::SERVICE_UNAVAILABLE, "UNAVAILABLE"),
        _ if in_class_of(ErrorCode::PRODUCER_FENCED) => (StatusCode::CONFLICT, "CONFLICT"),
        _ if in_class_of(ErrorCode::QUOTA_EXCEEDED) => (StatusCode::TOO_MANY_REQUESTS, "THROTTLED"),
        _ if in_class_of(ErrorCode::NOT_LEADER) || in_class_of(ErrorCode::CONNECT) => {
            (StatusCode::SERVICE_UNAVAILABLE, "UNAVAILABLE")
        }
        _ => (StatusCode::INTERNAL_SERVER_ERROR, "INTERNAL"),
    }
}

/// Whether an error is final only for the client of this gateway, so that the same request works at
/// another one. That client is closed at a shutdown, and refused after the removal of its broker.
fn concerns_own_client(code: ErrorCode) -> bool {
    let (status, _) = status_and_name(code);
    status == StatusCode::UNAUTHORIZED
        || matches!(
            code,
            ErrorCode::CLOSED | ErrorCode::TLS | ErrorCode::IDENTITY_FILES
        )
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        let (mut status, mut name) = status_and_name(error.code());
        let mut retry_after = error.retry_after();
        if concerns_own_client(error.code()) {
            status = StatusCode::SERVICE_UNAVAILABLE;
            name = "UNAVAILABLE";
            retry_after = Some(Duration::from_secs(1));
        }

        let detail = match (error.outcome(), error.help()) {
            // Only the caller can find out whether the work was done, so the response says how.
            (Outcome::Unknown, Some(help)) => format!("{error} ({help})"),
            _ => error.to_string(),
        };
        Self {
            denied_by: None,
            status,
            name,
            code: error.code(),
            detail: shortened(detail),
            outcome: error.outcome(),
            retry_after,
        }
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let mut response = self.status.into_response();
        response.extensions_mut().insert(self);
        response
    }
}

/// Writes the [`Problem`] of a response in the format of the request's path.
pub(crate) async fn render(request: Request, next: Next) -> Response {
    let versioned = request.uri().path().starts_with("/v1/");
    let mut response = next.run(request).await;
    let Some(problem) = response.extensions_mut().remove::<Problem>() else {
        return response;
    };
    // An event stream has the status 200 and reports the problem in its events.
    if response.status() != problem.status() {
        return response;
    }
    let mut written = problem.write(versioned);
    // Keeps headers that inner layers added, such as those for CORS.
    for (name, value) in response.headers() {
        let is_new = !written.headers().contains_key(name) || name == header::WWW_AUTHENTICATE;
        if is_new && name != header::CONTENT_LENGTH {
            written.headers_mut().append(name.clone(), value.clone());
        }
    }
    written
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn title_of_a_401_fits_every_kind_of_credentials() {
        let withdrawn = Problem::of(ErrorCode::REVOKED, "this token was withdrawn");
        for problem in [Problem::unauthorized("this token is unknown"), withdrawn] {
            assert!(problem.details().title.starts_with("the credentials"));
        }
    }

    #[test]
    fn error_code_maps_to_documented_status() {
        for (code, status, name) in [
            (ErrorCode::INVALID_ARGUMENT, 400, "BAD_REQUEST"),
            (ErrorCode::PARTIAL_DUPLICATE, 400, "BAD_REQUEST"),
            (ErrorCode::AUTHORIZATION_FAILED, 403, "FORBIDDEN"),
            (ErrorCode::REVOKED, 401, "UNAUTHORIZED"),
            (ErrorCode::UNKNOWN_TOPIC, 404, "TOPIC_NOT_FOUND"),
            (ErrorCode::UNKNOWN_PARTITION, 404, "NOT_FOUND"),
            (ErrorCode::ALREADY_EXISTS, 409, "TOPIC_EXISTS"),
            (ErrorCode::PRODUCER_FENCED, 409, "CONFLICT"),
            (ErrorCode::TOPIC_MISMATCH, 409, "CONFLICT"),
            (ErrorCode::BATCH_TOO_LARGE, 413, "TOO_LARGE"),
            (ErrorCode::OFFSET_OUT_OF_RANGE, 416, "OFFSET_OUT_OF_RANGE"),
            (ErrorCode::DISK_FULL, 507, "STORAGE_FULL"),
            (ErrorCode::QUOTA_EXCEEDED, 429, "THROTTLED"),
            (ErrorCode::AMBIGUOUS_COMMIT, 504, "TIMEOUT"),
            (ErrorCode::WAIT_TIMEOUT, 504, "TIMEOUT"),
            (ErrorCode::NOT_ENOUGH_REPLICAS, 503, "UNAVAILABLE"),
            (ErrorCode::NOT_LEADER, 503, "UNAVAILABLE"),
            (ErrorCode::CONNECT, 503, "UNAVAILABLE"),
            (ErrorCode::INTERNAL, 500, "INTERNAL"),
        ] {
            let (found, short) = status_and_name(code);
            assert_eq!((found.as_u16(), short), (status, name), "{code}");
        }
    }
}
