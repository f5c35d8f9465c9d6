//! One replica of one Raft group: the engine (the `raft` crate), its log, the state machine, and
//! the queues between them.
//!
//! The shard owns the replica and makes all calls; the other files of this module add methods to
//! it. Most calls only give the engine an input. The output is handled in the replica's next turn
//! (`ready.rs`). A call that returns a [`Halt`] is the last one before `end`.
//!
//! # Positions in the log
//!
//! | position | the entries up to it are |
//! |---|---|
//! | retention point (in the store) | removed |
//! | applied (`applying`) | applied to the state machine |
//! | persisted | reported durable by the local disk |
//! | committed | durable on a majority, which need not include this replica |
//! | last | in the log; those that are not committed may be replaced |
//!
//! Applied is at most the lower of persisted and committed, and either of these may be ahead of the
//! other. The store's *tail* has a slot for each entry that is not applied, so only applied entries
//! can be evicted from memory.
//!
//! # Two roles
//!
//! The engine's role changes with any message or tick. The *announced* role (`leadership`) is the
//! one that the state machine knows, and follows in the next turn. A leader is *ready* once it has
//! applied an entry of its own term. It appends only while it is ready and both roles agree,
//! because the state machine decides on proposals with state that is valid for one leadership.
//!
//! # The life of a proposal
//!
//! It is in `waiting`, then its entry is in `staged` and its responder in `tickets`, and at last
//! the responder gets the outcome. Proposals wait only on a ready leader: a change of the announced
//! role refuses them. Those in `tickets` then fail with `Unknown` unless they are committed,
//! because the next leader may keep their entries.

use std::collections::{BTreeMap, VecDeque};

use quorate_protocol::{GroupId, LogIndex, Offset, ReplicaId, Term};
use quorate_storage::{Entry, LogIdentity};
use raft::{INVALID_ID, RawNode, StateRole};
use tokio::sync::watch;

use crate::replication::config::{ElectionWindow, ReplicationConfig};
use crate::replication::log_time::LogTime;
use crate::replication::machine::{RaftRole, StateMachine};
use crate::replication::membership::Membership;
use crate::replication::shard::action::{Action, Epoch};
use crate::replication::shard::applying::Applying;
use crate::replication::shard::campaigns::CampaignRank;
use crate::replication::shard::disk_progress::DiskProgress;
use crate::replication::shard::followers::Followers;
use crate::replication::shard::halt::Halt;
use crate::replication::shard::input::ReplicaSetup;
use crate::replication::shard::leadership::Leadership;
use crate::replication::shard::limits::Limits;
use crate::replication::shard::peer_activity::PeerActivity;
use crate::replication::shard::persistence::Persistence;
use crate::replication::shard::reads::Reads;
use crate::replication::shard::retention::Retention;
use crate::replication::shard::tickets::Tickets;
use crate::replication::shard::vote_wait::VoteWait;
use crate::replication::status::GroupStatus;
use crate::replication::store::Store;
use crate::replication::ticket::{GroupError, Responder};

/// Bytes of entries that stay in memory although no follower lacks them. A new leader may need the
/// last few.
const REPLICATED_BYTES_MAX: usize = 64 << 10;

pub(super) struct Replica<M: StateMachine> {
    pub(super) identity: LogIdentity,
    pub(super) epoch: Epoch,
    pub(super) limits: Limits,
    /// The engine, which owns the store.
    pub(super) raw: RawNode<Store>,
    pub(super) machine: M,
    /// The members as of the last applied entry.
    pub(super) membership: Membership,
    /// Ticks since the replica was opened.
    pub(super) ticks: u64,
    /// When the replica last got a record or a proposal.
    pub(super) used_at: Option<u64>,
    pub(super) leadership: Leadership,
    pub(super) campaign_rank: CampaignRank,
    pub(super) vote_wait: VoteWait,
    /// Proposals that are not appended yet.
    pub(super) waiting: VecDeque<(M::Proposal, Responder<M::Reply>)>,
    /// The state machine is not ready for the first of them, and will call `resume_machine`.
    pub(super) preparing: bool,
    /// The replica is in the shard's queue for pages.
    pub(super) awaits_pages: bool,
    pub(super) tickets: Tickets<M::Reply>,
    pub(super) reads: Reads,
    /// Entries that were given to the engine since its last `Ready`. The engine has only a form of
    /// its own, and may drop an entry or get another for the same index, so the key has the term.
    pub(super) staged: BTreeMap<(LogIndex, Term), Entry>,
    pub(super) time: LogTime,
    pub(super) persistence: Persistence,
    pub(super) applying: Applying<M::Reply>,
    pub(super) retention: Retention,
    pub(super) peers: PeerActivity,
    pub(super) followers: Followers,
    /// Acknowledged entries may be missing, here or on the replicas that elected this one, and the
    /// log does not record that yet.
    pub(super) may_have_lost: bool,
    /// Commit index, high watermark and log start as last reported to the state machine.
    pub(super) published: (LogIndex, Offset, Offset),
    /// How often a follower's next index had to be corrected in the engine.
    pub(super) repaired_progress: u64,
    /// Bytes that were appended while there was a learner, and that may be read for it without the
    /// throttle.
    pub(super) earned_bytes: usize,
    pub(super) status: watch::Sender<GroupStatus>,
}

