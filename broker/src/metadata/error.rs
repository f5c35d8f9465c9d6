//! The error type of metadata requests.

use quorate_protocol::ErrorCode;

use crate::replication::GroupError;

/// A request to the metadata that was refused or that failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{code}: {detail}")]
pub struct MetadataError {
    /// The kind of failure.
    pub code: ErrorCode,
    /// What failed, and what to do next.
    pub detail: String,
}

impl MetadataError {
    pub(crate) fn new(code: ErrorCode, detail: String) -> Self {
        Self { code, detail }
    }

    pub(crate) fn invalid(detail: impl Into<String>) -> Self {
        Self::new(ErrorCode::INVALID_ARGUMENT, detail.into())
    }

    pub(crate) fn unknown_topic(name: &str) -> Self {
        Self::new(
            ErrorCode::UNKNOWN_TOPIC,
            format!("there is no topic {name}"),
        )
    }

    /// A request needs a higher feature level than the cluster has.
    pub(crate) fn needs_higher_level(level: u16) -> Self {
        let detail = format!(
            "the cluster has feature level {level}: run quorate cluster finalize once all brokers run this \
             version"
        );
        Self::new(ErrorCode::FEATURE_NOT_FINALIZED, detail)
    }

    pub(super) fn of_failure(failure: &GroupError) -> Self {
        let code = match failure {
            GroupError::NotLeader { .. } => ErrorCode::LEADER_UNKNOWN,
            GroupError::NotReady => ErrorCode::LEADER_NOT_READY,
            GroupError::DiskFull => ErrorCode::DISK_FULL,
            GroupError::Closed => ErrorCode::DRAINING,
            _ => ErrorCode::AMBIGUOUS_COMMIT,
        };
        Self::new(code, format!("metadata group: {failure}"))
    }
}
