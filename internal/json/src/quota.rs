//! Quotas and their usage.

use quorate::admin::{Quota, QuotaReport, QuotaUse, TopicQuota};
use serde::Serialize;

/// The limits that the principals of a pattern share on each broker. `null` means unlimited.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QuotaView {
    /// A principal, a prefix such as `client/team-a/*`, or `*`.
    principals: String,
    /// Bytes per second.
    publish: Option<u64>,
    /// Bytes per second.
    deliver: Option<u64>,
    connections: Option<u32>,
    used: Vec<QuotaUseView>,
}

/// The use of a quota on one broker.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
struct QuotaUseView {
    broker: u16,
    /// Bytes per second, over the last 3 seconds.
    publish: u64,
    /// Bytes per second, over the last 3 seconds.
    deliver: u64,
    connections: u32,
    /// Streams that wait for the quota.
    waiting: u32,
}

/// The limits that the topics of a pattern share in the whole cluster. `null` means unlimited.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TopicQuotaView {
    /// The name of a topic, a prefix such as `team-a.*`, or `*`.
    pattern: String,
    /// Stored bytes, of one replica.
    bytes: Option<u64>,
    topics: Option<u32>,
    partitions: Option<u32>,
    min_replicas: Option<u32>,
    used: TopicQuotaUseView,
}

/// What the topics of a quota use of the cluster.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
struct TopicQuotaUseView {
    bytes: u64,
    topics: u32,
    partitions: u32,
}

/// The quotas that the caller may see.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QuotaListView {
    quotas: Vec<QuotaView>,
    /// The brokers that did not report their usage.
    unanswered: Vec<u16>,
    topic_quotas: Vec<TopicQuotaView>,
}

impl From<&Quota> for QuotaView {
    fn from(quota: &Quota) -> Self {
        let used = |used: &QuotaUse| QuotaUseView {
            broker: used.broker.get(),
            publish: used.publish,
            deliver: used.deliver,
            connections: used.connections,
            waiting: used.waiting,
        };
        Self {
            principals: quota.principals.clone(),
            publish: quota.publish,
            deliver: quota.deliver,
            connections: quota.connections,
            used: quota.used.iter().map(used).collect(),
        }
    }
}

impl From<&TopicQuota> for TopicQuotaView {
    fn from(quota: &TopicQuota) -> Self {
        Self {
            pattern: quota.pattern.clone(),
            bytes: quota.bytes,
            topics: quota.topics,
            partitions: quota.partitions,
            min_replicas: quota.min_replicas,
            used: TopicQuotaUseView {
                bytes: quota.used.bytes,
                topics: quota.used.topics,
                partitions: quota.used.partitions,
            },
        }
    }
}

impl From<&QuotaReport> for QuotaListView {
    fn from(report: &QuotaReport) -> Self {
        Self {
            quotas: report.quotas.iter().map(QuotaView::from).collect(),
            unanswered: report
                .unanswered
                .iter()
                .map(|broker| broker.get())
                .collect(),
            topic_quotas: report
                .topic_quotas
                .iter()
                .map(TopicQuotaView::from)
                .collect(),
        }
    }
}
