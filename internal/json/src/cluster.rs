//! The status of a cluster: brokers, partitions and alarms.

use std::time::{Duration, SystemTime};

use quorate::BrokerId;
use quorate::admin::{
    Alarm, BrokerState, BrokerStatus, ClusterHealth, ClusterStatus, PartitionHealth,
};
use serde::Serialize;

use crate::time::seconds;
use crate::zones::ZoneView;

/// The output of `quorate cluster status --json`.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ClusterView {
    /// Its name.
    pub cluster: String,
    /// The feature level in use.
    pub feature_level: u16,
    /// `ok`, `degraded` or `down`.
    #[cfg_attr(feature = "schema", schemars(extend("enum" = ["ok", "degraded", "down"])))]
    pub health: &'static str,
    /// The brokers.
    pub brokers: Vec<BrokerView>,
    /// The Raft group of the metadata.
    pub metadata: MetadataView,
    /// Partition counts.
    pub partitions: PartitionCountsView,
    /// Problems that need attention.
    pub alarms: Vec<AlarmView>,
    /// The status of each partition.
    pub partition_list: Vec<PartitionHealthView>,
    /// The zones; empty if no broker has one.
    pub zones: Vec<ZoneView>,
    /// Whether the metadata and all partitions keep a majority after the loss of any one zone; null
    /// if no broker has a zone.
    pub survives_zone_loss: Option<bool>,
    /// Whether the balancer is paused.
    pub balancer_paused: bool,
}

/// One broker.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BrokerView {
    /// Its id.
    pub id: u16,
    /// Its name.
    pub name: String,
    /// `up`, `suspect`, `down`, `draining` or `catching_up`.
    #[cfg_attr(feature = "schema", schemars(extend("enum" = ["up", "suspect", "down", "draining", "catching_up"])))]
    pub state: &'static str,
    /// Address for clients.
    pub client: String,
    /// Address for other brokers.
    pub peer: String,
    /// Version of the program.
    pub version: String,
    /// Number of partitions that it leads.
    pub leaders: u32,
    /// Number of replicas that it stores.
    pub replicas: u32,
    /// Microseconds by which its clock is ahead of the answering broker's clock. Null if unknown.
    pub clock_offset_us: Option<i64>,
    /// Error of `clock_offset_us`, in microseconds. Null if unknown.
    pub clock_error_us: Option<u64>,
    /// Free bytes on the file system of its data directory. Null if unknown.
    pub disk_free_bytes: Option<u64>,
    /// When its certificate expires, if known.
    pub cert_not_after: Option<String>,
    /// Seconds since it started. Null if unknown.
    pub uptime_s: Option<u64>,
    /// Its zone, if it has one.
    pub zone: Option<String>,
    /// Whether it is being removed.
    pub leaving: bool,
    /// Whether it is cordoned, and gets no new replicas.
    pub cordoned: bool,
    /// Whether it does not listen for clients yet. Its state is `catching_up` then.
    pub starting: bool,
    /// While it is starting: how many of its replicas it has opened.
    pub opened_replicas: Option<u32>,
}

/// The metadata group, as seen by the answering broker.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MetadataView {
    /// Id of the leader, if known.
    pub leader: Option<u16>,
    /// The term of the leader.
    pub term: u64,
    /// Index of the last entry that the answering broker has applied.
    pub applied: u64,
}

/// Partition counts.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PartitionCountsView {
    /// All partitions.
    pub total: u32,
    /// Partitions without a leader.
    pub leaderless: u32,
    /// Partitions with fewer replicas in sync than they should have.
    pub under_replicated: u32,
}

/// A problem that needs attention.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AlarmView {
    /// Stable name of the kind of alarm.
    pub code: String,
    /// Id of the affected broker.
    pub broker: Option<u16>,
    /// Description of the problem, which names its broker, topic or zone.
    pub text: String,
}

