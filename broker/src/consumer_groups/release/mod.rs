//! Implements `group.release`: deletes the records that all consumer groups have finished, if one
//! of the groups asks for it.
//!
//! A log can only be truncated at its start, so one record that a group still needs retains all
//! later ones. That raises an alarm.

mod blocked;
pub(super) mod side_effects;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_protocol::{ConsumerGroupId, Offset, Start, TopicId};
use tokio::time::timeout;

use crate::clock::Clock;
use crate::consumer_groups::log::delivery_times::time_in;
use crate::consumer_groups::release::blocked::{Blockage, BlockageAlarms, BlockageCause};
use crate::consumer_groups::release::side_effects::{MemberHistory, NoRelease};
use crate::metadata::{ConsumerGroup, Metadata, TopicConsumers};
use crate::metrics::{Metrics, float};
use crate::partition::cursors::GroupCursor;
use crate::partition::{Partition, PartitionStatus};

/// Time between two rounds over the partitions, unless a disk is low.
const INTERVAL: Duration = Duration::from_secs(10);
/// How long a round waits for one partition. On a full disk a deletion waits for space, which the
/// other partitions must be able to free.
const PARTITION_TIME_MAX: Duration = Duration::from_secs(2);

/// Releases records in the partitions that this broker leads. Never returns.
pub(super) async fn run(
    metadata: &Metadata,
    member_history: &Mutex<MemberHistory>,
    clock: &dyn Clock,
    metrics: &Metrics,
) {
    let registry = metadata.registry();
    let mut alarms = BlockageAlarms::default();
    loop {
        tokio::time::sleep(registry.space().pause(clock.interval(INTERVAL))).await;
        let topology = metadata.topology();
        member_history
            .lock()
            .refresh(|group| topology.has_consumer_group(group));
        let groups = topology.consumer_groups();
        let mut round = ReleaseRound {
            metadata,
            member_history,
            groups: groups.map(|group| (group.id, &**group)).collect(),
            consumers: BTreeMap::new(),
            now_micros: clock.now_micros(),
        };
        let mut blockages = Vec::new();
        for partition in registry.led() {
            blockages.extend(round.release(&partition).await);
        }
        let (texts, records) = alarms.update(blockages, clock.monotonic());
        metrics.release_blocked_records.set(float(records));
        registry.space().set_release_alarms(texts);
    }
}

/// One round over the partitions.
struct ReleaseRound<'a> {
    metadata: &'a Metadata,
    member_history: &'a Mutex<MemberHistory>,
    groups: BTreeMap<ConsumerGroupId, &'a ConsumerGroup>,
    /// Cached for the topics that have records to delete.
    consumers: BTreeMap<TopicId, TopicConsumers>,
    now_micros: u64,
}

