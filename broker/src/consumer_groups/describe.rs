//! Describes and changes consumer groups, as far as this broker leads the partitions.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_protocol::AsideList;
use quorate_protocol::Bounded;
use quorate_protocol::ChangeGroup;
use quorate_protocol::ConsumerGroupId;
use quorate_protocol::DescribeGroup;
use quorate_protocol::ErrorCode;
use quorate_protocol::Generation;
use quorate_protocol::GroupChangeKind;
use quorate_protocol::GroupChanged;
use quorate_protocol::GroupDescription;
use quorate_protocol::GroupList;
use quorate_protocol::GroupMember;
use quorate_protocol::GroupPartition;
use quorate_protocol::GroupSummary;
use quorate_protocol::ListAside;
use quorate_protocol::ListGroups;
use quorate_protocol::MovedPosition;
use quorate_protocol::Offset;
use quorate_protocol::PartitionCursor;
use quorate_protocol::PartitionId;
use quorate_protocol::Start;
use quorate_protocol::Text;
use tokio::sync::oneshot;

use crate::consumer_groups::dispatcher::Input;
use crate::consumer_groups::dispatcher::KnownMember;
use crate::consumer_groups::lag::GroupPosition;
use crate::consumer_groups::lag::positions;
use crate::consumer_groups::lag::range;
use crate::consumer_groups::service::ConsumerGroups;
use crate::consumer_groups::service::GroupError;
use crate::metadata::ConsumerGroup;
use crate::metadata::Metadata;
use crate::partition::Partition;
use crate::partition::cursors::CursorChange;
use crate::partition::cursors::GroupCursor;

/// Groups, partitions or records in one reply.
const PAGE: usize = 1_024;

impl ConsumerGroups {
    /// The groups after a name, in the order of their names.
    pub(crate) async fn list(&self, wanted: &ListGroups) -> GroupList {
        let topology = self.shared.parts.metadata.topology();
        let led = self.shared.parts.partitions.led();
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
        for group in after.take(PAGE) {
            let (topics, lag) = consumed.remove(&group.id).unwrap_or_default();
            let members = self.members(group).await.len();
            groups.push(GroupSummary {
                name: Text::clipped(&group.name),
                members: u32::try_from(members).unwrap_or(u32::MAX),
                topics: Bounded::clipped(topics.into_iter().map(Text::clipped)),
                lag,
            });
        }
        GroupList {
            groups: Bounded::clipped(groups),
        }
    }

    /// The members and positions of a group.
    ///
    /// # Errors
    /// There is no such group.
    pub(crate) async fn describe(
        &self,
        wanted: &DescribeGroup,
    ) -> Result<GroupDescription, GroupError> {
        let group = self.group(wanted.name.as_str())?;
        let after = wanted.after.as_ref();
        let after = after.map(|last| (last.topic.as_str(), last.partition));
        let mut partitions = Vec::new();
        let mut more = false;
        let mut led = self.shared.parts.partitions.led();
        led.sort_by(|one, other| place(one).cmp(&place(other)));
        for partition in led {
            if after.is_some_and(|after| place(&partition) <= after) {
                continue;
            }
            let Some(mut position) = position(&partition, &group) else {
                continue;
            };
            if partitions.len() == PAGE {
                more = true;
                break;
            }
            if position.lag > 0 {
                position.lag_ms = self.age(&partition, position.next).await;
            }
            partitions.push(position);
        }
        let members = self.members(&group).await;
        let members = members.into_iter().map(|(joining, connected)| GroupMember {
            id: joining.member,
            client: Text::clipped(&joining.client),
            topics: Bounded::clipped(
                joining
                    .topics
                    .as_slice()
                    .iter()
                    .map(|topic| Text::clipped(topic)),
            ),
            connected,
        });
        Ok(GroupDescription {
            settings: group.settings.to_texts(),
            created_us: group.created_us,
            members: Bounded::clipped(members),
            partitions: Bounded::clipped(partitions),
            more,
        })
    }

    /// The records that a group has set aside and that are still in their topics.
    ///
    /// # Errors
    /// There is no such group.
    pub(crate) fn list_aside(&self, wanted: &ListAside) -> Result<AsideList, GroupError> {
        let group = self.group(wanted.name.as_str())?;
        let topic = wanted.topic.as_str();
        let mut led = self.shared.parts.partitions.led();
        led.retain(|partition| topic.is_empty() || place(partition).0 == topic);
        led.sort_by(|one, other| place(one).cmp(&place(other)));
        let (mut records, mut total) = (Vec::new(), 0);
        for partition in led {
            let (log_start, _) = range(&partition);
            let at = PartitionCursor {
                topic: partition.spec().name.to_text(),
                partition: partition.spec().partition,
            };
            let cursors = partition.cursors().read();
            let cursor = cursors.get(group.id).into_iter();
            for (from, to) in cursor.flat_map(GroupCursor::aside_ranges) {
                let from = from.max(log_start);
                total += to.distance_from(from);
                let listed = (from.get()..to.get()).take(PAGE - records.len());
                records.extend(listed.map(|offset| (at.clone(), Offset::new(offset))));
            }
        }
        let records = Bounded::clipped(records);
        Ok(AsideList { records, total })
    }

