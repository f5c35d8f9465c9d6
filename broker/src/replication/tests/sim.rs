//! A simulated Raft group: its replicas, the ordered lanes between them, and the invariants.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::PathBuf;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use quorate_protocol::{Envelope, FRAME_HEADER_LEN, PeerBody, PeerMessage, Term};
use quorate_storage::{CheckpointStore, IoPool as Work, StateLog, create_log, open_log};

use crate::peers::Lane;
use crate::replication::ReplicationConfig;
use crate::replication::machine::RaftRole;
use crate::replication::membership::Membership;
use crate::replication::outbox::lane_of;
use crate::replication::shard::action::{Action, Install, Swap};
use crate::replication::shard::input::{Completion, GroupRequest, Input, PeerEvent};
use crate::replication::tests::Rng;
use crate::replication::tests::node::{Node, config, replica};
use crate::replication::tests::test_machine::{GROUP, Receipt, TestMachine, TestProposal};
use crate::replication::ticket::{GroupError, Responder, Ticket};

/// How often each kind of event happened.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Stats {
    pub(super) crashes: u64,
    pub(super) committed: u64,
    pub(super) acked: u64,
    pub(super) ahead: u64,
    pub(super) conflicts: u64,
    pub(super) trims: u64,
    pub(super) installs: u64,
    pub(super) refused: u64,
    pub(super) fetches: u64,
    pub(super) headers: u64,
    pub(super) transfers: u64,
    pub(super) duplicated: u64,
    pub(super) replaced: u64,
    pub(super) messages: u64,
    pub(super) reads: u64,
    pub(super) early: u64,
}

/// The outcome of a proposal, as its caller knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    Applied(Receipt),
    NotApplied,
    Unknown,
}

pub(super) struct Sim {
    pub(super) rng: Rng,
    pub(super) nodes: BTreeMap<u64, Node>,
    pub(super) lanes: BTreeMap<(u64, u64, Lane), VecDeque<PeerMessage>>,
    pub(super) installs: Vec<(u64, Install)>,
    /// The directory of the staged files of each receiver.
    staged: BTreeMap<u64, PathBuf>,
    stagings: u64,
    /// Term and digest of each committed entry. The first replica that commits or applies an entry
    /// sets them.
    pub(super) truth: BTreeMap<u64, (Term, Option<u64>)>,
    leaders: BTreeMap<u64, u64>,
    seen: BTreeMap<u64, (u64, u64)>,
    open: Vec<(u64, Ticket<Receipt>)>,
    /// Open reads: the replica, and the last committed entry when the read began.
    pub(super) readers: Vec<(u64, u64, Ticket<()>)>,
    /// Batches with a reply before the commit.
    pub(super) early: BTreeSet<u64>,
    pub(super) reading: bool,
    /// The replica that is expected to halt.
    pub(super) scheduled_halt: Option<u64>,
    /// Replicas are isolated now and then.
    pub(super) isolating: bool,
    pub(super) fates: BTreeMap<u64, Fate>,
    pub(super) numbers: u64,
    now: u64,
    pub(super) stats: Stats,
    pub(super) trimming: bool,
    /// Messages are duplicated and reordered, which real connections never do.
    pub(super) reordering: bool,
    pub(super) transferring: bool,
    pub(super) stay_down: Option<u64>,
    pub(super) silent: Option<u64>,
    /// The replica to remove, and the new one.
    pub(super) plan: Option<(u64, u64)>,
    pub(super) config: ReplicationConfig,
}

impl Sim {
    pub(super) fn new(seed: u64, voters: &[u64]) -> Self {
        Self::with_tail(seed, voters, 1 << 20)
    }

    pub(super) fn with_tail(seed: u64, voters: &[u64], tail_bytes_max: u64) -> Self {
        Self::with_config(seed, voters, config(tail_bytes_max))
    }

