//! The traits that higher modules implement to receive messages, requests and snapshot streams.

use std::fmt::Debug;
use std::future::Future;
use std::pin::Pin;

use bytes::Bytes;
use quorate_protocol::{
    BrokerHeartbeat, BrokerHeartbeatReply, BrokerId, ErrorCode, Op, PeerMessage,
};
use thiserror::Error;

use crate::transport::{FrameReceiver, FrameSender};

/// A future behind a trait.
pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// The class of Raft groups whose messages an envelope holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Channel(u8);

impl Channel {
    /// Group 0.
    pub const METADATA: Self = Self(0);
    /// All other Raft groups.
    pub const PARTITIONS: Self = Self(1);
    /// Both channels.
    pub(crate) const ALL: [Self; 2] = [Self::METADATA, Self::PARTITIONS];

    /// The channel's number on the wire.
    #[must_use]
    pub const fn get(self) -> u8 {
        self.0
    }

    /// The number of the lane that carries the channel's appends.
    pub(crate) const fn lane(self) -> u8 {
        self.0 + 1
    }

    /// The channel whose appends travel on this lane.
    pub(crate) fn of_appends(lane: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|channel| channel.lane() == lane)
    }

    /// The channel with this number; `None` if there is none.
    pub(crate) fn of(raw: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|channel| channel.0 == raw)
    }
}

/// How urgent a message is. The messages of one lane and channel arrive in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// Votes and heartbeats: small, and late ones cause elections.
    Urgent,
    /// Messages with log entries, and the responses to them.
    Append,
}

/// A frame of the urgent lane that stands for the heartbeats of many partitions, or for their
/// replies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HeartbeatFrame {
    /// From the broker of the leaders.
    Heartbeat(BrokerHeartbeat),
    /// From the broker of the followers.
    Reply(BrokerHeartbeatReply),
}

/// Receives the messages of one channel.
pub trait MessageReceiver: Debug + Send + Sync {
    /// Takes the messages of one envelope, `bytes` long, in order. Must not block.
    fn deliver(&self, from: BrokerId, messages: Vec<PeerMessage>, bytes: usize);

    /// Takes a broker heartbeat or its reply. Must not block.
    fn deliver_heartbeat(&self, _from: BrokerId, _frame: HeartbeatFrame) {}

    /// `None` if more messages may be delivered, else a future to await before the next envelope is
    /// read. Meanwhile flow control stops the sender once the stream's window is full.
    fn backpressure(&self) -> Option<BoxFuture<()>>;

    /// Messages to this peer may be lost, because its connection ended or a lane's queue was full.
    fn lost(&self, peer: BrokerId);
}

/// Answers the requests of other brokers.
pub trait RequestHandler: Debug + Send + Sync {
    /// Answers one request. The future is dropped if the connection ends first.
    fn answer(&self, from: BrokerId, op: Op, body: Bytes) -> BoxFuture<Result<Bytes, PeerError>>;
}

/// Sends snapshots of one channel's groups to other brokers.
pub trait SnapshotServer: Debug + Send + Sync {
    /// Serves one whole transfer on a stream that the receiving broker opened.
    fn serve(&self, from: BrokerId, sender: FrameSender, receiver: FrameReceiver) -> BoxFuture<()>;
}

/// Why a request failed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{code} {detail}")]
pub struct PeerError {
    /// The class and kind of the failure.
    pub code: ErrorCode,
    /// The explanation for operators.
    pub detail: String,
    /// Whether the peer may have received the request, and may still act on it.
    pub sent: bool,
}
