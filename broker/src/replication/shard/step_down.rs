//! Makes a leader step down when it cannot serve its group: if its log is damaged (it may halt
//! afterwards), or if its disk has stalled.

use quorate_protocol::ReplicaId;

use crate::replication::machine::StateMachine;
use crate::replication::shard::halt::Halt;
use crate::replication::shard::replica::Replica;

/// Election timeouts without progress after which a leader's disk counts as stalled.
const STALL_TIMEOUTS: u64 = 3;

impl<M: StateMachine> Replica<M> {
    /// Transfers the leadership if the disk has stalled: a leader reports no progress that its own
    /// disk has not made.
    pub(super) fn step_down_if_stalled(&mut self) -> Result<(), Halt> {
        let limit = self.election_ticks().saturating_mul(STALL_TIMEOUTS);
        if !self.persistence.is_stuck(self.ticks, limit) || self.raw.raft.lead_transferee.is_some()
        {
            return Ok(());
        }
        // A full disk has a reserve for votes.
        if !self.persistence.is_disk_full() && !self.others_can_elect() {
            return Ok(());
        }
        self.best_successor()
            .map_or(Ok(()), |successor| self.transfer(successor))
    }

    /// Whether a successor wins without this replica's vote. Otherwise a transfer would leave the
    /// group without a leader until the vote is flushed.
    fn others_can_elect(&self) -> bool {
        let voters = &self.membership.voters;
        let others = voters.iter().filter(|id| **id != self.identity.replica);
        others.filter(|id| self.is_active(**id)).count() > voters.len() / 2
    }

    /// Entries for another replica cannot be read. With a successor this replica keeps voting: the
    /// one that it fills may be replacing the third, whose place it can only take with this vote.
    pub(super) fn step_down_if_unreadable(&mut self, halt: Halt) -> Result<(), Halt> {
        let successor = self.best_successor();
        if (self.is_leader() && successor.is_none()) || !self.machine.note_unreadable(&halt) {
            return self.schedule_halt(halt);
        }
        successor.map_or(Ok(()), |successor| self.transfer(successor))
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
        if !self.is_leader() {
            return None;
        }
        let state = self.inspect();
        let others = state.progress.iter().filter(|member| {
            let voter = state.membership.voters.contains(&member.replica);
            voter && member.replica != self.identity.replica
        });
        let able = others.filter(|member| member.active && member.matched >= state.commit);
        able.max_by_key(|member| member.matched)
            .map(|member| member.replica)
    }
}
