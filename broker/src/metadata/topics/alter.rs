//! Alters existing topics, and reports the side effects of a change.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::{join, join_all};
use quorate_protocol::quantity::{counted, rounded_size};
use quorate_protocol::{
    AlterTopic, Body, Bounded, ErrorCode, ExpiringRecords, MoveReason, Op, PeerExpired,
    PeerRetention, StorageMode, Text, TopicAltered, TopicName, TopicSettings,
};

use crate::metadata::error::MetadataError;
use crate::metadata::handle::{Metadata, unexpected_effect};
use crate::metadata::reconciler::new_replicas::DiskRooms;
use crate::metadata::reconciler::safety::{broker_list, waits_for_brokers};
use crate::metadata::state::command::Command;
use crate::metadata::state::effect::Effect;
use crate::metadata::state::limits::{to_u32, to_usize};
use crate::metadata::state::topology::Topic;
use crate::metadata::topics::change::TopicChange;
use crate::metadata::topics::validate;
use crate::partition::needs_smaller_segments;

/// Timeout for a broker to report how many records its partitions would lose.
const EXPIRED_TIME_MAX: Duration = Duration::from_secs(1);

impl Metadata {
    /// Changes a topic, and waits up to 3 s until new partitions have leaders. Replicas are copied
    /// or removed afterwards.
    ///
    /// # Errors
    /// The request is not valid, there is no such topic, or the change was not committed.
    pub async fn alter_topic(&self, request: &AlterTopic) -> Result<TopicAltered, MetadataError> {
        let name = validate::topic_name(request.name.as_str())?;
        let named = request.changes.iter();
        let change =
            TopicChange::parse(named.map(|(name, value)| (name.as_str(), value.as_str())))?;
        let before = self
            .topology()
            .topic_named(&name)
            .cloned()
            .ok_or_else(|| MetadataError::unknown_topic(name.as_str()))?;
        self.check_change(&before, &change)?;
        let context = &self.shared.context;
        let mut down = context.brokers_down();
        if change.replicas == Some(1) {
            // A partition gives up the replicas of these brokers first.
            let topology = self.topology();
            let drained = topology
                .brokers
                .iter()
                .filter(|(id, broker)| broker.draining && !down.contains(id));
            let drained: Vec<_> = drained.map(|(id, _)| *id).collect();
            down.extend(drained);
        }
        let rooms = match change.replicas {
            Some(_) => self.shared.balancer.disk_rooms().await?,
            None => DiskRooms::new(),
        };
        let command = context.placed(Command::AlterTopic {
            id: before.id,
            change,
            down,
        });
        let checked = context.check_new_replicas(command, &rooms, MoveReason::REQUESTED)?;
        self.check_open_files(&name, &checked.before, &checked.after)?;
        let after = checked
            .after
            .topic(before.id)
            .cloned()
            .ok_or_else(unexpected_effect)?;
        self.check_remaining_replicas(&after)?;
        if after.partitions.len() > before.partitions.len()
            || after.planned_replica_count() > before.planned_replica_count()
        {
            self.check_brokers_up(&name, to_u32(after.planned_replica_count()))?;
        }
        let mut effects = self.effects(&before, &after).await;
        effects.extend(checked.unchecked_disks(&rooms, &context.liveness.up()));
        let changed = after.epoch != before.epoch;
        if changed && !request.dry_run {
            let Effect::Applied { epoch } = self.propose(checked.command).await? else {
                return Err(unexpected_effect());
            };
            self.wait_for_partitions(before.id, epoch).await;
        }
        let topology = self.topology();
        if topology
            .topic(before.id)
            .is_some_and(|now| now.growing_from.is_some())
        {
            let effect = "clients get the new partitions once every partition has a leader";
            effects.push(effect.to_owned());
        }
        Ok(TopicAltered {
            changed,
            partitions: after.partition_count(),
            replicas: to_u32(after.planned_replica_count()),
            settings: after.settings,
            effects: Bounded::clipped(effects.iter().map(|effect| Text::clipped(effect))),
        })
    }

