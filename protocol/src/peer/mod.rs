//! Messages between brokers.
//!
//! Invariant: a log entry travels as its stored batch. Large batches are neither encoded again nor
//! copied.

mod clients;
mod cursor;
mod envelope;
mod heartbeat;
mod hello;
mod request;
mod snapshot;

pub use clients::{PeerClients, PrincipalCounters};
pub use envelope::{Envelope, PeerBody, PeerEntry, PeerMessage};
pub use heartbeat::{BrokerHeartbeat, BrokerHeartbeatReply, IdleHeartbeat};
pub use hello::{LaneOpen, PeerHello, PeerHelloAck, PeerPurpose, PeerStarts, STARTS_FEATURE};
pub use request::{
    ExpiringRecords, FollowerState, LedPartition, LedRange, PeerAlarms, PeerBootstrap, PeerClock,
    PeerClockReply, PeerConsumers, PeerConsumersReply, PeerDelayed, PeerExpired, PeerFacts,
    PeerFigures, PeerForward, PeerForwarded, PeerJoined, PeerMember, PeerRanges, PeerRangesReply,
    PeerRetention, PeerStart, PeerStatus, PeerTransfer,
};
pub use snapshot::{
    SNAPSHOT_CHUNK_BYTES_MAX, SNAPSHOT_CHUNK_HEADER_LEN, SNAPSHOT_CHUNK_PREFIX_LEN, SnapshotChunk,
    SnapshotDone, SnapshotFile, SnapshotFileKind, SnapshotManifest, SnapshotOpen, SnapshotResume,
};
