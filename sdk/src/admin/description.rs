//! Descriptions of topics and of the cluster.

use quorate_protocol::{
    BrokerId, ClusterId, Offset, PartitionDescription as PartitionBody, PartitionId, Term, TopicId,
    TopicSummary as SummaryBody,
};

use crate::config::TopicSettings;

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
    /// How many subscriptions and members of work queues there are now.
    pub subscribers: u64,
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
    /// Its id, which distinguishes it from other clusters of that name. Every cluster has one.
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
