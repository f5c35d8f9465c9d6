//! Bodies of administrative requests and their replies.

use serde::{Deserialize, Serialize};

use crate::bounded::{Bounded, Text};
use crate::ids::{BrokerId, Offset, PartitionId, Term, TopicId};
use crate::message::bodies;
use crate::stream::StartPosition;
use crate::topology::TopicSettings;

/// Asks for a new topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateTopic {
    /// Name of the topic.
    pub name: Text<128>,
    /// Number of partitions.
    pub partitions: u32,
    /// Replicas of each partition; 0 = one per broker, at most 3.
    pub replicas: u32,
    /// Settings of the topic.
    pub settings: TopicSettings,
    /// Succeed if the topic already exists.
    pub if_not_exists: bool,
    /// Check the request, but change nothing.
    pub dry_run: bool,
}

/// The reply to [`CreateTopic`]: the topic exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicCreated {
    /// Id of the topic.
    pub id: TopicId,
    /// Number of partitions.
    pub partitions: u32,
    /// Replicas of each partition.
    pub replicas: u32,
    /// Whether this request created it.
    pub created: bool,
}

/// Asks to change a topic. What is not named stays as it is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterTopic {
    /// Name of the topic.
    pub name: Text<128>,
    /// The changes, each as the name of a `topic.*` option and its new value.
    pub changes: Bounded<(Text<64>, Text<64>), 16>,
    /// Check the request, but change nothing.
    pub dry_run: bool,
}

/// The reply to [`AlterTopic`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicAltered {
    /// Whether the topic differed from the request.
    pub changed: bool,
    /// Number of partitions.
    pub partitions: u32,
    /// Replicas of each partition, once the change is complete.
    pub replicas: u32,
    /// Settings of the topic.
    pub settings: TopicSettings,
    /// Human-readable side effects of the change.
    pub effects: Bounded<Text<256>, 8>,
}

/// Asks to delete a topic and its records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteTopic {
    /// Name of the topic.
    pub name: Text<128>,
    /// Check the request, but change nothing.
    pub dry_run: bool,
}

/// The reply to [`DeleteTopic`]: the topic is deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicDeleted {
    /// Id of the deleted topic.
    pub id: TopicId,
}

/// Asks to delete the oldest records of a topic, in the partitions that the broker leads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteRecords {
    /// Name of the topic.
    pub name: Text<128>,
    /// Only this partition.
    pub partition: Option<PartitionId>,
    /// The first records that stay.
    pub before: StartPosition,
    /// Check the request, but change nothing.
    pub dry_run: bool,
}

/// The reply to [`DeleteRecords`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordsDeleted {
    /// What was deleted in each partition.
    pub ranges: Bounded<DeletedRange, 1024>,
}

/// The deleted records of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedRange {
    /// The partition.
    pub partition: PartitionId,
    /// The first deleted offset.
    pub from: Offset,
    /// The first offset that stays. Equal to `from` if there was nothing to delete.
    pub to: Offset,
}

/// Asks for all topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListTopics {
    /// Whether to include internal topics of the cluster.
    pub internal: bool,
}

/// Asks for the topics after a name, of a cluster whose list does not fit one frame. The reply is a
/// [`TopicList`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListTopicPage {
    /// The last name of the page before; empty for the first page.
    pub after: Text<128>,
}

impl ListTopicPage {
    /// A page with fewer topics is the last one.
    pub const TOPICS: usize = 2_048;
}

/// All topics the principal may see.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicList {
    /// The topics, ordered by name.
    pub topics: Bounded<TopicSummary, 10_000>,
}

/// Summary of a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicSummary {
    /// Name of the topic.
    pub name: Text<128>,
    /// Id of the topic.
    pub id: TopicId,
    /// Number of partitions.
    pub partitions: u32,
    /// Replicas of each partition.
    pub replicas: u32,
    /// Settings of the topic.
    pub settings: TopicSettings,
    /// Records committed since the topic was created.
    pub records: u64,
    /// Bytes stored.
    pub bytes: u64,
    /// Open subscriptions.
    pub subscribers: u64,
}

/// Asks for the details of a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DescribeTopic {
    /// Name of the topic.
    pub name: Text<128>,
}

/// Details of a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicDescription {
    /// Summary of the topic.
    pub summary: TopicSummary,
    /// The partitions, ordered by number.
    pub partitions: Bounded<PartitionDescription, 1024>,
}

/// Details of a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionDescription {
    /// The partition.
    pub partition: PartitionId,
    /// The broker that leads the partition, if known.
    pub leader: Option<BrokerId>,
    /// The broker that leads the partition when it can.
    pub preferred: Option<BrokerId>,
    /// Term of the leader.
    pub term: Term,
    /// The brokers that have a replica.
    pub replicas: Bounded<BrokerId, 16>,
    /// The brokers whose replica is in sync.
    pub in_sync: Bounded<BrokerId, 16>,
    /// First offset in the log.
    pub log_start: Offset,
    /// First uncommitted offset.
    pub high_watermark: Offset,
    /// Bytes stored.
    pub bytes: u64,
}

/// How far back the partitions of a topic that one broker leads remember message ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DedupWindow {
    /// The shortest time among them, in milliseconds, if it is less than the topic's window.
    pub short_ms: Option<u64>,
}

/// Asks whether the limits of the cluster allow all of this in addition to what it has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckGrowth {
    /// New topics.
    pub topics: u32,
    /// New partitions, of new and of existing topics.
    pub partitions: u32,
    /// New replicas of partitions.
    pub replicas: u32,
    /// Those of the new replicas that have files.
    pub replicas_on_disk: u32,
    /// New consumer groups.
    pub groups: u32,
}

bodies! {
    CheckGrowth,
    DedupWindow,
    CreateTopic,
    TopicCreated,
    AlterTopic,
    TopicAltered,
    DeleteTopic,
    TopicDeleted,
    DeleteRecords,
    RecordsDeleted,
    ListTopics,
    ListTopicPage,
    TopicList,
    DescribeTopic,
    TopicDescription,
}
