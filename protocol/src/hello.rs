//! The handshake: the first frames of a client connection.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use crate::bounded::{Bounded, Text};
use crate::error_code::ErrorCode;
use crate::ids::{BrokerId, ClusterId, HybridTime, InstanceId, SessionId};
use crate::kind::Kind;
use crate::message::{DecodeError, Message, decode_fields, encode_fields, messages};

/// The protocol version that this build supports.
pub const PROTOCOL_VERSION: u16 = 1;

/// The feature levels whose data this build opens. The level of a cluster says which metadata
/// commands, control records and checkpoints its brokers may write. Every log of the metadata
/// begins at the first of these, so that number never changes.
pub const FEATURE_LEVELS: RangeInclusive<u16> = 1..=10;

/// The level of [`OLDEST_RELEASE`]. A cluster below it is raised to it at its start, before any
/// partition is opened, so only the code that replays the metadata's log meets a lower one.
pub const LEVEL_MIN: u16 = 10;

/// The oldest release whose clients and brokers work together with this build.
pub const OLDEST_RELEASE: &str = "0.10";

/// The bits in `features` that every client and broker sets since [`OLDEST_RELEASE`]. Each side
/// refuses another one that lacks any of them.
pub const REQUIRED_FEATURES: u64 = 0xF_F59E;

/// The bit in `features` of a broker that renews certificates, and of a client that asks for it.
pub const FEATURE_CERTIFICATES: u64 = 1;

/// The bit in `features` of a broker whose cluster has an id, and of a client that knows the frame
/// [`ClusterIdentity`].
pub const FEATURE_CLUSTER_ID: u64 = 32;

/// The longest batch that may be sent before its stream is accepted. Until then it waits in QUIC's
/// window, where the broker does not count its memory.
pub const FIRST_BATCH_BYTES_MAX: usize = 8_000;

/// The first bytes of the first body on a connection.
const MAGIC: [u8; 4] = *b"QRT1";

/// The first message of a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// Oldest protocol version that the client supports.
    pub min_version: u16,
    /// Newest protocol version that the client supports.
    pub max_version: u16,
    /// The features of the client, one bit each.
    pub features: u64,
    /// Name and version of the client library.
    pub sdk: Text<64>,
    /// Name of the application.
    pub client_name: Text<128>,
    /// This run of the client process.
    pub instance_id: InstanceId,
    /// Name of the cluster that the client expects.
    pub cluster: Option<Text<128>>,
    /// Maximum length of a frame body that the client accepts.
    pub max_frame: u32,
    /// Frame kinds that the client supports, each with its newest version.
    pub kinds: Bounded<(Kind, u16), 128>,
}

/// The broker accepts the connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HelloAck {
    /// The protocol version of this connection.
    pub version: u16,
    /// Features that both sides support.
    pub features: u64,
    /// Frame kinds that both sides support, each with the version to use.
    pub kinds: Bounded<(Kind, u16), 128>,
    /// Name of the cluster.
    pub cluster: Text<128>,
    /// The responding broker.
    pub broker: BrokerId,
    /// Id of this connection.
    pub session_id: SessionId,
    /// The authenticated identity of the client, from its certificate.
    pub principal: Text<256>,
    /// Time after which the broker closes the connection; the client must replace it before.
    pub session_deadline_ms: u64,
    /// Maximum length of a frame body that the broker accepts.
    pub max_frame: u32,
    /// Maximum number of open streams of the client.
    pub max_streams: u32,
    /// Interval of keep-alive packets from the client.
    pub keepalive_ms: u32,
    /// Topology epoch of the metadata that the broker has.
    pub topology_epoch: u64,
    /// The brokers of the cluster.
    pub brokers: Bounded<BrokerInfo, 64>,
    /// Time by the clock of the broker.
    pub now: HybridTime,
}

/// Follows [`HelloAck`] if both sides have [`FEATURE_CLUSTER_ID`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterIdentity {
    /// The id of the broker's cluster.
    pub id: ClusterId,
}

/// The address of a broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerInfo {
    /// The broker.
    pub id: BrokerId,
    /// Name of the broker, as in its certificate.
    pub name: Text<128>,
    /// Host and port for clients.
    pub client_address: Text<256>,
}

/// The broker refuses the connection. Its layout is the same in every protocol version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HelloReject {
    /// Why the connection is refused.
    pub code: ErrorCode,
    /// Oldest protocol version that the broker supports.
    pub min_version: u16,
    /// Newest protocol version that the broker supports.
    pub max_version: u16,
    /// When to retry; 0 = not specified.
    pub retry_after_ms: u32,
    /// Human-readable description.
    pub text: Text<255>,
}

messages! {
    HelloAck: HELLO_ACK v 1,
    ClusterIdentity: CLUSTER_IDENTITY v 1,
}

impl Message for Hello {
    const KIND: Kind = Kind::HELLO;
    const VERSION: u16 = 1;

    fn encode_body(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&MAGIC);
        encode_fields(self, out);
    }

    fn decode_prefix(bytes: &[u8]) -> Result<(Self, &[u8]), DecodeError> {
        let fields = bytes.strip_prefix(&MAGIC).ok_or(DecodeError::Malformed {
            what: "Hello",
            why: "it does not begin with QRT1",
        })?;
        decode_fields("Hello", fields)
    }
}

impl Message for HelloReject {
    const KIND: Kind = Kind::HELLO_REJECT;
    const VERSION: u16 = 1;

    fn encode_body(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.code.get().to_le_bytes());
        out.extend_from_slice(&self.min_version.to_le_bytes());
        out.extend_from_slice(&self.max_version.to_le_bytes());
        out.extend_from_slice(&self.retry_after_ms.to_le_bytes());
        let text = self.text.as_str();
        out.push(u8::try_from(text.len()).unwrap_or(u8::MAX));
        out.extend_from_slice(text.as_bytes());
    }

    fn decode_prefix(bytes: &[u8]) -> Result<(Self, &[u8]), DecodeError> {
        let malformed = |why| DecodeError::Malformed {
            what: "HelloReject",
            why,
        };
        let cut = malformed("the bytes end inside a field");
        let (fixed, rest) = bytes.split_first_chunk::<11>().ok_or(cut)?;
        let [c0, c1, l0, l1, h0, h1, r0, r1, r2, r3, text_len] = *fixed;
        let (text, rest) = rest.split_at_checked(usize::from(text_len)).ok_or(cut)?;
        let text = std::str::from_utf8(text).map_err(|_| malformed("the text is not UTF-8"))?;
        let reject = Self {
            code: ErrorCode::new(u16::from_le_bytes([c0, c1])),
            min_version: u16::from_le_bytes([l0, l1]),
            max_version: u16::from_le_bytes([h0, h1]),
            retry_after_ms: u32::from_le_bytes([r0, r1, r2, r3]),
            text: Text::clipped(text),
        };
        Ok((reject, rest))
    }
}
