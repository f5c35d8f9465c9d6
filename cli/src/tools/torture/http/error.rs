//! Why an attempt at one gateway has failed, and whether the next gateway may be tried.

use std::fmt;
use std::time::Duration;

use serde::Deserialize;
use serde_json::Value;

/// How long a gateway may take to answer, as in the Node package.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct AttemptError {
    pub(crate) text: String,
    kind: AttemptErrorKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AttemptErrorKind {
    Temporary,
    Refused,
    Unexpected,
}

impl AttemptError {
    /// The connection has failed or ended.
    pub(crate) fn disconnected(error: impl fmt::Display) -> Self {
        Self {
            text: error.to_string(),
            kind: AttemptErrorKind::Temporary,
        }
    }

    /// The gateway has sent something that its reference does not allow.
    pub(crate) fn unexpected(what: impl fmt::Display) -> Self {
        Self {
            text: format!("unexpected answer: {:.400}", what.to_string()),
            kind: AttemptErrorKind::Unexpected,
        }
    }

    /// The error in a response, an event stream or a WebSocket.
    pub(super) fn reported(problem: &Value) -> Self {
        let status = problem.get("status").and_then(Value::as_u64);
        let code = problem.pointer("/error/code").and_then(Value::as_str);
        let is_temporary = problem.get("retryable") == Some(&Value::Bool(true))
            || matches!(status, Some(503 | 504))
            || matches!(code, Some("UNAVAILABLE" | "TIMEOUT"));

        Self {
            text: problem.to_string(),
            kind: if is_temporary {
                AttemptErrorKind::Temporary
            } else {
                AttemptErrorKind::Refused
            },
        }
    }

    pub(super) fn may_retry(&self) -> bool {
        self.kind == AttemptErrorKind::Temporary
    }

    /// Whether the gateway has reported an error that is final.
    pub(crate) fn is_refusal(&self) -> bool {
        self.kind == AttemptErrorKind::Refused
    }
}

pub(super) fn parse_json(bytes: &[u8]) -> Result<Value, AttemptError> {
    serde_json::from_slice(bytes).map_err(|error| {
        AttemptError::unexpected(format_args!("{error}: {}", String::from_utf8_lossy(bytes)))
    })
}

/// The fields that a client needs of an answer.
pub(crate) fn fields<'a, T: Deserialize<'a>>(answer: &'a Value) -> Result<T, AttemptError> {
    T::deserialize(answer)
        .map_err(|error| AttemptError::unexpected(format_args!("{error}: {answer}")))
}

/// Limits the time of an attempt.
pub(super) async fn in_time<T>(
    attempt: impl Future<Output = Result<T, AttemptError>>,
) -> Result<T, AttemptError> {
    let answer = tokio::time::timeout(ATTEMPT_TIMEOUT, attempt).await;
    answer.unwrap_or_else(|_| Err(AttemptError::disconnected("no answer within 10 s")))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_documented_errors_permit_a_retry() {
        for (problem, may_retry) in [
            (json!({"status": 429, "retryable": true}), true),
            (json!({"status": 504, "retryable": false}), true),
            (json!({"error": {"code": "UNAVAILABLE"}}), true),
            (json!({"status": 500, "retryable": false}), false),
            (json!({"error": {"code": "BAD_REQUEST"}}), false),
        ] {
            let error = AttemptError::reported(&problem);
            assert_eq!(error.may_retry(), may_retry, "{problem}");
        }
    }
}
