//! Messages on the first stream of a connection after the handshake, and requests in general.

use serde::{Deserialize, Serialize};

use crate::bounded::{Blob, Bounded, Text};
use crate::error_code::ErrorCode;
use crate::ids::{BrokerId, TopicId};
use crate::message::{bodies, messages};
use crate::operation::Op;
use crate::topology::TopicInfo;
use crate::wire_code::wire_code;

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

/// Body of an [`Op::FOR_CALLER`] request. The reply is that of the request within.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForCaller {
    /// The principal, such as `client/billing`, that the request is authorized and audited for.
    pub caller: Text<256>,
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

/// Asks the peer for a heartbeat.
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

messages! {
    Request: REQUEST v 1,
    Reply: REPLY v 1,
    Ping: PING v 1,
    Pong: PONG v 1,
    TopologyUpdate: TOPOLOGY_UPDATE v 1,
    GoAway: GO_AWAY v 1,
}

bodies! {
    ForCaller,
}
