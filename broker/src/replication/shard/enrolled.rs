//! Replaces the heartbeats of idle Raft groups by one broker heartbeat for each pair of brokers.
//!
//! The leaders' shard *enrols* their heartbeats in a set for each other broker, and that broker
//! keeps a copy of the set. A broker heartbeat means exactly the heartbeats in the set, and its
//! reply means the replies of all followers that it does not refuse. No tick visits an enrolled
//! replica; its timers are computed when it leaves.
//!
//! Invariant: only the leaders' shard changes a set, and the changes travel in the broker heartbeat
//! itself. A follower is therefore never kept waiting by a leader that has left the set. A lost
//! change shows in the checksum, and empties both sets.
//!
//! | event | result |
//! |---|---|
//! | a leader resumes, halts or is closed | the next broker heartbeat removes it from the set, and does not count for its followers |
//! | a follower is not idle, has halted or is not open | each reply refuses it, and its leader sends its own heartbeats for the next second |
//! | a broker is silent for half an election timeout | its peers here resume, with their timers set from its last heartbeat or reply |
//! | a change is lost, or a broker restarts | the checksums differ; both sets are emptied, and the leaders send their own heartbeats |
//! | a shard is stuck | it is silent, because only its own task sends broker heartbeats and replies |
//!
//! A fault causes an election as soon as it would without the sets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_protocol::{
    Bounded, BrokerHeartbeat, BrokerHeartbeatReply, BrokerId, GroupId, IdleHeartbeat, PeerMessage,
};

use crate::peers::HeartbeatFrame;
use crate::replication::config::ReplicationConfig;
use crate::replication::routes::Routes;
use crate::replication::shard::idle_replica::IdleReplica;

/// Election timeouts after which the set of a silent broker is dropped. Until then a late broker
/// heartbeat still reaches its followers.
const FORGET_TIMEOUTS: u64 = 4;

/// The idle replicas that are not enrolled.
pub(super) type Ticked = BTreeMap<GroupId, IdleReplica>;

/// Heartbeats by group, and their checksum.
#[derive(Debug, Default)]
struct HeartbeatSet {
    heartbeats: BTreeMap<GroupId, IdleHeartbeat>,
    checksum: u64,
}

impl HeartbeatSet {
    fn is_full(&self) -> bool {
        self.heartbeats.len() >= BrokerHeartbeat::SET_MAX
    }

    fn insert(&mut self, heartbeat: IdleHeartbeat) {
        self.remove(heartbeat.group);
        self.checksum += heartbeat.checksum();
        self.heartbeats.insert(heartbeat.group, heartbeat);
    }

    fn remove(&mut self, group: GroupId) {
        if let Some(heartbeat) = self.heartbeats.remove(&group) {
            self.checksum -= heartbeat.checksum();
        }
    }

    fn groups(&self) -> Vec<GroupId> {
        self.heartbeats.keys().copied().collect()
    }
}

/// The heartbeats of this shard's leaders for one other broker. Times are in the shard's ticks.
#[derive(Debug, Default)]
struct SentSet {
    set: HeartbeatSet,
    /// The changes since the last broker heartbeat.
    removed: Vec<GroupId>,
    added: Vec<IdleHeartbeat>,
    added_at: u64,
    /// The groups whose follower on that broker had stopped answering.
    absent: BTreeSet<GroupId>,
    /// The tick of the newest broker heartbeat that has a reply, and when the reply arrived.
    replied: Option<(u64, u64)>,
    /// Each of the other followers was heard from at this time or later.
    heard: Option<u64>,
}

/// The heartbeats of another broker's leaders for this shard.
#[derive(Debug, Default)]
struct ReceivedSet {
    set: HeartbeatSet,
    /// The groups of the set whose replica here is not enrolled.
    unenrolled: BTreeSet<GroupId>,
    /// The shard's tick at the last broker heartbeat.
    heard: u64,
}

impl ReceivedSet {
    fn is_enrolled(&self, group: GroupId) -> bool {
        self.set.heartbeats.contains_key(&group) && !self.unenrolled.contains(&group)
    }
}

#[derive(Debug)]
struct EnrolledReplica {
    idle: IdleReplica,
    /// The brokers of its peers, then those of its absent followers.
    brokers: Vec<BrokerId>,
    /// The shard's tick at the enrolment.
    since: u64,
    /// The shard's tick that corresponds to the replica's `now`.
    counted: u64,
}

impl EnrolledReplica {
    const fn new(idle: IdleReplica, brokers: Vec<BrokerId>, now: u64) -> Self {
        Self {
            idle,
            brokers,
            since: now,
            counted: now,
        }
    }

