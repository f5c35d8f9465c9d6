//! Lists, redrives and drops the records that a consumer group has parked, in the partitions that
//! this broker leads.
//!
//! A parked record that was removed from its topic does not count as parked.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_protocol::{
    Bounded, ChangeGroup, DropParked, ErrorCode, GroupChanged, ListParked, Offset, ParkedList,
    ParkedRecord, PartitionCursor, Text, offset_runs,
};

use crate::consumer_groups::admin::describe::{PAGE, place, position};
use crate::consumer_groups::admin::viewer::Viewer;
use crate::consumer_groups::log::lag::range;
use crate::consumer_groups::runtime::service::{ConsumerGroups, GroupError};
use crate::metadata::ConsumerGroup;
use crate::partition::Partition;
use crate::partition::cursors::{CursorChange, GroupCursor};

impl ConsumerGroups {
    /// A page of the records that a group has parked.
    ///
    /// # Errors
    /// There is no such group.
    pub(crate) fn list_parked(
        &self,
        wanted: &ListParked,
        viewer: &Viewer<'_>,
    ) -> Result<ParkedList, GroupError> {
        let group = self.group(wanted.name.as_str())?;
        let after = wanted
            .after
            .as_ref()
            .map(|(at, offset)| ((at.topic.as_str(), at.partition), *offset));
        let mut records = Vec::new();
        let mut total = 0;
        for partition in self.led_for(viewer, wanted.topic.as_str()) {
            total += position(&partition, &group).map_or(0, |known| known.aside);
            let first = match after {
                Some((at, _)) if place(&partition) < at => continue,
                Some((at, offset)) if place(&partition) == at => offset.get().saturating_add(1),
                _ => 0,
            };
            let first = first.max(range(&partition).0.get());
            let at = PartitionCursor {
                topic: partition.spec().name.to_text(),
                partition: partition.spec().partition,
            };
            let sees_reasons = viewer.sees_contents(at.topic.as_str());
            let cursors = partition.cursors().read();
            let Some(cursor) = cursors.get(group.id) else {
                continue;
            };
            let offsets = cursor
                .parked_ranges()
                .flat_map(|(from, to)| from.get().max(first)..to.get());
            // Take one more than a page, to find out whether there are more.
            for offset in offsets.map(Offset::new).take(PAGE + 1 - records.len()) {
                let failure = cursor.park_reason(offset).map(|why| {
                    let reason: &str = if sees_reasons { &why.reason } else { "" };
                    (why.attempts, Text::clipped(reason))
                });
                records.push(ParkedRecord {
                    at: at.clone(),
                    offset,
                    failure,
                });
            }
        }
        Ok(ParkedList {
            more: records.len() > PAGE,
            records: Bounded::clipped(records),
            total,
        })
    }

    /// Delivers the parked records again.
    pub(super) async fn redrive(
        &self,
        group: &Arc<ConsumerGroup>,
        wanted: &ChangeGroup,
    ) -> Result<GroupChanged, GroupError> {
        let mut redriven = 0;
        for partition in self.led_in(wanted.topic.as_str()) {
            let parked = position(&partition, group).map_or(0, |known| known.aside);
            redriven += parked;
            if wanted.dry_run {
                continue;
            }
            // Settle parked records that were removed; reopening them would send members a gap.
            for removed in removed_ranges(&partition, group).chunks(PAGE) {
                self.settle(group, &partition, removed).await?;
            }
            if parked > 0 {
                self.move_position(group, &partition, CursorChange::Reopen)
                    .await?;
            }
        }
        Ok(GroupChanged {
            changed: redriven > 0,
            positions: Bounded::empty(),
            redriven,
        })
    }

    /// Drops parked records by settling them.
    ///
    /// # Errors
    /// There is no such group, this broker does not lead the partition, or one of the records is
    /// not parked.
    pub(crate) async fn drop_parked(
        &self,
        wanted: &DropParked,
    ) -> Result<GroupChanged, GroupError> {
        let group = self.group(wanted.name.as_str())?;
        let topic = wanted.at.topic.as_str();
        let number = wanted.at.partition;
        let mut led = self.led_in(topic).into_iter();
        let Some(partition) = led.find(|partition| place(partition) == (topic, number)) else {
            let detail = format!("{topic}/{number}: this broker does not lead the partition");
            return Err(GroupError::new(ErrorCode::NOT_LEADER, detail));
        };
        let offsets: BTreeSet<Offset> = wanted.offsets.iter().copied().collect();
        if let Some(offset) = first_not_parked(&partition, &group, offsets.clone()) {
            let name = &group.name;
            let detail = format!("{topic}/{number}@{offset} is not parked by group {name}");
            return Err(GroupError::new(ErrorCode::PRECONDITION_FAILED, detail));
        }
        if !wanted.dry_run {
            let ranges: Vec<_> = offsets.iter().map(|at| (*at, at.next())).collect();
            self.settle(&group, &partition, &ranges).await?;
        }
        Ok(GroupChanged {
            changed: !offsets.is_empty(),
            positions: Bounded::empty(),
            redriven: 0,
        })
    }

    /// Settles ranges of records, which must be in offset order.
    async fn settle(
        &self,
        group: &Arc<ConsumerGroup>,
        partition: &Partition,
        ranges: &[(Offset, Offset)],
    ) -> Result<(), GroupError> {
        let Some(&(from, _)) = ranges.first() else {
            return Ok(());
        };
        let runs = offset_runs(from, ranges.iter().copied(), usize::MAX);
        self.move_position(group, partition, CursorChange::Settle { from, runs })
            .await
    }
}

/// The records that a group has parked and that the partition does not store any more.
fn removed_ranges(partition: &Partition, group: &ConsumerGroup) -> Vec<(Offset, Offset)> {
    let (log_start, _) = range(partition);
    let cursors = partition.cursors().read();
    let cursor = cursors.get(group.id).into_iter();
    let parked = cursor.flat_map(GroupCursor::parked_ranges);
    let removed = parked.take_while(|(from, _)| *from < log_start);
    removed
        .map(|(from, to)| (from, to.min(log_start)))
        .collect()
}

fn first_not_parked(
    partition: &Partition,
    group: &ConsumerGroup,
    mut offsets: BTreeSet<Offset>,
) -> Option<Offset> {
    let (log_start, _) = range(partition);
    let cursors = partition.cursors().read();
    let cursor = cursors.get(group.id).into_iter();
    for (from, to) in cursor.flat_map(GroupCursor::parked_ranges) {
        let parked = offsets.extract_if(from..to, |offset| *offset >= log_start);
        parked.for_each(drop);
    }
    offsets.first().copied()
}
