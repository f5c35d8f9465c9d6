//! Tickets: futures that resolve to the outcome of a request to a Raft group.

use crate::quotas::{AdmittedBatch, BatchPermits};

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use quorate_protocol::{ReplicaId, Term};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

/// Why a request to a Raft group failed, or has an unknown outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GroupError {
    /// Nothing was appended: another replica leads, or none.
    #[error("this replica does not lead its group in term {term}")]
    NotLeader {
        /// The leader, if one is known.
        leader: Option<ReplicaId>,
        /// The term.
        term: Term,
    },
    /// Nothing was appended: the leader has not applied the first entry of its term yet.
    #[error("the group's new leader is not ready yet; try again")]
    NotReady,
    /// Nothing was appended: the disk is full. The group accepts proposals again once there is
    /// space.
    #[error("the disk is full")]
    DiskFull,
    /// The entry was appended, but the leadership ended before it was committed. It may or may not
    /// stay in the log.
    #[error("leadership ended before the entry was committed")]
    Unknown,
    /// The replica has halted or its disk has failed. An appended entry may or may not stay in the
    /// log.
    #[error("the replica has halted and accepts nothing; see the broker's log for the reason")]
    Poisoned,
    /// Nothing was appended: the group was closed.
    #[error("the group is closed")]
    Closed,
    /// Nothing was appended: another change of the members, or of the leader, is in progress.
    #[error("another change of the group's members or leader is in progress; try again later")]
    ChangePending,
    /// Nothing was appended: this change of the members is not possible.
    #[error("invalid membership change: {0}")]
    ChangeRefused(&'static str),
}

/// The outcome of a request. Dropping the ticket does not cancel the request.
#[derive(Debug)]
pub struct Ticket<R>(oneshot::Receiver<Result<R, GroupError>>);

impl<R> Future for Ticket<R> {
    type Output = Result<R, GroupError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        // Without a responder the shard has stopped. It may have appended the proposal before.
        Pin::new(&mut self.0)
            .poll(context)
            .map(|outcome| outcome.unwrap_or(Err(GroupError::Unknown)))
    }
}

/// Permits of a proposer, which are dropped when its proposal is committed or has failed.
pub(crate) type ProposerPermits = Option<Box<BatchPermits>>;

/// All that is reserved for a request.
pub(super) type RequestPermits = (Vec<OwnedSemaphorePermit>, ProposerPermits);

/// The sending end of a ticket. It also holds the memory that is reserved for the request.
#[derive(Debug)]
pub struct Responder<R> {
    sender: oneshot::Sender<Result<R, GroupError>>,
    permits: RequestPermits,
}

impl<R> Responder<R> {
    /// A responder and its ticket. `permits` are released when the ticket is settled.
    pub fn new(permits: Vec<OwnedSemaphorePermit>) -> (Self, Ticket<R>) {
        Self::holding((permits, None))
    }

    pub(super) fn holding(permits: RequestPermits) -> (Self, Ticket<R>) {
        let (sender, receiver) = oneshot::channel();
        (Self { sender, permits }, Ticket(receiver))
    }

    /// The permit that ends with this broker's flush of the proposal.
    pub(super) fn take_until_flush(&mut self) -> Option<AdmittedBatch> {
        self.permits.1.as_mut()?.take_until_flush()
    }

    /// Settles the ticket and returns the permits, which stay taken until they are dropped.
    pub(super) fn settle_early(self, outcome: Result<R, GroupError>) -> RequestPermits {
        drop(self.sender.send(outcome));
        self.permits
    }

    /// Settles the ticket, which may have been dropped.
    pub fn settle(self, outcome: Result<R, GroupError>) {
        drop(self.permits);
        drop(self.sender.send(outcome));
    }
}