    /// Checks the changed values against this broker's limits. Unchanged values may exceed them.
    fn check_change(&self, topic: &Topic, change: &TopicChange) -> Result<(), MetadataError> {
        let mut limits = self.shared.limits();
        let old = topic.settings;
        let new = change.apply_to(&topic.settings)?;
        if new.record_bytes_max == old.record_bytes_max {
            limits.record_bytes_max = limits.record_bytes_max.max(old.record_bytes_max);
        }
        validate::settings(&new, &limits)?;
        let partitions = change.partitions.unwrap_or(1);
        let replicas = change.replicas.unwrap_or(1);
        validate::counts(partitions, replicas, &limits)?;
        let held = topic.partition_count();
        if topic.settings.is_compacted() && partitions > held {
            return Err(MetadataError::invalid(format!(
                "topic {} is compacted, and its keys would change partitions: create a topic with {partitions} partitions, \
                 and publish there",
                topic.name
            )));
        }
        self.check_partition_limit(&topic.name, partitions.saturating_sub(held))?;
        if new.storage == StorageMode::MEMORY
            && needs_smaller_segments(&old, &new, topic.segment_bytes)
        {
            return Err(MetadataError::invalid(format!(
                "topic {} is in memory, and its segments are too large for these limits: create a topic with them, \
                 and publish there",
                topic.name
            )));
        }
        Ok(())
    }

    /// Refuses partitions with so many replicas that a majority of them would be down.
    pub(in crate::metadata) fn check_brokers_up(
        &self,
        name: &TopicName,
        replicas: u32,
    ) -> Result<(), MetadataError> {
        let brokers = self.shared.applied.state.read().brokers_for_new_replicas();
        let down = self.shared.context.brokers_down();
        let up = brokers.iter().filter(|id| !down.contains(id)).count();
        let needed = to_usize(replicas / 2 + 1);
        let replicas = to_usize(replicas);
        // Other errors are more informative if the cluster is too small, or if this broker is the
        // one that is partitioned from the others.
        if up >= needed || replicas > brokers.len() || up < 2 {
            return Ok(());
        }
        let detail = format!(
            "topic {name} would have no leader: {needed} of its {replicas} replicas must be up, but only {up} brokers \
             are; start {}, or ask for fewer replicas",
            broker_list(down)
        );
        Err(MetadataError::new(ErrorCode::PRECONDITION_FAILED, detail))
    }

    /// If there are fewer replicas afterwards, those that stay must have every record.
    fn check_remaining_replicas(&self, after: &Topic) -> Result<(), MetadataError> {
        for (partition, assignment) in after.assignments() {
            let stays = assignment.planned();
            if stays.len() >= assignment.replicas.len() {
                continue;
            }
            let report = self.shared.leaders.report(assignment.group);
            let in_sync: Vec<_> = report.in_sync().collect();
            if let Some(behind) = stays.iter().find(|held| !in_sync.contains(&held.broker)) {
                let detail = format!(
                    "{}/{} would keep its replica on broker {}, which is not in sync: start that broker, or wait until \
                     its replica has caught up",
                    after.name, partition.id, behind.broker
                );
                return Err(MetadataError::new(ErrorCode::PRECONDITION_FAILED, detail));
            }
        }
        Ok(())
    }

    /// The side effects of the change, as human-readable sentences.
    async fn effects(&self, before: &Topic, after: &Topic) -> Vec<String> {
        let mut effects = self.deletions(before, &after.settings).await;
        if after.partitions.len() > before.partitions.len() {
            effects.extend(describe_growth(before, after));
        }
        let old = &before.settings;
        let new = &after.settings;
        if new.dedup_window_ms < old.dedup_window_ms || new.dedup_ids_max < old.dedup_ids_max {
            effects.push("forgets the message ids beyond the new limits: raising them again does not bring them back".to_owned());
        }
        let planned = after.planned_replica_count();
        let moves = after
            .partitions
            .iter()
            .filter(|assignment| assignment.moving.is_some())
            .count();
        match planned.cmp(&before.replica_count()) {
            std::cmp::Ordering::Greater => {
                effects.push(format!(
                    "copies {} to other brokers",
                    counted(moves, "partition")
                ));
            }
            std::cmp::Ordering::Less if planned == 1 => effects.push(
                "each record is on one broker only: if its disk is lost, the record is lost"
                    .to_owned(),
            ),
            _ => {}
        }
        let up = self.shared.context.liveness.up();
        effects.extend(waits_for_brokers(
            &before.partitions,
            &after.partitions,
            &up,
        ));
        effects
    }

    /// What the limits that are lower in `new` delete from a topic.
    async fn deletions(&self, topic: &Topic, new: &TopicSettings) -> Vec<String> {
        let old = &topic.settings;
        let request = PeerExpired {
            topic: topic.id,
            retention_bytes: if_lower(old.retention_bytes, new.retention_bytes),
            retention_time_ms: if_lower(old.retention_time_ms, new.retention_time_ms),
        };
        if (request.retention_bytes, request.retention_time_ms) == (0, 0) {
            return Vec::new();
        }
        if old.is_compacted() {
            let effect = "deletes the tombstones that are older than the new retention time, at the next compaction; their number is unknown";
            return vec![effect.to_owned()];
        }
        let answered = self.expiring_records(&request).await;
        describe_deletions(&request, &answered, topic.partitions.len())
    }

