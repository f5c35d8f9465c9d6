//! Bodies of requests about the cluster, and of their replies.

use serde::{Deserialize, Serialize};

use crate::bounded::{Bounded, Text};
use crate::ids::{BrokerId, LogIndex, Offset, PartitionId, Term};
use crate::message::bodies;
use crate::wire_code::wire_code;

wire_code! {
    /// The health of the cluster.
    ClusterHealth(u16) {
        /// All partitions are available, and all replicas are in sync.
        OK = 0,
        /// All partitions are available, but replicas or brokers are missing.
        DEGRADED = 1,
        /// A part of the cluster is unavailable.
        DOWN = 2,
    }
}

wire_code! {
    /// The state of a broker.
    BrokerState(u16) {
        /// The broker responds.
        UP = 0,
        /// The broker has not responded for a short time.
        SUSPECT = 1,
        /// The broker does not respond.
        DOWN = 2,
        /// The broker transfers its leaderships to other brokers.
        DRAINING = 3,
        /// The broker has not caught up with the metadata yet.
        CATCHING_UP = 4,
    }
}

wire_code! {
    /// A kind of change of the cluster.
    ClusterChangeKind(u16) {
        /// Add a broker.
        ADD = 1,
        /// Remove a broker and its replicas.
        REMOVE = 2,
        /// Recreate the replicas of a broker that lost its disk.
        REPLACE = 3,
        /// Transfer all leaderships of a broker, and give it no new ones.
        DRAIN = 4,
        /// Let a drained broker lead again.
        UNDRAIN = 5,
        /// Transfer the leadership of a partition.
        TRANSFER = 6,
        /// Move a partition to other brokers.
        MOVE = 7,
        /// Enable the features that all brokers support.
        FINALIZE = 8,
        /// Stop a broker, so that its supervisor starts it again.
        RESTART = 9,
        /// Let a broker read its configuration again.
        RELOAD = 10,
        /// Let a broker check that it could start again. In the reply, `changed` says whether its
        /// version is able to check.
        CHECK_START = 11,
        /// Move a partition, also if one zone then has too many of its replicas, or into the space
        /// that is reserved for repairs.
        FORCED_MOVE = 12,
        /// Give a broker no new replicas.
        CORDON = 20,
        /// Let a cordoned broker get replicas again.
        UNCORDON = 21,
        /// Return a moving partition to its present replicas.
        CANCEL_MOVE = 22,
        /// Let the balancer change a partition that was placed by hand.
        UNPIN = 23,
        /// Keep a broker whose removal is not complete.
        CANCEL_REMOVAL = 24,
        /// Refuse publishers, consumer groups and new topics.
        FENCE = 25,
        /// Accept them again.
        LIFT_FENCE = 26,
    }
}

/// Asks for the status of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterStatusRequest {
    /// Whether to include the partitions.
    pub partitions: bool,
    /// Return only partitions after this one.
    pub after: Option<PartitionCursor>,
}

/// A position in the list of all partitions, which is ordered by topic and number.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionCursor {
    /// The topic.
    pub topic: Text<128>,
    /// The partition.
    pub partition: PartitionId,
}

/// The status of the cluster, as the responding broker sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterStatus {
    /// Name of the cluster.
    pub cluster: Text<128>,
    /// The enabled feature level.
    pub feature_level: u16,
    /// Health of the cluster.
    pub health: ClusterHealth,
    /// The brokers of the cluster.
    pub brokers: Bounded<BrokerStatus, 64>,
    /// The broker that leads the metadata group, if known.
    pub metadata_leader: Option<BrokerId>,
    /// Term of that leader.
    pub metadata_term: Term,
    /// Index of the last metadata entry that the responding broker has applied.
    pub metadata_applied: LogIndex,
    /// Number of partitions.
    pub total: u32,
    /// Number of partitions without a leader.
    pub leaderless: u32,
    /// Number of partitions with a replica that is not in sync.
    pub under_replicated: u32,
    /// Conditions that need the operator's attention.
    pub alarms: Bounded<Alarm, 256>,
    /// The partitions, if requested; as many as fit.
    pub partitions: Bounded<PartitionHealth, 1024>,
    /// Whether there are partitions after the last one in the list.
    pub more: bool,
}

