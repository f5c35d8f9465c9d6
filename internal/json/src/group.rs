//! Consumer groups.

use quorate::MemberId;
use quorate::admin::{
    ConfiguredGroup, GroupDescription, GroupPartition, GroupSummary, ParkedRecords, Partial,
};
use serde::Serialize;

use crate::group_status::{DeadLettersView, PauseView};

/// The output of `quorate group list --json`.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GroupListView {
    /// The groups, ordered by name.
    pub groups: Vec<ListedGroupView>,
    /// Only in a partial result: which partitions are left out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub incomplete: Option<String>,
}

/// One consumer group in a list.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ListedGroupView {
    /// Its name.
    pub name: String,
    /// `active` if it has members, otherwise `empty`.
    #[cfg_attr(feature = "schema", schemars(extend("enum" = ["active", "empty"])))]
    pub state: &'static str,
    /// Number of members.
    pub members: u32,
    /// The topics that it has consumed.
    pub topics: Vec<String>,
    /// Number of records of these topics that are not settled.
    pub lag: u64,
    /// When it last had a member, or a receipt was answered; `null` if no broker knows of a use.
    pub last_used: Option<String>,
    /// Number of parked records; null if unknown.
    pub parked: Option<u64>,
    /// Null unless the group is paused.
    pub paused: Option<PauseView>,
    /// Null if the group has no dead-letter topic.
    pub dead_letters: Option<DeadLettersView>,
}

/// The output of `quorate group describe --json`.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GroupDetailsView {
    /// Its name.
    pub name: String,
    /// `active` if it has members, otherwise `empty`.
    #[cfg_attr(feature = "schema", schemars(extend("enum" = ["active", "empty"])))]
    pub state: &'static str,
    /// The highest generation of any partition.
    pub generation: u32,
    /// The settings that all members share.
    pub settings: std::collections::BTreeMap<String, String>,
    /// The members.
    pub members: Vec<GroupMemberView>,
    /// The partitions that the group has consumed.
    pub partitions: Vec<GroupPartitionView>,
    /// Topic names and patterns of members that match no topic.
    pub unknown_topics: Vec<String>,
    /// Null unless the group is paused.
    pub paused: Option<PauseView>,
    /// Null if the group has no dead-letter topic.
    pub dead_letters: Option<DeadLettersView>,
    /// Only in a partial result: which partitions are left out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub incomplete: Option<String>,
}

/// A member of a consumer group.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GroupMemberView {
    /// Its id.
    pub id: String,
    /// The principal of its client.
    pub client: String,
    /// Whether it is connected.
    pub connected: bool,
    /// The partitions that it owns.
    pub partitions: Vec<OwnedPartitionView>,
    /// Its `group.member`.
    pub name: Option<String>,
    /// Its `client.client_id`.
    pub client_id: Option<String>,
    /// The IP address and port from which it has joined.
    pub address: Option<String>,
}

/// A partition that a member owns.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OwnedPartitionView {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: u32,
}

/// The position of a consumer group in a partition.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GroupPartitionView {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: u32,
    /// The first record that is not settled.
    pub position: u64,
    /// The earlier name of `position`.
    pub committed: u64,
    /// The first offset that is not committed in the partition.
    pub tail: u64,
    /// Number of records that are not settled.
    pub lag: u64,
    /// The part of the lag that waits for a member; null unless the group is a work queue.
    pub waiting: Option<u64>,
    /// The part of the lag that is leased to members; null unless the group is a work queue.
    pub running: Option<u64>,
    /// The part of the lag that waits for its delivery time or its next attempt; null unless the
    /// group is a work queue.
    pub delayed: Option<u64>,
    /// The age of the oldest record that is neither settled nor delayed.
    pub lag_seconds: f64,
    /// Id of the member that owns the partition.
    pub member: Option<String>,
    /// Number of records that were parked.
    pub parked: u64,
    /// The earlier name of `parked`.
    pub aside: u64,
    /// The records in other partitions that come first, because the topic has grown. In key order,
    /// only the records of their keys wait.
    pub waits_for: Vec<OlderRecordsView>,
}

/// Records from before a topic got more partitions.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OlderRecordsView {
    /// Their partition.
    pub partition: u32,
    /// The first of them that is not settled.
    pub from: u64,
    /// The offset after the last one.
    pub until: u64,
}

/// The output of `quorate group create --json` and `quorate group set --json`.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConfiguredGroupView<'a> {
    /// The group.
    pub name: &'a str,
    /// Whether it was created or changed.
    pub changed: bool,
    /// The settings that all members share.
    pub settings: &'a std::collections::BTreeMap<String, String>,
}

/// The output of `quorate group parked --json`.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ParkedView<'a> {
    /// The group.
    pub name: &'a str,
    /// The number of records that the group has parked.
    pub total: u64,
    /// One page of these records.
    pub records: Vec<ParkedRecordView<'a>>,
    /// The value of `after` for the next page; null on the last page.
    pub next: Option<String>,
}

/// A record that a group has parked.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ParkedRecordView<'a> {
    /// The topic.
    pub topic: &'a str,
    /// The partition.
    pub partition: u32,
    /// The offset.
    pub offset: u64,
    /// How many attempts it had, if that is stored.
    pub attempts: Option<u32>,
    /// Why the last attempt failed, if that is stored.
    pub reason: Option<&'a str>,
}

