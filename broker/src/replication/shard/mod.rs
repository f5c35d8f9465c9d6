//! The shard: many Raft groups in one plain struct. Inputs go in, actions come out.
//!
//! There is no clock, file, socket, lock or task here. The shard's task makes all calls, time is an
//! argument, and everything that takes time is an action whose completion comes back as an input. A
//! *turn* takes the inputs, then at most one tick, and then lets each replica that they touched
//! produce its actions.
//!
//! # The state of a group
//!
//! A group is in exactly one of these states:
//!
//! | state | it is in | it gets there when | a proposal |
//! |---|---|---|---|
//! | absent | no collection | it is closed, or was never opened | fails with `Closed` |
//! | awake | `groups` and `awake` | it is opened, or resumes | goes to the replica |
//! | paused | `groups` and `idle` | a tick finds that it has nothing to do | resumes the replica |
//! | swapping | `swapping` | a snapshot is about to replace its files | fails with `NotLeader` |
//! | halted | `halted` | it returns an error or panics, or the volume fails | fails with `Poisoned` |
//!
//! A paused replica keeps its place in `groups`, but its timers are outdated: `idle` counts its
//! ticks, and sends and answers its heartbeats. `call_paced` resumes it before it gets an input
//! or a tick, so a replica never notices the pause. A group of one member takes no ticks, and so
//! never pauses. Swapping and halted groups have no replica; they become awake when they are opened
//! again.
//!
//! # Work lists
//!
//! - `dirty` and `ticking` have only awake groups, except within `tick`. `check_group` asserts this
//!   and the table above whenever a replica pauses, resumes or leaves.
//! - `paging` and `awaiting_pages` limit the *pages*: runs of entries that a leader reads from its
//!   disk for a follower. They may name groups in any state, and are cleaned when they are read.
//!
//! # Failures
//!
//! A panic in a call of one replica halts that replica, and the others continue. A panic anywhere
//! else in the shard stops the broker. A completion may arrive after its replica was closed and
//! opened again; its [`Epoch`] shows that, and it is ignored.

pub mod action;
mod apply;
mod applying;
mod campaigns;
mod disk_progress;
mod dispatch;
mod enrolled;
mod followers;
pub mod halt;
mod idle;
mod idle_replica;
pub mod input;
pub mod inspect;
mod install;
mod leadership;
mod learner_reads;
mod limits;
mod memory;
mod pacing;
mod pause;
mod peer_activity;
mod persistence;
mod propose;
mod publish;
mod read_barrier;
mod reads;
mod ready;
mod receive;
mod replica;
mod retention;
mod screen;
mod send_window;
mod step_down;
mod tickets;
mod unanswered;
mod vote_wait;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use quorate_net::memory::MemoryAccount;
use quorate_protocol::{BrokerId, ByteSize, GroupId, HybridTime, LogIndex, Term};
use quorate_storage::{Checkpoint, DiskLoad};

use crate::peers::HeartbeatFrame;
use crate::replication::config::ReplicationConfig;
use crate::replication::final_state::FinalState;
use crate::replication::machine::StateMachine;
use crate::replication::routes::Routes;
use crate::replication::shard::action::{Action, Epoch};
use crate::replication::shard::campaigns::Campaigns;
use crate::replication::shard::disk_progress::DiskProgress;
use crate::replication::shard::halt::Halt;
use crate::replication::shard::idle::IdleReplicas;
use crate::replication::shard::input::{Input, PeerEvent, ReplicaSetup};
use crate::replication::shard::inspect::ReplicaView;
use crate::replication::shard::learner_reads::LearnerReads;
use crate::replication::shard::limits::Limits;
use crate::replication::shard::memory::{ShardMemory, TailMemory};
use crate::replication::shard::pacing::Pacing;
use crate::replication::shard::replica::Replica;
use crate::replication::ticket::GroupError;

/// Inputs taken per turn, which bounds the duration of a turn.
pub(in crate::replication) const INPUTS_MAX: usize = 1024;

