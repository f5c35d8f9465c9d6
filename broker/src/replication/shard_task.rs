//! The task that feeds a shard its inputs and performs its actions.
//!
//! It runs on the caller's runtime, next to the client sessions, so that no thread has to wake
//! between a session and the shard. Only disk I/O has its own threads. The task yields after a
//! bounded number of turns, however much work is left.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_net::wake_gate::{WakeGate, until_cancelled};
use quorate_protocol::{GroupId, HybridTime};
use tokio::sync::{oneshot, watch};
use tokio::time::Interval;
use tokio_util::sync::CancellationToken;

use crate::replication::inbox::Inbox;
use crate::replication::io_scheduler::IoScheduler;
use crate::replication::machine::StateMachine;
use crate::replication::outbox::Outbox;
use crate::replication::peer_inbox::PeerInbox;
use crate::replication::poison::Poison;
use crate::replication::shard::action::Action;
use crate::replication::shard::halt::Halt;
use crate::replication::shard::input::{GroupRequest, Input, PeerEvent};
use crate::replication::shard::{INPUTS_MAX, Shard};
use crate::replication::snapshot::transfers::SnapshotTransfers;

/// Ticks between attempts to write to a full disk, and between updates of the round trip. A second,
/// at the default tick.
const RETRY_TICKS: u32 = 20;
/// Turns after which messages are sent and the task yields. Sessions and ticks share its thread.
const TURNS_MAX: usize = 8;
/// How often the task yields to gather proposals before a turn.
const GATHER_ROUNDS_MAX: usize = 8;
/// It yields only after so many proposals have arrived together.
const GATHER_PROPOSALS_MIN: usize = 3;

/// The replicas that have halted, and why.
pub(super) type Halted = watch::Sender<BTreeMap<GroupId, Halt>>;

pub(super) struct ShardTaskParts<M: StateMachine> {
    pub(super) shard: Shard<M>,
    pub(super) inbox: Arc<Inbox<Input<M>>>,
    pub(super) io: Arc<IoScheduler<M>>,
    pub(super) peer_inbox: Arc<PeerInbox<M>>,
    pub(super) outbox: Outbox,
    pub(super) transfers: Arc<SnapshotTransfers<M>>,
    pub(super) now: Arc<dyn Fn() -> HybridTime + Send + Sync>,
    /// Callers that wait until the shard has dropped a group.
    pub(super) closing: Arc<Mutex<BTreeMap<GroupId, oneshot::Sender<()>>>>,
    pub(super) halted: Arc<Halted>,
    pub(super) ticker: Interval,
}

/// The task of one shard.
pub(super) struct ShardTask<M: StateMachine> {
    parts: ShardTaskParts<M>,
    inputs: Vec<Input<M>>,
    actions: Vec<Action<M>>,
    /// Bytes of the messages in `inputs`.
    message_bytes: usize,
    ticks: u32,
    poisoned: bool,
    /// The shard's panics that the metrics have counted.
    panics: u64,
}

impl<M: StateMachine> ShardTask<M> {
    pub(super) fn new(mut parts: ShardTaskParts<M>) -> Self {
        if let Some(bytes) = parts.outbox.lane_bytes() {
            parts.shard.set_lane_bytes(bytes);
        }
        Self {
            parts,
            inputs: Vec::new(),
            actions: Vec::new(),
            message_bytes: 0,
            ticks: 0,
            poisoned: false,
            panics: 0,
        }
    }

    pub(super) async fn run(mut self, stop: CancellationToken) {
        until_cancelled(&stop, pin!(self.serve())).await;
    }

    async fn serve(&mut self) {
        let mut tick_gate = WakeGate::default();
        loop {
            let ticking = self.parts.shard.needs_ticks() || self.parts.io.needs_ticks();
            let busy = self.is_busy();
            let ShardTaskParts { ticker, inbox, .. } = &mut self.parts;
            let tick = poll_fn(|context| tick_gate.poll(context, |own| ticker.poll_tick(own)));
            tokio::select! {
                biased;
                // Ticks come first, so that a full inbox does not delay heartbeats.
                _ = tick, if ticking => self.tick(),
                () = tokio::task::yield_now(), if busy => {}
                () = poll_fn(|context| inbox.poll_filled(context)), if !busy => {}
            }
            self.gather().await;
            self.turns();
        }
    }

    /// Takes the inputs. Lets the other tasks run while they keep adding proposals, so that one
    /// append and one flush cover more of them. A shard that gets few at a time does not wait.
    async fn gather(&mut self) {
        for _ in 0..GATHER_ROUNDS_MAX {
            let before = self.inputs.len();
            self.take_inputs();
            let arrived = self.inputs.iter().skip(before);
            let proposals = arrived
                .filter(|input| matches!(input, Input::Request(GroupRequest::Propose { .. })));
            if proposals.count() < GATHER_PROPOSALS_MIN {
                return;
            }
            tokio::task::yield_now().await;
        }
        self.take_inputs();
    }

