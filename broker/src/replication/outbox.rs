//! Outgoing messages to other brokers: collected over several turns, then sent in one batch per
//! broker and lane.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::{BrokerId, GroupId, PeerBody, PeerMessage, ReplicaId};

use crate::peers::{Channel, HeartbeatFrame, Lane, Peers};
use crate::replication::routes::Routes;

/// Sends messages to other brokers. Each lane to a broker keeps its order.
pub trait PeerSender: Debug + Send + Sync {
    /// Never waits. Messages that cannot be sent are dropped, and the broker is reported to
    /// [`MessageReceiver::lost`](crate::peers::MessageReceiver::lost).
    fn send(&self, to: BrokerId, lane: Lane, messages: Vec<PeerMessage>);

    /// Sends a broker heartbeat or its reply, in order. Never waits; a frame that cannot be sent is
    /// dropped.
    fn send_heartbeat(&self, _to: BrokerId, _frame: HeartbeatFrame) {}

    /// The longest round trip to any other broker.
    fn longest_round_trip(&self) -> Duration {
        Duration::ZERO
    }

    /// The bytes of appends that may be in flight on a lane without overflowing it, if known.
    fn lane_bytes(&self) -> Option<usize> {
        None
    }
}

impl PeerSender for (Peers, Channel) {
    fn send(&self, to: BrokerId, lane: Lane, messages: Vec<PeerMessage>) {
        self.0.send(to, self.1, lane, messages);
    }

    fn send_heartbeat(&self, to: BrokerId, frame: HeartbeatFrame) {
        self.0.send_heartbeat(to, &frame);
    }

    fn longest_round_trip(&self) -> Duration {
        let states = self.0.states();
        let longest = states.borrow().values().map(|peer| peer.rtt).max();
        longest.unwrap_or_default()
    }

    fn lane_bytes(&self) -> Option<usize> {
        Some(self.0.lane_bytes())
    }
}

/// Messages that wait to be sent.
#[derive(Debug)]
pub(super) struct Outbox {
    /// None if there are no other brokers.
    sender: Option<Arc<dyn PeerSender>>,
    routes: Arc<Routes>,
    waiting: BTreeMap<(BrokerId, Lane), Vec<PeerMessage>>,
    undeliverable: Vec<(GroupId, ReplicaId)>,
}

impl Outbox {
    pub(super) fn new(sender: Option<Arc<dyn PeerSender>>, routes: Arc<Routes>) -> Self {
        Self {
            sender,
            routes,
            waiting: BTreeMap::new(),
            undeliverable: Vec::new(),
        }
    }

    pub(super) fn longest_round_trip(&self) -> Duration {
        self.sender
            .as_ref()
            .map_or(Duration::ZERO, |sender| sender.longest_round_trip())
    }

    pub(super) fn lane_bytes(&self) -> Option<usize> {
        self.sender.as_ref()?.lane_bytes()
    }

    pub(super) fn put(&mut self, message: PeerMessage) {
        let group = message.group;
        let to = message.to;
        let lane = lane_of(&message.body);
        let sender = self.sender.as_ref();
        match sender.and_then(|_| self.routes.broker_of(group, to)) {
            Some(broker) => self
                .waiting
                .entry((broker, lane))
                .or_default()
                .push(message),
            None => self.undeliverable.push((group, to)),
        }
    }

    pub(super) fn send_heartbeats(&self, frames: Vec<(BrokerId, HeartbeatFrame)>) {
        if let Some(sender) = &self.sender {
            for (broker, frame) in frames {
                sender.send_heartbeat(broker, frame);
            }
        }
    }

    /// Sends all messages. Returns the replicas whose broker is unknown.
    pub(super) fn send(&mut self) -> Vec<(GroupId, ReplicaId)> {
        for ((broker, lane), messages) in &mut self.waiting {
            if let Some(sender) = self.sender.as_ref().filter(|_| !messages.is_empty()) {
                sender.send(*broker, *lane, std::mem::take(messages));
            }
        }
        std::mem::take(&mut self.undeliverable)
    }
}

/// The lane of a message. Votes and heartbeats are small and must not wait behind entries.
pub(super) const fn lane_of(body: &PeerBody) -> Lane {
    match body {
        PeerBody::Append { .. }
        | PeerBody::Appended { .. }
        | PeerBody::Mismatch { .. }
        | PeerBody::Snapshot { .. }
        | PeerBody::SnapshotStatus { .. } => Lane::Append,
        PeerBody::Heartbeat { .. }
        | PeerBody::HeartbeatReply { .. }
        | PeerBody::Vote { .. }
        | PeerBody::VoteReply { .. }
        | PeerBody::ForgetfulVote
        | PeerBody::TimeoutNow => Lane::Urgent,
    }
}