    /// Counts the ticks up to `now`.
    const fn count(&mut self, now: u64) {
        self.idle.now += now - self.counted;
        self.counted = now;
    }

    /// Records that the peer on `broker` was heard from at the shard's tick `at`. Returns for how
    /// long that peer has been silent; none if it is absent.
    fn hear(&mut self, broker: BrokerId, at: Option<u64>) -> Option<u64> {
        let mut peers = self.idle.peers.iter_mut().zip(&self.brokers);
        let ((_, heard), _) = peers.find(|(_, of)| **of == broker)?;
        if let Some(at) = at {
            *heard = (*heard).max(self.idle.now - (self.counted - at));
        }
        Some(self.idle.now - *heard)
    }

    /// As [`hear`](Self::hear), for a leader. The reply to a broker heartbeat from before its
    /// enrolment does not count.
    fn hear_reply(&mut self, broker: BrokerId, replied: Option<(u64, u64)>) -> Option<u64> {
        let replied = replied.filter(|(tick, _)| *tick >= self.since);
        self.hear(broker, replied.map(|(_, at)| at))
    }
}

/// The enrolled replicas of a shard, and its sets.
#[derive(Debug)]
pub(super) struct EnrolledReplicas {
    pub(super) routes: Arc<Routes>,
    /// Whether leaders may enrol. Followers always do.
    pub(super) is_permitted: bool,
    /// Frames that wait to be sent.
    pub(super) outgoing: Vec<(BrokerId, HeartbeatFrame)>,
    heartbeat_ticks: u64,
    election_ticks: u64,
    now: u64,
    replicas: BTreeMap<GroupId, EnrolledReplica>,
    sent: BTreeMap<BrokerId, SentSet>,
    received: BTreeMap<BrokerId, ReceivedSet>,
}

impl EnrolledReplicas {
    pub(super) fn new(config: &ReplicationConfig) -> Self {
        Self {
            routes: Arc::default(),
            is_permitted: config.shares_heartbeats,
            outgoing: Vec::new(),
            heartbeat_ticks: config.heartbeat_ticks as u64,
            election_ticks: config.election_ticks as u64,
            now: 0,
            replicas: BTreeMap::new(),
            sent: BTreeMap::new(),
            received: BTreeMap::new(),
        }
    }

    /// Whether there is no set, and therefore no enrolled replica.
    pub(super) fn is_empty(&self) -> bool {
        self.sent.is_empty() && self.received.is_empty()
    }

    /// Drops everything. The other brokers notice the silence.
    pub(super) fn clear(&mut self) {
        self.replicas.clear();
        self.sent.clear();
        self.received.clear();
    }

    /// An enrolled replica, whose timers are outdated.
    pub(super) fn get(&self, group: GroupId) -> Option<&IdleReplica> {
        self.replicas.get(&group).map(|enrolled| &enrolled.idle)
    }

    /// An enrolled replica, with the present time.
    pub(super) fn get_mut(&mut self, group: GroupId) -> Option<&mut IdleReplica> {
        let enrolled = self.replicas.get_mut(&group)?;
        enrolled.count(self.now);
        Some(&mut enrolled.idle)
    }

    /// Takes a replica out, with the timers that its own heartbeats and replies would have given
    /// it.
    pub(super) fn remove(&mut self, group: GroupId) -> Option<IdleReplica> {
        let mut enrolled = self.replicas.remove(&group)?;
        enrolled.count(self.now);
        for broker in enrolled.brokers.clone() {
            if enrolled.idle.leads() {
                let sent = self.sent.get_mut(&broker);
                let sent = sent.expect("an enrolled leader is in the sets of its followers");
                sent.set.remove(group);
                sent.removed.push(group);
                sent.absent.remove(&group);
                enrolled.hear_reply(broker, sent.replied);
            } else {
                let received = self.received.get_mut(&broker);
                let received = received.expect("an enrolled follower is in its leader's set");
                received.unenrolled.insert(group);
                enrolled.hear(broker, Some(received.heard));
            }
        }
        enrolled.idle.leave_set(self.now % self.heartbeat_ticks);
        Some(enrolled.idle)
    }

    fn release(&mut self, groups: impl IntoIterator<Item = GroupId>, ticked: &mut Ticked) {
        for group in groups {
            ticked.extend(self.remove(group).map(|idle| (group, idle)));
        }
    }

