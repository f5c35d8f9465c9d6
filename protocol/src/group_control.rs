//! Bodies of requests that pause a consumer group or name its topics, and the status of a group.

use serde::{Deserialize, Serialize};

use crate::bounded::{Bounded, Text};
use crate::ids::PartitionId;
use crate::message::bodies;

/// Pauses a consumer group, or replaces the end of its pause.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PauseGroup {
    /// Name of the group.
    pub name: Text<128>,
    /// For how long; `None` = until it is resumed.
    pub time_ms: Option<u64>,
}

/// Ends the pause of a consumer group, if it has one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResumeGroup {
    /// Name of the group.
    pub name: Text<128>,
}

/// A version of the cluster's metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetadataEpoch {
    /// Increases with each change.
    pub epoch: u64,
}

/// Gives a consumer group the positions that it lacks in the partitions that the broker leads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddGroupTopic {
    /// Name of the group.
    pub name: Text<128>,
    /// The topic.
    pub topic: Text<128>,
}

/// The reply to [`AddGroupTopic`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupTopicAdded {
    /// Whether a position was missing.
    pub changed: bool,
    /// The partitions that the broker leads. The group has a position in each.
    pub partitions: Bounded<PartitionId, 1024>,
}

/// The status of each consumer group of a reply, in the order of that reply.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupStatuses {
    /// The groups.
    pub groups: Bounded<GroupStatus, 1024>,
}

/// What the lag of a consumer group does not show, as far as one broker knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupStatus {
    /// `None` unless the group is paused now.
    pub pause: Option<PauseTimes>,
    /// The parked records in the partitions that the broker leads.
    pub parked: u64,
    /// `None` unless the group has a dead-letter topic.
    pub dead_letters: Option<DeadLetterCounts>,
}

/// The times of a pause, in microseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PauseTimes {
    /// When it began.
    pub since_us: u64,
    /// When it ends by itself.
    pub until_us: Option<u64>,
}

/// The dead letters of a consumer group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadLetterCounts {
    /// The dead-letter topic.
    pub topic: Text<128>,
    /// The dead letters of the group that the broker has counted since its start.
    pub count: u64,
    /// All records in the partitions of that topic that the broker leads; `None` if the client may
    /// neither consume nor monitor it.
    pub topic_records: Option<u64>,
}

bodies! {
    PauseGroup,
    ResumeGroup,
    MetadataEpoch,
    AddGroupTopic,
    GroupTopicAdded,
    GroupStatuses,
}
