//! Applies the commands that create, change and delete topics.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_protocol::internal::levels::ALTER_TOPIC_LEVEL;
use quorate_protocol::quantity::counted;
use quorate_protocol::{BrokerId, ErrorCode, TopicId, TopicName};

use crate::metadata::error::MetadataError;
use crate::metadata::placement::choice::Placement;
use crate::metadata::placement::conditions::BrokerConditions;
use crate::metadata::state::apply::{DeletedGroup, State};
use crate::metadata::state::command::Command;
use crate::metadata::state::effect::Effect;
use crate::metadata::state::limits::{
    DELETED_MAX, PARTITIONS_MAX, PARTITIONS_TOTAL_MAX, REPLICAS_DEFAULT, TOPICS_MAX, to_usize,
};
use crate::metadata::state::topology::{
    AssignedReplica, Assignment, PartitionRef, PlannedMove, Topic,
};
use crate::metadata::topics::change::TopicChange;

/// What a change does to the partitions of a topic.
#[derive(Default)]
struct NewPlacement {
    added: Vec<Assignment>,
    /// The moves of existing partitions, by number.
    moves: BTreeMap<usize, PlannedMove>,
}

impl State {
    /// Returns the number of replicas for a new topic, or why it cannot be created. No quota
    /// refuses a copy, because its source may be older than the quota.
    pub(crate) fn check_create(
        &self,
        name: &TopicName,
        partitions: u32,
        replicas: u32,
        is_copy: bool,
    ) -> Result<usize, MetadataError> {
        if self.topology.names.contains_key(name) {
            let detail = format!("topic {name} already exists");
            return Err(MetadataError::new(ErrorCode::ALREADY_EXISTS, detail));
        }
        let replicas = if is_copy {
            replicas
        } else {
            self.check_quota_of_new(name, partitions, replicas)?
        };
        if self.topology.topics.len() >= TOPICS_MAX {
            let detail = format!("the cluster has {TOPICS_MAX} topics: delete one first");
            return Err(MetadataError::new(ErrorCode::QUOTA_EXCEEDED, detail));
        }
        let partitions = to_usize(partitions);
        let held = self.topology.partition_count();
        if held.saturating_add(partitions) > PARTITIONS_TOTAL_MAX {
            let detail = format!(
                "topic {name} asks for {}, but the cluster already has {held} of at most {PARTITIONS_TOTAL_MAX}",
                counted(partitions, "partition")
            );
            return Err(MetadataError::new(ErrorCode::QUOTA_EXCEEDED, detail));
        }
        let brokers = self.brokers_for_new_replicas().len();
        let wanted = match to_usize(replicas) {
            0 => to_usize(REPLICAS_DEFAULT).min(brokers),
            wanted => wanted,
        };
        if wanted > brokers || wanted == 0 {
            let detail = format!(
                "topic {name} asks for {wanted} replicas, but the cluster has {brokers} broker(s)"
            );
            return Err(MetadataError::new(ErrorCode::INVALID_ARGUMENT, detail));
        }
        Ok(wanted)
    }

    pub(in crate::metadata) fn create_topic(
        &mut self,
        command: Command,
        is_copy: bool,
        conditions: Option<&BrokerConditions>,
    ) -> Result<Effect, MetadataError> {
        let Command::CreateTopic {
            id,
            name,
            partitions,
            replicas,
            settings,
            segment_bytes,
        } = command
        else {
            return Err(MetadataError::invalid("the command creates no topic"));
        };
        let has_default = replicas == 0 && conditions.is_some();
        let replicas = self.check_create(&name, partitions, replicas, is_copy)?;
        let enough = self.next_group.checked_add(partitions).is_some();
        if !enough || self.topology.topics.contains_key(&id) {
            let detail = "no numbers are left for new groups or topics".to_owned();
            return Err(MetadataError::new(ErrorCode::INTERNAL, detail));
        }
        let mut placement = self.placement(self.brokers_for_new_replicas(), conditions);
        let partitions = self.new_assignments(id, to_usize(partitions), replicas, &mut placement);
        let epoch = self.topology.epoch + 1;
        let topic = Topic {
            id,
            name: name.clone(),
            epoch,
            settings,
            segment_bytes,
            partitions,
            growths: Arc::default(),
            growing_from: None,
        };
        let epoch = self.update_topology(|topology| {
            topology.put_topic(topic);
            topology.recount_quota(&name, None);
            if has_default {
                topology.default_replicas.insert(id, ());
            }
        });
        Ok(Effect::TopicCreated { id, epoch })
    }