    /// The answers of the leaders, one for each partition.
    async fn expiring_records(&self, request: &PeerExpired) -> Vec<ExpiringRecords> {
        let now = self.shared.clock.now_micros();
        let registry = self.registry();
        let own = tokio::time::timeout(EXPIRED_TIME_MAX, registry.expiring_records(request, now));
        let directory = self.shared.proposer.directory();
        let others = directory.others().into_iter().map(|other| {
            directory.request(
                other,
                Op::PEER_RETENTION,
                request.to_bytes(),
                EXPIRED_TIME_MAX,
            )
        });
        let (own, others) = join(own, join_all(others)).await;
        let others = others
            .into_iter()
            .filter_map(|reply| PeerRetention::from_bytes(&reply.ok()?).ok());
        let answers = others
            .chain(own)
            .flat_map(|reply| reply.partitions.into_vec());
        // Two brokers answer for a partition whose leader changes meanwhile.
        let answers: BTreeMap<_, _> = answers.map(|answer| (answer.partition, answer)).collect();
        answers.into_values().collect()
    }
}

fn describe_growth(before: &Topic, after: &Topic) -> Vec<String> {
    let effect = "keys change partitions: an ordered group works off its backlog before it uses \
                  the new partitions";
    let mut effects = vec![effect.to_owned()];
    let (old, new) = (before.partition_count(), after.partition_count());
    if !new.is_multiple_of(old) {
        effects.push(format!(
            "the old partitions also wait for each other's backlog; with a multiple of {old}, such \
             as {}, they do not",
            new.next_multiple_of(old)
        ));
    }
    effects
}

/// The new limit if it is lower than the old one, otherwise 0, which means no limit.
const fn if_lower(old: u64, new: u64) -> u64 {
    if old == 0 || new < old { new } else { 0 }
}

fn describe_deletions(
    request: &PeerExpired,
    answered: &[ExpiringRecords],
    partitions: usize,
) -> Vec<String> {
    let sum = |field: fn(&ExpiringRecords) -> u64| {
        answered.iter().map(field).fold(0, u64::saturating_add)
    };
    let later = match (request.retention_time_ms, request.retention_bytes) {
        (_, 0) => "within a minute",
        (0, _) => "as new records arrive",
        _ => "within a minute, or as new records arrive",
    };
    let amounts = [
        (
            sum(|answer| answer.records),
            sum(|answer| answer.bytes),
            "now",
        ),
        (
            sum(|answer| answer.later_records),
            sum(|answer| answer.later_bytes),
            later,
        ),
    ];
    let mut effects = Vec::new();
    for (records, bytes, when) in amounts.into_iter().filter(|(records, ..)| *records > 0) {
        let noun = if effects.is_empty() {
            "record"
        } else {
            "more record"
        };
        let records = counted(records, noun);
        let bytes = rounded_size(bytes);
        effects.push(format!("deletes {records} (about {bytes}) {when}"));
    }
    let unknown = partitions.saturating_sub(answered.len());
    if unknown > 0 {
        effects.push(format!(
            "deletes an unknown number of records in {}: there is no leader, or it did not answer",
            counted(unknown, "partition")
        ));
    }
    effects
}

#[cfg(test)]
mod tests {
    use quorate_protocol::{PartitionId, TopicId};

    use super::*;

    #[test]
    fn partition_without_an_answer_is_not_taken_for_empty() {
        let request = PeerExpired {
            topic: TopicId::new(1),
            retention_bytes: 0,
            retention_time_ms: 7_000,
        };
        let answer = |now, later| {
            ExpiringRecords::new(PartitionId::new(0), (now, now * 10), (later, later * 10))
        };
        assert!(describe_deletions(&request, &[answer(0, 0)], 1).is_empty());
        let effects = describe_deletions(&request, &[answer(3, 0), answer(4, 1)], 4);
        assert_eq!(effects[0], "deletes 7 records (about 70 B) now");
        assert_eq!(
            effects[1],
            "deletes 1 more record (about 10 B) within a minute"
        );
        assert!(effects[2].starts_with("deletes an unknown number of records in 2 partitions"));
    }
}
