//! Requests between brokers, and their replies.

use serde::{Deserialize, Serialize};

use crate::bounded::{Blob, Bounded, Text};
use crate::cluster::Alarm;
use crate::error_code::ErrorCode;
use crate::ids::{
    BrokerId, ConsumerGroupId, GroupId, Offset, PartitionId, ReplicaId, StorageId, Term, TopicId,
};
use crate::message::bodies;

/// A command for the leader of the metadata group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerForward {
    /// The command, encoded by the metadata group.
    pub command: Blob<60_000>,
}

/// The outcome of a forwarded command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerForwarded {
    /// Whether the command was applied and accepted.
    pub code: ErrorCode,
    /// Human-readable explanation, if it was not.
    pub detail: Text<1024>,
    /// Its effect, encoded by the metadata group.
    pub effect: Blob<60_000>,
}

/// A broker's report of itself, sent about once a second.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerStatus {
    /// The broker's version.
    pub version: Text<32>,
    /// Seconds since it started.
    pub uptime_s: u64,
    /// Free bytes of the data directory's volume.
    pub disk_free_bytes: u64,
    /// When its certificate expires, in seconds since the Unix epoch.
    pub cert_not_after_s: u64,
    /// It is shutting down.
    pub draining: bool,
    /// It has not applied all committed metadata yet.
    pub catching_up: bool,
    /// `led` begins a complete list. Otherwise it continues the list of the report before.
    pub full: bool,
    /// Partitions that this broker leads, as many as fit into one request.
    pub led: Bounded<LedPartition, 1024>,
}

/// A partition, reported by its leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LedPartition {
    /// Its Raft group.
    pub group: GroupId,
    /// The leader's term.
    pub term: Term,
    /// The first offset that is not committed.
    pub high_watermark: Offset,
    /// The first offset that is not removed.
    pub log_start: Offset,
    /// Bytes of the log.
    pub bytes: u64,
    /// Live subscriptions.
    pub subscribers: u32,
    /// The other replicas.
    pub followers: Bounded<FollowerState, 16>,
}

/// A follower, reported by its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowerState {
    /// The broker that holds it.
    pub broker: BrokerId,
    /// Number of log entries that it does not have yet.
    pub lag: u64,
    /// Whether it responds and keeps up.
    pub in_sync: bool,
}

/// The problems that a broker has found on its own machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerAlarms {
    /// All that there are now.
    pub alarms: Bounded<Alarm, 64>,
}

/// What a broker reports about itself when it has changed, and every few seconds. Brokers before
/// 0.4 refuse it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerFacts {
    /// Seconds from the start of its certificate's validity to the end.
    pub certificate_lifetime_s: u64,
    /// A hash of its rules that map names to principals; 0 if it has none.
    pub identity_rules: u64,
}

/// What a broker reports each second while it is catching up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerStart {
    /// The replicas of partitions that it has opened; `None` once it listens for clients.
    pub opened_replicas: Option<u32>,
}

/// What a new broker needs to join its cluster. The request has no body.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerJoined {
    /// The first voters of the metadata group.
    pub birth: Bounded<ReplicaId, 16>,
    /// The cluster's brokers.
    pub members: Bounded<PeerMember, 64>,
}

/// A broker of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerMember {
    /// The broker.
    pub id: BrokerId,
    /// Its name, which its certificate carries.
    pub name: Text<128>,
    /// Host and port for clients.
    pub client_address: Text<256>,
    /// Host and port for brokers.
    pub peer_address: Text<256>,
    /// Its data directory, once known.
    pub storage: Option<StorageId>,
    /// Its replica of the metadata group.
    pub replica: ReplicaId,
}

/// Asks for the receiver's time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerClock {
    /// The sender's time, in microseconds since the Unix epoch.
    pub sent: u64,
}

/// The reply to [`PeerClock`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerClockReply {
    /// When the request arrived, in microseconds since the Unix epoch.
    pub received_us: u64,
    /// When the reply was sent, in microseconds since the Unix epoch.
    pub replied_us: u64,
}

