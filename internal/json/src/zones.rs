//! The zones of a cluster.

use quorate::BrokerId;
use quorate::admin::ZoneStatus;
use serde::Serialize;

/// One zone, and what would stop without it.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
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