    /// Before a tick: releases the replicas that may have a silent peer.
    pub(super) fn release_silent(&mut self, ticked: &mut Ticked) {
        let now = self.now;
        let silence_max = self.election_ticks / 2;
        let mut silent = Vec::new();
        for (broker, sent) in &mut self.sent {
            if sent.heard.is_none_or(|heard| now - heard < silence_max) {
                continue;
            }
            let mut longest = None;
            for group in sent.set.heartbeats.keys() {
                let leader = self.replicas.get_mut(group);
                let leader = leader.expect("a sent set has only enrolled leaders");
                leader.count(now);
                match leader.hear_reply(*broker, sent.replied) {
                    Some(silence) if silence >= silence_max => silent.push(*group),
                    silence => longest = longest.max(silence),
                }
            }
            sent.heard = longest.map(|silence| now.saturating_sub(silence));
        }
        for received in self.received.values() {
            let has_enrolled = received.unenrolled.len() < received.set.heartbeats.len();
            if has_enrolled && now - received.heard >= silence_max {
                let groups = received.set.heartbeats.keys().copied();
                silent.extend(groups.filter(|group| received.is_enrolled(*group)));
            }
        }
        self.release(silent, ticked);
        let forgotten = self.election_ticks * FORGET_TIMEOUTS;
        self.received
            .retain(|_, received| now - received.heard < forgotten);
    }

    /// Counts a tick, which the replicas in `ticked` have taken. When heartbeats are due, it enrols
    /// those of the `candidates` that it can, and sends the broker heartbeats.
    pub(super) fn tick(&mut self, candidates: Vec<GroupId>, ticked: &mut Ticked) {
        self.now += 1;
        if !self.now.is_multiple_of(self.heartbeat_ticks) {
            return;
        }
        for group in candidates {
            self.enrol_leader(group, ticked);
        }
        for (broker, sent) in &mut self.sent {
            let heartbeat = BrokerHeartbeat {
                tick: self.now,
                checksum: sent.set.checksum,
                removed: within_set(std::mem::take(&mut sent.removed)),
                added: within_set(std::mem::take(&mut sent.added)),
            };
            let frame = HeartbeatFrame::Heartbeat(heartbeat);
            self.outgoing.push((*broker, frame));
        }
        self.sent.retain(|_, sent| !sent.set.heartbeats.is_empty());
    }

    /// Enrols a leader if each follower is on a known broker of its own, whose set has space.
    fn enrol_leader(&mut self, group: GroupId, ticked: &mut Ticked) {
        let mut idle = ticked.remove(&group).expect("a candidate is idle");
        let heartbeats = idle.heartbeats().filter_map(|one| IdleHeartbeat::of(&one));
        let heartbeats: Vec<_> = heartbeats.collect();
        let mut brokers = Vec::new();
        for heartbeat in &heartbeats {
            let broker = self.routes.broker_of(group, heartbeat.to).filter(|broker| {
                let is_full = self.sent.get(broker).is_some_and(|sent| sent.set.is_full());
                !is_full && !brokers.contains(broker)
            });
            let Some(broker) = broker else {
                idle.postpone_enrolment();
                ticked.insert(group, idle);
                return;
            };
            brokers.push(broker);
        }
        for (at, (broker, heartbeat)) in brokers.iter().zip(heartbeats).enumerate() {
            let sent = self.sent.entry(*broker).or_default();
            sent.set.insert(heartbeat);
            sent.added.push(heartbeat);
            sent.added_at = self.now;
            if let Some((_, heard)) = idle.peers.get(at) {
                let heard = self.now.saturating_sub(idle.now - heard);
                sent.heard = Some(sent.heard.map_or(heard, |known| known.min(heard)));
            } else {
                sent.absent.insert(group);
            }
        }
        let enrolled = EnrolledReplica::new(idle, brokers, self.now);
        self.replicas.insert(group, enrolled);
    }

    /// Handles a reply. Leaders whose follower it does not vouch for send their own heartbeats
    /// again, and so do those whose absent follower may be back.
    pub(super) fn receive_reply(
        &mut self,
        from: BrokerId,
        reply: &BrokerHeartbeatReply,
        ticked: &mut Ticked,
    ) {
        let now = self.now;
        let Some(sent) = self.sent.get(&from).filter(|_| reply.tick <= now) else {
            return;
        };
        if !reply.matches {
            return self.release(sent.set.groups(), ticked);
        }
        let refused = reply.refused.iter();
        let refused = refused.filter(|group| sent.set.heartbeats.contains_key(group));
        let released: Vec<_> = refused.chain(&sent.absent).copied().collect();
        self.release(released, ticked);
        let sent = self.sent.entry(from).or_default();
        sent.replied = Some((reply.tick, now));
        if reply.tick >= sent.added_at {
            sent.heard = Some(now);
        }
    }

