//! Tests of idle Raft groups, whose heartbeats the shard sends and answers without their replicas.

use quorate_protocol::{PeerBody, PeerMessage, Term};

use crate::replication::machine::RaftRole;
use crate::replication::shard::input::{GroupRequest, Input, PeerEvent};
use crate::replication::tests::Rng;
use crate::replication::tests::node::{TAG, replica};
use crate::replication::tests::sim::Sim;
use crate::replication::tests::test_machine::{GROUP, TestMachine};

const VOTERS: [u64; 3] = [1, 2, 3];

fn is_idle(sim: &Sim, id: u64) -> bool {
    let process = sim.nodes[&id].process.as_ref();
    process.is_some_and(|process| process.shard.is_idle(GROUP))
}

/// A group whose replicas are all idle, and its leader.
fn idle_group() -> (Sim, u64) {
    let mut sim = Sim::new(1, &VOTERS);
    let leader = sim.elect();
    sim.propose(leader, 2, 50);
    for _ in 0..30 {
        sim.round();
    }
    assert!(VOTERS.iter().all(|id| is_idle(&sim, *id)));
    (sim, leader)
}

#[test]
fn idle_group_keeps_its_leader_and_accepts_a_proposal() {
    let (mut sim, leader) = idle_group();
    let before = sim.view(leader);
    for _ in 0..100 {
        sim.round();
        assert!(VOTERS.iter().all(|id| is_idle(&sim, *id)));
    }
    sim.propose(leader, 1, 50);
    sim.round();
    let after = sim.view(leader);
    assert_eq!(after.term, before.term);
    assert_eq!(after.committed, before.committed.next());
}

#[test]
fn leader_pauses_while_a_follower_is_down() {
    let (mut sim, leader) = idle_group();
    let down = VOTERS.into_iter().find(|id| *id != leader).unwrap();
    let term = sim.view(leader).term;
    sim.silent = Some(down);
    sim.propose(leader, 2, 50);
    let lost = || Input::Peer(PeerEvent::Lost(vec![(GROUP, replica(down))]));
    for round in 0..80 {
        sim.round();
        sim.feed(leader, vec![lost()]);
        assert!(round < 50 || is_idle(&sim, leader), "round {round}");
    }
    sim.silent = None;
    for _ in 0..10 {
        sim.round();
    }
    assert_eq!(sim.view(leader).term, term);
    assert_eq!(sim.view(down).applied, sim.view(leader).last);
}

#[test]
fn idle_leader_is_replaced_and_steps_down_when_cut_off() {
    let (mut sim, leader) = idle_group();
    sim.silent = Some(leader);
    for _ in 0..22 {
        sim.round();
    }
    assert_eq!(sim.view(leader).role, RaftRole::Follower);
    assert!(sim.leader().is_some());
}

#[test]
fn idle_leader_steps_down_when_all_replies_are_outdated() {
    for phase in 0..4 {
        let (mut sim, leader) = idle_group();
        let commit = sim.view(leader).committed;
        let outdated = |from: &u64| PeerMessage {
            group: GROUP,
            tag: TAG,
            from: replica(*from),
            to: replica(leader),
            term: Term::new(1),
            body: PeerBody::HeartbeatReply { commit, context: 0 },
        };
        for tick in 0..20 {
            if tick % 4 == phase {
                let followers = VOTERS.iter().filter(|id| **id != leader);
                let replies = followers.map(outdated).map(PeerEvent::Message);
                sim.feed(leader, replies.map(Input::Peer).collect());
            }
            sim.tick(leader);
        }
        assert_eq!(sim.view(leader).role, RaftRole::Follower, "phase {phase}");
    }
}

/// A group with few proposals and some faults.
struct QuietRun {
    sim: Sim,
    rng: Rng,
    /// Without this, each tick comes with a request that changes nothing but keeps the replica from
    /// pausing.
    may_pause: bool,
    /// Messages in this direction are dropped without notice.
    one_way_cut: Option<(u64, u64)>,
    idle_ticks: u64,
}

