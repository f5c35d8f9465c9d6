//! Handles the heartbeats of idle Raft groups without touching their replicas.
//!
//! A replica takes several KiB, and a tick or a heartbeat reads much of it. So the shard keeps the
//! few numbers that the heartbeats of idle replicas need in a compact table. Remote replicas get
//! the same messages as without the table, until the replica [enrols](super::enrolled).
//!
//! A replica is idle when its log is committed, flushed and applied. Any input but a heartbeat
//! resumes it, with its timers set as if it had taken every tick. So elections take as long as
//! without the table, and brokers of any version work together.

use quorate_protocol::{BrokerId, GroupId, PeerMessage, ReplicaId};

use crate::peers::HeartbeatFrame;
use crate::replication::config::ReplicationConfig;
use crate::replication::shard::enrolled::{EnrolledReplicas, Ticked};
use crate::replication::shard::idle_replica::IdleReplica;

/// The idle replicas of a shard.
#[derive(Debug)]
pub(super) struct IdleReplicas {
    ticked: Ticked,
    pub(super) enrolled: EnrolledReplicas,
}

impl IdleReplicas {
    pub(super) fn new(config: &ReplicationConfig) -> Self {
        Self {
            ticked: Ticked::new(),
            enrolled: EnrolledReplicas::new(config),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ticked.is_empty() && self.enrolled.is_empty()
    }

    pub(super) fn clear(&mut self) {
        self.ticked.clear();
        self.enrolled.clear();
    }

    fn get(&self, group: GroupId) -> Option<&IdleReplica> {
        self.ticked.get(&group).or_else(|| self.enrolled.get(group))
    }

    pub(super) fn contains(&self, group: GroupId) -> bool {
        self.get(group).is_some()
    }

    /// Whether the group's replica is idle, and the loss of messages to this peer changes nothing
    /// for it.
    pub(super) fn ignores_loss(&self, group: GroupId, peer: ReplicaId) -> bool {
        self.get(group)
            .is_some_and(|idle| !idle.leads() || idle.absent.iter().any(|(id, _)| *id == peer))
    }

    pub(super) fn insert(&mut self, idle: IdleReplica) {
        self.ticked.insert(idle.identity.group, idle);
    }

    pub(super) fn remove(&mut self, group: GroupId) -> Option<IdleReplica> {
        let ticked = self.ticked.remove(&group);
        ticked.or_else(|| self.enrolled.remove(group))
    }

    /// Ticks the replicas that stay idle. Returns the groups whose replicas have to take this tick
    /// themselves.
    pub(super) fn tick(
        &mut self,
        may_enrol: bool,
        mut send: impl FnMut(PeerMessage),
    ) -> Vec<GroupId> {
        self.enrolled.release_silent(&mut self.ticked);
        let may_enrol = may_enrol && self.enrolled.is_permitted;
        let mut due = Vec::new();
        let mut candidates = Vec::new();
        for (group, idle) in &mut self.ticked {
            if idle.is_due() {
                due.push(*group);
                continue;
            }
            idle.tick(&mut send);
            if may_enrol && idle.wants_to_enrol() {
                candidates.push(*group);
            }
        }
        self.enrolled.tick(candidates, &mut self.ticked);
        due
    }

    /// Whether the message was a routine one for an idle replica, and is handled.
    pub(super) fn receive(
        &mut self,
        message: &PeerMessage,
        send: impl FnOnce(PeerMessage),
    ) -> bool {
        let ticked = self.ticked.get_mut(&message.group);
        let idle = ticked.or_else(|| self.enrolled.get_mut(message.group));
        idle.is_some_and(|idle| idle.receive(message, send))
    }

    /// Handles a broker heartbeat or its reply. Returns the heartbeats that their replicas have to
    /// handle themselves.
    pub(super) fn receive_frame(
        &mut self,
        from: BrokerId,
        frame: &HeartbeatFrame,
    ) -> Vec<PeerMessage> {
        let ticked = &mut self.ticked;
        match frame {
            HeartbeatFrame::Heartbeat(heartbeat) => {
                self.enrolled.receive_heartbeat(from, heartbeat, ticked)
            }
            HeartbeatFrame::Reply(reply) => {
                self.enrolled.receive_reply(from, reply, ticked);
                Vec::new()
            }
        }
    }
}
