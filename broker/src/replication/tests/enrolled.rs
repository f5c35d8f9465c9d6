//! Tests of idle Raft groups whose heartbeats are replaced by broker heartbeats.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_protocol::{BrokerHeartbeat, Term};

use crate::peers::HeartbeatFrame;
use crate::replication::ReplicationConfig;
use crate::replication::machine::RaftRole;
use crate::replication::routes::Routes;
use crate::replication::shard::Shard;
use crate::replication::shard::halt::Halt;
use crate::replication::shard::input::{Completion, GroupRequest, Input, PeerEvent};
use crate::replication::tests::Rng;
use crate::replication::tests::node::{config, replica};
use crate::replication::tests::sim::Sim;
use crate::replication::tests::test_machine::{GROUP, TestMachine};
use crate::replication::tests::trio::broker;

const VOTERS: [u64; 3] = [1, 2, 3];
/// Ticks within which a group without faults elects a leader and enrols.
const SETTLING: u64 = 100;

/// One group on three brokers.
struct Brokers {
    sim: Sim,
    routes: Arc<Routes>,
    /// Everything in these directions is dropped without notice.
    cuts: Vec<(u64, u64)>,
    /// This shard takes no ticks and no messages.
    stuck: Option<u64>,
    /// Broker heartbeats and their replies are dropped.
    loses_frames: bool,
    /// The messages of replicas that were delivered.
    messages: usize,
}

impl Brokers {
    /// Returns once the group is idle.
    fn idle(may_enrol: bool) -> Self {
        let routes = Arc::new(Routes::default());
        routes.set(GROUP, VOTERS.map(|id| (replica(id), broker(id))).to_vec());
        let config = ReplicationConfig {
            shares_heartbeats: may_enrol,
            ..config(1 << 20)
        };
        let mut brokers = Self {
            sim: Sim::with_config(1, &VOTERS, config),
            routes,
            cuts: Vec::new(),
            stuck: None,
            loses_frames: false,
            messages: 0,
        };
        brokers.run(SETTLING);
        assert_eq!(brokers.enrolled().len(), if may_enrol { 3 } else { 0 });
        brokers
    }

    fn shard(&mut self, id: u64) -> Option<&mut Shard<TestMachine>> {
        let process = self.sim.nodes.get_mut(&id)?.process.as_mut()?;
        (self.stuck != Some(id)).then_some(&mut process.shard)
    }

    fn enrolled(&mut self) -> Vec<u64> {
        let is_enrolled = |id: &u64| {
            self.shard(*id)
                .is_some_and(|shard| shard.is_enrolled(GROUP))
        };
        VOTERS.into_iter().filter(is_enrolled).collect()
    }

    fn leader_and_followers(&self) -> (u64, Vec<u64>) {
        let leader = self.sim.leader().unwrap();
        (
            leader,
            VOTERS.into_iter().filter(|id| *id != leader).collect(),
        )
    }

    fn run(&mut self, ticks: u64) {
        for _ in 0..ticks {
            for id in VOTERS {
                let routes = Arc::clone(&self.routes);
                let Some(shard) = self.shard(id) else {
                    continue;
                };
                shard.set_routes(routes);
                self.sim.tick(id);
            }
            while VOTERS.map(|id| self.carry(id)).contains(&true) {}
        }
    }

    /// Carries what a broker has sent. Returns whether there was anything.
    fn carry(&mut self, from: u64) -> bool {
        if self.shard(from).is_none() {
            return false;
        }
        self.sim.work_all(from);
        let lanes = self.sim.lanes.iter_mut().filter(|(lane, _)| lane.0 == from);
        let messages: Vec<_> = lanes.flat_map(|(_, queue)| queue.drain(..)).collect();
        let frames = self.shard(from).unwrap().take_heartbeats();
        let has_sent = !messages.is_empty() || !frames.is_empty();
        for message in messages {
            let to = message.to.get();
            if !self.cuts.contains(&(from, to)) && self.shard(to).is_some() {
                self.messages += 1;
                self.sim
                    .feed(to, vec![Input::Peer(PeerEvent::Message(message))]);
            }
        }
        for (to, frame) in frames {
            if !self.loses_frames {
                self.deliver(from, u64::from(to.get()), &frame);
            }
        }
        has_sent
    }

