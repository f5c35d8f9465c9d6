//! Publishes a replica's role and progress to its state machine and to other modules.
//!
//! Progress is published before tickets are resolved, so that a client with a receipt can read its
//! record.

use quorate_protocol::{Offset, ReplicaId};

use crate::replication::machine::{RaftRole, StateMachine};
use crate::replication::shard::leadership::AnnouncedRole;
use crate::replication::shard::replica::Replica;
use crate::replication::shard::vote_wait::VoteWait;
use crate::replication::status::GroupStatus;
use crate::replication::ticket::Responder;

impl<M: StateMachine> Replica<M> {
    /// Announces a new role to the state machine, and cancels what depended on the old one.
    pub(super) fn announce_role(&mut self) {
        let raft = &self.raw.raft;
        let leader = (raft.leader_id != 0).then(|| ReplicaId::new(raft.leader_id));
        let role = self.role();
        // A leader stays ready for its term, which saves a search of the log.
        let was_ready = self.leadership.announced().ready && self.leads_as_announced();
        let ready = role == RaftRole::Leader && (was_ready || raft.apply_to_current_term());
        let now = AnnouncedRole {
            role,
            term: self.term(),
            ready,
            leader,
        };
        let before = self.leadership.announce(now);
        if now == before {
            return;
        }
        if before.role == RaftRole::Leader && (role != RaftRole::Leader || now.term != before.term)
        {
            self.tickets.lose(self.committed());
            self.tickets.lose_change();
        }
        self.machine.role_changed(role, now.term, ready, leader);
        self.refuse_waiting();
        if ready && std::mem::take(&mut self.may_have_lost) {
            self.record_loss();
        }
        if (role, now.term) != (before.role, before.term) {
            self.peers.end_all_offers();
            self.restart_reads();
        }
        if leader.is_some() {
            self.leadership.set_successor(None);
            self.vote_wait = VoteWait::default();
        }
    }

    /// Queues a record of the possible loss before all other proposals.
    fn record_loss(&mut self) {
        if let Some(proposal) = self.machine.loss() {
            let (responder, _) = Responder::new(Vec::new());
            self.waiting.push_front((proposal, responder));
        }
    }

    /// Publishes the progress, then settles tickets: a caller that has its reply can read what it
    /// wrote.
    pub(super) fn publish(&mut self) {
        let committed = self.committed();
        let progress = (committed, self.high_watermark(), self.retention.log_start());
        if progress != self.published {
            self.published = progress;
            self.machine.committed(progress.0, progress.1, progress.2);
            if committed > self.persisted_index()
                && let Some(end) = self.raw.store().tail().end_offset_of(committed)
            {
                self.machine.committed_elsewhere(end);
            }
        }

        self.tickets
            .release_flushed(committed.max(self.persisted_index()));
        self.tickets.settle_committed(committed);
        self.applying.send_replies();
        self.reads.serve(self.applying.index());

        let at_once = M::FOLLOWERS_APPLY_AT_ONCE || self.machine.followers_have_readers();
        self.raw.skip_bcast_commit(!at_once);

        let status = self.group_status();
        self.status.send_if_modified(|old| {
            let changed = *old != status;
            *old = status;
            changed
        });
    }

    /// The end of what is both committed and on the local disk. Other replicas can commit entries
    /// before the local disk has them, but readers are served from the local disk.
    fn high_watermark(&self) -> Offset {
        let visible = self.committed().min(self.persisted_index());
        let end = self.raw.store().tail().end_offset_of(visible);
        end.unwrap_or_else(|| self.applying.end().next_offset)
            .max(self.published.1)
    }

    fn group_status(&self) -> GroupStatus {
        let role = self.leadership.announced();
        GroupStatus {
            role: role.role,
            term: role.term,
            ready: role.ready,
            leader: role.leader,
            first: self.raw.store().point().index.next(),
            last: self.last_index(),
            commit: self.committed(),
            applied: self.applying.index(),
            disk_full: self.persistence.is_disk_full(),
            poisoned: false,
        }
    }
}
