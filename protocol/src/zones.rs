//! The zones of brokers, and reading from a follower in the client's zone.

use serde::{Deserialize, Serialize};

use crate::bounded::{Blob, Bounded, Text};
use crate::ids::{BrokerId, LogIndex, Offset, PartitionId, TopicId};
use crate::message::bodies;
use crate::stream::StreamType;

/// The longest name of a zone, which is also the longest value of a Kubernetes label.
pub const ZONE_BYTES_MAX: usize = 63;

/// What [`is_zone_name`] accepts, for error messages.
pub const ZONE_NAME_FORM: &str = "1 to 63 of A-Z, a-z, 0-9, '.', '_' and '-'";

/// Whether a text can be the name of a zone.
#[must_use]
pub fn is_zone_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    (1..=ZONE_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_allowed)
}

/// Asks for the zones of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListZones {
    /// Whether to count [`ZoneInfo::partition_majorities`]; otherwise they are 0.
    pub partitions: bool,
}

/// The reply to [`ListZones`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ZoneList {
    /// The zones by name; none if no broker has a zone.
    pub zones: Bounded<ZoneInfo, 64>,
}

/// One zone, and what would stop without it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ZoneInfo {
    /// Its name; empty for the brokers that have no zone.
    pub name: Text<ZONE_BYTES_MAX>,
    /// Its brokers.
    pub brokers: Bounded<BrokerId, 64>,
    /// Those of them that vote in the metadata group.
    pub metadata_voters: Bounded<BrokerId, 64>,
    /// Whether these are half of the voters or more.
    pub metadata_majority: bool,
    /// The number of partitions that have half of their replicas or more in this zone.
    pub partition_majorities: u32,
}

/// Asks the leader of a partition for a replica that can serve readers in a zone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FindReplica {
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: PartitionId,
    /// The zone of the client.
    pub zone: Text<ZONE_BYTES_MAX>,
}

/// The reply to [`FindReplica`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaFound {
    /// The leader if it is in the zone, or else a follower there that is in sync.
    pub broker: Option<BrokerId>,
    /// What that follower must have before it serves a stream.
    pub barrier: ReadBarrier,
}

/// A position that includes everything that a partition had committed when its leader was asked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadBarrier {
    /// The last log entry that the leader had applied.
    pub applied: LogIndex,
    /// The leader's high watermark.
    pub high_watermark: Offset,
}

/// Parameters of a FOLLOWER stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowerParams {
    /// From [`ReplicaFound`].
    pub barrier: ReadBarrier,
    /// SUBSCRIBE or READ.
    pub stream: StreamType,
    /// The parameters of that type.
    pub params: Blob<256>,
}

bodies! {
    ListZones,
    ZoneList,
    FindReplica,
    ReplicaFound,
    FollowerParams,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zone_names_are_values_of_kubernetes_labels() {
        assert!(
            is_zone_name("eu-west-1a") && is_zone_name("AD_1.b") && is_zone_name(&"z".repeat(63))
        );
        for name in ["", "a b", "a,b", "ä", &"z".repeat(64)] {
            assert!(!is_zone_name(name), "{name}");
        }
    }
}