    pub(in crate::metadata) fn delete_topic(
        &mut self,
        name: &TopicName,
    ) -> Result<Effect, MetadataError> {
        let Some(topic) = self.topology.topic_named(name).cloned() else {
            return Err(MetadataError::unknown_topic(name.as_str()));
        };
        if self.deleted.len().saturating_add(topic.partitions.len()) > DELETED_MAX {
            let detail = "too many deleted partitions still have files on brokers: check whether \
             a broker is down";
            return Err(MetadataError::new(
                ErrorCode::QUOTA_EXCEEDED,
                detail.to_owned(),
            ));
        }
        for assignment in &topic.partitions {
            let all = assignment.replicas.iter().chain(assignment.planned());
            let holders = all.map(|held| (held.broker, held.replica));
            let deleted = self
                .deleted
                .entry(assignment.group)
                .or_insert(DeletedGroup {
                    tag: assignment.tag,
                    holders: BTreeMap::new(),
                });
            deleted.holders.extend(holders);
        }
        self.forget_partitions(&topic.partitions);
        self.copy_marks.remove(&topic.id);
        let epoch = self.update_topology(|topology| {
            topology.names.remove(name);
            topology.topics.remove(&topic.id);
            topology.recount_quota(name, Some(&topic));
            topology.default_replicas.remove(&topic.id);
            topology.grown.remove(&topic.id);
            for assignment in &topic.partitions {
                topology.partitions.remove(&assignment.group);
            }
            if topology.copies.contains_key(&topic.id) {
                Arc::make_mut(&mut topology.copies).remove(&topic.id);
            }
        });
        Ok(Effect::TopicDeleted {
            id: topic.id,
            epoch,
        })
    }

    /// Changes a topic. A refused change changes nothing.
    pub(crate) fn alter_topic(
        &mut self,
        id: TopicId,
        change: &TopicChange,
        down: &[BrokerId],
        conditions: Option<&BrokerConditions>,
    ) -> Result<Effect, MetadataError> {
        if self.feature_level < ALTER_TOPIC_LEVEL {
            return Err(MetadataError::needs_higher_level(self.feature_level));
        }
        let Some(topic) = self.topology.topics.get(&id).cloned() else {
            let detail = "the topic was deleted meanwhile".to_owned();
            return Err(MetadataError::new(ErrorCode::UNKNOWN_TOPIC, detail));
        };
        let settings = change.apply_to(&topic.settings)?;
        self.check_quota_of_change(&topic, change)?;
        let growing_from = if change.partitions > Some(topic.partition_count()) {
            self.begin_growth(&topic)?
        } else {
            topic.growing_from
        };
        let numbers = (self.next_group, self.next_replica);
        let placed = self.place_change(&topic, change, down, conditions);
        if placed.is_err() {
            (self.next_group, self.next_replica) = numbers;
        }
        let NewPlacement { added, moves } = placed?;
        // An explicit replica count opts out of the default, unless it brings the topic up to the
        // default.
        let leaves_default = self.topology.default_replicas.contains_key(&id)
            && change.replicas.map(to_usize).is_some_and(|count| {
                count < self.topology.default_replica_count() || count < topic.replica_count()
            });
        if settings == topic.settings && added.is_empty() && moves.is_empty() && !leaves_default {
            return Ok(self.unchanged());
        }
        let epoch = self.update_topology(|topology| {
            let epoch = topology.epoch;
            if leaves_default {
                topology.default_replicas.remove(&id);
            }
            let before = &topic;
            let mut topic = Topic::clone(before);
            topic.epoch = epoch;
            topic.settings = settings;
            topic.growing_from = growing_from;
            for (number, assignment) in topic.partitions.iter_mut().enumerate() {
                if let Some(moving) = moves.get(&number) {
                    assignment.moving = Some(moving.clone());
                }
            }
            topic.partitions.extend(added);
            topology.put_topic(topic);
            topology.recount_quota(&before.name, Some(before));
        });
        Ok(Effect::Applied { epoch })
    }

    fn place_change(
        &mut self,
        topic: &Topic,
        change: &TopicChange,
        down: &[BrokerId],
        conditions: Option<&BrokerConditions>,
    ) -> Result<NewPlacement, MetadataError> {
        let mut placed = NewPlacement::default();
        if let Some(count) = change.replicas.map(to_usize) {
            let mut placement = self.placement(self.brokers_for_moves(), conditions);
            placement.begin_topic(&topic.partitions);
            for (partition, assignment) in topic.assignments() {
                if assignment.planned().len() != count {
                    let to = self.resize(partition, assignment, count, &mut placement, down)?;
                    let number = to_usize(partition.id.get());
                    placed.moves.insert(number, PlannedMove { to });
                }
            }
        }
        if let Some(partitions) = change.partitions {
            placed.added = self.add_partitions(topic, partitions, change.replicas, conditions)?;
        }
        Ok(placed)
    }

