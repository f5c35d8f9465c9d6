//! Deletes consumer groups, and changes their positions in the partitions that this broker leads.

use std::sync::Arc;

use quorate_protocol::{Bounded, ChangeGroup, ErrorCode, GroupChangeKind, GroupChanged};
use tokio::sync::oneshot;

use crate::consumer_groups::runtime::dispatcher::Input;
use crate::consumer_groups::runtime::service::{ConsumerGroups, GroupError};
use crate::metadata::{ConsumerGroup, Metadata};
use crate::partition::Partition;
use crate::partition::cursors::CursorChange;

impl ConsumerGroups {
    /// Deletes a group through `metadata`, or redrives it.
    ///
    /// # Errors
    /// There is no such group or topic, or a position could not be changed. Others may have been
    /// changed.
    pub(crate) async fn change(
        &self,
        wanted: &ChangeGroup,
        metadata: &Metadata,
    ) -> Result<GroupChanged, GroupError> {
        let group = self.group(wanted.name.as_str())?;
        match wanted.kind {
            GroupChangeKind::DELETE => {
                metadata
                    .delete_consumer_group(&group.name, wanted.dry_run)
                    .await?;
                Ok(GroupChanged {
                    changed: true,
                    positions: Bounded::empty(),
                    redriven: 0,
                })
            }
            GroupChangeKind::REDRIVE => self.redrive(&group, wanted).await,
            other => {
                let detail = format!("unknown change of a consumer group {other:?}");
                Err(GroupError::new(ErrorCode::INVALID_ARGUMENT, detail))
            }
        }
    }

    /// Changes the position of a group in one partition.
    pub(super) async fn move_position(
        &self,
        group: &Arc<ConsumerGroup>,
        partition: &Partition,
        change: CursorChange,
    ) -> Result<(), GroupError> {
        let spec = partition.spec();
        check_writable(partition)?;
        let (answer, done) = oneshot::channel();
        let input = |answer| Input::Move {
            partition: (spec.topic, spec.partition),
            change,
            answer,
        };
        self.send(group, input, answer).await?;
        let code = done.await.unwrap_or(ErrorCode::AMBIGUOUS_COMMIT);
        if code.is_ok() {
            return Ok(());
        }
        let label = spec.label();
        let name = code.name();
        let outcome = match code {
            // A write that was in flight when the leader changed may still be committed.
            ErrorCode::NOT_LEADER | ErrorCode::AMBIGUOUS_COMMIT => "may or may not be changed",
            _ => "was not changed",
        };
        let detail = format!("{label}: the position {outcome}: {name}");
        Err(GroupError::new(code, detail))
    }
}

/// The positions in a read-only copy are those of its source.
pub(super) fn check_writable(partition: &Partition) -> Result<(), GroupError> {
    partition.copy_status().check_writable().map_err(|refusal| {
        let detail = format!("{}: {}", partition.spec().label(), refusal.detail);
        GroupError::new(refusal.code, detail)
    })
}