impl<M: StateMachine> Replica<M> {
    pub(super) fn open(
        setup: ReplicaSetup<M>,
        epoch: Epoch,
        config: &ReplicationConfig,
    ) -> Result<Self, Halt> {
        let ReplicaSetup {
            recovered,
            window,
            status,
        } = setup;
        let identity = recovered.identity;
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let engine = engine_config(identity.replica, recovered.applied.index, window, config);
        let mut raw = RawNode::new(&engine, recovered.store, &logger)
            .map_err(|error| Halt::Broken(format!("the Raft engine did not start: {error}")))?;
        // Otherwise the leader sends each follower one more message for each commit.
        raw.skip_bcast_commit(!M::FOLLOWERS_APPLY_AT_ONCE);
        let term = Term::new(raw.raft.term);
        Ok(Self {
            identity,
            epoch,
            limits: Limits::new(config),
            raw,
            machine: recovered.machine,
            membership: recovered.membership,
            ticks: 0,
            used_at: None,
            leadership: Leadership::new(term),
            campaign_rank: CampaignRank::default(),
            vote_wait: VoteWait::default(),
            waiting: VecDeque::new(),
            preparing: false,
            awaits_pages: false,
            tickets: Tickets::new(),
            reads: Reads::default(),
            staged: BTreeMap::new(),
            time: LogTime::default(),
            persistence: Persistence::new(&recovered.saved),
            applying: Applying::new(recovered.applied),
            retention: Retention::new(recovered.log_start, recovered.checkpoint, recovered.trim),
            peers: PeerActivity::default(),
            followers: Followers::default(),
            may_have_lost: recovered.may_have_lost,
            published: (LogIndex::ZERO, Offset::ZERO, Offset::ZERO),
            repaired_progress: 0,
            earned_bytes: 0,
            status,
        })
    }

    /// The first step after opening. A sole voter starts an election at once: no other replica can
    /// lead.
    pub(super) fn begin(&mut self, out: &mut Vec<Action<M>>) -> Result<(), Halt> {
        let role = self.leadership.announced();
        self.machine
            .role_changed(role.role, role.term, role.ready, role.leader);
        self.remove_segments(out);
        if self.membership.sole_voter(self.identity.replica) {
            self.campaign()
        } else {
            Ok(())
        }
    }

    /// Closes the replica and fails everything that waits for it. Returns its state machine.
    pub(super) fn end(mut self, error: GroupError) -> M {
        let term = self.term();
        self.machine
            .role_changed(RaftRole::Follower, term, false, None);

        for (_, responder) in self.waiting.drain(..) {
            responder.settle(Err(error));
        }
        // These proposals are in the log, so `Closed`, which promises that they are not, would be
        // wrong.
        self.tickets.fail(if error == GroupError::Closed {
            GroupError::Unknown
        } else {
            error
        });
        self.tickets.lose_change();
        self.reads.fail(error);

        self.status.send_modify(|status| {
            status.role = RaftRole::Follower;
            status.leader = None;
            status.poisoned = error == GroupError::Poisoned;
        });
        self.machine
    }

    /// Closes the replica for a swap of its files; returns what the reopened replica takes over.
    pub(super) fn end_for_swap(mut self) -> (M, watch::Sender<GroupStatus>) {
        self.tickets.fail(GroupError::Unknown);
        self.reads.fail(GroupError::Closed);
        (self.machine, self.status)
    }

