//! Bodies of requests about consumer groups.
//!
//! Each broker answers for the partitions that it leads; a client asks all brokers and combines the
//! answers. [`SurveyGroup`] tells it whether a partition is missing in them.

use serde::{Deserialize, Serialize};

use crate::bounded::{Bounded, Text};
use crate::cluster::PartitionCursor;
use crate::consumer_group::GroupSetting;
use crate::ids::{Generation, MemberId, Offset, PartitionId, Term};
use crate::message::bodies;
use crate::stream::StartPosition;
use crate::wire_code::wire_code;

wire_code! {
    /// A change of a consumer group.
    GroupChangeKind(u16) {
        /// Delete the group with its positions. Any broker accepts this.
        DELETE = 2,
        /// Redeliver the parked records, in the partitions that the broker leads.
        REDRIVE = 3,
    }
}

/// Asks for consumer groups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListGroups {
    /// Only the groups after this name; empty = from the first.
    pub name: Text<128>,
}

/// Consumer groups in the order of their names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupList {
    /// The groups. If there are 1,024, ask for those after the last one.
    pub groups: Bounded<GroupSummary, 1024>,
}

/// One consumer group, as far as the broker knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupSummary {
    /// Name of the group.
    pub name: Text<128>,
    /// Number of members that are connected to the broker.
    pub members: u32,
    /// Topics that the group has consumed in partitions that the broker leads. If there are 64,
    /// [`SurveyGroup`] finds all.
    pub topics: Bounded<Text<128>, 64>,
    /// Number of records in these partitions that the group has not settled.
    pub lag: u64,
}

/// Asks for one consumer group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DescribeGroup {
    /// Name of the group.
    pub name: Text<128>,
    /// Only the partitions after this one.
    pub after: Option<PartitionCursor>,
}

/// A consumer group, with the partitions that the broker leads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupDescription {
    /// All settings of the group.
    pub settings: Bounded<GroupSetting, 16>,
    /// When the group was created, in microseconds since the Unix epoch.
    pub created_us: u64,
    /// Empty: [`ListGroupMembers`] finds them.
    pub members: Bounded<GroupMember, 1024>,
    /// The partitions that the group has consumed, in the order of topic and partition.
    pub partitions: Bounded<GroupPartition, 1024>,
    /// Whether there are more partitions.
    pub more: bool,
}

/// A member of a consumer group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupMember {
    /// Id of the member.
    pub id: MemberId,
    /// The principal of the client.
    pub client: Text<256>,
    /// The topics that the member has named.
    pub topics: Bounded<Text<128>, 64>,
    /// Whether the member is connected. A member that is not keeps its partitions until its session
    /// ends.
    pub connected: bool,
}

/// The position of a consumer group in one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupPartition {
    /// Name of the topic.
    pub topic: Text<128>,
    /// The partition.
    pub partition: PartitionId,
    /// The first record that is not settled.
    pub next: Offset,
    /// First uncommitted offset of the partition.
    pub high_watermark: Offset,
    /// Number of records that are not settled.
    pub lag: u64,
    /// Time since the first of them that is not delayed was appended, in milliseconds; 0 if there
    /// is none.
    pub lag_ms: u64,
    /// The owner of the partition.
    pub member: Option<MemberId>,
    /// Generation of the owner.
    pub generation: Generation,
    /// Number of records that were parked and are still stored.
    pub aside: u64,
}

/// Changes a consumer group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeGroup {
    /// What to change.
    pub kind: GroupChangeKind,
    /// Name of the group.
    pub name: Text<128>,
    /// For a redrive: the topic; empty = all that the group has consumed.
    pub topic: Text<128>,
    /// Unused.
    pub start: StartPosition,
    /// Whether to only report what would change.
    pub dry_run: bool,
}

/// What was changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupChanged {
    /// Whether the group exists and anything was changed.
    pub changed: bool,
    /// The positions that were moved.
    pub positions: Bounded<MovedPosition, 4096>,
    /// Number of records that are redelivered.
    pub redriven: u64,
}

/// A position that was moved.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovedPosition {
    /// Name of the topic.
    pub topic: Text<128>,
    /// The partition.
    pub partition: PartitionId,
    /// The first record that was not settled before.
    pub from: Offset,
    /// The first record that is not settled now.
    pub to: Offset,
}

