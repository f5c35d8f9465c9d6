//! Adapts a route to webhooks and log shippers: Basic authentication, and statuses by which they
//! retry the right requests.

use std::time::Duration;

use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::problem::Problem;
use crate::request::unread_body::discard_body;
use crate::routes::authenticate::bearer;

/// Some senders send their password only after this challenge.
const BASIC: HeaderValue = HeaderValue::from_static("Basic realm=\"quorate\"");
/// About as long as an election takes.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// For conditions that last longer, because senders count their attempts. An OTLP exporter has 10 s
/// for all of them by default.
const RETRY_AFTER_BLOCKED: Duration = Duration::from_secs(5);
/// A browser sends at least one of these with a form.
const BROWSER_HEADERS: [&str; 3] = ["sec-fetch-site", "referer", "upgrade-insecure-requests"];

/// The layer around the guard of the route.
pub(super) async fn adapt(mut request: Request, next: Next) -> Response {
    let problem = if let Err(problem) = prepare(request.headers_mut()) {
        discard_body(request.into_body()).await;
        problem
    } else {
        let mut response = next.run(request).await;
        match response.extensions_mut().remove() {
            Some(problem) => problem,
            None => return response,
        }
    };
    let is_unauthorized = problem.status() == StatusCode::UNAUTHORIZED;
    let challenge = is_unauthorized.then_some([(header::WWW_AUTHENTICATE, BASIC)]);
    (challenge, with_common_status(problem)).into_response()
}

/// Refuses forms, and turns a Basic password into a bearer token for the guard.
pub(crate) fn prepare(headers: &mut HeaderMap) -> Result<(), Problem> {
    refuse_unknown_page(headers)?;
    let value = headers.get(header::AUTHORIZATION);
    let words = value.and_then(|value| value.to_str().ok()?.split_once(' '));
    if let Some((scheme, encoded)) = words
        && scheme.eq_ignore_ascii_case("basic")
    {
        let token = password_as_bearer(encoded).ok_or_else(|| {
            Problem::unauthorized("Basic authentication needs a token as its password")
        })?;
        headers.insert(header::AUTHORIZATION, token);
    }
    Ok(())
}

/// Every `Origin` has been checked before. An old browser or a proxy may leave it out, and this
/// route also takes the content types of forms. A browser adds cookies, certificates and Basic
/// passwords by itself, but never a bearer token.
fn refuse_unknown_page(headers: &HeaderMap) -> Result<(), Problem> {
    if headers.contains_key(header::ORIGIN) || matches!(bearer(headers), Ok(Some(_))) {
        return Ok(());
    }
    let is_sent = |name: &&str| headers.contains_key(*name);
    match BROWSER_HEADERS.into_iter().find(is_sent) {
        None => Ok(()),
        Some(name) => Err(Problem::forbidden(format!(
            "a request with the header {name} and no Origin may come from a form on another site: send `Authorization: Bearer TOKEN`"
        ))),
    }
}

fn password_as_bearer(encoded: &str) -> Option<HeaderValue> {
    let pair = String::from_utf8(STANDARD.decode(encoded.trim()).ok()?).ok()?;
    let (_user, password) = pair.split_once(':')?;
    let token = Some(password.trim()).filter(|token| !token.is_empty())?;
    HeaderValue::try_from(format!("Bearer {token}")).ok()
}

/// Only 503 is retried by all senders: Alertmanager gives up after 408 and 429, OTLP exporters
/// after 500 and 507, and syslog-ng after the third 504.
fn with_common_status(problem: Problem) -> Problem {
    if !problem.is_temporary() {
        return problem;
    }

    let wait = match problem.retry_after() {
        Some(wait) => wait,
        None if problem.is_blocked() => RETRY_AFTER_BLOCKED,
        None => RETRY_AFTER,
    };
    problem
        .with_status(StatusCode::SERVICE_UNAVAILABLE)
        .with_retry_after(wait)
}

#[cfg(test)]
mod tests {
    use quorate::ErrorCode;

    use super::*;

    #[test]
    fn only_temporary_errors_get_503_and_retry_after() {
        for (code, status) in [
            (ErrorCode::AMBIGUOUS_COMMIT, 503),
            (ErrorCode::DISK_FULL, 503),
            (ErrorCode::OVERLOADED, 503),
            (ErrorCode::FRAME_TIMEOUT, 503),
            (ErrorCode::CLOSED, 503),
            (ErrorCode::UNKNOWN_PRODUCER, 503),
            (ErrorCode::QUOTA_EXCEEDED, 503),
            (ErrorCode::READ_ONLY_TOPIC, 503),
            (ErrorCode::PRECONDITION_FAILED, 409),
            (ErrorCode::UNKNOWN_TOPIC, 404),
            (ErrorCode::BATCH_TOO_LARGE, 413),
        ] {
            let problem = with_common_status(Problem::of(code, ""));
            assert_eq!(problem.status().as_u16(), status, "{code}");
            assert_eq!(problem.retry_after().is_some(), status == 503, "{code}");
        }
        let throttled = with_common_status(Problem::throttled("", 7 * RETRY_AFTER));
        assert_eq!(throttled.status(), 503);
        assert_eq!(throttled.retry_after(), Some(7 * RETRY_AFTER));
    }
}