/// Asks a Raft group's leader to transfer the leadership. The reply has no body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerTransfer {
    /// The Raft group.
    pub group: GroupId,
    /// The next leader.
    pub to: BrokerId,
}

/// Asks how much other retention limits of a topic would remove at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerExpired {
    /// The topic.
    pub topic: TopicId,
    /// Maximum number of bytes stored per partition; 0 = no limit.
    pub retention_bytes: u64,
    /// Time records are kept; 0 = forever.
    pub retention_time_ms: u64,
}

/// The reply to [`PeerExpired`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerRetention {
    /// The partitions that the receiver leads and could examine.
    pub partitions: Bounded<ExpiringRecords, 1024>,
}

impl PeerRetention {
    /// The reply for these partitions.
    #[must_use]
    pub const fn new(partitions: Bounded<ExpiringRecords, 1024>) -> Self {
        Self { partitions }
    }
}

/// What lower retention limits would delete from one partition. Bytes are those of one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpiringRecords {
    /// The partition.
    pub partition: PartitionId,
    /// The records that are deleted at once.
    pub records: u64,
    /// Their size.
    pub bytes: u64,
    /// The records that follow within a minute, or as new records arrive.
    pub later_records: u64,
    /// Their size.
    pub later_bytes: u64,
}

impl ExpiringRecords {
    /// The pairs are records and bytes: those that are deleted at once, and those that follow.
    #[must_use]
    pub const fn new(
        partition: PartitionId,
        (records, bytes): (u64, u64),
        (later_records, later_bytes): (u64, u64),
    ) -> Self {
        Self {
            partition,
            records,
            bytes,
            later_records,
            later_bytes,
        }
    }
}

/// Asks a leader for the newest offsets of its partitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerRanges {
    /// The Raft groups of the partitions.
    pub groups: Bounded<GroupId, 1024>,
}

/// The reply to [`PeerRanges`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerRangesReply {
    /// The partitions that the receiver still leads.
    pub ranges: Bounded<LedRange, 1024>,
}

/// The offsets of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LedRange {
    /// Its Raft group.
    pub group: GroupId,
    /// The first offset that is not removed.
    pub log_start: Offset,
    /// The first offset that is not committed.
    pub high_watermark: Offset,
    /// Bytes of the log.
    pub bytes: u64,
}

/// The acks of a principal with little traffic are slow on the sender. The receiver paces other
/// principals that publish much.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerDelayed {
    /// The hash of the principal, as for the owners of producer ids.
    pub principal: u64,
}

/// The reply to `PEER_BOOTSTRAP`: whether the receiver has metadata of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerBootstrap {
    /// Whether its log of the metadata has entries.
    pub has_cluster: bool,
    /// The brokers with which it bootstraps a new cluster, in order. Empty if it does not.
    pub brokers: Bounded<BrokerId, 64>,
}

/// Asks a leader which consumer groups have a position in its partitions. It refuses unless it
/// leads all of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerConsumers {
    /// The Raft groups of the partitions.
    pub groups: Bounded<GroupId, 1024>,
}

/// The reply to [`PeerConsumers`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerConsumersReply {
    /// The consumer groups that have a position in any of the partitions.
    pub consumers: Bounded<ConsumerGroupId, 10_000>,
}

/// Totals of one broker since its start, for a page that shows all brokers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerFigures {
    /// Records sent to subscribers and readers.
    pub delivered: u64,
    /// A histogram of the time from a batch's arrival to its outcome: upper bound in microseconds,
    /// and number of batches up to it. The last number counts all batches.
    pub ack: Bounded<(u64, u64), 32>,
}

bodies! {
    PeerForward,
    PeerForwarded,
    PeerStatus,
    PeerAlarms,
    PeerFacts,
    PeerStart,
    PeerJoined,
    PeerBootstrap,
    PeerClock,
    PeerClockReply,
    PeerTransfer,
    PeerExpired,
    PeerRetention,
    PeerRanges,
    PeerRangesReply,
    PeerConsumers,
    PeerConsumersReply,
    PeerDelayed,
    PeerFigures,
}
