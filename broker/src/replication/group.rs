//! The handle of one Raft group, for other modules.

use std::fmt;
use std::sync::Arc;

use quorate_protocol::{GroupId, Offset, ReplicaId};
use quorate_storage::LogReader;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot, watch};

use crate::replication::inbox::Inbox;
use crate::replication::machine::StateMachine;
use crate::replication::membership::Change;
use crate::replication::shard::input::{GroupRequest, Input};
use crate::replication::status::{GroupStatus, Inspection};
use crate::replication::ticket::{GroupError, ProposerPermits, Responder, Ticket};

/// The memory that uncommitted proposals may take, of one group and of all groups together.
#[derive(Clone, Debug)]
pub(super) struct ProposalBudget {
    pub(super) group: Arc<Semaphore>,
    pub(super) group_units: u32,
    pub(super) total: Arc<Semaphore>,
    pub(super) total_units: u32,
}

/// Bytes per permit, so that the largest budget fits into a semaphore.
const UNIT: usize = 64;

impl ProposalBudget {
    /// The permits of a semaphore that bounds `bytes`.
    pub(super) fn units(bytes: u64) -> u32 {
        // A budget without permits would admit nothing, and tokio's semaphore has fewer than 2^29
        // permits on a 32-bit host.
        u32::try_from(bytes / UNIT as u64)
            .unwrap_or(u32::MAX)
            .clamp(1, 1 << 28)
    }

    /// Reserves memory in both budgets; callers are served in order. A proposal that is larger than
    /// a budget takes all of it.
    async fn reserve(&self, bytes: usize) -> Result<Vec<OwnedSemaphorePermit>, GroupError> {
        let units = u32::try_from(bytes.div_ceil(UNIT))
            .unwrap_or(u32::MAX)
            .max(1);
        let own = units.min(self.group_units);
        let all = units.min(self.total_units);
        let closed = |_| GroupError::Closed;
        let own = Arc::clone(&self.group)
            .acquire_many_owned(own)
            .await
            .map_err(closed)?;
        let all = Arc::clone(&self.total)
            .acquire_many_owned(all)
            .await
            .map_err(closed)?;
        Ok(vec![own, all])
    }
}

/// A Raft group on this broker. Cheap to clone.
pub struct Group<M: StateMachine> {
    pub(super) id: GroupId,
    pub(super) inbox: Arc<Inbox<Input<M>>>,
    pub(super) budget: ProposalBudget,
    pub(super) reader: LogReader,
    pub(super) status: watch::Receiver<GroupStatus>,
}

impl<M: StateMachine> Group<M> {
    /// The group's id.
    pub const fn id(&self) -> GroupId {
        self.id
    }

    /// Queues a proposal once there is memory for it. Proposals are appended in the order of the
    /// calls. Dropping the future before it is ready queues nothing.
    ///
    /// # Errors
    /// [`GroupError::Closed`] if the group is closed. The ticket reports all other errors.
    pub async fn propose(&self, proposal: M::Proposal) -> Result<Ticket<M::Reply>, GroupError> {
        self.propose_holding(proposal, None).await
    }

    /// As [`Self::propose`]. `held` lives as long as the proposal, also if the ticket does not.
    pub(crate) async fn propose_holding(
        &self,
        proposal: M::Proposal,
        held: ProposerPermits,
    ) -> Result<Ticket<M::Reply>, GroupError> {
        let permits = self.budget.reserve(M::size(&proposal)).await?;
        let (responder, ticket) = Responder::holding((permits, held));
        self.request(GroupRequest::Propose {
            group: self.id,
            proposal,
            responder,
        });
        Ok(ticket)
    }

    /// Transfers the leadership to another member, if this replica leads. Proposals wait meanwhile.
    /// If the member does not take over within an election timeout, this replica appends them.
    pub fn transfer(&self, to: ReplicaId) {
        self.request(GroupRequest::Transfer { group: self.id, to });
    }

    /// Removes the segments that end below an offset, because compacted files have their records.
    pub fn discard(&self, below: Offset) {
        let group = self.id;
        self.request(GroupRequest::Discard { group, below });
    }

    /// A function that gives the group a turn, for a state machine that has waited. It can be
    /// called on any thread.
    pub fn resumer(&self) -> impl Fn() + Send + Sync + use<M> {
        let group = self.id;
        let inbox = Arc::downgrade(&self.inbox);
        move || {
            if let Some(inbox) = inbox.upgrade() {
                inbox.put(Input::Request(GroupRequest::resume(group)));
            }
        }
    }

    /// Starts an election now instead of after an election timeout. Has no effect while there is a
    /// leader, while this replica waits for votes, or if it is not a voter.
    pub fn campaign(&self) {
        self.request(GroupRequest::Campaign(self.id));
    }

    /// Changes the members. Two or more changes together are one joint change, which the leader
    /// leaves by itself. Only one call can be in progress. The ticket is settled once the change is
    /// applied here.
    pub fn change(&self, changes: Vec<Change>) -> Ticket<()> {
        let (responder, ticket) = Responder::new(Vec::new());
        self.request(GroupRequest::Change {
            group: self.id,
            changes,
            responder,
        });
        ticket
    }

    /// The state of the replica now; none if it is closed or has halted.
    pub async fn inspect(&self) -> Option<Inspection> {
        let (reply, inspection) = oneshot::channel();
        self.request(GroupRequest::Inspect {
            group: self.id,
            reply,
        });
        inspection.await.ok().flatten()
    }

    /// Waits until this replica has applied everything that was committed on any replica at the
    /// time of the call. Cancel safe.
    ///
    /// # Errors
    /// [`GroupError::NotLeader`] unless a majority confirms that this replica leads.
    pub async fn read_barrier(&self) -> Result<(), GroupError> {
        let (responder, ticket) = Responder::new(Vec::new());
        self.request(GroupRequest::Read {
            group: self.id,
            responder,
        });
        ticket.await
    }

    fn request(&self, request: GroupRequest<M>) {
        self.inbox.put(Input::Request(request));
    }

    /// The stored log. It may hold entries that are not committed.
    pub const fn reader(&self) -> &LogReader {
        &self.reader
    }

    /// The replica's status now.
    pub fn status(&self) -> GroupStatus {
        *self.status.borrow()
    }

    /// The replica's status as it changes.
    pub fn watch(&self) -> watch::Receiver<GroupStatus> {
        self.status.clone()
    }
}

impl<M: StateMachine> Clone for Group<M> {
    fn clone(&self) -> Self {
        Self {
            id: self.id,
            inbox: Arc::clone(&self.inbox),
            budget: self.budget.clone(),
            reader: self.reader.clone(),
            status: self.status.clone(),
        }
    }
}

impl<M: StateMachine> fmt::Debug for Group<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Group")
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}
