//! Finds the partitions of a consumer group among its own topics, and watches these for changes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::{GroupOrder, PartitionId, TopicId};

use crate::consumer_groups::log::lag::range;
use crate::consumer_groups::runtime::dispatcher::{Dispatcher, FoundPartitions};
use crate::consumer_groups::strategy::events::{
    GroupPartitions, Led, Ownership, PartitionKey, QueueEvent,
};
use crate::metadata::Topic;
use crate::partition::cursors::GroupCursor;

impl Dispatcher {
    /// Reloads the settings, the partitions, and which of them this broker leads.
    pub(super) fn refresh(&mut self) {
        self.refresh_settings();
        let group = self.group.id;
        let used = self.used_topics();
        let parts = &self.groups.shared.parts;
        let members = self.strategy.members().all();
        let texts = members.flat_map(|member| member.joining.topics.as_slice());
        let texts: BTreeSet<&str> = texts.map(String::as_str).collect();
        // The watch begins before the topology is read, so that no change falls between them.
        let earlier = parts.metadata.topology();
        self.moved.retain(|(id, _)| earlier.topic(*id).is_some());
        let names = used.iter().filter_map(|id| earlier.topic(*id));
        let names = names.map(|topic| topic.name.as_str());
        self.watch
            .set(&texts.iter().copied().chain(names).collect());

        let topology = parts.metadata.topology();
        let consumed = topology.topics_matching(texts.iter().copied());
        let ids: BTreeSet<_> = consumed.iter().map(|topic| topic.id).collect();
        let others = used.difference(&ids).filter_map(|id| topology.topic(*id));
        let found = self.find_partitions(consumed.into_iter().chain(others), |topic| {
            ids.contains(&topic.id)
        });
        let led_topics = found.led.keys().map(|(topic, _)| *topic);
        self.groups.add_used_topics(group, led_topics);
        self.found = self.groups.checks_wake_ups().then(|| found.clone());
        let cursor = |(topic, partition): PartitionKey| {
            let partition = parts.partitions.get(topic, partition)?;
            partition.cursors().read().get(group).cloned()
        };
        let partitions = GroupPartitions {
            cluster: found.cluster,
            led: found.led,
            cursor: &cursor,
            wall: Duration::from_micros(parts.clock.now_micros()),
        };
        self.strategy
            .set_partitions(parts.clock.monotonic(), partitions);
    }

    /// Tells a work queue how many other leaders may have retries that keep failing. A partition
    /// without a replica on this broker may have some, at its preferred leader.
    pub(super) fn count_retrying_leaders(&mut self) {
        let topology = self.groups.shared.parts.metadata.topology();
        let members = self.strategy.members().all();
        let texts = members.flat_map(|member| member.joining.topics.as_slice());
        let texts: BTreeSet<&str> = texts.map(String::as_str).collect();

        let mut leaders = BTreeSet::new();
        for topic in topology.topics_matching(texts.iter().copied()) {
            for (number, assignment) in (0..).zip(&topic.partitions) {
                let key = (topic.id, PartitionId::new(number));
                match self.partition(key) {
                    _ if self.strategy.term(key).is_some() => {}
                    Some(replica) => {
                        let cursors = replica.cursors().read();
                        if cursors
                            .get(self.group.id)
                            .is_some_and(GroupCursor::has_failed_retry)
                        {
                            let leader = replica.leadership().borrow().leader;
                            let mut replicas = assignment.replicas.iter();
                            let leader = replicas.find(|one| Some(one.replica) == leader);
                            leaders.extend(leader.map(|leader| leader.broker));
                        }
                    }
                    None => leaders.extend(assignment.replicas.first().map(|first| first.broker)),
                }
            }
        }

        let others = u32::try_from(leaders.len()).expect("a cluster has fewer brokers");
        self.strategy
            .take_event(self.now(), QueueEvent::RetryingLeaders { others });
    }