/// Many groups, driven by one caller.
#[derive(Debug)]
pub struct Shard<M: StateMachine> {
    config: ReplicationConfig,
    /// The replicas that are awake or paused.
    groups: BTreeMap<GroupId, Replica<M>>,
    /// Replicas that have halted. They refuse proposals until they are opened again.
    halted: BTreeMap<GroupId, Halt>,
    /// Replicas whose files are being swapped, and their terms.
    swapping: BTreeMap<GroupId, Term>,
    /// What the replicas that were closed in this turn have applied.
    closed: BTreeMap<GroupId, (Checkpoint, M)>,
    /// Groups with work for the current turn or the next one.
    dirty: BTreeSet<GroupId>,
    /// Awake groups that take ticks: all but those whose leader is their only member.
    ticking: BTreeSet<GroupId>,
    /// Groups whose replicas are not paused. Only they hold entries in memory.
    awake: BTreeSet<GroupId>,
    /// Groups that may hold or read pages.
    paging: BTreeSet<GroupId>,
    /// Groups that wait for permission to read pages, the next one first.
    awaiting_pages: VecDeque<GroupId>,
    /// Groups whose replicas are paused. They are neither dirty nor ticking.
    idle: IdleReplicas,
    campaigns: Campaigns,
    disk: DiskProgress,
    /// How often a replica was opened, which is the newest epoch.
    openings: u64,
    /// Replicas that have halted by a panic.
    panics: u64,
    /// Entries that wait for the disk exceed their memory limit. Until a tick finds them below it,
    /// proposals wait, and appends from leaders are dropped.
    backlogged: bool,
    memory: ShardMemory,
    pacing: Pacing,
    learner_reads: LearnerReads,
}

impl<M: StateMachine> Shard<M> {
    /// A shard without groups.
    pub fn new(config: ReplicationConfig) -> Self {
        Self {
            idle: IdleReplicas::new(&config),
            pacing: Pacing::new(Limits::new(&config)),
            config,
            groups: BTreeMap::new(),
            halted: BTreeMap::new(),
            swapping: BTreeMap::new(),
            closed: BTreeMap::new(),
            dirty: BTreeSet::new(),
            ticking: BTreeSet::new(),
            awake: BTreeSet::new(),
            paging: BTreeSet::new(),
            awaiting_pages: VecDeque::new(),
            campaigns: Campaigns::default(),
            disk: DiskProgress::default(),
            openings: 0,
            panics: 0,
            backlogged: false,
            memory: ShardMemory::new(&MemoryAccount::default()),
            learner_reads: LearnerReads::default(),
        }
    }

    /// Sets the account whose limits hold beside those of the configuration.
    pub(in crate::replication) fn set_account(&mut self, account: &MemoryAccount) {
        self.memory = ShardMemory::new(account);
    }

    /// Sets the bytes of the messages that wait for the shard.
    pub(in crate::replication) const fn set_inbox_bytes(&mut self, bytes: usize) {
        self.memory.inbox_bytes = bytes;
    }

    /// Tells the shard before a tick how busy the disk is.
    pub(in crate::replication) fn set_disk_load(&mut self, load: DiskLoad) {
        self.disk.update(load, self.config.tick);
    }

    /// Sets the longest round trip to another broker.
    pub(in crate::replication) const fn set_round_trip(&mut self, round_trip: Duration) {
        self.pacing.round_trip = round_trip;
    }

    /// Sets how many bytes the queue to another broker holds without dropping messages.
    pub(in crate::replication) const fn set_lane_bytes(&mut self, bytes: usize) {
        self.pacing.lane_bytes = bytes;
    }

    /// Sets the table with the brokers of other replicas.
    pub(in crate::replication) fn set_routes(&mut self, routes: Arc<Routes>) {
        self.pacing.routes = Arc::clone(&routes);
        self.idle.enrolled.routes = routes;
    }

    /// Handles a broker heartbeat or its reply. Returns inputs for the next turn.
    pub(in crate::replication) fn receive_heartbeat(
        &mut self,
        from: BrokerId,
        frame: &HeartbeatFrame,
    ) -> Vec<Input<M>> {
        let messages = self.idle.receive_frame(from, frame).into_iter();
        messages.map(PeerEvent::Message).map(Input::Peer).collect()
    }