/// Creates a consumer group, or changes its settings. Any broker accepts this.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetGroup {
    /// Name of the group.
    pub name: Text<128>,
    /// The settings that differ from the defaults, or that change.
    pub settings: Bounded<GroupSetting, 16>,
    /// Whether to create the group. If it exists, it must have these settings, except `from`.
    pub create: bool,
}

/// The reply to [`SetGroup`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupSet {
    /// Whether the group was created or changed.
    pub changed: bool,
    /// All settings of the group.
    pub settings: Bounded<GroupSetting, 16>,
}

/// Asks which partitions the broker answers for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SurveyGroup {
    /// Name of the group; empty = all groups.
    pub name: Text<128>,
    /// The topic; empty = all.
    pub topic: Text<128>,
    /// Only the topics after this name.
    pub after: Text<128>,
    /// Whether the client needs the permission to change the group, instead of that to see it.
    pub for_change: bool,
}

/// The reply to [`SurveyGroup`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupSurvey {
    /// The topics, in the order of their names.
    pub topics: Bounded<TopicSurvey, 4096>,
    /// Whether there are more topics.
    pub more: bool,
}

/// The partitions of a topic that the broker leads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicSurvey {
    /// Name of the topic.
    pub name: Text<128>,
    /// Number of all its partitions.
    pub partitions: u32,
    /// Those that the broker leads, and in which term.
    pub led: Bounded<(PartitionId, Term), 1024>,
    /// Whether the group has a position in one of these.
    pub consumed: bool,
    /// Whether one of these is known to be older than the group.
    pub predates_group: bool,
}

/// The reply to a [`DescribeGroup`] that was sent with `DESCRIBE_GROUP_WORK`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupWork {
    /// The group, without its members.
    pub group: GroupDescription,
    /// One entry for each of its partitions; `None` unless the group is a work queue.
    pub work: Bounded<Option<PartitionWork>, 1024>,
}

/// The records of a work queue in one partition that are not settled and do not wait for a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionWork {
    /// Members have them, or applications with receipts.
    pub running: u64,
    /// Their time of delivery has not come, or their wait after a failure is not over.
    pub delayed: u64,
}

/// Asks for the members of a consumer group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListGroupMembers {
    /// Name of the group.
    pub name: Text<128>,
    /// Only the members after this one.
    pub after: Option<MemberId>,
}

/// The reply to [`ListGroupMembers`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupMembers {
    /// The members, in the order of their ids.
    pub members: Bounded<GroupMember, 1024>,
    /// Whether there are more members.
    pub more: bool,
}

/// Asks for a page of the records that a consumer group has parked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListParked {
    /// Name of the group.
    pub name: Text<128>,
    /// The topic; empty = all that the group has consumed.
    pub topic: Text<128>,
    /// Only the records after this one.
    pub after: Option<(PartitionCursor, Offset)>,
}

/// The reply to [`ListParked`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParkedList {
    /// The records, in the order of topic, partition and offset.
    pub records: Bounded<ParkedRecord, 1024>,
    /// Whether there are more records.
    pub more: bool,
    /// The number of all such records, on all pages.
    pub total: u64,
}

/// A record that a consumer group has parked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParkedRecord {
    /// Its topic and partition.
    pub at: PartitionCursor,
    /// Its offset.
    pub offset: Offset,
    /// The number of attempts and the reason of the last failure, if they are stored.
    pub failure: Option<(u32, Text<256>)>,
}

/// Counts parked records as done. If one of them is not parked, nothing changes. The reply is a
/// [`GroupChanged`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DropParked {
    /// Name of the group.
    pub name: Text<128>,
    /// The topic and the partition.
    pub at: PartitionCursor,
    /// The records.
    pub offsets: Bounded<Offset, 1024>,
    /// Whether to only check that they are parked.
    pub dry_run: bool,
}

bodies! {
    ListGroups,
    GroupList,
    DescribeGroup,
    GroupDescription,
    ChangeGroup,
    GroupChanged,
    SetGroup,
    GroupSet,
    SurveyGroup,
    GroupSurvey,
    GroupWork,
    ListGroupMembers,
    GroupMembers,
    ListParked,
    ParkedList,
    DropParked,
}