    /// The topics that matter even if no member consumes them.
    fn used_topics(&self) -> BTreeSet<TopicId> {
        let mut used = self.groups.used_topics(self.group.id);
        used.extend(self.moved.iter().map(|(topic, _)| *topic));
        used
    }

    fn find_partitions<'a>(
        &self,
        topics: impl Iterator<Item = &'a Arc<Topic>>,
        is_wanted: impl Fn(&Topic) -> bool,
    ) -> FoundPartitions {
        let mut found = FoundPartitions::default();
        let is_queue = self.group.settings.order != GroupOrder::Partition;
        for topic in topics {
            let consumed = is_wanted(topic) && !(is_queue && topic.settings.is_compacted());
            for number in 0..topic.shown_partitions() {
                let key = (topic.id, PartitionId::new(number));
                if consumed {
                    found.cluster.push((key, topic.name.as_str().to_owned()));
                }
                found
                    .led
                    .extend(self.led(key, consumed).map(|led| (key, led)));
            }
        }
        found
    }

    /// The state of a partition, if this broker leads it and the group needs it.
    fn led(&self, key: PartitionKey, consumed: bool) -> Option<Led> {
        let parts = &self.groups.shared.parts;
        let partition = self.partition(key)?;
        let leadership = *partition.leadership().borrow();
        if !leadership.ready || partition.is_read_only() {
            return None;
        }

        let cursors = partition.cursors().read();
        let cursor = cursors.get(self.group.id);
        let ownership = Ownership::of(cursor);
        let is_queue = self.group.settings.order != GroupOrder::Partition;
        let in_use = ownership.owner.is_some() || (is_queue && cursor.is_some());
        // A write in flight may record an owner that has already left.
        let is_written = !self.writes.is_empty() && self.strategy.term(key).is_some();
        if !(consumed || in_use || is_written || self.moved.contains(&key)) {
            return None;
        }

        let term = leadership.term.get();
        let since = self.groups.leading_since(partition.spec().group, term);
        let (log_start, high_watermark) = range(&partition);
        Some(Led {
            term,
            since: since + parts.election_max * 2,
            ownership,
            log_start,
            high_watermark,
        })
    }

    /// Asserts that a walk of all topics finds nothing that the last refresh has missed, unless
    /// another refresh is due.
    pub(super) fn check_wake_ups(&self) {
        let Some(known) = &self.found else {
            return;
        };
        let used = self.used_topics();
        if self.watch.has_changed() {
            return;
        }
        let missed = format!("consumer group {} has missed", self.group.name);
        let topology = self.groups.shared.parts.metadata.topology();
        let group = topology.consumer_group(&self.group.name);
        assert!(
            group.is_some_and(|now| now.id == self.group.id && now.settings == self.group.settings),
            "{missed} its own change"
        );
        let members = self.strategy.members();
        let all = self.find_partitions(topology.topics(), |topic| {
            members.consume(topic.name.as_str())
        });
        let [consumed, consumed_before] = [&all, known]
            .map(|found| BTreeSet::from_iter(found.cluster.iter().map(|(key, _)| *key)));
        // Members that leave cause no refresh, so it may have found more.
        assert!(
            consumed.is_subset(&consumed_before),
            "{missed} a new partition"
        );
        for (topic, _) in &consumed_before {
            assert!(topology.topic(*topic).is_some(), "{missed} a deleted topic");
        }
        for (key, led) in &all.led {
            let is_known = if consumed.contains(key) {
                known
                    .led
                    .get(key)
                    .is_some_and(|known| known.term == led.term)
            } else {
                used.contains(&key.0)
            };
            assert!(is_known, "{missed} a new leadership of {key:?}");
        }
        for key in known.led.keys() {
            let leads = self
                .partition(*key)
                .is_none_or(|open| open.is_ready_leader());
            assert!(leads, "{missed} the end of the leadership of {key:?}");
        }
    }
}
