//! Lists and describes consumer groups, for the partitions that this broker leads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_protocol::{
    Bounded, ConsumerGroupId, DescribeGroup, GroupDescription, GroupList, GroupMember,
    GroupMembers, GroupPartition, GroupSummary, GroupWork, ListGroupMembers, ListGroups,
    MemberProcesses, Offset, PartitionId, PartitionWork, Text,
};
use tokio::sync::oneshot;

use crate::consumer_groups::admin::viewer::Viewer;
use crate::consumer_groups::admin::work_counts::{OpenRecords, is_queue};
use crate::consumer_groups::log::lag::{GroupPosition, due_since, positions, range};
use crate::consumer_groups::runtime::dispatcher::{Input, KnownMember};
use crate::consumer_groups::runtime::service::{ConsumerGroups, GroupError};
use crate::metadata::ConsumerGroup;
use crate::partition::Partition;

/// Maximum groups, members, partitions or records in one reply.
pub(super) const PAGE: usize = 1_024;
/// A page of groups or members ends once it has about this many bytes, which is well within a
/// frame.
const PAGE_BYTES: usize = 512 << 10;

impl ConsumerGroups {
    /// The groups after a name, in the order of their names. The page may end early, so that it
    /// fits a frame.
    pub(crate) async fn list(&self, wanted: &ListGroups, viewer: &Viewer<'_>) -> GroupList {
        let topology = self.shared.parts.metadata.topology();
        let led = self.led_for(viewer, "");
        let mut consumed = BTreeMap::<ConsumerGroupId, (BTreeSet<&str>, u64)>::new();
        for partition in &led {
            for (group, position) in positions(partition) {
                let (topics, lag) = consumed.entry(group).or_default();
                topics.insert(partition.spec().name.as_str());
                *lag = lag.saturating_add(position.lag);
            }
        }
        let mut groups = Vec::new();
        let after = topology
            .consumer_groups()
            .filter(|group| group.name.as_str() > wanted.name.as_str());
        let is_seen = |group: &&Arc<ConsumerGroup>| {
            viewer.sees_name(group)
                && (viewer.sees_all
                    || consumed.contains_key(&group.id)
                    || viewer.shares_author(group))
        };
        let seen: Vec<_> = after.filter(is_seen).take(PAGE).collect();
        for group in seen {
            let (topics, lag) = consumed.remove(&group.id).unwrap_or_default();
            let members = self.members_for(viewer, group).await.len();
            groups.push(GroupSummary {
                name: Text::clipped(&group.name),
                members: u32::try_from(members).expect("a group has at most `MEMBERS_MAX`"),
                topics: Bounded::clipped(topics.into_iter().map(Text::clipped)),
                lag,
            });
        }
        keep_page(&mut groups, |group| bytes(&group.name, &group.topics));
        GroupList {
            groups: Bounded::clipped(groups),
        }
    }

    /// The positions of a group, with the numbers of running and delayed records.
    ///
    /// # Errors
    /// There is no such group.
    pub(crate) async fn describe_work(
        &self,
        wanted: &DescribeGroup,
        viewer: &Viewer<'_>,
    ) -> Result<GroupWork, GroupError> {
        let group = self.group(wanted.name.as_str())?;
        let after = wanted
            .after
            .as_ref()
            .map(|last| (last.topic.as_str(), last.partition));
        let mut led = self.led_for(viewer, "");
        led.retain(|partition| after.is_none_or(|after| place(partition) > after));
        let lags = |partition| position(partition, &group).is_some_and(|at| at.lag > 0);
        let counts = if led.iter().any(lags) {
            self.work_counts(&group).await
        } else {
            BTreeMap::new()
        };
        let mut partitions = Vec::new();
        let mut work = Vec::new();
        let mut more = false;
        for partition in &led {
            let Some(mut position) = position(partition, &group) else {
                continue;
            };
            if partitions.len() == PAGE {
                more = true;
                break;
            }
            let counts = counts.get(&(partition.spec().topic, position.partition));
            let open =
                OpenRecords::new(position.next, position.high_watermark, position.lag, counts);
            if let Some(first) = open.first_due {
                position.lag_ms = self.age(partition, first, is_queue(&group)).await;
            }
            partitions.push(position);
            work.push(is_queue(&group).then_some(PartitionWork {
                running: open.running,
                delayed: open.delayed,
            }));
        }
        let group = GroupDescription {
            settings: group.settings.to_texts(),
            created_us: group.created_us,
            members: Bounded::empty(),
            partitions: Bounded::clipped(partitions),
            more,
        };
        let work = Bounded::clipped(work);
        Ok(GroupWork { group, work })
    }

    /// A page of the members of a group.
    ///
    /// # Errors
    /// There is no such group.
    pub(crate) async fn list_members(
        &self,
        wanted: &ListGroupMembers,
        viewer: &Viewer<'_>,
    ) -> Result<GroupMembers, GroupError> {
        let MemberProcesses { members, more } = self.list_processes(wanted, viewer).await?;
        let members = Bounded::clipped(members.into_iter().map(|(member, _)| member));
        Ok(GroupMembers { members, more })
    }