    /// Deletes a group through `metadata`, or lets it continue at another position.
    ///
    /// # Errors
    /// There is no such group or topic, or a position could not be changed. Others may have been changed.
    pub(crate) async fn change(
        &self,
        wanted: &ChangeGroup,
        metadata: &Metadata,
    ) -> Result<GroupChanged, GroupError> {
        let group = self.group(wanted.name.as_str())?;
        match wanted.kind {
            GroupChangeKind::DELETE => {
                metadata
                    .delete_consumer_group(&group.name, wanted.dry_run)
                    .await?;
                Ok(GroupChanged {
                    changed: true,
                    positions: Bounded::empty(),
                    redriven: 0,
                })
            }
            GroupChangeKind::RESET => self.reset(&group, wanted).await,
            GroupChangeKind::REDRIVE => self.redrive(&group, wanted).await,
            other => {
                let detail = format!("unknown change of a consumer group {other:?}");
                Err(GroupError::new(ErrorCode::INVALID_ARGUMENT, detail))
            }
        }
    }

    async fn reset(
        &self,
        group: &Arc<ConsumerGroup>,
        wanted: &ChangeGroup,
    ) -> Result<GroupChanged, GroupError> {
        let start = Start::try_from(wanted.start)
            .map_err(|error| GroupError::new(ErrorCode::INVALID_ARGUMENT, error.to_string()))?;
        let topic = wanted.topic.as_str();
        let mut positions = Vec::new();
        for partition in self.shared.parts.partitions.led() {
            let spec = partition.spec();
            if !topic.is_empty() && spec.name.as_str() != topic {
                continue;
            }
            let known = position(&partition, group);
            if known.is_none() && topic.is_empty() {
                continue;
            }
            let to = partition.resolve_start(start).await;
            let to = to.map_err(|error| {
                GroupError::new(error.code(), format!("{}: {error}", spec.label()))
            })?;
            if !wanted.dry_run {
                // The generation is set when the change is written.
                let generation = Generation::default();
                let change = CursorChange::Reset {
                    next: to,
                    generation,
                };
                self.move_position(group, &partition, change).await?;
            }
            positions.push(MovedPosition {
                topic: spec.name.to_text(),
                partition: spec.partition,
                from: known.map_or(Offset::ZERO, |known| known.next),
                to,
            });
        }
        Ok(GroupChanged {
            changed: positions.iter().any(|moved| moved.from != moved.to),
            positions: Bounded::clipped(positions),
            redriven: 0,
        })
    }

    /// Delivers the records again that were set aside.
    async fn redrive(
        &self,
        group: &Arc<ConsumerGroup>,
        wanted: &ChangeGroup,
    ) -> Result<GroupChanged, GroupError> {
        let topic = wanted.topic.as_str();
        let mut redriven = 0;
        for partition in self.shared.parts.partitions.led() {
            let aside = position(&partition, group).map_or(0, |known| known.aside);
            if aside == 0 || (!topic.is_empty() && partition.spec().name.as_str() != topic) {
                continue;
            }
            if !wanted.dry_run {
                self.move_position(group, &partition, CursorChange::Reopen)
                    .await?;
            }
            redriven += aside;
        }
        Ok(GroupChanged {
            changed: redriven > 0,
            positions: Bounded::empty(),
            redriven,
        })
    }

    /// Changes the position of a group in one partition.
    async fn move_position(
        &self,
        group: &Arc<ConsumerGroup>,
        partition: &Partition,
        change: CursorChange,
    ) -> Result<(), GroupError> {
        let spec = partition.spec();
        let (answer, done) = oneshot::channel();
        let input = |answer| Input::Move {
            partition: (spec.topic, spec.partition),
            change,
            answer,
        };
        self.send(group, input, answer).await?;
        let code = done.await.unwrap_or(ErrorCode::AMBIGUOUS_COMMIT);
        if code.is_ok() {
            return Ok(());
        }
        let (label, name) = (spec.label(), code.name());
        let detail = format!("{label}: the position was not changed: {name}");
        Err(GroupError::new(code, detail))
    }

    pub(super) fn group(&self, name: &str) -> Result<Arc<ConsumerGroup>, GroupError> {
        let topology = self.shared.parts.metadata.topology();
        let group = topology.consumer_group(name).cloned();
        group.ok_or_else(|| {
            let detail = format!("there is no consumer group {name}");
            GroupError::new(ErrorCode::UNKNOWN_GROUP, detail)
        })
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

    /// The time since a record was appended, in milliseconds; 0 if it cannot be read.
    async fn age(&self, partition: &Partition, offset: Offset) -> u64 {
        let appended = appended(partition, offset).await;
        let now = self.shared.parts.clock.now_micros();
        appended.map_or(0, |appended| now.saturating_sub(appended) / 1_000)
    }
}

/// When a record was appended, in microseconds since 1970; `None` if it cannot be read.
pub(super) async fn appended(partition: &Partition, offset: Offset) -> Option<u64> {
    let read = partition.read(offset, 1).await.unwrap_or_default();
    read.first().map(|batch| batch.append_time().micros())
}

fn place(partition: &Partition) -> (&str, PartitionId) {
    let spec = partition.spec();
    (spec.name.as_str(), spec.partition)
}

/// The position of a group in a partition; `None` if it has not consumed it.
fn position(partition: &Partition, group: &ConsumerGroup) -> Option<GroupPartition> {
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
        aside: position.aside,
    })
}
