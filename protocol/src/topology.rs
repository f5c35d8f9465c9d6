//! Topics as clients see them: their partitions, leaders and settings.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::bounded::{Bounded, Text};
use crate::ids::{BrokerId, PartitionId, Term, TopicId};
use crate::produce::AckLevel;
use crate::wire_code::wire_code;

wire_code! {
    /// Where a topic's records are kept.
    StorageMode(u16) {
        /// On stable storage.
        FILE = 0,
        /// In memory only.
        MEMORY = 1,
        /// On stable storage. Only the newest record of each key is kept.
        COMPACTED = 2,
    }
}

/// A topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicInfo {
    /// Name of the topic.
    pub name: Text<128>,
    /// Id of the topic.
    pub id: TopicId,
    /// Topology epoch of the last change of the topic.
    pub epoch: u64,
    /// Settings of the topic.
    pub settings: TopicSettings,
    /// The partitions, ordered by number.
    pub partitions: Bounded<PartitionInfo, 1024>,
}

/// A partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionInfo {
    /// The partition.
    pub partition: PartitionId,
    /// The broker that leads the partition, if known.
    pub leader: Option<BrokerId>,
    /// Term of the leader.
    pub term: Term,
    /// The brokers that have a replica.
    pub replicas: Bounded<BrokerId, 16>,
}

/// The settings of a topic.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicSettings {
    /// Maximum number of bytes stored per partition; 0 = no limit.
    pub retention_bytes: u64,
    /// Time records are kept; 0 = forever.
    pub retention_time_ms: u64,
    /// Where records are kept.
    pub storage: StorageMode,
    /// Maximum time between flushes; 0 = flush before each receipt.
    pub flush_interval_us: u64,
    /// Guarantee of receipts, unless the producer requests another one.
    pub ack: AckLevel,
    /// Time during which duplicate message ids are detected.
    pub dedup_window_ms: u64,
    /// Maximum number of message ids stored per partition.
    pub dedup_ids_max: u32,
    /// Age at which a segment is sealed.
    pub segment_age_ms: u64,
    /// Maximum length of a record in bytes.
    pub record_bytes_max: u32,
    /// Whether the leader stores the publisher with each batch. The layout of this struct is fixed,
    /// so replies carry it in [`PublisherTopics`](crate::PublisherTopics).
    #[serde(skip)]
    pub store_publisher: bool,
}

/// Golden files have the fields that are encoded, so the other one is shown only if it is set.
impl fmt::Debug for TopicSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("TopicSettings");
        fields
            .field("retention_bytes", &self.retention_bytes)
            .field("retention_time_ms", &self.retention_time_ms)
            .field("storage", &self.storage)
            .field("flush_interval_us", &self.flush_interval_us)
            .field("ack", &self.ack)
            .field("dedup_window_ms", &self.dedup_window_ms)
            .field("dedup_ids_max", &self.dedup_ids_max)
            .field("segment_age_ms", &self.segment_age_ms)
            .field("record_bytes_max", &self.record_bytes_max);
        if self.store_publisher {
            fields.field("store_publisher", &true);
        }
        fields.finish()
    }
}

impl TopicSettings {
    /// The value of `dedup_ids_max` that means no cap: every id within the window is remembered.
    pub const NO_DEDUP_CAP: u32 = u32::MAX;

    /// Whether only the newest record of each key is kept.
    #[must_use]
    pub fn is_compacted(&self) -> bool {
        self.storage == StorageMode::COMPACTED
    }
}

impl Default for TopicSettings {
    fn default() -> Self {
        Self {
            retention_bytes: 0,
            retention_time_ms: 0,
            storage: StorageMode::FILE,
            flush_interval_us: 0,
            ack: AckLevel::QUORUM,
            dedup_window_ms: 60 * 60 * 1000,
            dedup_ids_max: Self::NO_DEDUP_CAP,
            segment_age_ms: 7 * 24 * 60 * 60 * 1000,
            record_bytes_max: 1024 * 1024,
            store_publisher: false,
        }
    }
}
