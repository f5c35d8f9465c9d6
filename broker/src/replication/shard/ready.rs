//! One turn of a replica: handles the engine's output in the only order that is safe.
//!
//! The engine returns its output as a `Ready`. For each one, with no proposal, message or tick in
//! between:
//!
//! 1. A new role is announced. If the leadership has ended, uncommitted tickets become `Unknown`
//!    and waiting proposals are refused.
//! 2. New entries go into the store, where the engine must find them before it drops its own copy.
//!    The blank entry of a new leader becomes a control batch here.
//! 3. A leader's messages are sent, without waiting for its own disk.
//! 4. Entries, term and vote become a write job.
//! 5. Committed entries are applied; checkpoints and retention follow.
//! 6. The `Ready` is confirmed to the engine. It does not count as durable yet.
//!
//! # What is durable when
//!
//! The messages of a replica that does not lead are promises: a vote, or the acknowledgement of
//! entries. They are sent only when the write of their `Ready` and all earlier writes are durable,
//! which the shard learns in a later turn (`persisted`). A leader may send entries that it has not
//! flushed, because the engine counts its own copy only from then on.
//!
//! The reply to a heartbeat does not wait, because it promises nothing about the disk:
//!
//! - It acknowledges no entry. The leader takes a follower's position only from the answers to
//!   appends, and the commit index in a heartbeat never exceeds that position.
//! - The quorum check and linearizable reads learn from it that the follower had not voted in a
//!   later term when it replied. The term in memory is never below that on the disk, so this is
//!   true, and no crash changes it afterwards. Reads use no lease.
//! - It has a lane of its own, so the leader does not rely on its order among the answers.
//!
//! A replica whose disk is full or hangs does hold these replies back. A leader that can commit
//! nothing then fails its quorum check, and its proposals get an outcome. Idle replicas and broker
//! heartbeats need no such rule: a replica with a write in progress is awake.
//!
//! The commit index is saved only as a hint, and never exceeds what is durable here already.

use std::time::Duration;

use quorate_protocol::{
    ControlRecord, HybridTime, LogIndex, PeerBody, PeerEntry, PeerMessage, ReplicaId, Stamp, Term,
    control_batch,
};
use quorate_storage::{Entry, EntryKind, HardState};
use raft::eraftpb;

use crate::replication::engine;
use crate::replication::machine::StateMachine;
use crate::replication::shard::action::{Action, ReadyNumber, WriteJob};
use crate::replication::shard::halt::Halt;
use crate::replication::shard::persistence::UnpersistedReady;
use crate::replication::shard::replica::Replica;

impl<M: StateMachine> Replica<M> {
    /// Everything that a group does in one turn. While the shard is `backlogged` (too much waits
    /// for the disk), no proposals are appended.
    pub(super) fn turn(
        &mut self,
        now: HybridTime,
        backlogged: bool,
        out: &mut Vec<Action<M>>,
    ) -> Result<(), Halt> {
        // Role changes come first, so that a replica that has lost its leadership proposes nothing.
        self.drain_ready(now, out)?;
        // An append needs the end of the log from the store, so the engine is drained before each.
        if self.leave_joint(now)? {
            self.drain_ready(now, out)?;
        }
        // Most turns only take an answer or the end of a flush.
        if !self.waiting.is_empty() || self.reads.has_waiting() {
            if !backlogged {
                self.propose(now)?;
            }
            self.request_reads();
            self.drain_ready(now, out)?;
        }
        // The engine believes that these messages were sent. This makes it probe the peer again.
        for peer in self.peers.take_unsent() {
            self.raw.report_unreachable(peer.get());
        }
        // Entries stay in memory only for followers.
        let bytes_max = if self.is_alone() { 0 } else { self.limits.tail };
        self.evict(bytes_max);
        self.evict_replicated();
        self.check();
        Ok(())
    }

    pub(super) fn drain_ready(
        &mut self,
        now: HybridTime,
        out: &mut Vec<Action<M>>,
    ) -> Result<(), Halt> {
        self.announce_role();
        while self.raw.has_ready() {
            self.ready(now, out)?;
            self.announce_role();
        }
        // The store has every entry that the engine holds now; the engine has dropped the rest.
        // An empty map keeps its node for the next entry, unless it is cleared.
        if !self.staged.is_empty() {
            self.staged.clear();
        }
        self.raw.mut_store().drop_used_pages();
        self.publish();
        Ok(())
    }