    /// Takes the broker heartbeats and replies that are to be sent.
    pub(in crate::replication) fn take_heartbeats(&mut self) -> Vec<(BrokerId, HeartbeatFrame)> {
        std::mem::take(&mut self.idle.enrolled.outgoing)
    }

    /// Takes the state of a replica that the last turn has closed.
    pub(in crate::replication) fn take_final_state(
        &mut self,
        group: GroupId,
    ) -> Option<FinalState> {
        let (applied, machine) = self.closed.remove(&group)?;
        Some(FinalState::new(applied, machine))
    }

    /// Whether a group's replica is idle, and broker heartbeats stand for its heartbeats.
    pub fn is_enrolled(&self, group: GroupId) -> bool {
        self.idle.enrolled.get(group).is_some()
    }

    /// Takes inputs from the front, then at most one tick, then runs a turn of each affected group.
    pub fn turn(&mut self, now: HybridTime, inputs: &mut Vec<Input<M>>, out: &mut Vec<Action<M>>) {
        self.closed.clear();
        let taken = inputs.len().min(INPUTS_MAX);
        let mut tick = false;
        for input in inputs.drain(..taken) {
            match input {
                Input::Tick => tick = true,
                Input::Request(request) => self.request(request, now, out),
                Input::Completion(completion) => self.complete(completion, out),
                Input::Peer(event) => self.peer_event(event, out),
            }
        }
        // The tick comes after the messages, so that a heartbeat which has arrived prevents an
        // election. Ticks that piled up count as one, for the same reason.
        if tick {
            self.tick(out);
        }
        let backlogged = self.backlogged;
        let mut unfinished = Vec::new();
        while let Some(group) = self.dirty.pop_first() {
            self.call_paced(group, out, |replica, pacing, out| {
                let first = out.len();
                replica.turn(now, backlogged, out)?;
                replica.pace(pacing, out, first);
                Ok(())
            });
            // The replica may have halted in its turn.
            let Some(replica) = self.groups.get_mut(&group) else {
                continue;
            };
            if replica.wants_pages() && !std::mem::replace(&mut replica.awaits_pages, true) {
                self.awaiting_pages.push_back(group);
            }
            // A turn appends at most one message of proposals, so that the groups take turns.
            if replica.can_propose() && !backlogged {
                unfinished.push(group);
            }
            if replica.needs_ticks() {
                self.ticking.insert(group);
            } else {
                self.ticking.remove(&group);
            }
        }
        self.dirty.extend(unfinished);
        // After the turns, no message in an engine refers to an entry that may be dropped.
        if tick || self.memory.needs_measuring() {
            self.follow_account();
            self.shrink_tails();
        }
        self.grant_appends(out);
        self.fetch(out);
    }

    /// Lets followers that wait for a send window go on, while it has room.
    fn grant_appends(&mut self, out: &mut Vec<Action<M>>) {
        while let Some((group, follower, bytes)) = self.pacing.grant(|group, follower, place| {
            let replica = self.groups.get(&group);
            replica.is_some_and(|replica| replica.waits_at(follower, place))
        }) {
            self.drive(group, out, |replica, _| {
                replica.grant_append(follower, bytes);
                Ok(())
            });
        }
    }

    /// Starts the reads that groups wait for, within the limit of all groups.
    fn fetch(&mut self, out: &mut Vec<Action<M>>) {
        if self.awaiting_pages.is_empty() {
            return;
        }
        let max = self.config.pages_bytes_total_max.get() / self.config.page_bytes_max.get().max(1);
        let max = usize::try_from(max).unwrap_or(usize::MAX);
        let max = max.min(self.memory.pages_max(Limits::new(&self.config).page));
        if self.pages() >= max {
            // A page that was not used immediately may never be.
            for group in &self.paging {
                if let Some(replica) = self.groups.get_mut(group) {
                    replica.drop_pages();
                }
            }
        }
        while let free @ 1.. = max.saturating_sub(self.pages())
            && let Some(group) = self.awaiting_pages.pop_front()
        {
            let free = self.admit_reads(group, free);
            self.paging.insert(group);
            self.call(group, out, |replica, out| {
                replica.awaits_pages = false;
                replica.fetch(free, out);
                Ok(())
            });
        }
    }