    /// The replicas of a partition when it is to have `count` of them.
    fn resize(
        &mut self,
        partition: PartitionRef,
        assignment: &Assignment,
        count: usize,
        placement: &mut Placement,
        down: &[BrokerId],
    ) -> Result<Vec<AssignedReplica>, MetadataError> {
        let label = self.topology.label(partition);
        if assignment.moving.is_some() {
            return Err(refused(format!(
                "{label} is moving: wait until the move is complete"
            )));
        }
        let now = &assignment.replicas;
        if count < now.len() {
            return Ok(self.shrink(assignment, count, placement, down));
        }
        let mut slots: Vec<_> = now.iter().map(|held| Some(held.broker)).collect();
        slots.resize(count, None);
        // The cluster had too few brokers to spread the preferred leaders of such a topic.
        if self
            .topology
            .default_replicas
            .contains_key(&partition.topic)
            && count <= self.topology.default_replica_count()
        {
            slots.rotate_right(1);
        }
        let taken = self.brokers_of(assignment);
        let Some(brokers) = placement.place(assignment.group, now, &slots, &taken) else {
            return Err(refused(format!(
                "{label} cannot have {count} replicas: each needs a broker of its own, and the cluster has {}; a \
                 broker that still removes an earlier replica can take one shortly",
                placement.brokers()
            )));
        };
        Ok(self.replicas_on(&brokers, now))
    }

    /// The `count` replicas that a partition keeps. The preferred leader stays if it is up.
    fn shrink(
        &mut self,
        assignment: &Assignment,
        count: usize,
        placement: &mut Placement,
        down: &[BrokerId],
    ) -> Vec<AssignedReplica> {
        let now = &assignment.replicas;
        let leader = now.first().map(|held| held.broker);
        let mut slots = vec![leader.filter(|broker| !down.contains(broker))];
        slots.resize(count, None);
        let others = self
            .topology
            .brokers
            .keys()
            .copied()
            .filter(|id| !assignment.holds(*id))
            .collect();
        if placement.spreads()
            && let Some(brokers) = placement.place(assignment.group, now, &slots, &others)
        {
            return self.replicas_on(&brokers, now);
        }
        let mut to = now.clone();
        // The sort is stable.
        to.sort_by_key(|held| down.contains(&held.broker));
        to.truncate(count);
        to
    }

    /// The assignments of the partitions that a topic gets to have `wanted` of them.
    fn add_partitions(
        &mut self,
        topic: &Topic,
        wanted: u32,
        replicas: Option<u32>,
        conditions: Option<&BrokerConditions>,
    ) -> Result<Vec<Assignment>, MetadataError> {
        let name = &topic.name;
        let held = topic.partitions.len();
        let Some(added) = to_usize(wanted).checked_sub(held) else {
            return Err(MetadataError::invalid(format!(
                "topic {name} has {held} partitions: it cannot have fewer, because their records would be lost"
            )));
        };
        let total = self.topology.partition_count();
        let enough = self.next_group.checked_add(wanted).is_some();
        if wanted > PARTITIONS_MAX || total + added > PARTITIONS_TOTAL_MAX || !enough {
            let detail = format!(
                "topic {name} asks for {wanted} partitions of at most {PARTITIONS_MAX}; the cluster has {total} of at \
                 most {PARTITIONS_TOTAL_MAX}"
            );
            return Err(MetadataError::new(ErrorCode::QUOTA_EXCEEDED, detail));
        }
        let planned = topic
            .partitions
            .first()
            .map_or(1, |first| first.planned().len());
        let replicas = replicas.map_or(planned, to_usize);
        let mut placement = self.placement(self.brokers_for_new_replicas(), conditions);
        if added > 0 && placement.brokers() < replicas {
            return Err(refused(format!(
                "a partition of topic {name} needs {replicas} brokers, but the cluster has {}",
                placement.brokers()
            )));
        }
        placement.begin_topic(&topic.partitions);
        Ok(self.new_assignments(topic.id, added, replicas, &mut placement))
    }
}

fn refused(detail: String) -> MetadataError {
    MetadataError::new(ErrorCode::PRECONDITION_FAILED, detail)
}
