//! Passes messages from other replicas to the engine.

use quorate_protocol::{PeerBody, PeerEntry, PeerMessage};
use quorate_storage::{Entry, EntryKind};
use raft::{ProgressState, eraftpb};

use crate::replication::engine;
use crate::replication::machine::StateMachine;
use crate::replication::shard::action::Action;
use crate::replication::shard::halt::Halt;
use crate::replication::shard::replica::Replica;
use crate::replication::shard::screen::{ScreenResult, screen};

impl<M: StateMachine> Replica<M> {
    /// Handles one message. One that contradicts the replica's durable state halts it.
    pub(super) fn receive(
        &mut self,
        mut message: PeerMessage,
        out: &mut Vec<Action<M>>,
    ) -> Result<(), Halt> {
        let ours = message.tag == self.identity.tag && message.to == self.identity.replica;
        if !ours || message.from == message.to || message.from.get() == 0 {
            return Ok(());
        }
        let Some(entries) = take_entries(&mut message.body) else {
            return Ok(());
        };
        match screen(&self.raw, &message, &entries) {
            ScreenResult::Drop => return Ok(()),
            ScreenResult::Halt(why) => return Err(Halt::Broken(why.to_owned())),
            ScreenResult::Pass => {}
        }

        self.peers
            .note_heard(message.from, self.ticks, &self.membership);
        match message.body {
            PeerBody::Snapshot { .. } => return self.receive_snapshot(&message, out),
            PeerBody::SnapshotStatus { index, finished } => {
                return self.receive_snapshot_status(message.from, index, finished);
            }
            PeerBody::Appended { .. } | PeerBody::Mismatch { .. } => {
                self.followers.note_answer(&message, self.ticks);
            }
            // The sender has not learned yet that this broker starts or stops. It stays the leader.
            PeerBody::TimeoutNow if !self.machine.serves_clients() => return Ok(()),
            // A leader elected by this vote may be missing committed entries.
            PeerBody::ForgetfulVote => self.may_have_lost = true,
            _ => {}
        }

        let mut staged = Vec::with_capacity(entries.len());
        for entry in entries {
            staged.push(self.stage(entry)?);
        }
        self.step(&message, staged)
    }

    /// Gives a message to the engine, with its entries in the engine's form.
    pub(super) fn step(
        &mut self,
        message: &PeerMessage,
        entries: Vec<eraftpb::Entry>,
    ) -> Result<(), Halt> {
        let led = self.leads_as_announced();
        let committed = self.committed();
        let muted = self.mute(message);
        // The engine refuses responses of replicas that it does not know, which is no failure.
        if let Some(message) = engine::inbound(message, entries) {
            drop(self.raw.step(message));
        }
        if let Some((state, paused)) = muted {
            let progress = self.raw.raft.mut_prs().get_mut(message.from.get());
            let progress = progress.expect("the reply to a heartbeat removes no member");
            progress.state = state;
            progress.paused = paused;
        }
        if led && !self.leads_as_announced() {
            // From here on, the entry that is committed at an index may be another leader's.
            self.tickets.lose(committed);
        }
        self.repair_progress();
        Ok(())
    }

    /// Keeps the engine from answering a heartbeat reply with an append, by showing it the one
    /// state in which it does not. Returns the follower's real state, and whether it was paused.
    fn mute(&mut self, message: &PeerMessage) -> Option<(ProgressState, bool)> {
        let is_reply = matches!(message.body, PeerBody::HeartbeatReply { .. });
        if !is_reply || !self.is_leader() || message.term != self.term() {
            return None;
        }
        let id = message.from;
        let progress = self.raw.raft.mut_prs().get_mut(id.get())?;
        let real = (progress.state, progress.paused);
        if !self.followers.takes_heartbeat_reply(id, real.0) {
            return None;
        }
        progress.state = ProgressState::Snapshot;
        Some(real)
    }

    /// Keeps an entry until the engine returns it in a `Ready`, and gives it in the engine's form.
    pub(super) fn stage(&mut self, entry: Entry) -> Result<eraftpb::Entry, Halt> {
        let out = engine::entry(&entry).map_err(|error| Halt::Broken(error.to_string()))?;
        if matches!(entry.kind, EntryKind::Data | EntryKind::Control) {
            self.used_at = Some(self.ticks);
        }
        self.staged.insert((entry.index, entry.batch.term()), entry);
        Ok(out)
    }

    /// Repairs a peer's next index, which a reordered rejection can leave at or below what the peer
    /// has confirmed.
    ///
    /// <https://github.com/tikv/raft-rs/issues/555> describes the delayed rejection. This function
    /// can go once a release of the engine includes <https://github.com/tikv/raft-rs/pull/557>.
    /// `late_rejection_does_not_undo_what_a_follower_confirmed` tests the case.
    pub(super) fn repair_progress(&mut self) {
        if !self.is_leader() {
            return;
        }
        for (_, progress) in self.raw.raft.mut_prs().iter_mut() {
            if progress.next_idx <= progress.matched {
                progress.next_idx = progress.matched + 1;
                self.repaired_progress += 1;
            }
        }
    }
}

/// The entries of an append, with their indexes. None if this build does not know the kind of an
/// entry.
fn take_entries(body: &mut PeerBody) -> Option<Vec<Entry>> {
    let PeerBody::Append {
        previous, entries, ..
    } = body
    else {
        return Some(Vec::new());
    };
    let mut index = *previous;
    let entry = |PeerEntry { kind, batch }| {
        index = index.next();
        let kind = EntryKind::from_byte(kind)?;
        Some(Entry { index, kind, batch })
    };
    std::mem::take(entries).into_iter().map(entry).collect()
}