    /// The pages that all groups hold or read.
    fn pages(&mut self) -> usize {
        let mut all = 0;
        self.paging.retain(|group| {
            let pages = self.groups.get(group).map_or(0, Replica::pages);
            all += pages;
            pages > 0
        });
        all
    }

    fn awake_replicas(&self) -> impl Iterator<Item = &Replica<M>> {
        self.awake.iter().filter_map(|group| self.groups.get(group))
    }

    /// Whether there is work that needs no further input.
    pub fn is_busy(&self) -> bool {
        !self.dirty.is_empty()
    }

    /// Whether a tick would do anything.
    pub fn needs_ticks(&self) -> bool {
        !self.ticking.is_empty()
            || !self.idle.is_empty()
            || self.backlogged
            || self.memory.is_charged()
    }

    /// The state of a group's replica.
    pub fn view(&self, group: GroupId) -> Option<ReplicaView> {
        self.groups.get(&group).map(Replica::view)
    }

    /// Whether a group's replica is paused, so that the shard handles its heartbeats.
    pub fn is_idle(&self, group: GroupId) -> bool {
        self.idle.contains(group)
    }

    /// The term of an entry that is not removed.
    pub fn term_at(&self, group: GroupId, index: LogIndex) -> Option<Term> {
        self.groups.get(&group)?.raw.store().term_at(index)
    }

    /// The state machine of a group.
    pub fn machine(&self, group: GroupId) -> Option<&M> {
        self.groups.get(&group).map(Replica::machine)
    }

    /// Number of replicas that have halted by a panic.
    pub const fn panics(&self) -> u64 {
        self.panics
    }

    /// Halts all replicas after a failure of the volume. One that is opened later acknowledges
    /// nothing either, because the failed volume completes no write.
    pub fn poison(&mut self) {
        self.ticking.clear();
        self.awake.clear();
        self.idle.clear();
        self.dirty.clear();
        for replica in std::mem::take(&mut self.groups).into_values() {
            self.halted.insert(
                replica.group(),
                Halt::Broken("the volume has failed".into()),
            );
            replica.end(GroupError::Poisoned);
        }
    }

    fn open(&mut self, setup: ReplicaSetup<M>, out: &mut Vec<Action<M>>) {
        self.openings += 1;
        let group = setup.recovered.group();
        let epoch = Epoch(self.openings);
        let config = self.config.clone();
        let opened = catch_unwind(AssertUnwindSafe(|| Replica::open(setup, epoch, &config)));
        match opened {
            Ok(Ok(replica)) => {
                self.halted.remove(&group);
                self.swapping.remove(&group);
                if let Some(old) = self.remove(group) {
                    old.end(GroupError::Closed);
                }
                self.groups.insert(group, replica);
                self.awake.insert(group);
                // Its first turn decides whether it takes ticks.
                self.drive(group, out, |replica, out| replica.begin(out));
            }
            Ok(Err(halt)) => self.halt(group, halt, out),
            Err(panic) => {
                self.panics += 1;
                self.halt(group, Halt::Broken(panic_message(panic.as_ref())), out);
            }
        }
    }

    fn close(&mut self, group: GroupId, out: &mut Vec<Action<M>>) {
        self.halted.remove(&group);
        self.swapping.remove(&group);
        if let Some(mut replica) = self.remove(group) {
            // With the newest commit index, the next opening applies the log without a leader.
            replica.hint(out);
            let applied = replica.final_checkpoint();
            let machine = replica.end(GroupError::Closed);
            self.closed
                .extend(applied.map(|applied| (group, (applied, machine))));
        }
        out.push(Action::Closed(group));
    }

