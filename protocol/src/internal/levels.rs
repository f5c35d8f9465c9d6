//! What feature levels add. Level 1 is version 0.1.
//!
//! Below its level a feature is refused or left out, because a broker of an earlier version may
//! still have to read what is stored or sent. The number of a released feature never changes.
//! `CHANGELOG.md` has a summary for users, under "Upgrade" of each release since 0.9.
//!
//! No cluster runs below [`LEVEL_MIN`](crate::LEVEL_MIN). The constants up to it remain only where
//! they decide how a stored log or checkpoint of the metadata is replayed.

// Level 2: version 0.2

/// The checkpoint of the metadata ends with tagged parts.
pub const CHECKPOINT_PARTS_LEVEL: u16 = 2;
/// An existing topic can be changed.
pub const ALTER_TOPIC_LEVEL: u16 = 2;
/// The removal of a broker lowers the number of replicas if too few brokers remain.
pub const FEWER_REPLICAS_LEVEL: u16 = 2;

// Level 3: version 0.3

/// Blocks of producer ids come from ranges.
pub const PRODUCER_RANGES_LEVEL: u16 = 3;
/// The command `Placed`, which places new replicas by the conditions of the brokers.
pub const PLACEMENT_LEVEL: u16 = 3;
/// The balancer.
pub const BALANCING_LEVEL: u16 = 3;
/// Zones.
pub const ZONES_LEVEL: u16 = 3;
/// Topics that are read-only copies.
pub const COPY_LEVEL: u16 = 3;
/// A consumer group stores its authors, and which partitions were created after it.
pub const GROUP_ORIGIN_LEVEL: u16 = 3;

// Level 4: version 0.4

/// The removal of a broker can be cancelled.
pub const CANCEL_REMOVAL_LEVEL: u16 = 4;
/// The marks of copies, and the fence.
pub const STANDBY_LEVEL: u16 = 4;
/// Quotas of topics.
pub const TOPIC_QUOTA_LEVEL: u16 = 4;

// Level 5: version 0.5

/// A redrive topic counts as a topic of its dead-letter topic's quota.
pub const REDRIVE_QUOTA_LEVEL: u16 = 5;

// Level 6: version 0.6

/// A full history evicts resets and replays of consumer groups before other changes.
pub const HISTORY_EVICTION_LEVEL: u16 = 6;

// Level 10: version 0.10

/// Boundaries, in the metadata and in the logs of a topic that gets more partitions.
pub const BOUNDARY_LEVEL: u16 = 10;
