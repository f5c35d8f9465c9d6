//! Opening a stream: its type, its partition and its parameters.

use serde::{Deserialize, Serialize};

use crate::bounded::{Blob, Text};
use crate::error_code::ErrorCode;
use crate::ids::{BrokerId, Credit, Offset, PartitionId, ProducerEpoch, ProducerId, TopicId};
use crate::message::{bodies, messages};
use crate::wire_code::wire_code;

wire_code! {
    /// The type of a stream.
    StreamType(u16) {
        /// Publishing to one partition.
        PRODUCE = 1,
        /// Subscribing to one partition.
        SUBSCRIBE = 2,
        /// Reading a range of one partition.
        READ = 3,
        /// One administrative request.
        ADMIN = 4,
        /// Membership in a consumer group.
        GROUP = 5,
        /// The newest record of a key in a compacted topic. Answered like a READ stream.
        NEWEST = 6,
        /// Writing one partition of a copy.
        COPY = 7,
        /// A SUBSCRIBE or READ stream that a follower serves.
        FOLLOWER = 8,
        /// The state of one partition, and the positions of its consumer groups.
        COPY_STATE = 10,
        /// A named producer fences its predecessors in one partition.
        TAKEOVER = 11,
    }
}

wire_code! {
    /// What the broker does when a subscriber is too slow.
    SlowPolicy(u16) {
        /// Wait until the subscriber grants credit again.
        PAUSE = 0,
        /// Skip to the newest records, and report the gap.
        SKIP_TO_LATEST = 1,
        /// End the stream.
        DISCONNECT = 2,
    }
}

/// The first message on every stream except the first one of a connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamOpen {
    /// Type of the stream.
    pub stream: StreamType,
    /// The topic; zero on ADMIN and GROUP streams.
    pub topic: TopicId,
    /// The partition; zero on ADMIN and GROUP streams.
    pub partition: PartitionId,
    /// Topology epoch of the metadata that the client has.
    pub topology_epoch: u64,
    /// Time limit for the answer; 0 = default.
    pub deadline_ms: u32,
    /// The principal that a gateway acts for.
    pub on_behalf_of: Option<Text<256>>,
    /// Parameters, in the layout of the type.
    pub params: Blob<1024>,
}

/// Parameters of a PRODUCE stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProduceParams {
    /// Id of the producer.
    pub producer: ProducerId,
    /// Epoch of the producer.
    pub epoch: ProducerEpoch,
}

/// Parameters of a TAKEOVER stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakeoverParams {
    /// Id of the producer.
    pub producer: ProducerId,
    /// The partition refuses lower epochs from now on.
    pub epoch: ProducerEpoch,
    /// The newest epoch that this producer has got. A higher one belongs to a successor.
    pub newest: ProducerEpoch,
}

/// Parameters of a SUBSCRIBE stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubscribeParams {
    /// Where to begin.
    pub start: StartPosition,
    /// What the broker does when the credit is used up.
    pub slow: SlowPolicy,
    /// Number of bytes that the broker may send at first.
    pub credit: Credit,
}

/// Parameters of a READ stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadParams {
    /// Where to begin.
    pub from: StartPosition,
    /// Where to stop, exclusive.
    pub until: EndPosition,
    /// Maximum number of records.
    pub records_max: u32,
    /// Maximum number of bytes. At least one batch is sent, even if it is larger.
    pub bytes_max: u32,
}

/// The header with the time after which applications do not get the message, in microseconds since
/// the Unix epoch, as text.
pub const EXPIRES_HEADER: &str = "quorate-expires";

/// The header with the time before which work queues do not deliver a record, as decimal Unix time
/// in microseconds.
pub const DELIVER_AT_HEADER: &str = "quorate-deliver-at";
/// The headers that a dead letter gets: its place, the group, the number of attempts and the
/// reason.
pub const DEAD_LETTER_HEADERS: [&str; 4] = [
    "quorate-from",
    "quorate-group",
    "quorate-attempts",
    "quorate-why",
];

/// The header of a dead letter, and of its redriven copy, with the publisher of the failed record.
pub const ORIGINAL_PUBLISHER_HEADER: &str = "quorate-original-publisher";

/// The longest key in a compacted topic.
pub const COMPACTED_KEY_BYTES_MAX: usize = 1000;

/// Parameters of a NEWEST stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewestParams {
    /// The key.
    pub key: Blob<COMPACTED_KEY_BYTES_MAX>,
}

/// The longest record in a [`NewestFound`]. A longer one comes on a NEWEST stream.
pub const NEWEST_BYTES_MAX: usize = 900_000;

/// Body of a [`Op::FIND_NEWEST`](crate::Op::FIND_NEWEST) request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FindNewest {
    /// The topic.
    pub topic: TopicId,
    /// The partition of the key.
    pub partition: PartitionId,
    /// The key.
    pub key: Blob<COMPACTED_KEY_BYTES_MAX>,
}

/// The reply to [`FindNewest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewestFound {
    /// A batch with the record, if there is one.
    pub batch: Option<Blob<NEWEST_BYTES_MAX>>,
    /// There is a record, and it is longer than [`NEWEST_BYTES_MAX`].
    pub is_long: bool,
}

/// Encoded form of a [`Start`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartPosition {
    /// The meaning of `value`.
    pub kind: u16,
    /// Offset, time or count.
    pub value: u64,
}