/// The parked records that a request has marked as done.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DropView<'a> {
    /// The group.
    pub name: &'a str,
    /// The number of records that were dropped.
    pub records: u64,
}

/// The output of `quorate group redrive --json`.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RedriveView<'a> {
    /// The group.
    pub name: &'a str,
    /// Whether records are redelivered, not only counted.
    pub changed: bool,
    /// The number of records that were parked, or of dead letters.
    pub records: u64,
}

const fn state(has_members: bool) -> &'static str {
    if has_members { "active" } else { "empty" }
}

impl From<&[GroupSummary]> for GroupListView {
    fn from(groups: &[GroupSummary]) -> Self {
        let listed = groups.iter().map(|summary| ListedGroupView {
            name: summary.name.clone(),
            state: state(summary.members > 0),
            members: summary.members,
            topics: summary.topics.clone(),
            lag: summary.lag,
            last_used: summary.last_used.map(crate::timestamp),
            parked: summary.parked,
            paused: summary.paused.map(PauseView::from),
            dead_letters: summary.dead_letters.as_ref().map(DeadLettersView::from),
        });
        Self {
            groups: listed.collect(),
            incomplete: None,
        }
    }
}

impl From<&Partial<Vec<GroupSummary>>> for GroupListView {
    fn from(groups: &Partial<Vec<GroupSummary>>) -> Self {
        Self {
            incomplete: groups.missing.as_ref().map(ToString::to_string),
            ..groups.found.as_slice().into()
        }
    }
}

impl From<&Partial<GroupDescription>> for GroupDetailsView {
    fn from(group: &Partial<GroupDescription>) -> Self {
        Self {
            incomplete: group.missing.as_ref().map(ToString::to_string),
            ..(&group.found).into()
        }
    }
}

impl From<&GroupDescription> for GroupDetailsView {
    fn from(group: &GroupDescription) -> Self {
        let owned = |id: MemberId| {
            let owned = group
                .partitions
                .iter()
                .filter(move |at| at.member == Some(id));
            owned.map(|at| OwnedPartitionView {
                topic: at.topic.clone(),
                partition: at.partition.get(),
            })
        };
        let members = group.members.iter().map(|member| GroupMemberView {
            id: member.id.to_string(),
            client: member.client.clone(),
            connected: member.connected,
            partitions: owned(member.id).collect(),
            name: member.name.clone(),
            client_id: member.client_id.clone(),
            address: member.address.clone(),
        });
        let generations = group.partitions.iter().map(|at| at.generation.get());
        Self {
            name: group.name.clone(),
            state: state(!group.members.is_empty()),
            generation: generations.max().unwrap_or_default(),
            settings: group.settings.clone(),
            members: members.collect(),
            partitions: group
                .partitions
                .iter()
                .map(GroupPartitionView::from)
                .collect(),
            unknown_topics: group.unknown_topics.clone(),
            paused: group.paused.map(PauseView::from),
            dead_letters: group.dead_letters.as_ref().map(DeadLettersView::from),
            incomplete: None,
        }
    }
}

impl From<&GroupPartition> for GroupPartitionView {
    fn from(at: &GroupPartition) -> Self {
        let older = at.waits_for.iter().map(|older| OlderRecordsView {
            partition: older.partition.get(),
            from: older.from.get(),
            until: older.until.get(),
        });
        Self {
            topic: at.topic.clone(),
            partition: at.partition.get(),
            position: at.committed.get(),
            committed: at.committed.get(),
            tail: at.tail.get(),
            lag: at.lag,
            waiting: at.jobs.map(|jobs| jobs.waiting),
            running: at.jobs.map(|jobs| jobs.running),
            delayed: at.jobs.map(|jobs| jobs.delayed),
            lag_seconds: at.lag_time.as_secs_f64(),
            member: at.member.map(|member| member.to_string()),
            parked: at.aside,
            aside: at.aside,
            waits_for: older.collect(),
        }
    }
}

impl<'a> From<&'a ConfiguredGroup> for ConfiguredGroupView<'a> {
    fn from(group: &'a ConfiguredGroup) -> Self {
        Self {
            name: &group.name,
            changed: group.changed,
            settings: &group.settings,
        }
    }
}

impl<'a> ParkedView<'a> {
    /// The records that a group has parked.
    #[must_use]
    pub fn new(name: &'a str, parked: &'a ParkedRecords) -> Self {
        let records = parked.records.iter().map(|record| ParkedRecordView {
            topic: &record.topic,
            partition: record.partition.get(),
            offset: record.offset.get(),
            attempts: record.attempts,
            reason: record.reason.as_deref(),
        });
        Self {
            name,
            total: parked.total,
            records: records.collect(),
            next: parked.next.as_ref().map(ToString::to_string),
        }
    }
}

impl<'a> RedriveView<'a> {
    /// The records of a group that were redelivered, or would be.
    #[must_use]
    pub const fn new(name: &'a str, dry_run: bool, records: u64) -> Self {
        Self {
            name,
            changed: !dry_run && records > 0,
            records,
        }
    }
}