    /// Asserts that the collections agree on the state of a group.
    fn check_group(&self, group: GroupId) {
        let awake = self.awake.contains(&group);
        let paused = self.idle.contains(group);
        let swapping = self.swapping.contains_key(&group);
        let halted = self.halted.contains_key(&group);
        let states = [awake, paused, swapping, halted];
        debug_assert!(
            states.iter().filter(|state| **state).count() <= 1,
            "group {group} is in one state; awake, paused, swapping, halted: {states:?}"
        );
        debug_assert_eq!(
            self.groups.contains_key(&group),
            awake || paused,
            "group {group} has a replica exactly if it is awake or paused"
        );
        debug_assert!(
            awake || !(self.dirty.contains(&group) || self.ticking.contains(&group)),
            "group {group} takes turns and ticks only while it is awake"
        );
    }

    /// Takes a replica out of the shard. The caller records why, unless the group is closed.
    fn remove(&mut self, group: GroupId) -> Option<Replica<M>> {
        self.check_group(group);
        self.ticking.remove(&group);
        self.dirty.remove(&group);
        self.awake.remove(&group);
        self.idle.remove(group);
        self.groups.remove(&group)
    }

    fn tick(&mut self, out: &mut Vec<Action<M>>) {
        self.pacing.tick();
        self.disk.tick();
        self.pause_idle_replicas(out);
        // An enrolled leader shares one heartbeat for each broker with others (`enrolled.rs`). When
        // it returns to its own heartbeats, it hears nothing for one round trip, which must not
        // fail its quorum check.
        let half_timeout = self.config.tick.as_micros() * self.config.election_ticks as u128 / 2;
        let may_enrol = self.pacing.round_trip.as_micros() < half_timeout;
        // These paused replicas are in `ticking` only until the loop below resumes them.
        let due = self
            .idle
            .tick(may_enrol, |message| out.push(Action::Send(message)));
        self.ticking.extend(due);
        let mut campaigns = std::mem::take(&mut self.campaigns);
        for group in self.ticking.iter().copied().collect::<Vec<_>>() {
            // A replica that wants to campaign gets its tick below, once all that want to are
            // known. A paused one never does: it resumes well before its election is due.
            let replica = self
                .groups
                .get(&group)
                .filter(|_| !self.idle.contains(group));
            if !replica.is_some_and(|replica| campaigns.defers(replica)) {
                self.tick_replica(group, false, out);
            }
        }
        self.campaigns = campaigns.next();
        for (group, may_campaign) in campaigns.admit() {
            self.tick_replica(group, may_campaign, out);
        }
        self.tick_learner_reads(out);
    }

    fn tick_replica(&mut self, group: GroupId, may_campaign: bool, out: &mut Vec<Action<M>>) {
        let disk = self.disk;
        self.call(group, out, |replica, out| {
            replica.tick(may_campaign, disk, out)
        });
        if self.groups.get(&group).is_some_and(Replica::wants_a_turn) {
            self.dirty.insert(group);
        }
    }

    fn pause_idle_replicas(&mut self, out: &mut Vec<Action<M>>) {
        let unchanged: Vec<_> = self.ticking.difference(&self.dirty).copied().collect();
        for group in unchanged {
            let mut paused = None;
            self.call(group, out, |replica, _| {
                paused = replica.pause();
                Ok(())
            });
            if let Some(idle) = paused {
                self.ticking.remove(&group);
                self.awake.remove(&group);
                self.idle.insert(idle);
                self.check_group(group);
            }
        }
    }

    /// Frees the entries that the account has no room for, and charges the rest.
    fn follow_account(&mut self) {
        let mut tails = TailMemory::of(self.awake_replicas());
        if let Some(mut excess) = self.memory.take_excess(tails) {
            for group in &self.awake {
                excess.free(
                    self.groups
                        .get_mut(group)
                        .expect("an awake group has a replica"),
                );
            }
            tails = TailMemory::of(self.awake_replicas());
        }
        let mut outgoing = self.pages() * Limits::new(&self.config).page;
        // The appends of a group that was closed are never answered.
        if !self.ticking.is_empty() {
            outgoing += self.pacing.in_flight_beyond(tails.led);
        }
        self.memory.charge(tails, outgoing);
        self.pacing.in_flight_bytes_max = self.memory.in_flight_bytes_max();
    }