    fn deliver(&mut self, from: u64, to: u64, frame: &HeartbeatFrame) {
        if !self.cuts.contains(&(from, to))
            && let Some(shard) = self.shard(to)
        {
            let inputs = shard.receive_heartbeat(broker(from), frame);
            self.sim.feed(to, inputs);
        }
    }

    fn halt(&mut self, id: u64) {
        self.sim.scheduled_halt = Some(id);
        let halt = Halt::Broken("planned".to_owned());
        let broken = Completion::Broken { group: GROUP, halt };
        self.sim.feed(id, vec![Input::Completion(broken)]);
    }

    /// The term of a replica that leads.
    fn led_term(&self, id: u64) -> Option<Term> {
        let view = self.sim.nodes[&id].view()?;
        (view.role == RaftRole::Leader).then_some(view.term)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    StuckLeader,
    HaltedLeader,
    /// The broker heartbeat that reports the halt is lost, and later ones arrive.
    HaltedLeaderUnreported,
    RestartedLeader,
    CutFromLeader,
    CutToLeader,
    HaltedFollowers,
    CrashedFollowers,
}

impl Fault {
    const ALL: [Self; 8] = [
        Self::StuckLeader,
        Self::HaltedLeader,
        Self::HaltedLeaderUnreported,
        Self::RestartedLeader,
        Self::CutFromLeader,
        Self::CutToLeader,
        Self::HaltedFollowers,
        Self::CrashedFollowers,
    ];