/// Encoded form of an [`Until`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndPosition {
    /// The meaning of `value`.
    pub kind: u16,
    /// Offset or time.
    pub value: u64,
}

/// Where reading begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// The first record in the log.
    Earliest,
    /// The next record to be committed.
    Latest,
    /// The record with this offset.
    Offset(Offset),
    /// The first record appended at this time or later, in microseconds since the Unix epoch.
    Time(u64),
    /// The first of this many newest records.
    Last(u64),
}

/// Where reading stops, exclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Until {
    /// The high watermark at the time when the stream is accepted.
    Tail,
    /// The record with this offset.
    Offset(Offset),
    /// The first record appended at this time or later, in microseconds since the Unix epoch.
    Time(u64),
    /// Reading does not stop.
    Never,
}

/// This build does not support the kind of a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("position kind {kind} is not supported")]
pub struct UnknownPosition {
    /// The kind of the position.
    pub kind: u16,
}

/// The stream is accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamAccept {
    /// The offset at which reading begins.
    pub start: Offset,
    /// First offset in the log.
    pub log_start: Offset,
    /// First uncommitted offset.
    pub high_watermark: Offset,
    /// Total number of bytes that a producer may send.
    pub credit: Credit,
}

/// The stream is refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamReject {
    /// Why the stream is refused.
    pub code: ErrorCode,
    /// Human-readable description.
    pub detail: Text<1024>,
    /// The broker that leads the partition, if known.
    pub leader: Option<BrokerId>,
    /// When to retry; 0 = not specified.
    pub retry_after_ms: u32,
    /// The range of readable offsets, if the start is outside of it.
    pub range: Option<(Offset, Offset)>,
}

messages! {
    StreamOpen: STREAM_OPEN v 1,
    StreamAccept: STREAM_ACCEPT v 1,
    StreamReject: STREAM_REJECT v 1,
}

bodies! {
    ProduceParams,
    TakeoverParams,
    SubscribeParams,
    ReadParams,
    NewestParams,
    FindNewest,
    NewestFound,
}

impl StartPosition {
    const EARLIEST: u16 = 0;
    const LATEST: u16 = 1;
    const OFFSET: u16 = 2;
    const TIME: u16 = 3;
    const LAST: u16 = 4;
}

impl From<Start> for StartPosition {
    fn from(start: Start) -> Self {
        let (kind, value) = match start {
            Start::Earliest => (Self::EARLIEST, 0),
            Start::Latest => (Self::LATEST, 0),
            Start::Offset(offset) => (Self::OFFSET, offset.get()),
            Start::Time(micros) => (Self::TIME, micros),
            Start::Last(count) => (Self::LAST, count),
        };
        Self { kind, value }
    }
}

impl TryFrom<StartPosition> for Start {
    type Error = UnknownPosition;

    fn try_from(position: StartPosition) -> Result<Self, UnknownPosition> {
        let StartPosition { kind, value } = position;
        match kind {
            StartPosition::EARLIEST => Ok(Self::Earliest),
            StartPosition::LATEST => Ok(Self::Latest),
            StartPosition::OFFSET => Ok(Self::Offset(Offset::new(value))),
            StartPosition::TIME => Ok(Self::Time(value)),
            StartPosition::LAST => Ok(Self::Last(value)),
            _ => Err(UnknownPosition { kind }),
        }
    }
}

impl EndPosition {
    const TAIL: u16 = 0;
    const OFFSET: u16 = 1;
    const TIME: u16 = 2;
    const NEVER: u16 = 3;
}

impl From<Until> for EndPosition {
    fn from(until: Until) -> Self {
        let (kind, value) = match until {
            Until::Tail => (Self::TAIL, 0),
            Until::Offset(offset) => (Self::OFFSET, offset.get()),
            Until::Time(micros) => (Self::TIME, micros),
            Until::Never => (Self::NEVER, 0),
        };
        Self { kind, value }
    }
}

impl TryFrom<EndPosition> for Until {
    type Error = UnknownPosition;

    fn try_from(position: EndPosition) -> Result<Self, UnknownPosition> {
        let EndPosition { kind, value } = position;
        match kind {
            EndPosition::TAIL => Ok(Self::Tail),
            EndPosition::OFFSET => Ok(Self::Offset(Offset::new(value))),
            EndPosition::TIME => Ok(Self::Time(value)),
            EndPosition::NEVER => Ok(Self::Never),
            _ => Err(UnknownPosition { kind }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_round_trip_and_unknown_kinds_are_refused() {
        let starts = [
            Start::Earliest,
            Start::Latest,
            Start::Offset(Offset::new(7)),
            Start::Time(8),
            Start::Last(9),
        ];
        for start in starts {
            assert_eq!(Start::try_from(StartPosition::from(start)), Ok(start));
        }
        for until in [
            Until::Tail,
            Until::Offset(Offset::new(7)),
            Until::Time(8),
            Until::Never,
        ] {
            assert_eq!(Until::try_from(EndPosition::from(until)), Ok(until));
        }
        assert!(Start::try_from(StartPosition { kind: 5, value: 0 }).is_err());
        assert!(Until::try_from(EndPosition { kind: 4, value: 0 }).is_err());
    }
}