    /// Keeps the entries that all groups hold in memory within their limit. Entries that are not
    /// durable have to stay.
    fn shrink_tails(&mut self) {
        let bytes = |size: ByteSize| usize::try_from(size.get()).unwrap_or(usize::MAX);
        let max = bytes(self.config.tail_bytes_total_max);
        let mut held: usize = self.awake_replicas().map(Replica::tail_bytes).sum();
        for group in &self.awake {
            if held <= max {
                break;
            }
            held -= self.groups.get_mut(group).map_or(0, Replica::shrink_tail);
        }
        let most = max.saturating_add(bytes(self.config.uncommitted_bytes_total_max));
        // Entries that are durable but not committed wait for other replicas, whose messages must
        // come in: they do not count.
        let backlogged =
            held > most && self.awake_replicas().map(Replica::unwritten).sum::<usize>() > most;
        let backlogged = backlogged || self.memory.is_backlogged();
        let was = std::mem::replace(&mut self.backlogged, backlogged);
        // No input would start the proposals that have waited. A paused replica has none.
        if was && !self.backlogged {
            let waiting = self
                .groups
                .iter()
                .filter(|(_, replica)| replica.can_propose());
            self.dirty.extend(waiting.map(|(group, _)| *group));
        }
    }

    /// Gives a completion to the replica, unless it was opened again since it asked for the action.
    fn drive_epoch(
        &mut self,
        group: GroupId,
        epoch: Epoch,
        out: &mut Vec<Action<M>>,
        call: impl FnOnce(&mut Replica<M>, &mut Vec<Action<M>>) -> Result<(), Halt>,
    ) {
        if self
            .groups
            .get(&group)
            .is_some_and(|replica| replica.epoch() == epoch)
        {
            self.drive(group, out, call);
        }
    }

    /// Calls one replica, which then does its turn.
    fn drive(
        &mut self,
        group: GroupId,
        out: &mut Vec<Action<M>>,
        call: impl FnOnce(&mut Replica<M>, &mut Vec<Action<M>>) -> Result<(), Halt>,
    ) {
        if self.groups.contains_key(&group) {
            self.dirty.insert(group);
            self.call(group, out, call);
        }
    }

    /// Calls one replica, which resumes first if it is paused. An error or a panic halts that
    /// replica alone.
    fn call(
        &mut self,
        group: GroupId,
        out: &mut Vec<Action<M>>,
        call: impl FnOnce(&mut Replica<M>, &mut Vec<Action<M>>) -> Result<(), Halt>,
    ) {
        self.call_paced(group, out, |replica, _, out| call(replica, out));
    }

    /// As [`Self::call`], with the send windows.
    fn call_paced(
        &mut self,
        group: GroupId,
        out: &mut Vec<Action<M>>,
        call: impl FnOnce(&mut Replica<M>, &mut Pacing, &mut Vec<Action<M>>) -> Result<(), Halt>,
    ) {
        let Some(replica) = self.groups.get_mut(&group) else {
            return;
        };
        let idle = self.idle.remove(group);
        if idle.is_some() {
            self.awake.insert(group);
            self.ticking.insert(group);
        }
        // The engine panics when it finds its durable state lost. The replica is dropped after a
        // panic, so its inconsistent state is never used.
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            if let Some(idle) = &idle {
                replica.resume(idle);
            }
            call(replica, &mut self.pacing, out)
        }));
        match outcome {
            Ok(Ok(())) if idle.is_some() => self.check_group(group),
            Ok(Ok(())) => {}
            Ok(Err(halt)) => self.halt(group, halt, out),
            Err(panic) => {
                self.panics += 1;
                self.halt(group, Halt::Broken(panic_message(panic.as_ref())), out);
            }
        }
    }

    fn halt(&mut self, group: GroupId, halt: Halt, out: &mut Vec<Action<M>>) {
        self.swapping.remove(&group);
        if let Some(replica) = self.remove(group) {
            replica.end(GroupError::Poisoned);
        }
        self.halted.insert(group, halt.clone());
        out.push(Action::Halted(group, halt));
    }
}

fn panic_message(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic
        .downcast_ref::<String>()
        .map(String::as_str)
        .or_else(|| panic.downcast_ref::<&str>().copied());
    text.unwrap_or("the Raft engine panicked").to_owned()
}
