//! Descriptions of topics and of the cluster.

use std::time::Duration;

use quorate_protocol::AckLevel as WireLevel;
use quorate_protocol::BrokerId;
use quorate_protocol::ClusterId;
use quorate_protocol::Offset;
use quorate_protocol::PartitionDescription as PartitionBody;
use quorate_protocol::PartitionId;
use quorate_protocol::StorageMode;
use quorate_protocol::Term;
use quorate_protocol::TopicId;
use quorate_protocol::TopicSettings as SettingsBody;
use quorate_protocol::TopicSummary as SummaryBody;

use crate::config::Flush;
use crate::config::Storage;
use crate::level::AckLevel;

/// The result of creating a topic.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct CreatedTopic {
    /// The name of the topic.
    pub topic: String,
    /// The id. A topic that is created again under the same name has another id.
    pub id: TopicId,
    /// How many partitions it has.
    pub partitions: u32,
    /// How many replicas each partition has.
    pub replicas: u32,
    /// False if the topic existed already.
    pub created: bool,
}

/// A topic and its totals.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct TopicSummary {
    /// The name.
    pub name: String,
    /// The id. A topic that is created again under the same name has another id.
    pub id: TopicId,
    /// How many partitions it has.
    pub partitions: u32,
    /// How many replicas each partition has.
    pub replicas: u32,
    /// The settings.
    pub settings: TopicSettings,
    /// How many records were committed since the topic was created.
    pub records: u64,
    /// Bytes in the log.
    pub bytes: u64,
    /// How many subscriptions there are now.
    pub subscribers: u64,
}

/// The settings of a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicSettings {
    /// The most bytes that a partition keeps. 0: no limit.
    pub retention_bytes: u64,
    /// How long records are kept. Zero: for ever.
    pub retention_time: Duration,
    /// Where records are stored.
    pub storage: Storage,
    /// When records are flushed to the disk.
    pub flush: Flush,
    /// The acknowledgement that producers wait for by default.
    pub ack: AckLevel,
    /// How long message ids are remembered to detect duplicates.
    pub dedup_window: Duration,
    /// How many message ids are remembered.
    pub dedup_ids_max: u32,
    /// The age at which a segment file is closed.
    pub segment_age: Duration,
    /// The largest record, in bytes.
    pub record_bytes_max: u32,
}

/// A topic and each of its partitions.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct TopicDescription {
    /// The topic.
    pub summary: TopicSummary,
    /// Its partitions.
    pub partitions: Vec<PartitionDescription>,
}

/// One partition of a topic.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct PartitionDescription {
    /// The number of the partition.
    pub partition: PartitionId,
    /// The broker that leads it, if there is one.
    pub leader: Option<BrokerId>,
    /// The broker that leads it when it can.
    pub preferred: Option<BrokerId>,
    /// The term of the leader.
    pub term: Term,
    /// The brokers that have a replica.
    pub replicas: Vec<BrokerId>,
    /// The brokers whose replica has all committed records.
    pub in_sync: Vec<BrokerId>,
    /// The first offset in the log.
    pub start_offset: Offset,
    /// The first offset that is not committed.
    pub high_watermark: Offset,
    /// Bytes in the log.
    pub bytes: u64,
}

/// The cluster as this client sees it.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Cluster {
    /// The cluster's name.
    pub name: String,
    /// Its id, which tells it from other clusters of that name. `None` until an upgrade to 0.3 is finalized.
    pub id: Option<ClusterId>,
    /// The identity of this client in the cluster.
    pub principal: String,
    /// The broker that this client is connected with.
    pub broker: BrokerId,
    /// All brokers.
    pub brokers: Vec<Broker>,
}

/// A broker of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Broker {
    /// The id.
    pub id: BrokerId,
    /// The name.
    pub name: String,
    /// The address for clients.
    pub client_address: String,
}

impl From<&SettingsBody> for TopicSettings {
    fn from(settings: &SettingsBody) -> Self {
        Self {
            retention_bytes: settings.retention_bytes,
            retention_time: Duration::from_millis(settings.retention_time_ms),
            storage: match settings.storage {
                StorageMode::MEMORY => Storage::Memory,
                StorageMode::COMPACTED => Storage::Compacted,
                _ => Storage::File,
            },
            flush: match settings.flush_interval_us {
                0 => Flush::Batch,
                every => Flush::Interval(Duration::from_micros(every)),
            },
            ack: AckLevel::granted(settings.ack.min(WireLevel::QUORUM)),
            dedup_window: Duration::from_millis(settings.dedup_window_ms),
            dedup_ids_max: settings.dedup_ids_max,
            segment_age: Duration::from_millis(settings.segment_age_ms),
            record_bytes_max: settings.record_bytes_max,
        }
    }
}

impl From<&SummaryBody> for TopicSummary {
    fn from(summary: &SummaryBody) -> Self {
        Self {
            name: summary.name.as_str().to_owned(),
            id: summary.id,
            partitions: summary.partitions,
            replicas: summary.replicas,
            settings: TopicSettings::from(&summary.settings),
            records: summary.records,
            bytes: summary.bytes,
            subscribers: summary.subscribers,
        }
    }
}

impl From<&PartitionBody> for PartitionDescription {
    fn from(described: &PartitionBody) -> Self {
        Self {
            partition: described.partition,
            leader: described.leader,
            preferred: described.preferred,
            term: described.term,
            replicas: described.replicas.to_vec(),
            in_sync: described.in_sync.to_vec(),
            start_offset: described.log_start,
            high_watermark: described.high_watermark,
            bytes: described.bytes,
        }
    }
}