    /// Asserts the invariants that hold after each turn.
    pub(super) fn check(&self) {
        assert!(
            self.raw.store().tail().first() <= self.applying.index().next(),
            "the tail has a slot for each entry that is not applied"
        );
        if self.waiting.is_empty() {
            assert!(!self.preparing, "only a waiting proposal is prepared");
        } else {
            assert!(
                self.leadership.announced().ready,
                "proposals wait only on a ready leader"
            );
        }
    }

    pub(super) const fn group(&self) -> GroupId {
        self.identity.group
    }

    pub(super) const fn epoch(&self) -> Epoch {
        self.epoch
    }

    pub(super) const fn machine(&self) -> &M {
        &self.machine
    }

    pub(super) fn term(&self) -> Term {
        Term::new(self.raw.raft.term)
    }

    pub(super) fn last_index(&self) -> LogIndex {
        LogIndex::new(self.raw.raft.raft_log.last_index())
    }

    pub(super) fn committed(&self) -> LogIndex {
        LogIndex::new(self.raw.raft.raft_log.committed)
    }

    pub(super) fn persisted_index(&self) -> LogIndex {
        LogIndex::new(self.raw.raft.raft_log.persisted)
    }

    pub(super) fn role(&self) -> RaftRole {
        match self.raw.raft.state {
            StateRole::Leader => RaftRole::Leader,
            StateRole::Follower => RaftRole::Follower,
            StateRole::Candidate | StateRole::PreCandidate => RaftRole::Candidate,
        }
    }

    pub(super) fn is_leader(&self) -> bool {
        self.raw.raft.state == StateRole::Leader
    }

    /// Whether the replica still has the leadership that its state machine knows of.
    pub(super) fn leads_as_announced(&self) -> bool {
        self.is_leader() && self.term() == self.leadership.announced().term
    }

    /// Whether the group has no other member.
    pub(super) fn is_alone(&self) -> bool {
        self.raw
            .raft
            .prs()
            .iter()
            .all(|(id, _)| *id == self.identity.replica.get())
    }

    /// The election timeout, in ticks.
    pub(super) fn election_ticks(&self) -> u64 {
        self.raw.raft.election_timeout() as u64
    }

    /// A leader without other members sends no heartbeats and needs no ticks.
    pub(super) fn needs_ticks(&self) -> bool {
        !(self.is_leader() && self.is_alone())
    }

    pub(super) fn tick(
        &mut self,
        may_campaign: bool,
        disk: DiskProgress,
        out: &mut Vec<Action<M>>,
    ) -> Result<(), Halt> {
        self.tick_engine(may_campaign);
        self.forget_silent_leader();
        self.ticks += 1;
        // The engine gives up a transfer after an election timeout, without notice.
        if self.is_leader() && self.raw.raft.lead_transferee.is_none() {
            self.leadership.set_successor(None);
        }
        self.halt_if_due()?;
        if self.ticks.is_multiple_of(self.election_ticks()) {
            self.raw.mut_store().allow_failed_fetches();
        }
        if disk.is_hung(self.persistence.waited(self.ticks), self.election_ticks()) {
            self.persistence.note_hung();
        }
        self.step_down_if_stalled(disk)?;
        self.repeat_offers()?;
        if self.persistence.tick() {
            self.hint(out);
        }
        Ok(())
    }

    /// The engine of a replica that cannot campaign keeps its last leader forever. This clears a
    /// leader that was silent for an election timeout.
    fn forget_silent_leader(&mut self) {
        let leads = self.is_leader();
        let raft = &mut self.raw.raft;
        if !leads && !raft.promotable() && raft.election_elapsed >= raft.election_timeout() {
            raft.leader_id = 0;
        }
    }

    /// Whether there is anything to do since the last turn. Most ticks change nothing.
    pub(super) fn wants_a_turn(&self) -> bool {
        self.raw.has_ready() || self.can_propose()
    }

    /// Records the commit index, so that the next opening applies more of the log without a leader
    /// and notices missing entries. It never exceeds what the local disk holds: a hint that became
    /// durable before its entries would, after a crash, commit a stale tail. That does not hold for
    /// a log that acknowledges before a flush, so its opening ignores the hint.
    pub(super) fn hint(&mut self, out: &mut Vec<Action<M>>) {
        let hard = self.hard_state();
        if self.persistence.hint(hard.commit) {
            out.push(Action::Hint(self.identity.replica, hard));
        }
    }

