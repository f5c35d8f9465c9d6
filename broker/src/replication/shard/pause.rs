//! Pauses an idle replica, leaving its heartbeats to the shard's
//! [table of idle replicas](super::idle), and resumes it.

use quorate_protocol::{LogIndex, ReplicaId};
use raft::{INVALID_ID, Progress, ProgressState};

use crate::replication::machine::{RaftRole, StateMachine};
use crate::replication::shard::idle_replica::{ENROL_TICKS, IdleReplica};
use crate::replication::shard::replica::Replica;

impl<M: StateMachine> Replica<M> {
    /// Pauses the replica if ticks and heartbeats would change nothing but its timers. It must not
    /// be called again before [`resume`](Self::resume).
    pub(super) fn pause(&mut self) -> Option<IdleReplica> {
        if !self.has_nothing_to_do() {
            return None;
        }
        let raft = &self.raw.raft;
        let absent = self.absent_followers();
        let (heartbeat_ticks, peers) = match self.role() {
            RaftRole::Leader => (
                Some(raft.heartbeat_timeout() as u64),
                self.idle_followers(&absent)?,
            ),
            RaftRole::Follower if raft.leader_id != INVALID_ID => {
                let heard = self.ticks.checked_sub(raft.election_elapsed as u64)?;
                (None, vec![(ReplicaId::new(raft.leader_id), heard)])
            }
            RaftRole::Follower | RaftRole::Candidate => return None,
        };
        let until_hint = self.persistence.until_hint(self.committed());
        let idle = IdleReplica {
            identity: self.identity,
            term: self.term(),
            commit: self.committed(),
            heartbeat_ticks,
            heartbeat_at: self.ticks,
            peers,
            absent,
            // The replica resumes well before an election or a quorum check could be due.
            silence_max: self.election_ticks() / 2,
            hint_at: until_hint.map(|ticks| self.ticks + ticks),
            enrol_at: self.ticks + ENROL_TICKS,
            since: self.ticks,
            now: self.ticks,
        };
        if idle.is_due() {
            return None;
        }
        // The shard does not count the entries of idle replicas. It does count a page that was read
        // for an absent follower.
        self.evict(0);
        if idle.absent.is_empty() {
            self.drop_pages();
        }
        Some(idle)
    }

    fn has_nothing_to_do(&self) -> bool {
        self.applying.index() == self.last_index()
            && self.persistence.is_idle()
            && self.waiting.is_empty()
            && !self.membership.joint()
            && !self.leadership.is_halt_scheduled()
            && !self.peers.has_offers()
            && !self.wants_pages()
            && !self.raw.has_ready()
    }

    /// The followers to which a leader sends nothing but heartbeats until they answer, with the
    /// commit index of those.
    fn absent_followers(&self) -> Vec<(ReplicaId, LogIndex)> {
        if !self.is_leader() {
            return Vec::new();
        }
        let absent = self.raw.raft.prs().iter().filter_map(|(id, progress)| {
            let peer = ReplicaId::new(*id);
            let is_absent = progress.state == ProgressState::Probe
                && !progress.recent_active
                && !self.is_active(peer);
            is_absent.then(|| (peer, self.committed().min(LogIndex::new(progress.matched))))
        });
        absent.collect()
    }

    /// A leader's other followers and when each was last heard from, if they are a majority, all
    /// have the whole log, and the last tick has sent heartbeats.
    fn idle_followers(&self, absent: &[(ReplicaId, LogIndex)]) -> Option<Vec<(ReplicaId, u64)>> {
        let raft = &self.raw.raft;
        let is_present = |peer: ReplicaId| absent.iter().all(|(id, _)| *id != peer);
        let voters = &self.membership.voters;
        let is_idle = self.leadership.announced().ready
            && 2 * voters.iter().filter(|id| is_present(**id)).count() > voters.len()
            && raft.heartbeat_elapsed() == 0
            && raft.lead_transferee.is_none()
            && raft.pending_read_count() == 0;
        if !is_idle {
            return None;
        }
        // With `recent_active`, the next quorum check passes; the later ones do because no follower
        // is silent for long.
        let is_in_sync = |progress: &Progress| {
            progress.matched == self.last_index().get()
                && progress.recent_active
                && progress.state != ProgressState::Snapshot
                && !progress.is_paused()
        };
        let followers = raft
            .prs()
            .iter()
            .filter(|(id, _)| **id != raft.id && is_present(ReplicaId::new(**id)));
        let heard = followers.map(|(id, progress)| {
            let follower = ReplicaId::new(*id);
            let heard = self.peers.heard_at(follower)?;
            is_in_sync(progress).then_some((follower, heard))
        });
        heard.collect()
    }

    /// Sets the timers as if the replica had taken the ticks and heartbeats of its pause itself.
    pub(super) fn resume(&mut self, idle: &IdleReplica) {
        let paused = idle.now - idle.since;
        self.ticks = idle.now;
        self.persistence.skip_ticks(paused);
        for (peer, heard) in &idle.peers {
            self.peers.note_heard(*peer, *heard, &self.membership);
        }
        match idle.heartbeat_ticks {
            Some(_) => self.resume_leader(idle, idle.now - idle.heartbeat_at),
            None => {
                let silent = idle.peers.iter().map(|(_, heard)| idle.now - heard).min();
                self.raw.raft.election_elapsed = engine_ticks(silent.unwrap_or_default());
            }
        }
    }

    /// A leader's `election_elapsed` counts the ticks since its last quorum check, which clears
    /// `recent_active`.
    fn resume_leader(&mut self, idle: &IdleReplica, since_heartbeat: u64) {
        let timeout = self.election_ticks();
        let raft = &mut self.raw.raft;
        let elapsed = std::mem::take(&mut raft.election_elapsed) as u64 + (idle.now - idle.since);
        // Only a tick moves the engine's heartbeat timer. These are too few to reach either
        // timeout.
        for _ in 0..since_heartbeat {
            raft.tick();
        }
        raft.election_elapsed = engine_ticks(elapsed % timeout);
        if elapsed < timeout {
            return;
        }
        let checked_at = idle.now - elapsed % timeout;
        for (peer, heard) in &idle.peers {
            if let Some(progress) = raft.mut_prs().get_mut(peer.get()) {
                progress.recent_active = *heard >= checked_at;
            }
        }
    }
}

fn engine_ticks(ticks: u64) -> usize {
    usize::try_from(ticks).unwrap_or(usize::MAX)
}