    pub(super) fn with_config(seed: u64, voters: &[u64], config: ReplicationConfig) -> Self {
        let mut sim = Self {
            rng: Rng::new(seed),
            nodes: BTreeMap::new(),
            lanes: BTreeMap::new(),
            installs: Vec::new(),
            staged: BTreeMap::new(),
            stagings: 0,
            truth: BTreeMap::new(),
            leaders: BTreeMap::new(),
            seen: BTreeMap::new(),
            open: Vec::new(),
            readers: Vec::new(),
            early: BTreeSet::new(),
            reading: false,
            scheduled_halt: None,
            isolating: false,
            fates: BTreeMap::new(),
            numbers: 0,
            now: 1,
            stats: Stats::default(),
            trimming: false,
            reordering: false,
            transferring: false,
            stay_down: None,
            silent: None,
            plan: None,
            config,
        };
        for id in voters {
            sim.nodes
                .insert(*id, Node::new(*id, voters, sim.config.clone()));
            sim.restart(*id);
        }
        sim
    }

    pub(super) fn ids(&self) -> Vec<u64> {
        self.nodes.keys().copied().collect()
    }

    pub(super) fn is_up(&self, id: u64) -> bool {
        self.nodes[&id].process.is_some()
    }

    /// The leader of the highest term.
    pub(super) fn leader(&self) -> Option<u64> {
        let views = self
            .nodes
            .values()
            .filter_map(|node| Some((node.id, node.view()?)));
        let leaders = views.filter(|(_, view)| view.role == RaftRole::Leader);
        leaders.max_by_key(|(_, view)| view.term).map(|(id, _)| id)
    }

    /// Gives inputs to a replica, does its actions, and checks the invariants.
    pub(super) fn feed(&mut self, id: u64, events: Vec<Input<TestMachine>>) {
        self.now += 1;
        let now = self.now;
        let Some(node) = self
            .nodes
            .get_mut(&id)
            .filter(|node| node.process.is_some())
        else {
            return;
        };
        let before = node.view();
        let actions = node.turn(now, events);
        if let (Some(before), Some(after)) = (&before, node.view()) {
            self.stats.conflicts += u64::from(after.last < before.last);
            self.stats.headers += after.headers_only.saturating_sub(before.headers_only);
        }
        let membership = before.map_or_else(Membership::default, |before| before.membership);
        self.check(id, &membership);
        for action in actions {
            self.send(id, action);
        }
    }

    fn send(&mut self, id: u64, action: Action<TestMachine>) {
        match action {
            Action::Send(message) => {
                let message = as_carried(message);
                let lane = (id, message.to.get(), lane_of(&message.body));
                self.lanes.entry(lane).or_default().push_back(message);
            }
            Action::Install(install) => self.installs.push((id, install)),
            Action::SnapshotDone(install, finished) => {
                self.stats.refused += u64::from(!finished);
                self.report(install.from.get(), id, finished);
            }
            Action::Swap(swap) => self.swap(id, *swap),
            Action::Committed(_) => {}
            Action::Halted(_, why) => {
                assert_eq!(self.scheduled_halt, Some(id), "replica {id} ended: {why}");
            }
            other => panic!("unexpected action: {other:?}"),
        }
    }

    fn report(&mut self, sender: u64, peer: u64, finished: bool) {
        let peer = replica(peer);
        self.feed(
            sender,
            vec![Input::Peer(PeerEvent::SnapshotReport {
                group: GROUP,
                peer,
                finished,
            })],
        );
    }