    /// Handles one `Ready`. The engine must not be stepped or ticked before `advance_append_async`.
    fn ready(&mut self, now: HybridTime, out: &mut Vec<Action<M>>) -> Result<(), Halt> {
        let mut ready = self.raw.ready();
        let number = ReadyNumber(ready.number());
        assert!(
            ready.snapshot().is_empty(),
            "the engine never restores a snapshot: files are swapped instead"
        );
        self.confirm_reads(ready.take_read_states());
        let entries = self.take_entries(ready.entries(), now)?;
        // A leader's appends leave before its own write, so that all disks flush at the same time.
        let messages = ready.take_messages();
        assert!(
            messages.is_empty() || self.is_leader(),
            "only a leader sends before its write is durable"
        );
        self.send(&messages, out);
        let after_persist = ready.take_persisted_messages();
        // A `Ready` without a write still waits for earlier ones: its votes and acks may depend on
        // them.
        let queued = ready.must_sync() || !self.persistence.is_idle();
        if ready.must_sync() {
            // A commit index alone is a hint: it is written only along with a new term or vote.
            let hard = self.hard_state();
            let voted = self.persistence.is_new_vote(&hard);
            self.write(number, entries, voted.then_some(hard), out);
        } else {
            assert!(entries.is_empty(), "new entries are always written");
        }
        // The engine may have these entries without their content, so only the last index is used.
        // `apply` takes them from the store or the disk.
        if let Some(last) = ready.take_committed_entries().last() {
            self.applying.extend(LogIndex::new(last.index));
            self.report_latency(now, out);
        }
        self.apply(out)?;
        let writes = ready.must_sync();
        self.raw.advance_append_async(ready);
        if queued {
            let mut messages = after_persist;
            self.send_heartbeat_replies(&mut messages, out);
            let ready = UnpersistedReady {
                number,
                writes,
                messages,
            };
            self.persistence.push(ready, self.ticks);
        } else {
            self.raw.on_persist_ready(number.0);
            self.send(&after_persist, out);
        }
        self.raw.advance_apply_to(self.applying.index().get());
        self.request_checkpoint(out);
        Ok(())
    }

    /// Sends those of the messages that need not wait for the disk.
    fn send_heartbeat_replies(
        &mut self,
        messages: &mut Vec<eraftpb::Message>,
        out: &mut Vec<Action<M>>,
    ) {
        if !self.persistence.is_working() {
            return;
        }
        let is_reply = |raw: &mut eraftpb::Message| {
            raw.get_msg_type() == eraftpb::MessageType::MsgHeartbeatResponse
        };
        for reply in messages.extract_if(.., is_reply) {
            self.send(&[reply], out);
        }
    }

    /// Reports the latency of the newest committed entry if this leader appended it.
    fn report_latency(&self, now: HybridTime, out: &mut Vec<Action<M>>) {
        let entry = self.raw.store().tail().entry(self.applying.until());
        let own = |entry: &&Entry| self.is_leader() && entry.batch.term() == self.term();
        if let Some(entry) = entry.filter(own) {
            let appended = entry.batch.append_time().micros();
            let latency = Duration::from_micros(now.micros().saturating_sub(appended));
            out.push(Action::Committed(latency));
        }
    }

    pub(super) fn write(
        &mut self,
        number: ReadyNumber,
        entries: Vec<Entry>,
        hard: Option<HardState>,
        out: &mut Vec<Action<M>>,
    ) {
        assert!(
            number >= self.persistence.number(),
            "writes are numbered in order, so a completion covers all lower numbers"
        );
        self.persistence.write(number, hard.as_ref());
        self.earn_reads(&entries);
        out.push(Action::Write(WriteJob {
            group: self.group(),
            replica: self.identity.replica,
            epoch: self.epoch(),
            number,
            entries,
            hard,
            leads: self.is_leader(),
        }));
    }

