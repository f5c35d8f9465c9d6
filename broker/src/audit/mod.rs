//! The audit log: changes and refusals with their principals. The embedding program writes the
//! file.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::{Access, ErrorCode, Permission};

/// How long a change waits for the line that precedes it.
const FLUSH_TIME_MAX: Duration = Duration::from_secs(1);
/// The reason in the line that precedes a change.
pub(crate) const INTENT_REASON: &str = "begun; the outcome is unknown unless a later line has it";

/// An action as the audit log and the cluster's history describe it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct AuditedAction {
    /// Such as `topic.delete`.
    pub name: String,
    /// The topic, consumer group, broker or principal; empty: the cluster.
    pub on: String,
    /// Human-readable details.
    pub detail: String,
}

impl AuditedAction {
    /// The action of this name on the topic or the consumer group of an access.
    #[must_use]
    pub fn new(name: &str, access: Access<'_>) -> Self {
        let (on, detail) = match access.permission {
            Permission::ManageGroup | Permission::DescribeGroup => (access.group, access.topic),
            _ => (access.topic, access.group),
        };
        Self {
            name: name.to_owned(),
            on: on.unwrap_or_default().to_owned(),
            detail: detail.unwrap_or_default().to_owned(),
        }
    }
}

/// One line of the audit log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditEvent {
    /// Microseconds since the Unix epoch.
    pub time_us: u64,
    /// The principal, such as `admin/alice`.
    pub principal: String,
    /// Its address; `None`: it came through the HTTP gateway of a broker.
    pub from: Option<SocketAddr>,
    /// The name of its program.
    pub via: String,
    /// The requested action, such as `topic.delete`.
    pub action: String,
    /// The topic, broker or principal; empty: the cluster.
    pub on: String,
    /// Human-readable details.
    pub detail: String,
    /// `OK`, or why it was refused or failed.
    pub code: ErrorCode,
    /// The human-readable reason; empty on success.
    pub reason: String,
    /// Identifies the connection in the logs of broker and client.
    pub session: String,
    /// How many refusals before this one were left out.
    pub suppressed: u64,
}

impl AuditEvent {
    /// Whether the line precedes its change. Its code is `AMBIGUOUS_COMMIT` then.
    #[must_use]
    pub fn is_intent(&self) -> bool {
        self.code == ErrorCode::AMBIGUOUS_COMMIT && self.reason == INTENT_REASON
    }
}

/// The certificate or token from which an `[[identity]]` rule has derived a principal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CredentialOrigin {
    /// The name that the rule has matched.
    pub name: String,
    /// The CA or the identity provider.
    pub issuer: String,
    /// The serial number of a certificate, in hexadecimal; empty for a token.
    pub serial: String,
}

impl CredentialOrigin {
    /// Keeps the first 256 characters of each text.
    #[must_use]
    pub fn new(name: &str, issuer: &str, serial: &str) -> Self {
        let [name, issuer, serial] =
            [name, issuer, serial].map(|text| text.chars().take(256).collect::<String>());
        Self {
            name,
            issuer,
            serial,
        }
    }
}

/// Writes the audit log.
pub trait AuditLog: fmt::Debug + Send + Sync {
    /// Adds a line. Never waits.
    fn write(&self, event: AuditEvent);

    /// Adds a line about a principal that an `[[identity]]` rule has given. By default, the origin
    /// is left out.
    fn write_with_origin(&self, event: AuditEvent, _origin: &CredentialOrigin) {
        self.write(event);
    }

    /// Calls `written` once the lines so far would outlast this process, or drops it. Never waits.
    fn flush_then(&self, written: Box<dyn FnOnce() + Send>) {
        written();
    }

    /// Whether the last lines could not be written.
    fn has_failed(&self) -> bool;
}

/// The audit settings of a broker.
#[derive(Debug, Clone, Default)]
pub struct Audit {
    /// `None`: there is no audit log.
    pub log: Option<Arc<dyn AuditLog>>,
    /// Also write each stream that a client opens.
    pub access: bool,
}

/// Waits for the lines so far. Returns whether the log has handled them in time.
pub(crate) async fn flush(log: &dyn AuditLog) -> bool {
    let (written, wait) = tokio::sync::oneshot::channel();
    log.flush_then(Box::new(move || {
        // Fails if the waiter has timed out.
        let _ = written.send(());
    }));
    matches!(tokio::time::timeout(FLUSH_TIME_MAX, wait).await, Ok(Ok(())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug)]
    struct SlowLog(Duration);

    impl AuditLog for SlowLog {
        fn write(&self, _: AuditEvent) {}

        fn flush_then(&self, written: Box<dyn FnOnce() + Send>) {
            let writing = tokio::time::sleep(self.0);
            drop(tokio::spawn(async move {
                writing.await;
                written();
            }));
        }

        fn has_failed(&self) -> bool {
            false
        }
    }

    #[tokio::test(start_paused = true)]
    async fn change_waits_for_the_log_for_a_limited_time() {
        assert!(flush(&SlowLog(FLUSH_TIME_MAX * 9 / 10)).await);
        assert!(!flush(&SlowLog(FLUSH_TIME_MAX * 11 / 10)).await);
    }
}
