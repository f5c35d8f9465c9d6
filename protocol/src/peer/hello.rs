//! The first frames of a connection between brokers.

use serde::{Deserialize, Serialize};

use crate::bounded::{Bounded, Text};
use crate::ids::{BrokerId, HybridTime, StorageId};
use crate::kind::Kind;
use crate::message::{DecodeError, Message, decode_fields, encode_fields, messages};
use crate::wire_code::wire_code;

/// The bit in `features` that announces [`PeerStarts`]. Every broker sets it.
pub const STARTS_FEATURE: u64 = 1;

/// The first bytes of a connection's first body.
const MAGIC: [u8; 4] = *b"QRTP";

wire_code! {
    /// The purpose of a connection between brokers.
    PeerPurpose(u16) {
        /// Requests and the messages of replicas.
        RAFT = 1,
        /// Snapshots, which must not delay the other messages.
        SNAPSHOT = 2,
    }
}

/// The first frame of the broker that opened the connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerHello {
    /// Oldest protocol version the broker speaks.
    pub min_version: u16,
    /// Newest protocol version the broker speaks.
    pub max_version: u16,
    /// Optional features the broker knows, one bit each.
    pub features: u64,
    /// Frame kinds the broker knows, each with its newest version.
    pub kinds: Bounded<(Kind, u16), 128>,
    /// The cluster it belongs to.
    pub cluster: Text<128>,
    /// The sender.
    pub broker: BrokerId,
    /// Its data directory.
    pub storage: StorageId,
    /// This run of the process.
    pub incarnation: u64,
    /// How often its data directory was opened: a smaller number than seen before is an old copy.
    pub starts: u64,
    /// The broker that the sender wants to reach.
    pub expects: BrokerId,
    /// The purpose of the connection.
    pub purpose: PeerPurpose,
    /// Oldest feature level the broker can work at.
    pub feature_level_min: u16,
    /// Newest feature level the broker can work at.
    pub feature_level_max: u16,
    /// Its time.
    pub now: HybridTime,
}

/// Accepts the connection. A refusal is a [`HelloReject`](crate::HelloReject).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerHelloAck {
    /// The protocol version of the connection.
    pub version: u16,
    /// Features that both brokers know.
    pub features: u64,
    /// Frame kinds that both brokers know, each with the version to use.
    pub kinds: Bounded<(Kind, u16), 128>,
    /// The sender.
    pub broker: BrokerId,
    /// Its data directory.
    pub storage: StorageId,
    /// This run of its process.
    pub incarnation: u64,
    /// Oldest feature level it can work at.
    pub feature_level_min: u16,
    /// Newest feature level it can work at.
    pub feature_level_max: u16,
    /// Its time.
    pub now: HybridTime,
}

/// The latest starts of a broker's data directory. Sent after [`PeerHello`] and [`PeerHelloAck`],
/// so that the receiver can detect an older copy of the directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerStarts {
    /// The number of the last start.
    pub last: u64,
    /// A random id of each start, the last one at the end.
    pub ids: Bounded<u64, 256>,
}

/// First frame of a stream with messages between replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LaneOpen {
    /// 0: urgent; 1 + channel: appends of that channel and their answers.
    pub lane: u8,
}

messages! {
    PeerHelloAck: PEER_HELLO_ACK v 1,
    PeerStarts: PEER_STARTS v 1,
    LaneOpen: LANE_OPEN v 1,
}

impl Message for PeerHello {
    const KIND: Kind = Kind::PEER_HELLO;
    const VERSION: u16 = 1;

    fn encode_body(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&MAGIC);
        encode_fields(self, out);
    }

    fn decode_prefix(bytes: &[u8]) -> Result<(Self, &[u8]), DecodeError> {
        let fields = bytes.strip_prefix(&MAGIC).ok_or(DecodeError::Malformed {
            what: "PeerHello",
            why: "it does not begin with QRTP",
        })?;
        decode_fields("PeerHello", fields)
    }
}
