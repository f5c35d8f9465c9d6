//! The zones of a cluster, and what would stop without each.

use quorate_protocol::{BrokerId, ZoneInfo, ZoneList};

/// One zone of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ZoneStatus {
    /// The name; `None` for the brokers without a zone, which count as one zone.
    pub name: Option<String>,
    /// Its brokers.
    pub brokers: Vec<BrokerId>,
    /// Those of them that vote in the metadata group.
    pub metadata_voters: Vec<BrokerId>,
    /// Whether the metadata has no majority without this zone.
    pub metadata_majority: bool,
    /// How many partitions have no majority without this zone.
    pub partition_majorities: u32,
}

impl ZoneStatus {
    /// Whether the metadata and all partitions keep a majority without this zone, if all other
    /// brokers are up.
    #[must_use]
    pub const fn loss_is_survived(&self) -> bool {
        !self.metadata_majority && self.partition_majorities == 0
    }

    pub(super) fn all_of(list: &ZoneList) -> Vec<Self> {
        let status = |zone: &ZoneInfo| Self {
            name: (!zone.name.is_empty()).then(|| zone.name.as_str().to_owned()),
            brokers: zone.brokers.to_vec(),
            metadata_voters: zone.metadata_voters.to_vec(),
            metadata_majority: zone.metadata_majority,
            partition_majorities: zone.partition_majorities,
        };
        list.zones.iter().map(status).collect()
    }
}