    /// Term, vote and commit index to save. The commit index never exceeds what the local disk
    /// holds by now.
    pub(super) fn hard_state(&self) -> HardState {
        HardState {
            term: self.term(),
            vote: ReplicaId::new(self.raw.raft.vote),
            commit: self.committed().min(self.persisted_index()),
        }
    }

    /// Appends the engine's new entries to the store, from which the engine reads them later.
    fn take_entries(
        &mut self,
        entries: &[eraftpb::Entry],
        now: HybridTime,
    ) -> Result<Vec<Entry>, Halt> {
        let mut out = Vec::with_capacity(entries.len());
        for raw in entries {
            let entry = self.take_entry(raw, now)?;
            let appended = self.raw.mut_store().append(entry.clone(), true);
            appended.map_err(|error| Halt::Broken(error.to_string()))?;
            out.push(entry);
        }
        Ok(out)
    }

    fn take_entry(&mut self, raw: &eraftpb::Entry, now: HybridTime) -> Result<Entry, Halt> {
        let index = LogIndex::new(raw.index);
        let term = Term::new(raw.term);
        let staged = self.staged.remove(&(index, term));
        // The engine makes a new leader's blank entry itself, so a staged entry of another kind at
        // that place is one that the engine has dropped.
        let staged =
            staged.filter(|entry| (entry.kind == EntryKind::Blank) == engine::is_blank(raw));
        match staged {
            Some(entry) => Ok(entry),
            None if engine::is_blank(raw) => self.blank(index, term, now),
            None => Err(Halt::Broken(format!(
                "the Raft engine returned an unknown entry {index}"
            ))),
        }
    }

    fn blank(&mut self, index: LogIndex, term: Term, now: HybridTime) -> Result<Entry, Halt> {
        let end = self.raw.store().tail().end_at(index.prev());
        let stamp = Stamp {
            base_offset: end.next_offset,
            term,
            append_time: self.append_time(now, end.time),
            group: self.group(),
        };
        let batch = control_batch(&ControlRecord::Blank, stamp)
            .map_err(|error| Halt::Broken(error.to_string()))?;
        Ok(Entry {
            index,
            kind: EntryKind::Blank,
            batch,
        })
    }

    /// A [`WriteJob`] is durable: messages that depend on it may be sent.
    pub(super) fn persisted(
        &mut self,
        number: ReadyNumber,
        out: &mut Vec<Action<M>>,
    ) -> Result<(), Halt> {
        if let Some((last, messages)) = self.persistence.persisted(number, self.ticks) {
            self.raw.on_persist_ready(last.0);
            self.send(&messages, out);
        }
        Ok(())
    }

    fn send(&mut self, messages: &[eraftpb::Message], out: &mut Vec<Action<M>>) {
        for raw in messages {
            let to = ReplicaId::new(raw.to);
            let Some(body) = self.body_of(raw) else {
                self.peers.note_unsent(to);
                continue;
            };
            // The engine waits for the result of a snapshot forever, so a lost offer is repeated.
            if matches!(body, PeerBody::Snapshot { .. }) {
                self.peers.note_offer(to, self.ticks);
            }
            out.push(Action::Send(PeerMessage {
                group: self.group(),
                tag: self.identity.tag,
                from: self.identity.replica,
                to,
                term: Term::new(raw.term),
                body,
            }));
        }
    }

    /// A message of the engine in its wire form. None if one of its entries is not in memory any
    /// more.
    fn body_of(&self, raw: &eraftpb::Message) -> Option<PeerBody> {
        let entry = |raw: &eraftpb::Entry| {
            let Entry { kind, batch, .. } = self.raw.store().lookup(LogIndex::new(raw.index))?;
            let kind = kind.to_byte();
            Some(PeerEntry { kind, batch })
        };
        let entries = raw.entries.iter().map(entry).collect::<Option<Vec<_>>>()?;
        // A replica that may have lost entries marks its vote, so that the winner records the loss.
        Some(match engine::outbound(raw, entries)? {
            PeerBody::VoteReply {
                pre: false,
                granted: true,
                ..
            } if self.may_have_lost => PeerBody::ForgetfulVote,
            body => body,
        })
    }
}
