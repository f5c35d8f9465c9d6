//! Updates the metrics of settled and parked records.

use quorate_protocol::Offset;

use crate::consumer_groups::log::lag::{GroupPosition, range};
use crate::metadata::ConsumerGroup;
use crate::metrics::{GroupMeter, Metrics};
use crate::partition::Partition;
use crate::partition::cursors::CursorChange;

/// Counts the records that a change of a group's position settles.
pub(crate) struct SettledRecords {
    meter: GroupMeter,
    /// The start and the end of the partition before the change.
    range: (Offset, Offset),
    before: GroupPosition,
    parked: usize,
}

impl SettledRecords {
    /// Call it before the change. `None` if the change settles nothing.
    pub(crate) fn before(
        metrics: &Metrics,
        partition: &Partition,
        group: &ConsumerGroup,
        changes: &[CursorChange],
    ) -> Option<Self> {
        let is_reset = |change: &CursorChange| {
            matches!(
                change,
                CursorChange::Reset { .. }
                    | CursorChange::Replay { .. }
                    | CursorChange::Rewind { .. }
                    | CursorChange::Reopen
            )
        };
        let is_parked = |change: &&CursorChange| {
            matches!(
                change,
                CursorChange::Fail { parked: true, .. } | CursorChange::Park { .. }
            )
        };
        let settles = |change: &CursorChange| matches!(change, CursorChange::Settle { .. });
        let parked = changes.iter().filter(is_parked).count();
        if changes.iter().any(is_reset) || (parked == 0 && !changes.iter().any(settles)) {
            return None;
        }

        let range = range(partition);
        let before = position(partition, group, range)?;
        Some(Self {
            meter: metrics.group(&group.name, partition.spec().name.as_str()),
            range,
            before,
            parked,
        })
    }

    /// Call it after the change was written. Records that were settled before do not count again.
    pub(crate) fn count(self, partition: &Partition, group: &ConsumerGroup) {
        // The position is gone if the group was deleted meanwhile.
        let after = position(partition, group, self.range).unwrap_or(self.before);
        let missed = self.before.missed.saturating_sub(after.missed);
        let settled = self.before.lag.saturating_sub(after.lag) + missed;
        let parked = self.parked as u64;
        self.meter.settled.add(settled);
        self.meter.aside.add(parked.min(settled));
    }
}

fn position(
    partition: &Partition,
    group: &ConsumerGroup,
    (start, end): (Offset, Offset),
) -> Option<GroupPosition> {
    let cursors = partition.cursors().read();
    Some(GroupPosition::new(cursors.get(group.id)?, start, end))
}
