//! Handles the heartbeats of idle Raft groups without touching their replicas.
//!
//! A replica takes several KiB, and a tick or a heartbeat reads much of it. With a thousand idle
//! partitions that would be half of a broker's work. So the shard keeps the few numbers that their
//! heartbeats need in a compact table. Remote replicas get the same messages as without the table.

use std::collections::BTreeMap;

use quorate_protocol::{GroupId, LogIndex, PeerBody, PeerMessage, ReplicaId, Term};
use quorate_storage::LogIdentity;

/// A replica whose log is committed, durable and applied. Times are in the replica's ticks.
#[derive(Debug)]
pub(super) struct IdleReplica {
    pub(super) identity: LogIdentity,
    pub(super) term: Term,
    /// The last entry of the log.
    pub(super) commit: LogIndex,
    /// A leader's ticks between two heartbeats, counted from `since`. None for a follower.
    pub(super) heartbeat_ticks: Option<u64>,
    /// A leader's followers, or a follower's leader, and when each was last heard from.
    pub(super) peers: Vec<(ReplicaId, u64)>,
    /// A leader's followers that have stopped answering, and the commit index that their heartbeats carry. The others are a
    /// majority.
    pub(super) absent: Vec<(ReplicaId, LogIndex)>,
    /// The Raft engine takes over once a peer has been silent for this long, which is less than an
    /// election timeout.
    pub(super) silence_max: u64,
    /// When the replica has to record its commit index, if it has not done so.
    pub(super) hint_at: Option<u64>,
    /// When the replica became idle.
    pub(super) since: u64,
    pub(super) now: u64,
}

impl IdleReplica {
    /// Whether the next tick needs the replica itself.
    pub(super) fn is_due(&self) -> bool {
        let is_silent = |(_, heard): &(ReplicaId, u64)| self.now - heard >= self.silence_max;
        self.peers.iter().any(is_silent) || self.hint_at.is_some_and(|at| self.now + 1 >= at)
    }

    fn tick(&mut self, send: &mut impl FnMut(PeerMessage)) {
        self.now += 1;
        let is_time = |ticks| (self.now - self.since).is_multiple_of(ticks);
        if self.heartbeat_ticks.is_some_and(is_time) {
            let present = self.peers.iter().map(|(peer, _)| (*peer, self.commit));
            for (peer, commit) in present.chain(self.absent.iter().copied()) {
                let context = 0;
                send(self.message(peer, PeerBody::Heartbeat { commit, context }));
            }
        }
    }

    /// Handles a heartbeat or its reply if it changes nothing; returns false for every other message.
    fn receive(&mut self, message: &PeerMessage, send: impl FnOnce(PeerMessage)) -> bool {
        let leads = self.heartbeat_ticks.is_some();
        // A heartbeat with a context belongs to a linearizable read.
        let is_routine = match message.body {
            PeerBody::Heartbeat { commit, context: 0 } => !leads && commit <= self.commit,
            PeerBody::HeartbeatReply { context: 0, .. } => leads,
            _ => false,
        };
        let is_ours = (message.tag, message.to, message.term)
            == (self.identity.tag, self.identity.replica, self.term);
        let peer = self.peers.iter_mut().find(|(id, _)| *id == message.from);
        let Some((_, heard)) = peer.filter(|_| is_routine && is_ours) else {
            return false;
        };
        *heard = self.now;
        if !leads {
            let commit = self.commit;
            let context = 0;
            send(self.message(message.from, PeerBody::HeartbeatReply { commit, context }));
        }
        true
    }

    const fn message(&self, to: ReplicaId, body: PeerBody) -> PeerMessage {
        PeerMessage {
            group: self.identity.group,
            tag: self.identity.tag,
            from: self.identity.replica,
            to,
            term: self.term,
            body,
        }
    }
}

/// The idle replicas of a shard.
#[derive(Debug, Default)]
pub(super) struct IdleReplicas(BTreeMap<GroupId, IdleReplica>);

impl IdleReplicas {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn contains(&self, group: GroupId) -> bool {
        self.0.contains_key(&group)
    }

    /// Whether the group's replica is idle, and the loss of messages to this peer changes nothing for it.
    pub(super) fn ignores_loss(&self, group: GroupId, peer: ReplicaId) -> bool {
        self.0.get(&group).is_some_and(|idle| {
            idle.heartbeat_ticks.is_none() || idle.absent.iter().any(|(id, _)| *id == peer)
        })
    }

    pub(super) fn insert(&mut self, idle: IdleReplica) {
        self.0.insert(idle.identity.group, idle);
    }

    pub(super) fn remove(&mut self, group: GroupId) -> Option<IdleReplica> {
        self.0.remove(&group)
    }

    /// Ticks the replicas that stay idle. Returns the groups whose replicas have to take this tick themselves.
    pub(super) fn tick(&mut self, mut send: impl FnMut(PeerMessage)) -> Vec<GroupId> {
        let mut due = Vec::new();
        for (group, idle) in &mut self.0 {
            match idle.is_due() {
                true => due.push(*group),
                false => idle.tick(&mut send),
            }
        }
        due
    }

    /// Whether the message was a routine one for an idle replica, and is handled.
    pub(super) fn receive(
        &mut self,
        message: &PeerMessage,
        send: impl FnOnce(PeerMessage),
    ) -> bool {
        let idle = self.0.get_mut(&message.group);
        idle.is_some_and(|idle| idle.receive(message, send))
    }
}