    /// Whether there is work that needs no further input.
    fn is_busy(&self) -> bool {
        !self.inputs.is_empty() || self.parts.shard.is_busy()
    }

    fn tick(&mut self) {
        // At the front, so that it is part of the next turn.
        self.inputs.insert(0, Input::Tick);
        let waiting = self.parts.peer_inbox.waiting_bytes();
        self.parts.shard.set_inbox_bytes(waiting);
        let load = self.parts.io.storage().disk_load();
        self.parts.shard.set_disk_load(load);
        self.parts.io.set_disk_load(load);
        self.parts.io.tick();
        self.ticks = self.ticks.wrapping_add(1);
        if self.ticks.is_multiple_of(RETRY_TICKS) {
            self.parts.io.retry();
            self.parts
                .shard
                .set_round_trip(self.parts.outbox.longest_round_trip());
        }
    }

    /// Does up to `TURNS_MAX` turns, then sends all messages.
    fn turns(&mut self) {
        for _ in 0..TURNS_MAX {
            self.turn();
            self.take_inputs();
            if !self.is_busy() {
                break;
            }
        }
        let undeliverable = self.parts.outbox.send();
        // Only this task sends them, so that a shard that is stuck falls silent.
        let heartbeats = self.parts.shard.take_heartbeats();
        self.parts.outbox.send_heartbeats(heartbeats);
        if !undeliverable.is_empty() {
            let lost = PeerEvent::Lost(undeliverable);
            self.parts.inbox.put(Input::Peer(lost));
        }
    }

    /// Takes what has arrived, unless the inputs of a whole turn are left.
    fn take_inputs(&mut self) {
        if self.inputs.is_empty() {
            let handled = std::mem::take(&mut self.message_bytes);
            self.parts.peer_inbox.release(handled);
        }
        if self.inputs.len() < INPUTS_MAX {
            let waiting = self.parts.peer_inbox.waiting_bytes();
            self.parts.inbox.take(&mut self.inputs);
            self.message_bytes = waiting;
        }
        for (from, frame) in self.parts.peer_inbox.take_heartbeats() {
            let inputs = self.parts.shard.receive_heartbeat(from, &frame);
            self.inputs.extend(inputs);
        }
        let lost = self.parts.peer_inbox.take_lost();
        if !lost.is_empty() {
            self.inputs.push(Input::Peer(PeerEvent::Lost(lost)));
        }
    }

    fn turn(&mut self) {
        let now = (self.parts.now)();
        if !self.poisoned && self.parts.io.is_poisoned() {
            self.poisoned = true;
            self.parts.shard.poison();
        }
        // `perform` borrows all of `self`. The vector is put back for its capacity.
        let mut actions = std::mem::take(&mut self.actions);
        self.parts.shard.turn(now, &mut self.inputs, &mut actions);
        for action in actions.drain(..) {
            self.perform(action);
        }
        self.actions = actions;
    }

    fn perform(&mut self, action: Action<M>) {
        let io = &self.parts.io;
        match action {
            Action::Write(job) => io.write(job),
            Action::Hint(replica, hard) => io.hint(replica, hard),
            Action::Fetch(job) => io.fetch(job),
            Action::Checkpoint(job) => io.checkpoint(job),
            Action::Trim(group, point) => io.trim(group, point),
            Action::Send(message) => self.parts.outbox.put(message),
            Action::Closed(group) => {
                if let Some(state) = self.parts.shard.take_final_state(group) {
                    io.set_final_state(group, state);
                }
                self.parts.closing.lock().remove(&group);
            }
            Action::Committed(latency) => io
                .metrics()
                .raft_commit_latency_seconds
                .observe_duration(latency),
            Action::Halted(group, why) => {
                tracing::error!(%group, %why, "replica halted; its files are kept");
                let before = std::mem::replace(&mut self.panics, self.parts.shard.panics());
                io.metrics().panics.add(self.panics - before);
                let halted = &self.parts.halted;
                halted.send_modify(|halted| drop(halted.insert(group, why)));
            }
            Action::Install(install) => self.parts.transfers.install(install),
            Action::SnapshotDone(install, finished) => {
                self.parts.transfers.done(&install);
                self.parts.outbox.put(install.report(finished));
            }
            Action::Swap(swap) => self.parts.transfers.swap(*swap),
        }
    }
}

impl<M: StateMachine> Drop for ShardTask<M> {
    /// A panic outside of a replica ends the task, and no group of the shard would answer again. So
    /// it stops the broker.
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.parts.io.fail(Poison::of_panic("the task of a shard"));
        }
    }
}
