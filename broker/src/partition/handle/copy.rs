//! Reads the state of a partition for a copy, and writes a partition that is one.

use bytes::Bytes;
use quorate_protocol::{ConsumerGroupId, CopyState, ErrorCode, GroupPosition, Offset};

use crate::partition::append::AppendError;
use crate::partition::copy::{CopyEntry, CopyProposal, CopyStatus};
use crate::partition::cursors::{CURSORS_MAX, CursorChange, GroupCursor, encode_changes};
use crate::partition::handle::Partition;
use crate::partition::machine::{Proposal, Reply};
use crate::partition::reads::PartitionReadError;
use crate::partition::receipt::Refusal;
use crate::replication::ProposerPermits;

impl Partition {
    pub(crate) fn copy_status(&self) -> &CopyStatus {
        &self.shared.progress.copy
    }

    /// Whether the partition belongs to a copy that was not promoted.
    pub(crate) fn is_read_only(&self) -> bool {
        self.copy_status().is_read_only()
    }

    /// The state with everything that was committed before the call, and the cursors if they are
    /// wanted. In a fenced cluster, no publisher or group changes it afterwards. Cancel safe.
    pub(crate) async fn copy_state(
        &self,
        with_cursors: bool,
    ) -> Result<(CopyState, Vec<(ConsumerGroupId, GroupCursor)>), PartitionReadError> {
        self.serving()?;
        if self.shared.progress.fence.is_set() {
            self.await_appended().await?;
        }
        self.confirm().await?;
        let cursors = {
            let cursors = self.shared.cursors.read();
            let groups = cursors.groups().filter(|_| with_cursors);
            groups
                .filter_map(|group| Some((group, cursors.get(group)?.clone())))
                .collect()
        };
        let (log_start, end) = self.shared.progress.range();
        let state = CopyState {
            log_start,
            end,
            term: self.leadership().borrow().term,
            read_only: self.is_read_only(),
        };
        Ok((state, cursors))
    }

    /// Waits until the entries that this leader has admitted so far are applied.
    async fn await_appended(&self) -> Result<(), PartitionReadError> {
        // This takes a turn of the group, so the status includes all earlier turns.
        self.confirm().await?;
        let mut status = self.shared.group.watch();
        let before = *status.borrow();
        let applied = async {
            let now = status.wait_for(|now| {
                now.applied >= before.last || now.term != before.term || now.role != before.role
            });
            now.await.map(|now| now.applied >= before.last)
        };
        match self.health().unless_stalled(applied).await {
            Some(Ok(true)) => Ok(()),
            Some(Ok(false)) => Err(PartitionReadError::NotServing),
            Some(Err(_)) => Err(PartitionReadError::Closed),
            None => Err(self.shared.reads.stalled()),
        }
    }

    /// The entry that replaces or removes the cursor of a group in a log that ends at `expected`.
    pub(crate) fn position_entry(
        &self,
        group: ConsumerGroupId,
        position: Option<GroupPosition>,
        expected: Offset,
    ) -> Result<CopyEntry, AppendError> {
        let cursors = self.shared.cursors.read();
        if position.is_some() && cursors.len() >= CURSORS_MAX && cursors.get(group).is_none() {
            let detail = format!(
                "the partition has the positions of {CURSORS_MAX} consumer groups: delete one"
            );
            return Err(AppendError::of_refusal(Refusal::new(
                ErrorCode::QUOTA_EXCEEDED,
                detail,
            )));
        }
        let set = |position: GroupPosition| CursorChange::Set(Box::new(position.clamp(expected)));
        let changes = Bytes::from(encode_changes(&[(
            group,
            position.map_or(CursorChange::End, set),
        )]));
        Ok(CopyEntry::Cursors { expected, changes })
    }

    /// Queues an entry of a copy, in the order of the calls, and waits while the queue is full. The
    /// returned future resolves once the entry is applied here; dropping it changes nothing.
    pub(crate) async fn copy(
        &self,
        entry: CopyEntry,
        held: ProposerPermits,
    ) -> Result<impl Future<Output = Result<(), AppendError>> + use<>, AppendError> {
        let members = self.members();
        let queued = self
            .shared
            .group
            .propose_holding(Proposal::Copy(CopyProposal(entry)), held)
            .await;
        let ticket = queued.map_err(|failure| AppendError::of_failure(&failure, &members))?;
        Ok(async move {
            match ticket.await {
                Ok(Reply::Refused(refusal)) => Err(AppendError::of_refusal(refusal)),
                Ok(_) => Ok(()),
                Err(failure) => Err(AppendError::of_failure(&failure, &members)),
            }
        })
    }
}
