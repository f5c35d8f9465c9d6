//! The result of appending a batch, as a future.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use quorate_protocol::{BrokerId, ErrorCode, Offset, Outcome};

use crate::partition::machine::Reply;
use crate::partition::receipt::{Receipt, Refusal};
use crate::partition::spec::Members;
use crate::replication::{GroupError, Ticket};

/// Why a batch got no receipt.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{code}: {detail}")]
pub struct AppendError {
    /// The class and kind of the failure; determines whether the batch may be in the log.
    pub code: ErrorCode,
    /// What failed, and what to do.
    pub detail: String,
    /// The broker that leads the partition, if it is another one and known.
    pub leader: Option<BrokerId>,
    /// Records that are in the log already: index in the batch, offset.
    pub duplicates: Vec<(u32, Offset)>,
}

impl AppendError {
    /// Whether the batch is in the log.
    #[must_use]
    pub fn outcome(&self) -> Outcome {
        self.code.outcome()
    }

    pub(crate) fn of_refusal(refusal: Refusal) -> Self {
        let Refusal {
            code,
            detail,
            duplicates,
        } = refusal;
        Self {
            code,
            detail,
            leader: None,
            duplicates,
        }
    }

    pub(crate) fn of_failure(failure: &GroupError, members: &Members) -> Self {
        let leader = match failure {
            GroupError::NotLeader {
                leader: Some(replica),
                ..
            } => members.broker_of(*replica),
            _ => None,
        };
        let code = match failure {
            GroupError::NotLeader { .. } if leader.is_some() => ErrorCode::NOT_LEADER,
            GroupError::NotLeader { .. } => ErrorCode::LEADER_UNKNOWN,
            GroupError::NotReady => ErrorCode::LEADER_NOT_READY,
            GroupError::DiskFull => ErrorCode::DISK_FULL,
            GroupError::Closed => ErrorCode::STALE_TOPOLOGY,
            _ => ErrorCode::AMBIGUOUS_COMMIT,
        };
        Self {
            code,
            detail: failure.to_string(),
            leader,
            duplicates: Vec::new(),
        }
    }
}

/// A queued batch: resolves once its outcome is known.
///
/// Dropping this discards the result; the batch may still be appended.
#[derive(Debug)]
#[must_use = "awaiting this gives the receipt"]
pub struct PendingAppend {
    ticket: Ticket<Reply>,
    members: Members,
}

impl PendingAppend {
    pub(crate) fn new(ticket: Ticket<Reply>, members: Members) -> Self {
        Self { ticket, members }
    }
}

impl Future for PendingAppend {
    type Output = Result<Receipt, AppendError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let settled = ready!(Pin::new(&mut self.ticket).poll(context));
        Poll::Ready(match settled {
            Ok(Reply::Published(receipt)) => Ok(receipt),
            Ok(Reply::Refused(refusal)) => Err(AppendError::of_refusal(refusal)),
            Ok(Reply::Noted) => Err(AppendError::of_failure(&GroupError::Unknown, &self.members)),
            Err(failure) => Err(AppendError::of_failure(&failure, &self.members)),
        })
    }
}