    /// Handles a broker heartbeat. Returns the heartbeats that their replicas have to handle
    /// themselves.
    pub(super) fn receive_heartbeat(
        &mut self,
        from: BrokerId,
        heartbeat: &BrokerHeartbeat,
        ticked: &mut Ticked,
    ) -> Vec<PeerMessage> {
        let replaced = heartbeat.added.iter().map(|added| added.group);
        let removed = heartbeat.removed.iter().copied().chain(replaced);
        self.remove_received(from, removed, ticked);
        let received = self.received.entry(from).or_default();
        for added in &heartbeat.added {
            if !received.set.is_full() {
                received.set.insert(*added);
                received.unenrolled.insert(added.group);
            }
        }
        let mut reply = BrokerHeartbeatReply {
            tick: heartbeat.tick,
            matches: received.set.checksum == heartbeat.checksum,
            ..BrokerHeartbeatReply::default()
        };
        if !reply.matches {
            let all = received.set.groups();
            self.remove_received(from, all, ticked);
        }
        let messages = self.enrol_followers(from, ticked);
        let received = self.received.entry(from).or_default();
        received.heard = self.now;
        reply.refused = within_set(received.unenrolled.iter().copied().collect());
        self.outgoing.push((from, HeartbeatFrame::Reply(reply)));
        messages
    }

    fn remove_received(
        &mut self,
        from: BrokerId,
        groups: impl IntoIterator<Item = GroupId>,
        ticked: &mut Ticked,
    ) {
        for group in groups {
            if self.received.entry(from).or_default().is_enrolled(group) {
                self.release([group], ticked);
            }
            let received = self.received.entry(from).or_default();
            received.set.remove(group);
            received.unenrolled.remove(&group);
        }
    }

    /// Enrols the followers for which the heartbeat in the set changes nothing. Returns the
    /// heartbeats of the others.
    fn enrol_followers(&mut self, from: BrokerId, ticked: &mut Ticked) -> Vec<PeerMessage> {
        let received = self.received.entry(from).or_default();
        let mut messages = Vec::new();
        received.unenrolled.retain(|group| {
            let heartbeat = received.set.heartbeats.get(group);
            let message = heartbeat.expect("the group is in the set").message();
            // As for any message, a broker speaks only for its own replicas.
            if self.routes.broker_of(*group, message.from) != Some(from) {
                return true;
            }
            let is_routine = ticked
                .get_mut(group)
                .is_some_and(|idle| idle.hint_at.is_none() && idle.receive(&message, drop));
            if !is_routine {
                messages.push(message);
                return true;
            }
            let idle = ticked.remove(group).expect("the follower is idle");
            let enrolled = EnrolledReplica::new(idle, vec![from], self.now);
            self.replicas.insert(*group, enrolled);
            false
        });
        messages
    }
}

fn within_set<T>(items: Vec<T>) -> Bounded<T, { BrokerHeartbeat::SET_MAX }> {
    Bounded::new(items).expect("a list has no more groups than a set")
}

#[cfg(test)]
mod tests {
    use quorate_protocol::{GroupTag, LogIndex, ReplicaId, Term};
    use quorate_storage::LogIdentity;

    use super::*;

    const FOLLOWER: ReplicaId = ReplicaId::new(2);
    const OTHER: BrokerId = BrokerId::new(2);

    fn leader(group: GroupId) -> IdleReplica {
        IdleReplica {
            identity: LogIdentity {
                group,
                tag: GroupTag::new(1),
                replica: ReplicaId::new(1),
            },
            term: Term::new(2),
            commit: LogIndex::new(3),
            heartbeat_ticks: Some(2),
            heartbeat_at: 0,
            peers: vec![(FOLLOWER, 0)],
            absent: Vec::new(),
            silence_max: 5,
            hint_at: None,
            enrol_at: 0,
            since: 0,
            now: 0,
        }
    }

    #[test]
    fn leader_beyond_a_full_set_keeps_its_own_heartbeats() {
        let mut enrolled = EnrolledReplicas::new(&ReplicationConfig::default());
        let groups = (1..).map(GroupId::new).take(BrokerHeartbeat::SET_MAX + 1);
        let groups: Vec<_> = groups.collect();
        let mut ticked = Ticked::new();
        for group in &groups {
            enrolled.routes.set(*group, vec![(FOLLOWER, OTHER)]);
            ticked.insert(*group, leader(*group));
        }
        for _ in 0..4 {
            enrolled.tick(ticked.keys().copied().collect(), &mut ticked);
        }
        assert_eq!(ticked.keys().collect::<Vec<_>>(), [groups.last().unwrap()]);
        let added = enrolled.outgoing.iter().map(|(_, frame)| match frame {
            HeartbeatFrame::Heartbeat(heartbeat) => heartbeat.added.len(),
            HeartbeatFrame::Reply(_) => unreachable!("nothing was received"),
        });
        assert_eq!(added.collect::<Vec<_>>(), [BrokerHeartbeat::SET_MAX, 0]);
    }
}
