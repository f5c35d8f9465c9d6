//! Counts the unfinished records that retention or a deletion has removed, and ends their waits.
//!
//! A position keeps such records as unsettled until a member has got their gap. What has been
//! counted is only in memory, so another leader counts them again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::{GroupOrder, Offset};
use tokio::sync::oneshot;

use crate::consumer_groups::log::lag::{GroupPosition, range};
use crate::consumer_groups::runtime::dispatcher::Input;
use crate::consumer_groups::runtime::service::{ConsumerGroups, GroupError};
use crate::metadata::ConsumerGroup;
use crate::partition::Partition;
use crate::partition::cursors::{CursorChange, GroupCursor};

/// Time between two rounds over the partitions.
const INTERVAL: Duration = Duration::from_secs(5);

/// The unsettled and the parked records below `start`, in a log that ends at `end`.
fn unfinished_below(cursor: &GroupCursor, start: Offset, end: Offset) -> u64 {
    let position = GroupPosition::new(cursor, start, end);
    position.missed + (cursor.parked() - position.parked)
}

impl ConsumerGroups {
    /// Checks the partitions that this broker leads. Never returns.
    pub(in crate::consumer_groups) async fn follow_log_starts(self) {
        let parts = &self.shared.parts;
        loop {
            tokio::time::sleep(parts.clock.interval(INTERVAL)).await;

            let topology = parts.metadata.topology();
            let groups: BTreeMap<_, _> = topology
                .consumer_groups()
                .map(|group| (group.id, group))
                .collect();
            self.shared
                .counted_below
                .lock()
                .retain(|(partition, group), _| {
                    groups.contains_key(group) && parts.partitions.by_group(*partition).is_some()
                });

            let mut led = parts.partitions.led();
            led.retain(|partition| range(partition).0 > Offset::ZERO && !partition.is_read_only());
            for partition in led {
                let ids: Vec<_> = partition.cursors().read().groups().collect();
                for group in ids.iter().filter_map(|id| groups.get(id)) {
                    if let Err(error) = self.end_removed(&partition, group).await {
                        tracing::debug!(group = group.name, %error, "could not end removed jobs; will retry");
                    }
                }
                tokio::task::yield_now().await;
            }
        }
    }

    /// Counts the records that were removed since the last call. Returns whether there are any.
    pub(super) fn count_removed(&self, partition: &Partition, group: &ConsumerGroup) -> bool {
        let (start, end) = range(partition);
        let cursors = partition.cursors().read();
        let below = |offset| {
            cursors
                .get(group.id)
                .map_or(0, |cursor| unfinished_below(cursor, offset, end))
        };

        let removed = below(start);
        if removed == 0 {
            return false;
        }

        let spec = partition.spec();
        let counted = self
            .shared
            .counted_below
            .lock()
            .insert((spec.group, group.id), start);
        let records = removed.saturating_sub(counted.map_or(0, below));
        drop(cursors);

        if records > 0 {
            self.shared
                .parts
                .metrics
                .group(&group.name, spec.name.as_str())
                .missed
                .add(records);
            tracing::warn!(
                group = group.name,
                partition = spec.label(),
                records,
                "records were removed before a consumer group had finished them"
            );
        }
        records > 0
    }

    async fn end_removed(
        &self,
        partition: &Partition,
        group: &Arc<ConsumerGroup>,
    ) -> Result<(), GroupError> {
        // No answer is awaited: the next round looks at the position again.
        if self.count_removed(partition, group) {
            // Before it counts, a work queue looks at the start of each log.
            self.ask(group, Input::Count(oneshot::channel().0)).await;
        }

        if let Some(change) = self.ending_change(partition, group) {
            let partition = (partition.spec().topic, partition.spec().partition);
            let input = |answer| Input::Move {
                partition,
                change,
                answer,
            };
            self.send(group, input, oneshot::channel().0).await?;
        }
        Ok(())
    }

    fn ending_change(&self, partition: &Partition, group: &ConsumerGroup) -> Option<CursorChange> {
        let (start, _) = range(partition);
        let cursors = partition.cursors().read();
        let cursor = cursors.get(group.id)?;

        // The owner of a partition would retry the record from its own memory.
        if group.settings.order == GroupOrder::Partition
            && let Some((offset, _)) = cursor.failed().next()
            && offset < start
        {
            return Some(CursorChange::Finish { offset });
        }
        cursor.forget_parked(start).into_iter().next()
    }
}