/// The status of a broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerStatus {
    /// The broker.
    pub id: BrokerId,
    /// Name of the broker.
    pub name: Text<128>,
    /// State of the broker.
    pub state: BrokerState,
    /// Host and port for clients.
    pub client_address: Text<256>,
    /// Host and port for brokers.
    pub peer_address: Text<256>,
    /// The broker's version.
    pub version: Text<32>,
    /// Number of partitions that it leads.
    pub leaders: u32,
    /// Number of partitions that it has a replica of.
    pub replicas: u32,
    /// Difference between its clock and that of the responding broker; positive if its clock is
    /// ahead.
    pub clock_offset_us: i64,
    /// Maximum error of that difference.
    pub clock_error_us: u64,
    /// Free bytes on the volume of its data directory.
    pub disk_free_bytes: u64,
    /// When its certificate expires, in seconds since the Unix epoch.
    pub cert_not_after_s: u64,
    /// Seconds since it started.
    pub uptime_s: u64,
}

/// A condition that needs the operator's attention.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alarm {
    /// Stable name of the kind of alarm.
    pub code: Text<64>,
    /// The broker concerned.
    pub broker: Option<BrokerId>,
    /// Human-readable description.
    pub text: Text<512>,
}

impl Alarm {
    /// The text, with `broker ID: ` before it unless it names that broker.
    #[must_use]
    pub fn text_with_broker(&self) -> String {
        let text = self.text.as_str();
        let Some(name) = self.broker.map(|id| format!("broker {id}")) else {
            return text.to_owned();
        };
        let mut rests = text.split(&name).skip(1);
        if rests.any(|rest| !rest.starts_with(|next: char| next.is_ascii_digit())) {
            text.to_owned()
        } else {
            format!("{name}: {text}")
        }
    }
}

/// The status of a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionHealth {
    /// The topic.
    pub topic: Text<128>,
    /// The partition.
    pub partition: PartitionId,
    /// The broker that leads the partition, if known.
    pub leader: Option<BrokerId>,
    /// Term of the leader.
    pub term: Term,
    /// The brokers that have a replica, the preferred leader first.
    pub replicas: Bounded<BrokerId, 16>,
    /// The brokers whose replica is in sync.
    pub in_sync: Bounded<BrokerId, 16>,
    /// Per broker, the number of log entries that its replica is missing.
    pub lags: Bounded<(BrokerId, u64), 16>,
    /// First uncommitted offset.
    pub high_watermark: Offset,
}

/// Asks for a change of the cluster. Fields that the kind of change does not need are empty.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterChange {
    /// The kind of change.
    pub kind: ClusterChangeKind,
    /// The broker concerned.
    pub broker: BrokerId,
    /// Name of the broker.
    pub name: Text<128>,
    /// Host and port for brokers.
    pub address: Text<256>,
    /// The topic concerned.
    pub topic: Text<128>,
    /// The partition concerned.
    pub partition: PartitionId,
    /// The brokers that are to have a replica, the preferred leader first.
    pub replicas: Bounded<BrokerId, 16>,
    /// Check the request, but change nothing.
    pub dry_run: bool,
}

/// The reply to [`ClusterChange`]: the change was accepted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterChanged {
    /// Whether the cluster differed from the requested state.
    pub changed: bool,
    /// Description, for people, of what happens next.
    pub detail: Text<1024>,
}

bodies! {
    ClusterStatusRequest,
    ClusterStatus,
    ClusterChange,
    ClusterChanged,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_of_an_alarm_names_its_broker_once() {
        let text = |broker: Option<u16>, text| {
            let alarm = Alarm {
                code: Text::default(),
                broker: broker.map(BrokerId::new),
                text: Text::clipped(text),
            };
            alarm.text_with_broker()
        };
        assert_eq!(text(Some(2), "it is full"), "broker 2: it is full");
        assert_eq!(
            text(Some(2), "broker 2: it is full"),
            "broker 2: it is full"
        );
        assert_eq!(text(Some(2), "to broker 21"), "broker 2: to broker 21");
        assert_eq!(text(None, "it is full"), "it is full");
    }
}
