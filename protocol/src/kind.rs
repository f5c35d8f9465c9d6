//! Frame kinds, and the maximum length of each.

use crate::wire_code::wire_code;

wire_code! {
    /// The kind of message in a frame. `0x7F` is never assigned: peers send it so that receivers
    /// must be able to skip unknown kinds. `0x57` is retired.
    Kind(u8) {
        /// First frame of a client connection.
        HELLO = 0x01,
        /// The broker accepts the connection.
        HELLO_ACK = 0x02,
        /// The broker refuses the connection.
        HELLO_REJECT = 0x03,
        /// A request with a correlation number.
        REQUEST = 0x04,
        /// The reply to a request.
        REPLY = 0x05,
        /// Asks the peer for a heartbeat.
        PING = 0x06,
        /// Answer to a ping.
        PONG = 0x07,
        /// Changed topics.
        TOPOLOGY_UPDATE = 0x08,
        /// The broker asks the client to use another broker.
        GO_AWAY = 0x0A,
        /// The id of the cluster, after HELLO_ACK.
        CLUSTER_IDENTITY = 0x0B,
        /// First frame of every other stream.
        STREAM_OPEN = 0x10,
        /// The stream is accepted.
        STREAM_ACCEPT = 0x11,
        /// The stream is refused.
        STREAM_REJECT = 0x12,
        /// A batch to append.
        PUBLISH = 0x20,
        /// Receipts, in order.
        ACKS = 0x21,
        /// Batches that were not appended, or whose outcome is unknown.
        NACK = 0x22,
        /// Publishing resumes at a sequence.
        REWIND = 0x23,
        /// The broker delays the stream because of a quota.
        THROTTLED = 0x24,
        /// A stored batch for a copy, verbatim.
        COPY_BATCH = 0x25,
        /// Moves the start or the end of a copy's log.
        COPY_STEP = 0x26,
        /// A part of the position of a consumer group.
        POSITION_PIECE = 0x27,
        /// Items of a COPY stream are committed.
        COPIED = 0x28,
        /// The start, the end and the term of a partition.
        COPY_STATE = 0x29,
        /// Credit for the broker to send more records.
        CREDIT = 0x30,
        /// Stored batches, verbatim.
        RECORDS = 0x31,
        /// The lag of the subscriber.
        PROGRESS = 0x32,
        /// Records that will never be delivered.
        GAP = 0x33,
        /// The number of subscribers that a gateway serves with this subscription.
        AUDIENCE = 0x34,
        /// The records that the subscriber wants.
        FILTER = 0x35,
        /// The subscriber requests time marks while the partition is idle.
        MARK_TIMES = 0x36,
        /// The subscription ended.
        END = 0x37,
        /// The end of a requested range.
        READ_END = 0x38,
        /// Every further record of the subscription is later than this time.
        TIME_MARK = 0x39,
        /// What compaction has removed from the partition.
        COMPACTION = 0x3A,
        /// The next records of the subscription come after records of other partitions.
        BOUNDARY = 0x3B,
        /// The subscriber asks for the records behind a boundary.
        PASS_BOUNDARY = 0x3C,
        /// What a member of a consumer group wants to consume.
        GROUP_JOIN = 0x50,
        /// The member has joined.
        GROUP_JOINED = 0x51,
        /// The member owns a partition.
        ASSIGN = 0x52,
        /// The member is asked to release a partition.
        RECALL = 0x53,
        /// The member does not own a partition any more, or the broker does not lead it.
        UNASSIGN = 0x54,
        /// The member's answers for its records.
        SETTLE = 0x55,
        /// The answer to SETTLE.
        SETTLED = 0x56,
        /// The records of a work queue that are leased to the member.
        CLAIM = 0x58,
        /// Records of a work queue that the member gets.
        LEASE_GRANT = 0x59,
        /// Another process has answered for records that are leased to the member.
        LEASE_NOTICE = 0x5A,
        /// Records of a work queue were removed before a member got them.
        MISSED = 0x5B,
        /// The term of the leader that sends the next assignment.
        ASSIGN_TERM = 0x5C,
        /// Settled and failed records that do not fit the next assignment.
        ASSIGN_DETAILS = 0x5D,
        /// Records that a member may have had when it crashed.
        SUSPECTS = 0x5E,
        /// The only record that a member has in flight.
        ANNOUNCE = 0x5F,
        /// How many records of a work queue a member wants, and which.
        DEMAND = 0x60,
        /// The settings of a consumer group that a member has not asked for, or that do not apply
        /// to it.
        INHERITED = 0x61,
        /// A demand that the broker answers when it has leased what it can.
        FETCH = 0x62,
        /// The name of a member of a consumer group.
        MEMBER_NAME = 0x63,
        /// How long failed records of the next assignment still wait.
        BACKOFFS = 0x64,
        /// The member may give out receipts with the numbers of their deliveries.
        NUMBER_DELIVERIES = 0x65,
        /// The numbers in the receipts that a member has given out.
        DELIVERY_NUMBERS = 0x66,
        /// The process to which a member passes its records.
        MEMBER_WORKER = 0x67,
        /// Handlers in other processes have failed with records of a member.
        RECEIPTS_FAILED = 0x68,
        /// How the member of a work queue handles its records.
        MEMBER_STATE = 0x69,
        /// What the worker of a member holds from its earlier connections.
        WORKER_RESUMED = 0x6A,
        /// First frame of a connection between brokers.
        PEER_HELLO = 0x40,
        /// The dialled broker accepts the connection.
        PEER_HELLO_ACK = 0x41,
        /// First frame of a stream of envelopes.
        LANE_OPEN = 0x42,
        /// Messages of replicas.
        ENVELOPE = 0x43,
        /// The starts of the data directory of a broker, after its PEER_HELLO or PEER_HELLO_ACK.
        PEER_STARTS = 0x44,
        /// The heartbeats of all idle partitions that a broker leads for another one.
        BROKER_HEARTBEAT = 0x45,
        /// The replies to them.
        BROKER_HEARTBEAT_REPLY = 0x46,
        /// A replica requests a snapshot.
        SNAPSHOT_OPEN = 0x48,
        /// The list of files in a snapshot.
        SNAPSHOT_MANIFEST = 0x49,
        /// The number of bytes of each file that the receiver already has.
        SNAPSHOT_RESUME = 0x4A,
        /// A piece of a file.
        SNAPSHOT_CHUNK = 0x4B,
        /// All files were sent.
        SNAPSHOT_DONE = 0x4C,
    }
}

