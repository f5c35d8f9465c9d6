//! Bodies of requests about consumer groups.
//!
//! Each broker answers for the partitions that it leads; a client asks all brokers and combines the
//! answers.

use serde::Deserialize;
use serde::Serialize;

use crate::bounded::Bounded;
use crate::bounded::Text;
use crate::cluster::PartitionCursor;
use crate::consumer_group::GroupSetting;
use crate::ids::Generation;
use crate::ids::MemberId;
use crate::ids::Offset;
use crate::ids::PartitionId;
use crate::message::bodies;
use crate::stream::StartPosition;
use crate::wire_code::wire_code;

wire_code! {
    /// A change of a consumer group.
    GroupChangeKind(u16) {
        /// Continue at another position, in the partitions that the broker leads.
        RESET = 1,
        /// Delete the group with its positions. Any broker accepts this.
        DELETE = 2,
        /// Deliver the records again that were set aside, in the partitions that the broker leads.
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
    /// Number of members that are connected with the broker.
    pub members: u32,
    /// Topics that the group has consumed in partitions that the broker leads.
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
    /// When the group was created, in microseconds since 1970.
    pub created_us: u64,
    /// The members that the broker knows.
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
    /// Whether the member is connected. A member that is not keeps its partitions until its session ends.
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
    /// Time since the first of them was appended, in milliseconds; 0 if there is none.
    pub lag_ms: u64,
    /// The owner of the partition.
    pub member: Option<MemberId>,
    /// Generation of the owner.
    pub generation: Generation,
    /// Number of records that were set aside.
    pub aside: u64,
}

/// Changes a consumer group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeGroup {
    /// What to change.
    pub kind: GroupChangeKind,
    /// Name of the group.
    pub name: Text<128>,
    /// For a reset and a redrive: the topic; empty = all that the group has consumed.
    pub topic: Text<128>,
    /// For a reset: where to continue.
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
    /// Number of records that are delivered again.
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

/// Asks for the records that a consumer group has set aside.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListAside {
    /// Name of the group.
    pub name: Text<128>,
    /// The topic; empty = all that the group has consumed.
    pub topic: Text<128>,
}

/// The reply to [`ListAside`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AsideList {
    /// The first records, in the order of topic, partition and offset.
    pub records: Bounded<(PartitionCursor, Offset), 1024>,
    /// The number of all such records.
    pub total: u64,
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
    ListAside,
    AsideList,
}