    fn check(&mut self, id: u64, before: &Membership) {
        let node = &self.nodes[&id];
        let Some(view) = node.view() else { return };
        if view.role == RaftRole::Leader {
            let owner = *self.leaders.entry(view.term.get()).or_insert(id);
            assert_eq!(owner, id, "two leaders in term {}", view.term);
        }
        let (committed, applied) = self.seen.get(&id).copied().unwrap_or((1, 1));
        let from = committed.max(view.point.get());
        for index in from + 1..=view.committed.get() {
            let term = self.nodes[&id].term_at(index).unwrap();
            if let Some((known, _)) = self.truth.get(&index) {
                assert_eq!(*known, term, "entry {index} committed twice, differently");
                continue;
            }
            self.stats.ahead += u64::from(index > view.persisted.get());
            let majority = [before, &view.membership]
                .iter()
                .any(|m| self.durable(m, index, term));
            assert!(majority, "{index} committed without a durable majority");
            self.truth.insert(index, (term, None));
            self.stats.committed += 1;
        }
        self.check_applied(id, applied);
        self.seen
            .insert(id, (view.committed.get(), view.applied.get()));
        self.settle();
    }

    /// Checks that every replica applies the same entries, byte for byte.
    fn check_applied(&mut self, id: u64, applied: u64) {
        let Some(machine) = self.nodes[&id].machine() else {
            return;
        };
        for (index, digest) in machine.digests.range(applied + 1..) {
            let (_, known) = self.truth.get_mut(index).expect("applied is committed");
            assert_eq!(
                *known.get_or_insert(*digest),
                *digest,
                "entry {index} applied differently"
            );
        }
    }

    fn durable(&self, membership: &Membership, index: u64, term: Term) -> bool {
        let majority = |ids: &[quorate_protocol::ReplicaId]| {
            let holds = ids
                .iter()
                .filter(|id| self.nodes[&id.get()].shadow.has(index, term));
            ids.is_empty() || holds.count() > ids.len() / 2
        };
        majority(&membership.voters) && majority(&membership.outgoing)
    }

    /// Takes the outcomes of proposals.
    fn settle(&mut self) {
        let mut waiting = Vec::new();
        for (number, mut ticket) in std::mem::take(&mut self.open) {
            let mut context = Context::from_waker(Waker::noop());
            let fate = match Pin::new(&mut ticket).poll(&mut context) {
                Poll::Pending => {
                    waiting.push((number, ticket));
                    continue;
                }
                Poll::Ready(Ok(_)) if self.early.contains(&number) => {
                    self.stats.early += 1;
                    Fate::Unknown
                }
                Poll::Ready(Ok(receipt)) => Fate::Applied(receipt),
                Poll::Ready(Err(GroupError::Unknown | GroupError::Poisoned)) => Fate::Unknown,
                Poll::Ready(Err(_)) => Fate::NotApplied,
            };
            if let Fate::Applied(receipt) = fate {
                self.stats.acked += 1;
                assert!(
                    self.truth.contains_key(&receipt.index.get()),
                    "acknowledged before the commit"
                );
            }
            self.fates.insert(number, fate);
        }
        self.open = waiting;
        self.hear_readers();
    }

    pub(super) fn ask(&mut self, id: u64, ask: TestProposal, number: u64) {
        let (responder, ticket) = Responder::new(Vec::new());
        self.open.push((number, ticket));
        self.feed(
            id,
            vec![Input::Request(GroupRequest::Propose {
                group: GROUP,
                proposal: ask,
                responder,
            })],
        );
    }

    pub(super) fn propose(&mut self, id: u64, count: usize, len: usize) {
        let mut events = Vec::new();
        for _ in 0..count {
            self.numbers += 1;
            let (responder, ticket) = Responder::new(Vec::new());
            self.open.push((self.numbers, ticket));
            let proposal = TestProposal::Write {
                number: self.numbers,
                records: 1 + (len % 3) as u32,
                len,
            };
            events.push(Input::Request(GroupRequest::Propose {
                group: GROUP,
                proposal,
                responder,
            }));
        }
        self.feed(id, events);
    }

    /// Does some or all of the work that waits for a replica's disk.
    pub(super) fn work(&mut self, id: u64, lane: Work, all: bool) {
        let node = &self.nodes[&id];
        let mut times = if all {
            usize::MAX
        } else {
            1 + self.rng.below(3)
        };
        while times > 0 && node.work(lane) {
            self.stats.fetches += u64::from(lane == Work::Read);
            times -= 1;
        }
        self.feed(id, Vec::new());
    }