/// The status of a partition.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PartitionHealthView {
    /// Name of the topic.
    pub topic: String,
    /// Its id.
    pub partition: u32,
    /// Id of the leader, if known.
    pub leader: Option<u16>,
    /// Term of the leader. Null if unknown.
    pub term: Option<u64>,
    /// Brokers with a replica, the preferred leader first.
    pub replicas: Vec<u16>,
    /// Brokers whose replica is in sync.
    pub in_sync: Vec<u16>,
    /// Lag of each replica.
    pub lags: Vec<LagView>,
    /// The first offset that is not committed. Null if unknown.
    pub high_watermark: Option<u64>,
}

/// The lag of a replica.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LagView {
    /// Id of the broker.
    pub broker: u16,
    /// Number of missing log entries.
    pub entries: u64,
}

impl ClusterView {
    /// Combines the status of the cluster with that of its partitions.
    #[must_use]
    pub fn new(status: &ClusterStatus, partitions: &[PartitionHealth]) -> Self {
        Self {
            cluster: status.cluster.clone(),
            feature_level: status.feature_level,
            health: match status.health {
                ClusterHealth::Ok => "ok",
                ClusterHealth::Down => "down",
                _ => "degraded",
            },
            brokers: status.brokers.iter().map(BrokerView::from).collect(),
            metadata: MetadataView {
                leader: status.metadata.leader.map(BrokerId::get),
                term: status.metadata.term.get(),
                applied: status.metadata.applied.get(),
            },
            partitions: PartitionCountsView {
                total: status.partitions.total,
                leaderless: status.partitions.leaderless,
                under_replicated: status.partitions.under_replicated,
            },
            alarms: status.alarms.iter().map(AlarmView::from).collect(),
            partition_list: partitions.iter().map(PartitionHealthView::from).collect(),
            zones: status.zones.iter().map(ZoneView::from).collect(),
            survives_zone_loss: status.survives_zone_loss(),
            balancer_paused: status.balancer_paused,
        }
    }
}

impl From<&Alarm> for AlarmView {
    fn from(alarm: &Alarm) -> Self {
        Self {
            code: alarm.code.clone(),
            broker: alarm.broker.map(BrokerId::get),
            text: alarm.text.clone(),
        }
    }
}

impl From<&BrokerStatus> for BrokerView {
    fn from(status: &BrokerStatus) -> Self {
        let expires = Duration::from_secs(status.cert_not_after_s);
        let expires = SystemTime::UNIX_EPOCH.checked_add(expires);
        let has_reported = !status.version.is_empty();
        Self {
            id: status.id.get(),
            name: status.name.clone(),
            state: match status.state {
                BrokerState::Up => "up",
                BrokerState::Down => "down",
                BrokerState::Draining => "draining",
                BrokerState::CatchingUp => "catching_up",
                _ => "suspect",
            },
            client: status.client_address.clone(),
            peer: status.peer_address.clone(),
            version: status.version.clone(),
            leaders: status.leaders,
            replicas: status.replicas,
            clock_offset_us: has_reported.then_some(status.clock_offset_us),
            clock_error_us: has_reported.then_some(micros(status.clock_error)),
            disk_free_bytes: has_reported.then_some(status.disk_free_bytes),
            cert_not_after: expires.filter(|_| status.cert_not_after_s > 0).map(seconds),
            uptime_s: has_reported.then_some(status.uptime.as_secs()),
            zone: status.zone.clone(),
            leaving: status.leaving,
            cordoned: status.cordoned,
            starting: status.opened_replicas.is_some(),
            opened_replicas: status.opened_replicas,
        }
    }
}

impl From<&PartitionHealth> for PartitionHealthView {
    fn from(health: &PartitionHealth) -> Self {
        let ids = |ids: &[BrokerId]| ids.iter().map(|id| id.get()).collect();
        let lag = |(broker, entries): &(BrokerId, u64)| LagView {
            broker: broker.get(),
            entries: *entries,
        };
        // The first term is 1.
        let had_leader = health.term.get() > 0;
        Self {
            topic: health.topic.clone(),
            partition: health.partition.get(),
            leader: health.leader.map(BrokerId::get),
            term: had_leader.then_some(health.term.get()),
            replicas: ids(&health.replicas),
            in_sync: ids(&health.in_sync),
            lags: health.lags.iter().map(lag).collect(),
            high_watermark: had_leader.then_some(health.high_watermark.get()),
        }
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}
