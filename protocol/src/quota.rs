//! Quotas: the bodies of requests about them, and the frame that says that a stream waits for one.

use serde::{Deserialize, Serialize};

use crate::bounded::{Bounded, Text};
use crate::message::{bodies, messages};

/// The maximum number of quotas of a cluster.
pub const QUOTAS_MAX: usize = 1_000;

/// Precedes the pattern of a topic quota in its name. No principal begins with it.
pub const TOPIC_QUOTA_PREFIX: &str = "topic:";

/// Followed by the name of a dead-letter topic, names the topic that stores its redrive positions.
/// So each team has its own, which counts towards its quota.
pub const REDRIVE_TOPIC_PREFIX: &str = "quorate.redrives.";

/// The limits that the principals of a pattern share on each broker. 0 = no limit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaText {
    /// A principal, a prefix such as `client/team-a/*`, or `*`. It is the name of the quota.
    pub principals: Text<160>,
    /// Bytes per second that they may publish.
    pub publish: u64,
    /// Bytes per second that are delivered to them.
    pub deliver: u64,
    /// Connections that they may have.
    pub connections: u32,
}

/// Asks to create, change or remove a quota. The reply is its [`QuotaText`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeQuota {
    /// The name of the quota.
    pub principals: Text<160>,
    /// Bytes per second; 0 = no limit; `None`: as before.
    pub publish: Option<u64>,
    /// Bytes per second; 0 = no limit; `None`: as before.
    pub deliver: Option<u64>,
    /// 0 = no limit; `None`: as before.
    pub connections: Option<u32>,
    /// Remove the quota instead.
    pub remove: bool,
}

/// Asks a broker for the quotas, with their use on that broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListQuotas {
    /// Only the quota of this name; empty = all.
    pub principals: Text<160>,
}

/// A quota with its use on one broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaInfo {
    /// The limits.
    pub quota: QuotaText,
    /// Published bytes per second, over the last seconds.
    pub publish: u64,
    /// Delivered bytes per second, over the last seconds.
    pub deliver: u64,
    /// Open connections.
    pub connections: u32,
    /// Streams that wait for the quota.
    pub waiting: u32,
}

/// The reply to [`ListQuotas`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaList {
    /// In the order of their names.
    pub quotas: Bounded<QuotaInfo, 1000>,
}

/// The limits that the topics of a pattern share in the whole cluster. 0 = no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicLimits {
    /// Stored bytes of one replica.
    pub bytes: u64,
    /// Topics.
    pub topics: u32,
    /// Partitions of all these topics.
    pub partitions: u32,
    /// The fewest replicas that a topic may be given.
    pub min_replicas: u32,
}

/// Asks to create, change or remove a topic quota. The reply is its [`TopicQuotaInfo`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeTopicQuota {
    /// The name of a topic, a prefix such as `team-a.*`, or `*`.
    pub pattern: Text<128>,
    /// 0 = no limit; `None`: as before.
    pub bytes: Option<u64>,
    /// 0 = no limit; `None`: as before.
    pub topics: Option<u32>,
    /// 0 = no limit; `None`: as before.
    pub partitions: Option<u32>,
    /// 0 = no limit; `None`: as before.
    pub min_replicas: Option<u32>,
    /// Remove the quota instead.
    pub remove: bool,
}

/// A topic quota with its use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicQuotaInfo {
    /// The name of a topic, a prefix such as `team-a.*`, or `*`.
    pub pattern: Text<128>,
    /// The limits.
    pub limits: TopicLimits,
    /// The stored bytes of one replica.
    pub bytes: u64,
    /// The topics to which the quota applies.
    pub topics: u32,
    /// Their partitions.
    pub partitions: u32,
}

/// The tagged field of the reply to [`ListQuotas`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicQuotaList {
    /// In the order of their patterns.
    pub quotas: Bounded<TopicQuotaInfo, 1000>,
}

/// The broker delays this stream. If the delay lasts longer than `wait_ms`, another such frame
/// comes before that time is over.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Throttled {
    /// The name of the quota; empty: the stream waits so that other principals get their share of
    /// the broker.
    pub quota: Text<160>,
    /// The rate that the stream shares with others, in bytes per second.
    pub rate: u64,
    /// The time from now that does not count against the client's deadlines.
    pub wait_ms: u32,
}

messages! {
    Throttled: THROTTLED v 1,
}

bodies! {
    QuotaText,
    ChangeQuota,
    ListQuotas,
    QuotaList,
    ChangeTopicQuota,
    TopicQuotaInfo,
    TopicQuotaList,
}
