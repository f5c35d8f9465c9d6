//! Deletes consumer groups, and resets their positions in the partitions that this broker leads.

use std::sync::Arc;

use quorate_protocol::{
    Bounded, ChangeGroup, ErrorCode, Generation, GroupChangeKind, GroupChanged, MovedPosition,
    Offset, Start,
};
use tokio::sync::oneshot;

use crate::consumer_groups::admin::describe::position;
use crate::consumer_groups::runtime::dispatcher::Input;
use crate::consumer_groups::runtime::service::{ConsumerGroups, GroupError};
use crate::metadata::{ConsumerGroup, Metadata};
use crate::partition::Partition;
use crate::partition::cursors::CursorChange;

/// Maximum positions in one reply. No topic has this many partitions.
const POSITIONS_MAX: usize = 4_096;

impl ConsumerGroups {
    /// Deletes a group through `metadata`, or resets or redrives it.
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
            GroupChangeKind::RESET => self.reset(&group, wanted).await,
            GroupChangeKind::REDRIVE => self.redrive(&group, wanted).await,
            other => {
                let detail = format!("unknown change of a consumer group {other:?}");
                Err(GroupError::new(ErrorCode::INVALID_ARGUMENT, detail))
            }
        }
    }

    async fn reset(
        &self,
        group: &Arc<ConsumerGroup>,
        wanted: &ChangeGroup,
    ) -> Result<GroupChanged, GroupError> {
        let start = Start::try_from(wanted.start)
            .map_err(|error| GroupError::new(ErrorCode::INVALID_ARGUMENT, error.to_string()))?;
        let topic = wanted.topic.as_str();
        let led = self
            .led_in(topic)
            .into_iter()
            .map(|partition| (position(&partition, group), partition));
        let led: Vec<_> = led
            .filter(|(known, _)| known.is_some() || !topic.is_empty())
            .collect();
        if led.len() > POSITIONS_MAX {
            let detail = format!(
                "group {} has more than {POSITIONS_MAX} positions on this broker: reset one topic at a time",
                group.name
            );
            return Err(GroupError::new(ErrorCode::INVALID_ARGUMENT, detail));
        }
        // Resolve the start in all partitions first, so that one refusal leaves every position
        // unchanged.
        let mut starts = Vec::new();
        for (_, partition) in &led {
            let spec = partition.spec();
            check_writable(partition)?;
            let to = partition.resolve_start(start).await;
            let to = to.map_err(|error| {
                GroupError::new(error.code(), format!("{}: {error}", spec.label()))
            })?;
            starts.push(to);
        }
        let mut positions = Vec::new();
        for ((known, partition), to) in led.into_iter().zip(starts) {
            let spec = partition.spec();
            if !wanted.dry_run {
                // The generation is set when the change is written.
                let generation = Generation::default();
                let change = CursorChange::Reset {
                    next: to,
                    generation,
                };
                self.move_position(group, &partition, change).await?;
            }
            positions.push(MovedPosition {
                topic: spec.name.to_text(),
                partition: spec.partition,
                from: known.map_or(Offset::ZERO, |known| known.next),
                to,
            });
        }
        Ok(GroupChanged {
            changed: positions.iter().any(|moved| moved.from != moved.to),
            positions: Bounded::clipped(positions),
            redriven: 0,
        })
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
        let detail = format!("{label}: the position was not changed: {name}");
        Err(GroupError::new(code, detail))
    }
}

/// The positions in a read-only copy are those of its source.
fn check_writable(partition: &Partition) -> Result<(), GroupError> {
    partition.copy_status().check_writable().map_err(|refusal| {
        let detail = format!("{}: {}", partition.spec().label(), refusal.detail);
        GroupError::new(refusal.code, detail)
    })
}
