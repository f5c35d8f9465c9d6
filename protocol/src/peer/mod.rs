//! Messages between brokers.
//!
//! Invariant: a log entry travels as its stored batch. Large batches are neither encoded again nor copied.

mod cursor;
mod envelope;
mod hello;
mod request;
mod snapshot;

pub use envelope::Envelope;
pub use envelope::PeerBody;
pub use envelope::PeerEntry;
pub use envelope::PeerMessage;
pub use hello::LaneOpen;
pub use hello::PeerHello;
pub use hello::PeerHelloAck;
pub use hello::PeerPurpose;
pub use hello::PeerStarts;
pub use hello::STARTS_FEATURE;
pub use request::FollowerState;
pub use request::LedPartition;
pub use request::LedRange;
pub use request::PeerAlarms;
pub use request::PeerBootstrap;
pub use request::PeerClock;
pub use request::PeerClockReply;
pub use request::PeerConsumers;
pub use request::PeerConsumersReply;
pub use request::PeerDelayed;
pub use request::PeerExpired;
pub use request::PeerExpiredReply;
pub use request::PeerFigures;
pub use request::PeerForward;
pub use request::PeerForwarded;
pub use request::PeerJoined;
pub use request::PeerMember;
pub use request::PeerRanges;
pub use request::PeerRangesReply;
pub use request::PeerStatus;
pub use request::PeerTransfer;
pub use snapshot::SNAPSHOT_CHUNK_BYTES_MAX;
pub use snapshot::SNAPSHOT_CHUNK_HEADER_LEN;
pub use snapshot::SNAPSHOT_CHUNK_PREFIX_LEN;
pub use snapshot::SnapshotChunk;
pub use snapshot::SnapshotDone;
pub use snapshot::SnapshotFile;
pub use snapshot::SnapshotFileKind;
pub use snapshot::SnapshotManifest;
pub use snapshot::SnapshotOpen;
pub use snapshot::SnapshotResume;
