//! Gives consumer groups positions before a member works on them.
//!
//! A group consumes a topic if it has a position in any of its partitions. Lag, alerts and
//! `release` follow from positions, so each leader adds those that its partition lacks.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use quorate_protocol::{Bounded, ErrorCode, GroupTopicAdded, TopicId, TopicPatterns};

use crate::consumer_groups::admin::work_counts::is_queue;
use crate::consumer_groups::log::positions::first_offset;
use crate::consumer_groups::runtime::service::{ConsumerGroups, GroupError};
use crate::metadata::ConsumerGroup;
use crate::partition::cursors::CursorChange;
use crate::partition::{ChangeCursor, Partition};

/// How long elections are collected, so that the partitions of a topic share one round of requests.
const ELECTION_WAIT: Duration = Duration::from_secs(1);
/// The further wait before a topic is tried again, as when one of its partitions has no leader.
const RETRY_WAIT: Duration = Duration::from_secs(4);
/// How long a join waits for new positions. A partition without a majority must not keep a member
/// from the others.
const JOIN_WAIT_MAX: Duration = Duration::from_secs(1);

impl ConsumerGroups {
    /// Gives a group a position in each partition of a topic that this broker leads.
    ///
    /// # Errors
    /// The group cannot consume the topic, or a position was not stored. Others may have been.
    pub(crate) async fn add_topic(
        &self,
        group: &Arc<ConsumerGroup>,
        topic: &str,
    ) -> Result<GroupTopicAdded, GroupError> {
        let led = self.led_in(topic);
        if is_queue(group) && led.iter().any(Partition::is_compacted) {
            let detail = format!(
                "topic {topic} is compacted, and a work queue needs every message: use a group with order = partition"
            );
            return Err(GroupError::new(ErrorCode::INVALID_ARGUMENT, detail));
        }

        Ok(GroupTopicAdded {
            changed: self.add_positions(group, &led).await?,
            partitions: Bounded::clipped(led.iter().map(|partition| partition.spec().partition)),
        })
    }

    /// Stores the positions that a joining member needs here, so that a request which follows the
    /// join finds them. One that is not stored now comes with the member's assignment.
    pub(in crate::consumer_groups) async fn add_first_positions(
        &self,
        group: &Arc<ConsumerGroup>,
        topics: &TopicPatterns,
    ) {
        let parts = &self.shared.parts;
        let topology = parts.metadata.topology();
        let topics = topology.topics_matching(topics.as_slice().iter().map(String::as_str));
        let new: Vec<_> = topics
            .into_iter()
            .filter(|topic| !(is_queue(group) && topic.settings.is_compacted()))
            .flat_map(|topic| &topic.partitions)
            .filter_map(|assignment| parts.partitions.by_group(assignment.group))
            .filter(|partition| partition.is_ready_leader() && !partition.is_read_only())
            .filter(|partition| partition.cursors().read().get(group.id).is_none())
            .collect();
        if new.is_empty() {
            return;
        }

        let writes = join_all(new.iter().map(|one| self.add_position(group, one)));
        let written = tokio::time::timeout(JOIN_WAIT_MAX, writes).await;
        if !written.is_ok_and(|written| written.iter().all(Result::is_ok)) {
            tracing::debug!(
                group = group.name,
                "a member joins before all positions are stored"
            );
        }
    }

    /// Returns whether a position was missing.
    async fn add_positions(
        &self,
        group: &Arc<ConsumerGroup>,
        led: &[Partition],
    ) -> Result<bool, GroupError> {
        let mut writes = Vec::new();
        for partition in led {
            if partition.cursors().read().get(group.id).is_none() {
                writes.push(self.add_position(group, partition));
            }
        }
        Ok(!try_join_all(writes).await?.is_empty())
    }

    async fn add_position(
        &self,
        group: &Arc<ConsumerGroup>,
        partition: &Partition,
    ) -> Result<(), GroupError> {
        let next = first_offset(partition, group).await.map_err(|code| {
            let label = partition.spec().label();
            GroupError::new(
                code,
                format!("{label}: the start was not found: {}", code.name()),
            )
        })?;

        // This change has no effect if a member has created the position meanwhile.
        self.move_position(group, partition, CursorChange::Begin { next })
            .await
    }

    /// Adds the missing positions once for each leadership of this broker. Runs until it stops.
    pub(in crate::consumer_groups) async fn complete_positions(self) {
        let parts = &self.shared.parts;
        let mut changes = parts.partitions.leadership_changes();
        let mut cursor = ChangeCursor::default();
        let mut pending = BTreeSet::new();
        loop {
            tokio::time::sleep(parts.clock.interval(ELECTION_WAIT)).await;
            for raft_group in parts.partitions.changed_since(&mut cursor) {
                let led = parts
                    .partitions
                    .by_group(raft_group)
                    .filter(Partition::is_ready_leader);
                pending.extend(led.map(|partition| partition.spec().topic));
            }

            for topic in std::mem::take(&mut pending) {
                if !self.complete_topic(topic).await {
                    pending.insert(topic);
                }
            }

            if !pending.is_empty() {
                tokio::time::sleep(parts.clock.interval(RETRY_WAIT)).await;
            } else if changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Returns false if the topic has to be tried again.
    async fn complete_topic(&self, id: TopicId) -> bool {
        let parts = &self.shared.parts;
        let topology = parts.metadata.topology();
        let Some(topic) = topology
            .topic(id)
            .filter(|topic| topic.partitions.len() > 1)
        else {
            return true;
        };

        let led: Vec<_> = topic
            .partitions
            .iter()
            .filter_map(|assignment| parts.partitions.by_group(assignment.group))
            .filter(|partition| partition.is_ready_leader() && !partition.is_read_only())
            .collect();
        if led.is_empty() || topology.consumer_groups().next().is_none() {
            return true;
        }
        if parts.metadata.check_fence().is_err() {
            return false;
        }

        let consumers = parts.metadata.leaders().consumers(&[topic]).await;
        let mut is_complete = consumers.unknown.is_empty();
        for id in consumers.groups {
            if let Some(group) = topology.consumer_group_by_id(id)
                && let Err(error) = self.add_positions(group, &led).await
            {
                tracing::debug!(group = group.name, %error, "could not add a position of a consumer group");
                // A partition with too many groups has logged a warning, and would refuse again.
                is_complete &= error.code == ErrorCode::QUOTA_EXCEEDED;
            }
        }
        is_complete
    }
}
