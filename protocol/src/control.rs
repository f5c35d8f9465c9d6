//! Messages on the first stream of a connection after the greeting, and requests in general.

use serde::Deserialize;
use serde::Serialize;

use crate::bounded::Blob;
use crate::bounded::Bounded;
use crate::bounded::Text;
use crate::error_code::ErrorCode;
use crate::hello::BrokerInfo;
use crate::ids::BrokerId;
use crate::ids::ProducerEpoch;
use crate::ids::ProducerId;
use crate::ids::TopicId;
use crate::message::bodies;
use crate::message::messages;
use crate::topology::TopicInfo;
use crate::wire_code::wire_code;

wire_code! {
    /// The operation that a request asks for.
    Op(u16) {
        /// The topics and brokers. Later changes of the requested topics are pushed.
        METADATA = 1,
        /// Id and epoch for a producer.
        INIT_PRODUCER = 2,
        /// A new certificate for the client.
        RENEW_CERTIFICATE = 3,
        /// Create a topic.
        CREATE_TOPIC = 16,
        /// Delete a topic.
        DELETE_TOPIC = 17,
        /// List all topics.
        LIST_TOPICS = 18,
        /// Describe a topic.
        DESCRIBE_TOPIC = 19,
        /// Change a topic.
        ALTER_TOPIC = 20,
        /// Delete the oldest records of the partitions that the broker leads.
        DELETE_RECORDS = 21,
        /// The newest record of a key in a compacted topic, from the leader of its partition.
        FIND_NEWEST = 22,
        /// The consumer groups, as far as the broker leads partitions that they consume.
        LIST_GROUPS = 24,
        /// Members and positions of a consumer group in the partitions that the broker leads.
        DESCRIBE_GROUP = 25,
        /// Change a consumer group.
        CHANGE_GROUP = 26,
        /// Answer for records of a work queue that another program has, by their receipts.
        SETTLE_LOANS = 27,
        /// Create a consumer group, or change its settings.
        SET_GROUP = 28,
        /// The records that a consumer group has set aside in the partitions that the broker leads.
        LIST_ASIDE = 29,
        /// Answers for records of a work queue, and leases that outlast their member.
        ANSWER_LEASES = 30,
        /// The topics, which of their partitions the broker leads, and whether a consumer group has positions there.
        SURVEY_GROUP = 31,
        /// Status of the cluster.
        CLUSTER_STATUS = 32,
        /// Change the cluster.
        CLUSTER_CHANGE = 33,
        /// The newest changes of the cluster, with their authors.
        CLUSTER_HISTORY = 34,
        /// As `DESCRIBE_GROUP`, without members, and with the numbers of running and delayed records.
        DESCRIBE_GROUP_WORK = 35,
        /// The members of a consumer group, in pages.
        LIST_GROUP_MEMBERS = 36,
        /// As `LIST_GROUPS`, with pages that end where a frame is full. The page after the last group is empty.
        LIST_GROUP_PAGE = 37,
        /// As `LIST_ASIDE`, in pages and with reasons.
        LIST_PARKED = 38,
        /// Count parked records as done, in a partition that the broker leads.
        DROP_PARKED = 39,
        /// The access rules.
        LIST_ACCESS_RULES = 40,
        /// Change the access rules.
        CHANGE_ACCESS_RULES = 41,
        /// Whether a principal may do something.
        TEST_ACCESS = 42,
        /// A token with which a program joins the cluster.
        CREATE_JOIN_TOKEN = 43,
        /// The join tokens.
        LIST_JOIN_TOKENS = 44,
        /// Make a join token invalid.
        WITHDRAW_JOIN_TOKEN = 45,
        /// The first certificate of a program that has a join token.
        JOIN_CLUSTER = 46,
        /// Add a broker that has a join token.
        JOIN_AS_BROKER = 47,
        /// Change the access rules for a time.
        TRY_ACCESS_RULES = 48,
        /// Keep the access rules that are on trial, or restore the earlier ones.
        END_ACCESS_TRIAL = 49,
        /// Until when access rules are on trial.
        SHOW_ACCESS_TRIAL = 50,
        /// What clients of the broker have done with topics.
        LIST_USED_ACCESS = 51,
        /// Refuse certificates of a principal, or accept them again.
        CHANGE_REVOCATION = 52,
        /// The principals whose certificates are refused.
        LIST_REVOCATIONS = 53,
        /// Between brokers: a command for the metadata group.
        PEER_FORWARD = 64,
        /// Between brokers: the status of the sender.
        PEER_STATUS = 65,
        /// Between brokers: the sender joins the cluster.
        PEER_JOIN = 66,
        /// Between brokers: a comparison of clocks.
        PEER_CLOCK = 67,
        /// Between brokers: a request to transfer a leadership.
        PEER_TRANSFER = 68,
        /// Between brokers: the counters of the receiver.
        PEER_FIGURES = 69,
        /// Between brokers: the alarms of the sender.
        PEER_ALARMS = 70,
        /// Between brokers: the receiver has to restart.
        PEER_RESTART = 71,
        /// Between brokers: the newest offsets of partitions that the receiver leads.
        PEER_RANGES = 72,
        /// Between brokers: the bytes that other retention limits of a topic would remove.
        PEER_EXPIRED = 74,
        /// Between brokers: the receiver reads its configuration again.
        PEER_RELOAD = 75,
        /// Between brokers: the consumer groups that have a position in partitions that the receiver leads.
        PEER_CONSUMERS = 76,
    }
}

