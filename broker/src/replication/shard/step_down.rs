//! Makes a leader step down when it cannot serve its group: if its log is damaged (it may halt
//! afterwards), or if its disk has stalled.
//!
//! A leader whose disk hangs transfers the leadership if the others can elect a successor without
//! its vote. A leader that cannot read entries or a snapshot for another replica tries each voter
//! at most once in 100 election timeouts, so the leadership does not circle if they all fail.

use quorate_protocol::{LogIndex, ReplicaId};

use crate::replication::machine::StateMachine;
use crate::replication::shard::disk_progress::{DiskProgress, STALL_TIMEOUTS};
use crate::replication::shard::halt::Halt;
use crate::replication::shard::leadership::ReadHandover;
use crate::replication::shard::replica::Replica;

/// A successor does better if the leader's write takes this many times as long as the others' did.
/// Equal disks under load differ by less.
const SLOWER_FACTOR: u64 = 4;
/// Election timeouts before a replica gets the leadership again for the same unreadable entries.
const HANDOVER_TIMEOUTS: u64 = 100;

impl<M: StateMachine> Replica<M> {
    /// Transfers the leadership if the disk has stalled and those of the others have not: a leader
    /// reports no progress that its own disk has not made.
    pub(super) fn step_down_if_stalled(&mut self, disk: DiskProgress) -> Result<(), Halt> {
        let (waited, timeout) = (self.persistence.waited(self.ticks), self.election_ticks());
        if waited == 0 || !self.is_leader() || self.raw.raft.lead_transferee.is_some() {
            return Ok(());
        }
        let steps_down = if self.persistence.is_disk_full() {
            // A full disk has a reserve for votes.
            waited >= STALL_TIMEOUTS * timeout
        } else if self.is_overtaken(self.ticks - waited) {
            let others_took = self.persistence.note_overtaken(self.ticks);
            disk.is_stalled(waited, timeout) && waited >= SLOWER_FACTOR * others_took
        } else {
            false
        };
        if steps_down && let Some(successor) = self.best_successor() {
            return self.transfer(successor);
        }
        Ok(())
    }

    /// Whether another voter has flushed more than this one, and enough disks have worked `since`
    /// a tick to elect it. If it needed this replica's vote, a transfer would leave the group
    /// without a leader until that is flushed.
    fn is_overtaken(&self, since: u64) -> bool {
        let is_ahead = |id: ReplicaId| {
            let progress = self.raw.raft.prs().get(id.get());
            progress.is_some_and(|progress| progress.matched > self.persisted_index().get())
        };
        let has_flushed = |id| {
            self.followers
                .get(id)
                .is_some_and(|one| one.flushed_at > since)
        };
        let voters = &self.membership.voters;
        let working = voters.iter().copied().filter(|id| {
            *id != self.identity.replica
                && self.is_active(*id)
                && (is_ahead(*id) || has_flushed(*id))
        });
        working.clone().any(is_ahead) && working.count() > voters.len() / 2
    }

    /// Entries for another replica cannot be read. This one never halts for that: the group may
    /// need its vote, and it can take new records. Each other voter gets one attempt, so that the
    /// elections end if all have the same damage.
    pub(super) fn step_down_if_unreadable(
        &mut self,
        from: LogIndex,
        error: &Halt,
    ) -> Result<(), Halt> {
        self.machine.note_unreadable(error);
        if self.raw.raft.lead_transferee.is_some() {
            return Ok(());
        }
        let (term, tick) = (self.term(), self.ticks);
        let kept = HANDOVER_TIMEOUTS * self.election_ticks();
        // A transfer of the present term has not taken place.
        let counts = |one: &ReadHandover| one.term < term && tick < one.tick + kept;
        if self.is_leader() {
            self.leadership.handovers.retain(counts);
        }
        let is_untried = |id| {
            let mut handovers = self.leadership.handovers.iter();
            !handovers.any(|one| (one.from, one.successor) == (from, id))
        };
        let Some(successor) = self.best_successor_among(is_untried) else {
            return Ok(());
        };
        self.leadership.handovers.push(ReadHandover {
            from,
            successor,
            term,
            tick,
        });
        self.transfer(successor)
    }

    /// Halts the replica at once, or, if it leads and has a successor, after one election timeout
    /// in which the successor can take over.
    pub(super) fn schedule_halt(&mut self, halt: Halt) -> Result<(), Halt> {
        if self.leadership.is_halt_scheduled() {
            return Ok(());
        }
        let Some(successor) = self.best_successor() else {
            return Err(halt);
        };
        let deadline = self.ticks.saturating_add(self.election_ticks());
        self.leadership.schedule_halt(halt, deadline);
        self.transfer(successor)
    }

    pub(super) fn halt_if_due(&mut self) -> Result<(), Halt> {
        let leads = self.is_leader();
        let due = self.leadership.take_due_halt(leads, self.ticks);
        due.map_or(Ok(()), Err)
    }

    /// The most advanced active voter that has every committed entry, so that it needs nothing from
    /// this replica's log.
    fn best_successor(&self) -> Option<ReplicaId> {
        self.best_successor_among(|_| true)
    }

    fn best_successor_among(&self, is_allowed: impl Fn(ReplicaId) -> bool) -> Option<ReplicaId> {
        if !self.is_leader() {
            return None;
        }
        let state = self.inspect();
        let others = state.progress.iter().filter(|member| {
            let voter = state.membership.voters.contains(&member.replica);
            voter && member.replica != self.identity.replica && is_allowed(member.replica)
        });
        let able = others.filter(|member| member.active && member.matched >= state.commit);
        able.max_by_key(|member| member.matched)
            .map(|member| member.replica)
    }
}