    pub(super) fn work_all(&mut self, id: u64) {
        while self.nodes[&id].storage.run_one() {}
        self.feed(id, Vec::new());
    }

    pub(super) fn tick(&mut self, id: u64) {
        self.feed(id, vec![Input::Tick]);
    }

    pub(super) fn crash(&mut self, id: u64) {
        if !self.is_up(id) {
            return;
        }
        let mut rng = Rng::new(self.rng.draw());
        self.nodes.get_mut(&id).unwrap().crash(&mut rng);
        self.stats.crashes += 1;
        self.settle();
        self.hang_up(id);
    }

    pub(super) fn restart(&mut self, id: u64) {
        if self.is_up(id) || self.stay_down == Some(id) {
            return;
        }
        let node = self.nodes.get_mut(&id).unwrap();
        node.start();
        self.seen.remove(&id);
        self.feed(id, Vec::new());
        if let Some(view) = self.nodes[&id].view() {
            self.seen
                .insert(id, (view.committed.get(), view.applied.get()));
        }
    }

    /// Breaks the connections of a process, which its peers notice.
    pub(super) fn hang_up(&mut self, id: u64) {
        let (cut, kept): (BTreeMap<_, _>, _) = std::mem::take(&mut self.lanes)
            .into_iter()
            .partition(|((from, to, _), _)| *from == id || *to == id);
        self.lanes = kept;
        for message in cut.into_values().flatten() {
            self.lost(&message);
        }
        for peer in self.ids() {
            if peer != id {
                self.feed(
                    peer,
                    vec![Input::Peer(PeerEvent::Unreachable {
                        group: GROUP,
                        peer: replica(id),
                    })],
                );
            }
        }
        let (lost, kept): (Vec<_>, _) = std::mem::take(&mut self.installs)
            .into_iter()
            .partition(|(to, install)| *to == id || install.from.get() == id);
        self.installs = kept;
        for (to, install) in lost {
            self.report(install.from.get(), to, false);
        }
    }

    /// Notifies the sender that a message was lost.
    pub(super) fn lost(&mut self, message: &PeerMessage) {
        let from = message.from.get();
        let to = message.to.get();
        if matches!(message.body, PeerBody::Snapshot { .. }) {
            self.report(from, to, false);
        }
        self.feed(
            from,
            vec![Input::Peer(PeerEvent::Unreachable {
                group: GROUP,
                peer: message.to,
            })],
        );
    }

    pub(super) fn deliver(&mut self, lane: (u64, u64, Lane)) {
        let Some(queue) = self.lanes.get_mut(&lane) else {
            return;
        };
        let reordering = self.reordering && self.rng.one_in(6) && queue.len() > 1;
        let at = if reordering {
            self.rng.below(queue.len())
        } else {
            0
        };
        let Some(message) = queue.remove(at) else {
            return;
        };
        if self.reordering && self.rng.one_in(12) {
            self.stats.duplicated += 1;
            let queue = self.lanes.entry(lane).or_default();
            queue.push_back(message.clone());
        }
        self.stats.messages += 1;
        let from = lane.0;
        let to = lane.1;
        if self
            .silent
            .is_some_and(|silent| silent == from || silent == to)
        {
            return;
        }
        if self.is_up(to) {
            self.feed(to, vec![Input::Peer(PeerEvent::Message(message))]);
        } else {
            self.lost(&message);
        }
    }

    pub(super) fn full_lanes(&self) -> Vec<(u64, u64, Lane)> {
        let full = self.lanes.iter().filter(|(_, queue)| !queue.is_empty());
        full.map(|(lane, _)| *lane).collect()
    }

    /// Completes a snapshot transfer: stages the checkpoint and all sealed and committed segments.
    pub(super) fn install(&mut self, at: usize) {
        let (to, install) = self.installs.swap_remove(at);
        let staged = self.is_up(to) && self.stage(to, &install).is_some();
        self.feed(
            to,
            vec![Input::Completion(Completion::Staged { install, staged })],
        );
    }

