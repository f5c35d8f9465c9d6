//! The status of a cluster with its zones.

use quorate::{BrokerId, BrokerStatus, ClusterStatus, PartitionHealth, ZoneStatus};
use serde::Serialize;

use crate::cluster::{BrokerView, ClusterView};

/// The output of `quorate cluster status --json`.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ZonedClusterView {
    /// Brokers, partitions and alarms.
    #[serde(flatten)]
    pub status: ClusterView<ZonedBrokerView>,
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
#[non_exhaustive]
pub struct ZonedBrokerView {
    /// Its name, state and counts.
    #[serde(flatten)]
    pub status: BrokerView,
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

/// One zone, and what would stop without it.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ZoneView {
    /// Its name; null for the brokers without a zone.
    pub name: Option<String>,
    /// Ids of its brokers.
    pub brokers: Vec<u16>,
    /// Those of them that vote in the metadata group.
    pub metadata_voters: Vec<u16>,
    /// Whether the metadata has no majority without this zone.
    pub metadata_majority: bool,
    /// Number of partitions that have no majority without this zone.
    pub partition_majorities: u32,
}

impl ZonedClusterView {
    /// Combines the status of the cluster with that of its partitions.
    #[must_use]
    pub fn new(status: &ClusterStatus, partitions: &[PartitionHealth]) -> Self {
        Self {
            status: ClusterView::of(status, partitions),
            zones: status.zones.iter().map(ZoneView::from).collect(),
            survives_zone_loss: status.survives_zone_loss(),
            balancer_paused: status.balancer_paused,
        }
    }
}

impl From<&BrokerStatus> for ZonedBrokerView {
    fn from(status: &BrokerStatus) -> Self {
        Self {
            status: BrokerView::from(status),
            zone: status.zone.clone(),
            leaving: status.leaving,
            cordoned: status.cordoned,
            starting: status.opened_replicas.is_some(),
            opened_replicas: status.opened_replicas,
        }
    }
}

impl From<&ZoneStatus> for ZoneView {
    fn from(zone: &ZoneStatus) -> Self {
        let ids = |ids: &[BrokerId]| ids.iter().map(|id| id.get()).collect();
        Self {
            name: zone.name.clone(),
            brokers: ids(&zone.brokers),
            metadata_voters: ids(&zone.metadata_voters),
            metadata_majority: zone.metadata_majority,
            partition_majorities: zone.partition_majorities,
        }
    }
}