    /// The ticks until there is a new leader, or, without a majority, until the old one steps down.
    fn ticks_until_noticed(self, mut brokers: Brokers) -> u64 {
        let (leader, followers) = brokers.leader_and_followers();
        let term = brokers.led_term(leader);
        match self {
            Self::StuckLeader => brokers.stuck = Some(leader),
            Self::HaltedLeader | Self::HaltedLeaderUnreported => brokers.halt(leader),
            Self::RestartedLeader => {
                brokers.sim.crash(leader);
                brokers.sim.restart(leader);
            }
            Self::CutFromLeader => brokers
                .cuts
                .extend(followers.iter().map(|id| (leader, *id))),
            Self::CutToLeader => brokers
                .cuts
                .extend(followers.iter().map(|id| (*id, leader))),
            Self::HaltedFollowers => followers.iter().for_each(|id| brokers.halt(*id)),
            Self::CrashedFollowers => followers.iter().for_each(|id| brokers.sim.crash(*id)),
        }
        brokers.loses_frames = self == Self::HaltedLeaderUnreported;
        let is_noticed = |_: &u64| {
            if matches!(self, Self::HaltedLeaderUnreported | Self::RestartedLeader) {
                // The broker may go on to lead other groups, whose heartbeats do not count for this
                // one.
                let empty = HeartbeatFrame::Heartbeat(BrokerHeartbeat::default());
                followers
                    .iter()
                    .for_each(|id| brokers.deliver(leader, *id, &empty));
            }
            brokers.run(1);
            match self {
                Self::HaltedFollowers | Self::CrashedFollowers => {
                    brokers.led_term(leader).is_none()
                }
                _ => VOTERS.iter().any(|id| brokers.led_term(*id) > term),
            }
        };
        let noticed = (1..SETTLING).find(is_noticed);
        noticed.unwrap_or_else(|| panic!("{self:?} is not noticed"))
    }
}

#[test]
fn enrolled_group_notices_each_fault_as_soon_as_an_idle_one() {
    for fault in Fault::ALL {
        let [enrolled, idle] = [true, false].map(|may_enrol| {
            // The fault begins at each tick between two quorum checks.
            let times = (0..10).map(|phase| {
                let mut brokers = Brokers::idle(may_enrol);
                brokers.run(phase);
                fault.ticks_until_noticed(brokers)
            });
            times.max().unwrap()
        });
        // A broker heartbeat may be one tick later than the leader's own, relative to its quorum
        // check.
        assert!(enrolled <= idle + 1, "{fault:?}: {enrolled}, {idle}");
    }
}

#[test]
fn enrolled_group_sends_nothing_and_accepts_a_proposal() {
    let mut brokers = Brokers::idle(true);
    let (leader, _) = brokers.leader_and_followers();
    let (before, messages) = (brokers.sim.view(leader), brokers.messages);
    brokers.run(3 * SETTLING);
    assert_eq!(brokers.messages, messages);
    brokers.sim.propose(leader, 1, 50);
    brokers.run(SETTLING);
    for id in VOTERS {
        let after = brokers.sim.view(id);
        assert_eq!(
            (after.term, after.applied),
            (before.term, before.last.next())
        );
    }
    assert_eq!(brokers.enrolled(), VOTERS);
}

#[test]
fn leader_enrols_without_a_follower_and_notices_its_return() {
    let mut brokers = Brokers::idle(true);
    let (leader, followers) = brokers.leader_and_followers();
    let (term, down) = (brokers.led_term(leader), followers[0]);
    brokers.sim.crash(down);
    brokers.sim.propose(leader, 2, 50);
    brokers.run(SETTLING);
    assert_eq!(brokers.enrolled().len(), 2);
    brokers.sim.restart(down);
    brokers.run(6);
    assert_eq!(
        brokers.sim.view(down).applied,
        brokers.sim.view(leader).last
    );
    brokers.run(SETTLING);
    assert_eq!(brokers.enrolled(), VOTERS);
    assert_eq!(brokers.led_term(leader), term);
}

#[test]
fn short_silence_of_an_enrolled_leader_causes_no_election() {
    for silence in 1..=7 {
        let mut brokers = Brokers::idle(true);
        let (leader, followers) = brokers.leader_and_followers();
        let term = brokers.led_term(leader);
        brokers.stuck = Some(leader);
        brokers.run(silence);
        brokers.stuck = None;
        for _ in 0..SETTLING {
            brokers.run(1);
            let follows = |id: &u64| brokers.sim.view(*id).role == RaftRole::Follower;
            assert!(followers.iter().all(follows), "{silence} ticks");
        }
        assert_eq!(brokers.led_term(leader), term);
        assert_eq!(brokers.enrolled(), VOTERS);
    }
}

#[test]
fn follower_is_enrolled_only_while_its_leader_leads() {
    let mut enrolled_ticks = 0;
    for seed in 0..12 {
        let mut brokers = Brokers::idle(true);
        let mut rng = Rng::new(seed);
        let mut led_at = BTreeMap::new();
        for tick in 0..1000 {
            led_at.extend(
                VOTERS
                    .iter()
                    .filter_map(|id| Some((brokers.led_term(*id)?, tick))),
            );
            for id in brokers.enrolled() {
                // Half an election timeout, and the tick that notices it.
                let since = tick - led_at[&brokers.sim.view(id).term];
                assert!(since <= 6, "seed {seed}, tick {tick}");
                enrolled_ticks += 1;
            }
            disturb(&mut brokers, &mut rng);
            brokers.run(1);
        }
        brokers.cuts = Vec::new();
        brokers.loses_frames = false;
        VOTERS.into_iter().for_each(|id| brokers.sim.restart(id));
        brokers.run(2 * SETTLING);
        assert_eq!(brokers.enrolled(), VOTERS, "seed {seed}");
    }
    assert!(enrolled_ticks > 12 * 300, "{enrolled_ticks}");
}

fn disturb(brokers: &mut Brokers, rng: &mut Rng) {
    let [id, other] = [(); 2].map(|()| VOTERS[rng.below(VOTERS.len())]);
    let leader = brokers.sim.leader().unwrap_or(id);
    match rng.below(500) {
        0 | 1 => brokers.sim.propose(leader, 1, 40),
        2..6 => brokers.cuts.push((id, other)),
        6..9 => brokers.loses_frames = true,
        9 | 10 => brokers.sim.crash(id),
        11 => {
            let (group, to) = (GROUP, replica(id));
            let transfer = Input::Request(GroupRequest::Transfer { group, to });
            brokers.sim.feed(leader, vec![transfer]);
        }
        12..50 => {
            brokers.cuts = Vec::new();
            brokers.loses_frames = false;
        }
        50..150 => brokers.sim.restart(id),
        _ => {}
    }
}