/// The limits of a receiver in the current phase of the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Maximum length of a batch, as negotiated.
    pub batch_bytes_max: u32,
    /// Whether HelloAck was sent or received.
    pub established: bool,
}

impl Kind {
    /// The kind that is never assigned.
    pub const GREASE: Self = Self::new(0x7F);

    /// Limit for frames before the connection is established.
    const HELLO_BYTES: u32 = 4 * 1024;
    /// Limit for control, open and admin frames, and for unknown kinds.
    const CONTROL_BYTES: u32 = 64 * 1024;
    /// Limit for replies, topology updates and broker heartbeats.
    const PAGE_BYTES: u32 = 1024 * 1024;
    /// Allowance of Publish and Records frames in addition to the batches.
    const BATCH_EXTRA_BYTES: u32 = 4 * 1024;

    /// Limit for envelopes: one batch of the maximum length, or many small ones, with their
    /// messages.
    pub(crate) const ENVELOPE_BYTES: u32 = 8 * 1024 * 1024 + 64 * 1024;
    /// Limit for lists of snapshot files.
    const MANIFEST_BYTES: u32 = 4 * 1024 * 1024;
    /// Limit for a piece of a snapshot file with its header.
    const CHUNK_BYTES: u32 = 1024 * 1024 + 64;

    /// Maximum number of bytes after the header of a frame of this kind.
    pub const fn body_len_max(self, limits: &Limits) -> u32 {
        match self {
            Self::HELLO_ACK => Self::CONTROL_BYTES,
            _ if !limits.established => Self::HELLO_BYTES,
            Self::REPLY | Self::TOPOLOGY_UPDATE => Self::PAGE_BYTES,
            Self::PUBLISH | Self::COPY_BATCH | Self::RECORDS => limits
                .batch_bytes_max
                .saturating_add(Self::BATCH_EXTRA_BYTES),
            Self::BROKER_HEARTBEAT | Self::BROKER_HEARTBEAT_REPLY => Self::PAGE_BYTES,
            Self::ENVELOPE => Self::ENVELOPE_BYTES,
            Self::SNAPSHOT_MANIFEST | Self::SNAPSHOT_RESUME => Self::MANIFEST_BYTES,
            Self::SNAPSHOT_CHUNK => Self::CHUNK_BYTES,
            _ => Self::CONTROL_BYTES,
        }
    }
}