wire_code! {
    /// Why the client should use another broker.
    GoAwayReason(u16) {
        /// The broker is shutting down.
        DRAINING = 1,
        /// The connection reaches its maximum age.
        SESSION_DEADLINE = 2,
    }
}

/// A request. Replies can arrive in any order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// Chosen by the sender; the reply repeats it.
    pub correlation: u64,
    /// Time limit for the reply; 0 = default.
    pub deadline_ms: u32,
    /// The requested operation.
    pub op: Op,
    /// Parameters, in the layout of the operation.
    pub body: Blob<65_000>,
}

/// The reply to a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reply {
    /// The number from the request.
    pub correlation: u64,
    /// `OK`, or why the request failed.
    pub code: ErrorCode,
    /// Description of the failure for people.
    pub detail: Text<1024>,
    /// When to retry; 0 = not specified.
    pub retry_after_ms: u32,
    /// Result, in the layout of the operation.
    pub body: Blob<1_000_000>,
}

/// Asks the peer for a sign of life.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ping {
    /// Any number; the answer repeats it.
    pub nonce: u64,
}

/// The answer to a [`Ping`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pong {
    /// The number from the ping.
    pub nonce: u64,
}

/// Changed topics, pushed to connections that requested them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopologyUpdate {
    /// Topology epoch after the change.
    pub epoch: u64,
    /// New and changed topics.
    pub topics: Bounded<TopicInfo, 1024>,
    /// Deleted topics.
    pub deleted: Bounded<TopicId, 1024>,
}

/// Asks the client to use another broker before the deadline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GoAway {
    /// The reason.
    pub reason: GoAwayReason,
    /// Time until the broker closes the connection.
    pub deadline_ms: u32,
    /// Brokers to use instead, best first.
    pub prefer: Bounded<BrokerId, 8>,
}

/// Body of a [`Op::METADATA`] request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetadataRequest {
    /// Requested topics; empty = all. `*` in a name stands for any characters.
    pub topics: Bounded<Text<128>, 1024>,
    /// Whether to create missing topics, if the broker allows it.
    pub create: bool,
}

/// Body of the reply to [`Op::METADATA`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetadataReply {
    /// Topology epoch of the cluster.
    pub epoch: u64,
    /// The brokers of the cluster.
    pub brokers: Bounded<BrokerInfo, 64>,
    /// The requested topics that exist.
    pub topics: Bounded<TopicInfo, 1024>,
}

/// Body of an [`Op::INIT_PRODUCER`] request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InitProducer {
    /// A name that keeps the same id across restarts. A new owner of the name fences older ones.
    pub name: Option<Text<128>>,
    /// Continue with this id and epoch if they are still valid.
    pub resume: Option<(ProducerId, ProducerEpoch)>,
}

/// Body of the reply to [`Op::INIT_PRODUCER`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerGranted {
    /// Id for the batches of the producer.
    pub producer: ProducerId,
    /// Epoch of the producer.
    pub epoch: ProducerEpoch,
}

messages! {
    Request: REQUEST v 1,
    Reply: REPLY v 1,
    Ping: PING v 1,
    Pong: PONG v 1,
    TopologyUpdate: TOPOLOGY_UPDATE v 1,
    GoAway: GO_AWAY v 1,
}

bodies! {
    MetadataRequest,
    MetadataReply,
    InitProducer,
    ProducerGranted,
}
