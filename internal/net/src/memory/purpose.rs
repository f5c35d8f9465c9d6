//! What memory is used for, and how much of the account each purpose may take.

/// What memory is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purpose {
    /// The bookkeeping of connections, streams, WebSockets and tunnels.
    Connections,
    /// Large requests that have arrived in part.
    Requests,
    /// Batches, from their first byte to their commit.
    Producers,
    /// Pages of records, from the read until the client has received them.
    Readers,
    /// Bodies of HTTP requests and messages of WebSockets, until they are answered.
    HttpBodies,
    /// What the gateway has read for its callers, until they have received it.
    HttpPages,
    /// Entries and snapshots on their way to a disk or to another broker.
    Replication,
    /// The bookkeeping and the indexes of replicas.
    Partitions,
    /// The logs of topics with `storage = memory`.
    MemoryTopics,
    /// Recent message ids that are in no file yet.
    MessageIds,
    /// Copies of what is on disk.
    Caches,
}

impl Purpose {
    /// All purposes, in the order of their declaration.
    pub const ALL: [Self; 11] = [
        Self::Connections,
        Self::Requests,
        Self::Producers,
        Self::Readers,
        Self::HttpBodies,
        Self::HttpPages,
        Self::Replication,
        Self::Partitions,
        Self::MemoryTopics,
        Self::MessageIds,
        Self::Caches,
    ];

    /// Its name in metrics and alarms.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Connections => "connections",
            Self::Requests => "requests",
            Self::Producers => "producers",
            Self::Readers => "readers",
            Self::HttpBodies => "http_bodies",
            Self::HttpPages => "http_pages",
            Self::Replication => "replication",
            Self::Partitions => "partitions",
            Self::MemoryTopics => "memory_topics",
            Self::MessageIds => "message_ids",
            Self::Caches => "caches",
        }
    }

    /// Whether its owner frees memory when its limit falls. No work waits for such memory.
    pub(super) const fn gives_way(self) -> bool {
        matches!(self, Self::MessageIds | Self::Caches)
    }

    /// Its limit in an account of `total` bytes, of which the other purposes use `others`.
    ///
    /// The limit is a part of what the others leave, so traffic never takes the memory that the
    /// next connection needs. It is at least a reserve, so that work which holds memory for one
    /// purpose can always get some for the next one.
    pub(super) fn limit(self, total: u64, others: u64) -> u64 {
        let eighths = match self {
            Self::Partitions | Self::MemoryTopics => 8,
            Self::Connections => 7,
            Self::Producers => 4,
            Self::Readers | Self::HttpBodies | Self::HttpPages | Self::Replication => 2,
            Self::Requests | Self::MessageIds | Self::Caches => 1,
        };
        let reserve = match self {
            // A new connection has to leave a sixteenth to the streams of the others.
            Self::Connections | Self::Replication => total / 8,
            Self::Caches => 0,
            _ => total / 32,
        };
        (total.saturating_sub(others) / 8 * eighths).max(reserve)
    }
}