impl QuietRun {
    fn new(seed: u64, may_pause: bool) -> Self {
        let voters: &[u64] = if seed.is_multiple_of(4) {
            &[1, 2, 3, 4, 5]
        } else {
            &VOTERS
        };
        Self {
            // A pause drops entries from memory, so both runs keep none there.
            sim: Sim::with_tail(seed, voters, 0),
            rng: Rng::new(seed),
            may_pause,
            one_way_cut: None,
            idle_ticks: 0,
        }
    }

    /// One tick of most replicas, and the messages that it causes. Returns the messages that were
    /// in progress.
    fn step(&mut self) -> Vec<PeerMessage> {
        self.disturb();
        let mut seen = Vec::new();
        for id in self.sim.ids() {
            if !self.rng.one_in(10) {
                self.tick(id, &mut seen);
            }
        }
        // What is left after these passes arrives with the next tick.
        for _ in 0..self.rng.below(5) {
            for id in self.sim.ids() {
                self.sim.work_all(id);
                for input in self.arrivals(id, &mut seen) {
                    self.sim.feed(id, vec![input]);
                }
            }
        }
        seen
    }

    fn tick(&mut self, id: u64, seen: &mut Vec<PeerMessage>) {
        // One message per turn: a paused replica replies to a heartbeat before it sees the other
        // messages of the turn.
        let mut arrivals = self.arrivals(id, seen);
        let mut inputs = Vec::from_iter(arrivals.pop());
        for input in arrivals {
            self.sim.feed(id, vec![input]);
        }
        if !self.may_pause {
            inputs.push(Input::Request(GroupRequest::resume(GROUP)));
        }
        inputs.push(Input::Tick);
        self.sim.feed(id, inputs);
        self.idle_ticks += u64::from(is_idle(&self.sim, id));
    }

    fn arrivals(&mut self, id: u64, seen: &mut Vec<PeerMessage>) -> Vec<Input<TestMachine>> {
        let mut inputs = Vec::new();
        let lanes = self.sim.lanes.iter_mut();
        for ((from, to, _), queue) in lanes.filter(|((_, to, _), _)| *to == id) {
            seen.extend(queue.iter().cloned());
            let is_isolated = self
                .sim
                .silent
                .is_some_and(|silent| silent == *from || silent == id);
            let arrives = !is_isolated && self.one_way_cut != Some((*from, *to));
            let messages = queue.drain(..).filter(|_| arrives);
            inputs.extend(messages.map(|message| Input::Peer(PeerEvent::Message(message))));
        }
        inputs
    }

    fn disturb(&mut self) {
        let ids = self.sim.ids();
        let [id, other] = [(); 2].map(|()| ids[self.rng.below(ids.len())]);
        let leader = self.sim.leader().unwrap_or(id);
        match self.rng.below(200) {
            0..8 => self.sim.propose(leader, 1, 40),
            8 | 9 => self.sim.read_somewhere(),
            10 | 11 => self.sim.silent = Some(id),
            12 | 13 => self.one_way_cut = Some((id, other)),
            14..26 => {
                self.sim.silent = None;
                self.one_way_cut = None;
            }
            26 => self.sim.crash(id),
            27 => self.sim.hang_up(id),
            28 => {
                let group = GROUP;
                let to = replica(id);
                let transfer = Input::Request(GroupRequest::Transfer { group, to });
                self.sim.feed(leader, vec![transfer]);
            }
            29..60 => self.sim.restart(id),
            _ => {}
        }
    }
}

#[test]
fn pauses_change_no_message_and_no_state() {
    let mut idle_ticks = 0;
    for seed in 0..16 {
        let mut paused = QuietRun::new(seed, true);
        let mut awake = QuietRun::new(seed, false);
        for step in 0..600 {
            assert_eq!(paused.step(), awake.step(), "seed {seed}, step {step}");
            for id in awake.sim.ids() {
                let [one, other] = [&paused, &awake].map(|run| run.sim.nodes[&id].view());
                assert_eq!(one, other, "seed {seed}, step {step}");
            }
        }
        assert_eq!(awake.idle_ticks, 0);
        idle_ticks += paused.idle_ticks;
    }
    assert!(idle_ticks > 16 * 600, "{idle_ticks}");
}