    fn stage(&mut self, to: u64, install: &Install) -> Option<()> {
        self.stagings += 1;
        let dir = PathBuf::from(format!("/staged-{}", self.stagings));
        self.staged.insert(to, dir.clone());
        let source = &self.nodes[&install.from.get()];
        let target = &self.nodes[&to];
        let process = source.process.as_ref()?;
        let view = source.view()?;
        let checkpoint = source.checkpoints().load(install.index).ok()?;
        let sealed = process.reader.segments();
        let whole = sealed
            .iter()
            .filter(|s| s.sealed && s.last_index <= view.committed);
        let last = whole
            .map(|segment| segment.last_index)
            .max()
            .unwrap_or(install.index);
        let mut entries = Vec::new();
        let mut next = install.index.next();
        while next <= last {
            entries.extend(process.reader.entries(next, last.next(), 1 << 20).ok()?);
            next = entries.last()?.index.next();
        }
        let volume = target.volume();
        create_log(&volume, &dir, target_identity(target), &checkpoint).unwrap();
        let mut opened = open_log(&volume, &dir, target.spec(&dir).log).unwrap();
        opened.writer.write(&entries, true).unwrap();
        opened.writer.close().unwrap();
        Some(())
    }

    /// Replaces a replica's files by the staged ones and opens it again.
    fn swap(&mut self, id: u64, swap: Swap<TestMachine>) {
        let dir = self.staged.remove(&id).expect("it was staged");
        let node = self.nodes.get_mut(&id).unwrap();
        node.process = None;
        while node.storage.run_one() {}
        node.dir = dir;
        let volume = node.volume();
        let opened = open_log(&volume, &node.dir, node.spec(&node.dir).log).unwrap();
        let mut hard = swap.hard;
        hard.commit = opened.recovery.last_index;
        drop(opened);
        let (mut states, _) = StateLog::open(&volume, &PathBuf::from("/state.log").into()).unwrap();
        states.write(&[(replica(id), hard)], true).unwrap();
        drop(states);
        node.shadow.terms.clear();
        self.stats.installs += 1;
        self.restart(id);
        self.report(swap.install.from.get(), id, true);
    }

    /// Runs rounds without faults until a leader is ready.
    pub(super) fn elect(&mut self) -> u64 {
        for _ in 0..80 {
            self.round();
            let ready = |id: &u64| self.nodes[id].view().is_some_and(|view| view.ready);
            if let Some(leader) = self.leader().filter(ready) {
                return leader;
            }
        }
        panic!("no leader was elected");
    }

    pub(super) fn view(&self, id: u64) -> crate::replication::shard::inspect::ReplicaView {
        self.nodes[&id].view().expect("it is up")
    }

    /// The outcome of a proposal so far.
    pub(super) fn outcome(&self, number: u64) -> Option<Fate> {
        self.fates.get(&number).copied()
    }

    /// The number of the last batch.
    pub(super) const fn number(&self) -> u64 {
        self.numbers
    }
}

/// Encodes and decodes a message, as on a real connection.
fn as_carried(message: PeerMessage) -> PeerMessage {
    let sent = Envelope {
        channel: 1,
        messages: vec![message],
    };
    let frame = sent.encode().concat();
    let body = Bytes::copy_from_slice(&frame[FRAME_HEADER_LEN..]);
    let mut received = Envelope::decode(body).expect("an encoded envelope decodes");
    assert_eq!(received, sent);
    received.messages.remove(0)
}

impl Node {
    pub(super) fn checkpoints(&self) -> CheckpointStore {
        CheckpointStore::new(self.volume(), &self.dir, target_identity(self))
    }
}

fn target_identity(node: &Node) -> quorate_storage::LogIdentity {
    let spec = node.spec(&node.dir);
    quorate_storage::LogIdentity {
        group: spec.group,
        tag: spec.tag,
        replica: spec.replica,
    }
}