    /// Like [`Self::list_members`], with the process of each member.
    ///
    /// # Errors
    /// There is no such group.
    pub(crate) async fn list_processes(
        &self,
        wanted: &ListGroupMembers,
        viewer: &Viewer<'_>,
    ) -> Result<MemberProcesses, GroupError> {
        let group = self.group(wanted.name.as_str())?;
        let members = self
            .members_for(viewer, &group)
            .await
            .into_iter()
            .filter(|(joining, _)| Some(joining.member) > wanted.after)
            .map(|(joining, connected)| {
                let topics = joining
                    .topics
                    .as_slice()
                    .iter()
                    .filter(|topic| viewer.sees_topic(topic));
                let member = GroupMember {
                    id: joining.member,
                    client: Text::clipped(&joining.client),
                    topics: Bounded::clipped(topics.map(|topic| Text::clipped(topic))),
                    connected,
                };
                (member, joining.process)
            });
        let mut members: Vec<_> = members.collect();
        members.sort_by_key(|(member, _)| member.id);
        // The processes of a page add at most 333 KB, which a frame has left.
        let more = keep_page(&mut members, |(member, _)| {
            bytes(&member.client, &member.topics)
        });
        let members = Bounded::clipped(members);
        Ok(MemberProcesses { members, more })
    }

    /// The partitions of a topic that this broker leads, ordered by topic and number. An empty name
    /// means all topics.
    pub(super) fn led_in(&self, topic: &str) -> Vec<Partition> {
        let mut led = self.shared.parts.partitions.led();
        led.retain(|partition| topic.is_empty() || place(partition).0 == topic);
        led.sort_by(|left, right| place(left).cmp(&place(right)));
        led
    }

    /// Like [`Self::led_in`], restricted to the topics that the viewer may see.
    pub(super) fn led_for(&self, viewer: &Viewer<'_>, topic: &str) -> Vec<Partition> {
        let mut led = self.led_in(topic);
        led.retain(|partition| viewer.sees_topic(place(partition).0));
        led
    }

    /// The members that consume a topic which a principal sees.
    async fn members_for(
        &self,
        viewer: &Viewer<'_>,
        group: &Arc<ConsumerGroup>,
    ) -> Vec<KnownMember> {
        let mut members = self.members(group).await;
        members.retain(|(joining, _)| {
            joining
                .topics
                .as_slice()
                .iter()
                .any(|topic| viewer.sees_topic(topic))
        });
        members
    }

    /// The members that this broker knows.
    pub(super) async fn members(&self, group: &Arc<ConsumerGroup>) -> Vec<KnownMember> {
        let (answer, members) = oneshot::channel();
        if self.ask(group, Input::Members(answer)).await {
            members.await.unwrap_or_default()
        } else {
            Vec::new()
        }
    }

    /// For how long a record has been due, in milliseconds; 0 if it cannot be read.
    async fn age(&self, partition: &Partition, offset: Offset, is_queue: bool) -> u64 {
        let now = self.shared.parts.clock.now_micros();
        let due = due_since(partition, offset, is_queue, now).await;
        due.map_or(0, |due| now.saturating_sub(due) / 1_000)
    }
}

/// An upper bound for the size of a group or member in a reply.
fn bytes<const N: usize>(name: &Text<N>, topics: &[Text<128>]) -> usize {
    let topics = topics.iter().map(|topic| topic.as_str().len() + 2);
    32 + name.as_str().len() + topics.sum::<usize>()
}

/// Truncates the items to one page. Returns whether any were removed.
fn keep_page<T>(items: &mut Vec<T>, bytes: impl Fn(&T) -> usize) -> bool {
    let all = items.len();
    let mut sum = 0;
    let fitting = items.iter().take(PAGE).take_while(|item| {
        sum += bytes(item);
        sum <= PAGE_BYTES
    });
    let fitting = fitting.count();
    items.truncate(fitting);
    fitting < all
}

pub(super) fn place(partition: &Partition) -> (&str, PartitionId) {
    let spec = partition.spec();
    (spec.name.as_str(), spec.partition)
}

/// The position of a group in a partition; `None` if it has not consumed it.
pub(super) fn position(partition: &Partition, group: &ConsumerGroup) -> Option<GroupPartition> {
    let (log_start, high_watermark) = range(partition);
    let spec = partition.spec();
    let cursors = partition.cursors().read();
    let cursor = cursors.get(group.id)?;
    let position = GroupPosition::new(cursor, log_start, high_watermark);
    Some(GroupPartition {
        topic: spec.name.to_text(),
        partition: spec.partition,
        next: position.next,
        high_watermark,
        lag: position.lag,
        lag_ms: 0,
        member: cursor.owner().map(|(owner, _)| owner),
        generation: cursor.generation(),
        aside: position.parked,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_ends_at_its_count_or_its_bytes_and_says_so() {
        for (count, bytes, kept) in [
            (PAGE, 1, PAGE),
            (PAGE + 1, 1, PAGE),
            (64, PAGE_BYTES / 64, 64),
            (65, PAGE_BYTES / 64, 64),
        ] {
            let mut items = vec![bytes; count];
            assert_eq!(keep_page(&mut items, |bytes| *bytes), kept < count);
            assert_eq!(items.len(), kept);
        }
    }
}
