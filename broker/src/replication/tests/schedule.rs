//! The scheduler: random steps, rounds without faults, and requests of an operator.

use std::collections::VecDeque;

use quorate_storage::IoPool as Work;

use crate::peers::Lane;
use crate::replication::membership::Change;
use crate::replication::shard::input::{GroupRequest, Input};
use crate::replication::tests::node::{Node, replica};
use crate::replication::tests::sim::Sim;
use crate::replication::tests::test_machine::{GROUP, TestProposal};
use crate::replication::ticket::Responder;

impl Sim {
    /// Proposes to trim the log up to the end of a random segment that is applied.
    pub(super) fn trim(&mut self, id: u64) {
        let busy = self
            .installs
            .iter()
            .any(|(_, install)| install.from.get() == id);
        let Some(view) = self.nodes[&id].view().filter(|view| view.ready && !busy) else {
            return;
        };
        let Some(process) = self.nodes[&id].process.as_ref() else {
            return;
        };
        let segments = process.reader.segments();
        let ends = segments
            .iter()
            .filter(|s| s.sealed && s.last_index < view.applied);
        let points: Vec<_> = ends.map(|segment| segment.last_index).collect();
        if points.is_empty() {
            return;
        }
        let point = points[self.rng.below(points.len())];
        self.numbers += 1;
        self.stats.trims += 1;
        self.ask(id, TestProposal::Trim(point), self.numbers);
    }

    /// Takes the next step to replace a replica: first a learner, then one joint change.
    pub(super) fn follow_plan(&mut self, id: u64) {
        let Some((dead, new)) = self.plan else { return };
        let Some(view) = self.nodes[&id].view().filter(|view| view.ready) else {
            return;
        };
        let members = &view.membership;
        let gone = replica(dead);
        let come = replica(new);
        if members.joint() || members.voters.contains(&come) && !members.voters.contains(&gone) {
            return;
        }
        let near = self.nodes[&new]
            .shadow
            .terms
            .keys()
            .last()
            .is_some_and(|last| last + 8 > view.committed.get());
        let changes = if !members.learners.contains(&come) {
            vec![Change::Learner(come)]
        } else if near {
            vec![Change::Voter(come), Change::Remove(gone)]
        } else {
            return;
        };
        let (responder, _) = Responder::new(Vec::new());
        self.feed(
            id,
            vec![Input::Request(GroupRequest::Change {
                group: GROUP,
                changes,
                responder,
            })],
        );
    }

    /// Replaces a replica whose disk is lost by a new one with an empty log.
    pub(super) fn replace(&mut self, dead: u64, new: u64) {
        let voters = self.ids();
        self.crash(dead);
        self.stay_down = Some(dead);
        self.nodes
            .insert(new, Node::new(new, &voters, self.config.clone()));
        self.restart(new);
        self.plan = Some((dead, new));
        self.stats.replaced += 1;
    }

    pub(super) fn random_step(&mut self) {
        let ids = self.ids();
        let id = ids[self.rng.below(ids.len())];
        match self.rng.below(100) {
            0..16 => self.tick(id),
            16..60 => {
                let lanes = self.full_lanes();
                if !lanes.is_empty() {
                    let lane = lanes[self.rng.below(lanes.len())];
                    self.deliver(lane);
                }
            }
            60..74 => self.work(id, Work::Flush, false),
            74..78 => self.work(id, Work::Read, false),
            78..80 => self.work(id, Work::Background, false),
            80..87 => self.propose_everywhere(),
            87 => self.drop_one(),
            88 if self.is_up(id) && self.rng.one_in(2) => self.crash(id),
            88 if self.is_up(id) => self.hang_up(id),
            88..91 => self.restart(id),
            91 | 92 => {
                if let Some(leader) = self.leader() {
                    self.follow_plan(leader);
                }
            }
            93 if self.transferring => self.transfer(),
            99 if self.isolating && self.rng.one_in(3) => {
                self.silent = (self.silent.is_none()).then_some(id);
            }
            96 | 97 if self.reading => self.read_somewhere(),
            98 if self.reading => self.write_early(),
            94 | 95 if self.trimming => self.trim(id),
            _ if !self.installs.is_empty() && self.rng.one_in(3) => {
                let at = self.rng.below(self.installs.len());
                self.install(at);
            }
            _ => {}
        }
    }

    fn propose_everywhere(&mut self) {
        let count = 1 + self.rng.below(3);
        let len = self.rng.below(120);
        for id in self.ids() {
            if self.nodes[&id].view().is_some_and(|view| view.ready) {
                self.propose(id, count, len);
            }
        }
    }

    /// Drops the newest message of a lane, as if the lane were full.
    fn drop_one(&mut self) {
        let lanes = self.full_lanes();
        if lanes.is_empty() {
            return;
        }
        let lane = lanes[self.rng.below(lanes.len())];
        if let Some(message) = self.lanes.get_mut(&lane).and_then(VecDeque::pop_back) {
            self.lost(&message);
        }
    }

    fn transfer(&mut self) {
        let ids = self.ids();
        let to = ids[self.rng.below(ids.len())];
        if let Some(leader) = self.leader().filter(|leader| *leader != to) {
            self.stats.transfers += 1;
            self.feed(
                leader,
                vec![Input::Request(GroupRequest::Transfer {
                    group: GROUP,
                    to: replica(to),
                })],
            );
        }
    }

    /// One round without faults: a tick for each replica, then all messages, disk work and
    /// snapshots.
    pub(super) fn round(&mut self) {
        for id in self.ids() {
            self.restart(id);
            self.tick(id);
        }
        for _ in 0..8 {
            for id in self.ids() {
                self.work_all(id);
            }
            while !self.installs.is_empty() {
                self.install(0);
            }
            for lane in self.full_lanes() {
                while self.lanes.get(&lane).is_some_and(|queue| !queue.is_empty()) {
                    self.deliver(lane);
                }
            }
        }
        if let Some(leader) = self.leader() {
            self.follow_plan(leader);
        }
    }

    /// Drops all messages that are in progress between two replicas.
    pub(super) fn cut(&mut self, one: u64, other: u64) {
        let between = |from: u64, to: u64| (from, to) == (one, other) || (from, to) == (other, one);
        self.lanes.retain(|(from, to, _), _| !between(*from, *to));
    }

    /// One round in which the disk of `id` does nothing.
    pub(super) fn towards(&mut self, id: u64) {
        for other in self.ids() {
            if other != id {
                self.tick(other);
                self.work_all(other);
            }
        }
        for lane in [Lane::Urgent, Lane::Append] {
            for other in self.ids() {
                self.deliver((other, id, lane));
                self.deliver((id, other, lane));
            }
        }
    }

    /// As `round`, but snapshot transfers do not complete.
    pub(super) fn round_without_installs(&mut self) {
        let kept = std::mem::take(&mut self.installs);
        self.round();
        self.installs = kept;
    }
}
