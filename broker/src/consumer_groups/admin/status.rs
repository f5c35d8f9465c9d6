//! Reports what the lag of a consumer group does not show: its pause, its parked records and its
//! dead letters.

use std::collections::BTreeMap;

use quorate_protocol::{
    Bounded, ConsumerGroupId, DeadLetterCounts, GroupList, GroupStatus, GroupStatuses, PauseTimes,
    Text,
};

use crate::consumer_groups::admin::describe::position;
use crate::consumer_groups::admin::viewer::Viewer;
use crate::consumer_groups::log::lag::{positions, range};
use crate::consumer_groups::runtime::service::ConsumerGroups;
use crate::metadata::{ConsumerGroup, GroupPause};
use crate::partition::Partition;

impl ConsumerGroups {
    pub(super) fn active_pause(&self, group: ConsumerGroupId) -> Option<GroupPause> {
        let parts = &self.shared.parts;
        let pause = parts.metadata.topology().pause_of(group);
        pause.filter(|pause| pause.is_active(parts.clock.now_micros()))
    }

    pub(crate) fn status(&self, group: &ConsumerGroup, viewer: &Viewer<'_>) -> GroupStatus {
        let led = self.shared.parts.partitions.led();
        let parked = led
            .iter()
            .filter_map(|partition| position(partition, group))
            .filter(|position| viewer.sees_topic(position.topic.as_str()))
            .map(|position| position.aside);
        self.status_with(group, parked.sum(), viewer)
    }

    /// Visits each partition once, however long the list is.
    pub(crate) fn statuses(&self, list: &GroupList, viewer: &Viewer<'_>) -> GroupStatuses {
        let mut parked = BTreeMap::<ConsumerGroupId, u64>::new();
        for (group, position) in self.led_for(viewer, "").iter().flat_map(positions) {
            *parked.entry(group).or_default() += position.parked;
        }

        let statuses = list.groups.iter().map(|listed| {
            let Ok(group) = self.group(listed.name.as_str()) else {
                // The group has just been deleted.
                return GroupStatus::default();
            };
            self.status_with(&group, parked.remove(&group.id).unwrap_or(0), viewer)
        });
        GroupStatuses {
            groups: Bounded::clipped(statuses),
        }
    }

    fn status_with(&self, group: &ConsumerGroup, parked: u64, viewer: &Viewer<'_>) -> GroupStatus {
        let pause = self.active_pause(group.id).map(PauseTimes::from);

        let topic = group.settings.dead_letter.as_str();
        let meters = self.shared.parts.metrics.group_meters();
        let dead_letters = (!topic.is_empty()).then(|| DeadLetterCounts {
            topic: Text::clipped(topic),
            count: meters.dead_letters(&group.name, |origin| viewer.sees_topic(origin)),
            topic_records: viewer.sees_topic(topic).then(|| self.led_records(topic)),
        });
        GroupStatus {
            pause,
            parked,
            dead_letters,
        }
    }

    /// The records in the partitions of a topic that this broker leads.
    fn led_records(&self, topic: &str) -> u64 {
        let parts = &self.shared.parts;
        let topology = parts.metadata.topology();
        let topics = topology.topics_matching([topic]).into_iter();
        topics
            .flat_map(|topic| &topic.partitions)
            .filter_map(|assignment| parts.partitions.by_group(assignment.group))
            .filter(Partition::is_ready_leader)
            .map(|partition| range(&partition))
            .map(|(start, end)| end.distance_from(start))
            .sum()
    }
}
