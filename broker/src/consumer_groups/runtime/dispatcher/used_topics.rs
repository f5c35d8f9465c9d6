//! Tracks the topics that matter to a consumer group, so that its dispatcher inspects no others.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_protocol::{ConsumerGroupId, TopicId};

use crate::metadata::Topology;
use crate::partition::{ChangeCursor, Partition, Registry};

/// The topics that the group has consumed, and those in which it has a position on this broker.
#[derive(Debug, Default)]
pub(super) struct UsedTopics {
    topics: BTreeSet<TopicId>,
    leaderships: ChangeCursor,
    topology: Arc<Topology>,
}

impl UsedTopics {
    pub(super) fn insert(&mut self, topic: TopicId) {
        self.topics.insert(topic);
    }

    pub(super) fn contains(&self, topic: TopicId) -> bool {
        self.topics.contains(&topic)
    }

    /// Inspects the partitions whose leadership has changed. Returns whether one of them may matter.
    pub(super) fn follow_leaderships(
        &mut self,
        registry: &Registry,
        group: ConsumerGroupId,
    ) -> bool {
        let mut matters = false;
        for changed in registry.changed_since(&mut self.leaderships) {
            // The topic of a closed partition is not known any more.
            let partition = registry.by_group(changed);
            matters |= partition.is_none_or(|partition| self.inspect(&partition, group));
        }
        matters
    }

    /// Inspects the partitions of changed topics.
    pub(super) fn follow_topology(
        &mut self,
        now: &Arc<Topology>,
        registry: &Registry,
        group: ConsumerGroupId,
    ) {
        let earlier = std::mem::replace(&mut self.topology, Arc::clone(now));
        let (changed, deleted) = now.changes_since(&earlier);
        for assignment in changed.iter().flat_map(|topic| &topic.partitions) {
            if let Some(partition) = registry.by_group(assignment.group) {
                self.inspect(&partition, group);
            }
        }
        for topic in deleted {
            self.topics.remove(&topic);
        }
    }

    /// Returns whether the partition's topic matters.
    fn inspect(&mut self, partition: &Partition, group: ConsumerGroupId) -> bool {
        let topic = partition.spec().topic;
        if partition.cursors().read().get(group).is_some() {
            self.insert(topic);
        }
        self.contains(topic)
    }
}