impl ReleaseRound<'_> {
    /// Deletes the records of a partition that all groups have finished. Returns the blockage, if
    /// one record retains many finished ones.
    async fn release(&mut self, partition: &Partition) -> Option<Blockage> {
        let status = partition.describe();
        let (_, need) = self.first_need(partition, &status)?;
        if let Err((group, why_not)) = self.check_rights(partition) {
            let (cause, reason) = match why_not {
                NoRelease::NoMember => (BlockageCause::NoMember, String::new()),
                NoRelease::Forbidden(reason) => (BlockageCause::Forbidden, reason),
            };
            let finished = need.offset.distance_from(status.log_start);
            let blockage = Blockage::of(partition, group, status.log_start, cause, finished);
            return blockage.map(|blockage| blockage.because(reason));
        }
        if need.offset > status.log_start
            && let Some((group, cause)) = self.awaited(partition).await
        {
            let finished = need.offset.distance_from(status.log_start);
            let group = group.map(|group| self.name(group)).unwrap_or_default();
            return Blockage::of(partition, group, status.log_start, cause, finished);
        }
        // A group may have been reset, or gained a member, while other brokers were being asked.
        // Its later progress waits for the next round.
        let (group, now) = self.first_need(partition, &status)?;
        let done = now.offset.min(need.offset);
        if done > status.log_start && self.check_rights(partition).is_ok() {
            delete_below(partition, done).await;
        }
        let cause = if now.parked {
            BlockageCause::Parked
        } else {
            BlockageCause::Unfinished
        };
        let blockage = Blockage::of(partition, self.name(group), now.offset, cause, now.finished);
        let mut blockage = blockage?;
        if !now.parked && is_delayed(partition, now.offset, self.now_micros).await {
            blockage.cause = BlockageCause::Delayed;
        }
        Some(blockage)
    }

    /// Checks that one of the groups with `release` may delete records of the partition. The error
    /// names one that may not.
    fn check_rights(&self, partition: &Partition) -> Result<(), (String, NoRelease)> {
        let rules = self.metadata.access_rules();
        let topic = partition.spec().name.as_str();
        let ids: Vec<_> = partition.cursors().read().groups().collect();
        let groups = ids.iter().filter_map(|id| self.groups.get(id));
        let mut refusal = (String::new(), NoRelease::NoMember);
        for group in groups.filter(|group| group.settings.release) {
            match self
                .member_history
                .lock()
                .check_release(&rules, group, topic)
            {
                Ok(()) => return Ok(()),
                Err(why_not) => refusal = (group.name.clone(), why_not),
            }
        }
        Err(refusal)
    }

    /// The group that needs the oldest record; `None` unless one of the partition's groups releases
    /// records.
    fn first_need(
        &self,
        partition: &Partition,
        status: &PartitionStatus,
    ) -> Option<(ConsumerGroupId, FirstNeeded)> {
        let cursors = partition.cursors().read();
        let mut known = cursors.groups().filter_map(|id| self.groups.get(&id));
        if partition.is_compacted()
            || partition.is_read_only()
            || !known.any(|group| group.settings.release)
        {
            return None;
        }
        let range = (status.log_start, status.high_watermark);
        cursors
            .iter()
            .map(|(id, cursor)| (id, FirstNeeded::of(cursor, range)))
            .min_by_key(|(_, need)| need.offset)
    }

    /// Why the partition has to wait for a group that has no position in it, and for which group,
    /// if that is known. A partition may have been added while a group of its topic had no member.
    async fn awaited(
        &mut self,
        partition: &Partition,
    ) -> Option<(Option<ConsumerGroupId>, BlockageCause)> {
        let is_absent = |group: &ConsumerGroupId| partition.cursors().read().get(*group).is_none();
        let spec = partition.spec();
        let topology = self.metadata.topology();
        if !topology.consumer_groups().any(|group| is_absent(&group.id)) {
            return None;
        }
        let unknown = Some((None, BlockageCause::UnknownGroups));
        let Some(topic) = topology.topic(spec.topic) else {
            return unknown;
        };
        let consumers = match self.consumers.entry(spec.topic) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(self.metadata.leaders().consumers(&[topic]).await),
        };
        if let Some(group) = consumers.groups.iter().copied().find(is_absent) {
            return Some((Some(group), BlockageCause::NotBegun));
        }
        // Partitions with higher numbers are not older than this one.
        unknown.filter(|_| consumers.unknown.range(..spec.partition).next().is_some())
    }

    /// The name of a group, or its id if it was just created or deleted.
    fn name(&self, group: ConsumerGroupId) -> String {
        let known = self.groups.get(&group);
        known.map_or_else(|| format!("#{group}"), |group| group.name.clone())
    }
}

/// A leadership may end at any time; the next round tries again.
async fn delete_below(partition: &Partition, done: Offset) {
    let deleting = partition.delete_records(Start::Offset(done), false);
    let error = match timeout(PARTITION_TIME_MAX, deleting).await {
        Ok(Ok(_)) => return,
        Ok(Err(error)) => error.to_string(),
        Err(elapsed) => elapsed.to_string(),
    };
    let partition = partition.spec().label();
    tracing::debug!(
        partition,
        error,
        "could not delete the records that all groups are done with"
    );
}

/// Whether a record is not due yet. False if it cannot be read now.
async fn is_delayed(partition: &Partition, offset: Offset, now_micros: u64) -> bool {
    let Ok(Ok(batches)) = timeout(PARTITION_TIME_MAX, partition.read(offset, 1)).await else {
        return false;
    };
    let due = batches
        .first()
        .and_then(|batch| time_in(partition, batch, offset));
    due.is_some_and(|due| due > now_micros.saturating_add(blocked::PROMISED_MICROS))
}

/// The first stored record that a group still needs: unsettled, or parked and so open to a redrive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct FirstNeeded {
    offset: Offset,
    parked: bool,
    /// Lower bound of the later records that the group has finished.
    finished: u64,
}

impl FirstNeeded {
    fn of(cursor: &GroupCursor, (log_start, end): (Offset, Offset)) -> Self {
        // Retention or a request may have removed parked records.
        let parked = || {
            let stored = cursor.parked_ranges().filter(|(_, to)| *to > log_start);
            stored.map(|(from, to)| (from.max(log_start), to))
        };
        let next = cursor.next().max(log_start);
        let first_parked = parked().next().map(|(from, _)| from);
        let offset = first_parked.map_or(next, |first| first.min(next));
        let parked_count: u64 = parked().map(|(from, to)| to.distance_from(from)).sum();
        let needed = cursor.lag(end).saturating_add(parked_count);
        Self {
            offset,
            parked: first_parked == Some(offset),
            finished: end.distance_from(offset).saturating_sub(needed),
        }
    }
}