    /// Starts an election, unless the replica leads, follows a leader or waits for votes: a second
    /// election would discard the votes that slow disks are still writing.
    pub(super) fn campaign(&mut self) -> Result<(), Halt> {
        let raft = &self.raw.raft;
        let is_needed = raft.leader_id == INVALID_ID && raft.state != StateRole::Candidate;
        let may_lead =
            self.machine.serves_clients() || self.membership.sole_voter(self.identity.replica);
        // A sole voter wins at once, and the engine panics if a new leader has entries that are not
        // durable.
        if is_needed && may_lead && self.persistence.is_idle() {
            self.raw
                .campaign()
                .map_err(|error| Halt::Broken(format!("could not start an election: {error}")))?;
        }
        Ok(())
    }

    pub(super) fn transfer(&mut self, to: ReplicaId) -> Result<(), Halt> {
        if self.is_leader() {
            self.raw.transfer_leader(to.get());
            let successor = self.raw.raft.lead_transferee.map(ReplicaId::new);
            self.leadership.set_successor(successor);
        }
        Ok(())
    }

    pub(super) fn unreachable(&mut self, peer: ReplicaId) -> Result<(), Halt> {
        self.followers.note_loss(peer);
        self.raw.report_unreachable(peer.get());
        self.repair_progress();
        Ok(())
    }

    pub(super) fn disk_is_full(&mut self) -> Result<(), Halt> {
        self.persistence.disk_is_full();
        self.refuse_waiting();
        Ok(())
    }

    pub(super) fn wants_pages(&self) -> bool {
        self.raw.store().wants_pages()
    }

    pub(super) fn pages(&self) -> usize {
        self.raw.store().pages()
    }

    pub(super) fn drop_pages(&mut self) {
        self.raw.mut_store().drop_pages();
    }

    pub(super) fn tail_bytes(&self) -> usize {
        self.raw.store().tail().bytes()
    }

    /// Bytes of entries in memory that are not durable here.
    pub(super) fn unwritten(&self) -> usize {
        let behind = self.persisted_index();
        self.raw.store().tail().bytes_behind(behind)
    }

    /// Drops entries that can be read from disk again; returns their bytes.
    pub(super) fn shrink_tail(&mut self) -> usize {
        let before = self.tail_bytes();
        self.evict(0);
        before - self.tail_bytes()
    }

    /// Drops applied and durable entries from memory while more than `bytes_max` are held.
    pub(super) fn evict(&mut self, bytes_max: usize) {
        let limit = self.applying.index().min(self.persisted_index());
        self.raw.mut_store().evict(limit, bytes_max);
    }

    /// Drops most entries that no follower of this replica lacks, so that many busy groups do not
    /// each hold a full tail.
    pub(super) fn evict_replicated(&mut self) {
        if self.tail_bytes() <= REPLICATED_BYTES_MAX {
            return;
        }
        let mut limit = self.applying.index().min(self.persisted_index());
        if self.is_leader() {
            let matched = self.raw.raft.prs().iter().map(|(_, peer)| peer.matched);
            limit = matched.map(LogIndex::new).fold(limit, Ord::min);
        }
        self.raw.mut_store().evict(limit, REPLICATED_BYTES_MAX);
    }
}

impl<M: StateMachine> std::fmt::Debug for Replica<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Replica")
            .field("identity", &self.identity)
            .finish_non_exhaustive()
    }
}

fn engine_config(
    replica: ReplicaId,
    applied: LogIndex,
    window: ElectionWindow,
    config: &ReplicationConfig,
) -> raft::Config {
    raft::Config {
        id: replica.get(),
        applied: applied.get(),
        election_tick: config.election_ticks,
        heartbeat_tick: config.heartbeat_ticks,
        min_election_tick: window.min,
        max_election_tick: window.max,
        max_size_per_msg: config.append_bytes_max.get(),
        max_inflight_msgs: config.inflight_appends_max,
        // Proposals are held back at the group's own limit; the engine's must never drop one.
        max_uncommitted_size: config.uncommitted_bytes_max.get().saturating_mul(2),
        max_committed_size_per_ready: config.apply_bytes_max.get(),
        // A leader that is cut off steps down, so that its clients look for the new one.
        check_quorum: true,
        // A replica that was cut off cannot raise the term and end a working leadership.
        pre_vote: true,
        ..Default::default()
    }
}
