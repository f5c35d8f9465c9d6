//! Applies committed entries exactly once and in order, and triggers checkpoints and log trimming.
//!
//! An entry is applied only when it is committed and durable on the local disk. Applying can stop
//! before such an entry for two reasons, and the engine is told only of what was applied:
//!
//! | it stops because | it continues in |
//! |---|---|
//! | the entry is on disk only, as after a restart; one read is started | `fetched` |
//! | the state machine has no memory for it | `resume_machine` |
//!
//! A page that is read from the disk may be for applying, for a follower, or for both. It may have
//! entries that were replaced meanwhile, which their terms show.
//!
//! # Removing old entries
//!
//! 1. When exactly the last entry of a segment is applied and the next segment is known, a
//!    checkpoint of the state is requested.
//! 2. An applied entry (`trim`) or a compaction (`discard`) moves the *retention point*, the last
//!    removed entry, to the end of a segment. The first entry of the next segment must be applied,
//!    because an uncommitted one may be replaced, which would undo the end of the segment. From
//!    here on, a follower that needs earlier entries gets a snapshot.
//! 3. The files are removed once a checkpoint at that point or after it is durable. After a crash
//!    at any step, the log therefore has a checkpoint and all entries after it.

use bytes::Bytes;
use quorate_protocol::{ControlRecord, LogIndex, Offset};
use quorate_storage::{Checkpoint, Entry, EntryKind};
use raft::{INVALID_ID, StateRole};

use crate::replication::machine::StateMachine;
use crate::replication::shard::action::{Action, CheckpointJob, FetchJob};
use crate::replication::shard::halt::Halt;
use crate::replication::shard::replica::Replica;
use crate::replication::ticket::GroupError;
use crate::replication::{engine, membership};

impl<M: StateMachine> Replica<M> {
    /// Applies the committed entries, up to the first one that must be read from disk, or that the
    /// state machine has no memory for.
    pub(super) fn apply(&mut self, out: &mut Vec<Action<M>>) -> Result<(), Halt> {
        while let Some(index) = self.applying.next() {
            if !self.machine.can_apply() {
                return Ok(());
            }
            let Some(entry) = self.raw.store().tail().entry(index).cloned() else {
                if self.applying.begin_fetch(index) {
                    let until = self.applying.until().next();
                    out.push(Action::Fetch(self.fetch_job(index, until)));
                }
                return Ok(());
            };
            self.apply_one(&entry, out)?;
        }
        Ok(())
    }

    /// Continues with the entries and proposals for which the state machine was not ready.
    pub(super) fn resume_machine(&mut self, out: &mut Vec<Action<M>>) -> Result<(), Halt> {
        self.preparing = false;
        if self.machine.can_apply() && self.applying.next().is_some() {
            self.apply(out)?;
            self.raw.advance_apply_to(self.applying.index().get());
        }
        Ok(())
    }

    fn apply_one(&mut self, entry: &Entry, out: &mut Vec<Action<M>>) -> Result<(), Halt> {
        assert!(
            entry.index <= self.committed().min(self.persisted_index()),
            "an entry is applied only when it is committed and durable here"
        );
        // Before the entry and not after it, because a replay may have ended with a segment.
        self.request_checkpoint(out);
        let end = self
            .applying
            .end()
            .after(entry)
            .map_err(|error| Halt::Broken(error.to_string()))?;
        let applied = self.machine.apply(entry);
        self.applying.advance(end);
        self.may_have_lost = self.may_have_lost && !records_loss(entry);
        if let Some(responder) = self.tickets.applied(entry.index) {
            // The reply waits until the progress is published, so that its receiver can read what
            // it wrote.
            match applied.reply {
                Some(reply) => self.applying.reply_later(responder, reply),
                None => responder.settle(Err(GroupError::Unknown)),
            }
        }
        if entry.kind == EntryKind::Membership {
            self.apply_change(entry, out)?;
        }
        if let Some(point) = applied.trim {
            self.trim(point, out);
        }
        Ok(())
    }

    fn apply_change(&mut self, entry: &Entry, out: &mut Vec<Action<M>>) -> Result<(), Halt> {
        let changes =
            membership::of_entry(entry).map_err(|error| Halt::Broken(error.to_string()))?;
        // The engine refuses the same changes on every replica.
        if let Ok(state) = self.raw.apply_conf_change(&engine::conf_change(&changes)) {
            self.membership = engine::members(&state);
            self.step_down_if_removed();
        }
        self.tickets.change_applied(entry.index);
        // Persist the commit index: a replica that knows of the next membership change must know
        // after a restart that this one was committed. No `Ready` waits for this write, so it
        // repeats the number of the newest one.
        let hard = self.hard_state();
        self.write(self.persistence.number(), Vec::new(), Some(hard), out);
        Ok(())
    }

    /// A leader that is no longer a voter sends the commit index and steps down. The engine would
    /// keep using the leader's own progress, which was removed along with its membership.
    fn step_down_if_removed(&mut self) {
        let raft = &mut self.raw.raft;
        if raft.state == StateRole::Leader && !raft.promotable() {
            raft.bcast_append();
            raft.become_follower(raft.term, INVALID_ID);
        }
    }

    const fn fetch_job(&self, from: LogIndex, until: LogIndex) -> FetchJob {
        let group = self.identity.group;
        let epoch = self.epoch;
        FetchJob {
            group,
            epoch,
            from,
            until,
            bytes_max: self.limits.page,
        }
    }

    /// Starts the reads that the engine waits for, at most `pages`.
    pub(super) fn fetch(&mut self, pages: usize, out: &mut Vec<Action<M>>) {
        for _ in 0..pages {
            let Some((from, until)) = self.raw.mut_store().next_fetch() else {
                return;
            };
            out.push(Action::Fetch(FetchJob {
                bytes_max: self.read_bytes(from),
                ..self.fetch_job(from, until)
            }));
        }
    }

    /// Takes entries that were read from disk, for applying, for the engine, or for both.
    pub(super) fn fetched(
        &mut self,
        from: LogIndex,
        entries: Result<Vec<Entry>, Halt>,
        out: &mut Vec<Action<M>>,
    ) -> Result<(), Halt> {
        // A replica that cannot apply its log has to halt. One that cannot read for a follower only
        // lets another one try.
        let entries = match entries {
            Ok(entries) => entries,
            Err(halt) if self.applying.is_fetching(from) => return self.schedule_halt(halt),
            Err(halt) => {
                self.raw.mut_store().fetch_failed(from);
                return self.step_down_if_unreadable(from, &halt);
            }
        };
        if self.applying.end_fetch(from) {
            let known =
                |entry: &&Entry| self.raw.store().term_at(entry.index) == Some(entry.batch.term());
            for entry in entries
                .iter()
                .take_while(known)
                .cloned()
                .collect::<Vec<_>>()
            {
                self.raw.mut_store().fill(entry);
            }
            self.apply(out)?;
            self.raw.advance_apply_to(self.applying.index().get());
        }
        for context in self.raw.mut_store().fetched(from, entries) {
            self.raw.on_entries_fetched(context);
        }
        Ok(())
    }

    /// Requests a checkpoint when exactly the last entry of a segment is applied.
    pub(super) fn request_checkpoint(&mut self, out: &mut Vec<Action<M>>) {
        let end = self.applying.end();
        let index = end.index;
        // The end of a segment shows only when the next entry arrives, which may be long before it
        // is applied. So each `Ready` calls this too.
        if !self.retention.needs_checkpoint(index)
            || self.raw.store().segment_at(index.next()).is_none()
        {
            return;
        }
        let Some(term) = self.raw.store().term_at(index) else {
            return;
        };
        self.retention.checkpoint_requested(index);
        out.push(Action::Checkpoint(CheckpointJob {
            group: self.group(),
            epoch: self.epoch(),
            index,
            term,
            membership: self.membership.encode(),
            next_offset: end.next_offset,
            last_time: end.time,
            log_start: self.retention.log_start(),
            state: self.machine.checkpoint(),
        }));
    }

    /// The checkpoint after the last applied entry, without the machine's state and the chain
    /// value. A damaged replica has none, so that its next opening finds the damage again.
    pub(super) fn final_checkpoint(&self) -> Option<Checkpoint> {
        if self.machine.is_damaged() || self.leadership.is_halt_scheduled() {
            return None;
        }

        let end = self.applying.end();
        Some(Checkpoint {
            index: end.index,
            term: self.raw.store().term_at(end.index)?,
            membership: self.membership.encode(),
            next_offset: end.next_offset,
            last_time: end.time,
            log_start: self.retention.log_start(),
            chain: 0,
            state: Bytes::new(),
        })
    }

    /// Moves the start of the log past the last segment that ends at `point` or before it: the
    /// leader that named `point` may have other segments. The successor must be applied, so that
    /// the end of the segment cannot be undone.
    fn trim(&mut self, point: LogIndex, out: &mut Vec<Action<M>>) {
        if point >= self.applying.index() {
            return;
        }
        let store = self.raw.store();
        let Some((base, start)) = store.segment_up_to(point.next()) else {
            return;
        };
        let point = base.prev();
        if point <= store.point().index {
            return;
        }
        self.raw.mut_store().trim(point);
        self.retention.trim(point, start);
        self.remove_segments(out);
    }

    /// Removes the segments that end below an offset, because compacted files have their records.
    pub(super) fn discard(&mut self, below: Offset, out: &mut Vec<Action<M>>) -> Result<(), Halt> {
        let store = self.raw.store();
        let base = store.segment_before_offset(below, self.applying.index());
        let Some(point) = base.map(LogIndex::prev) else {
            return Ok(());
        };
        if point > store.point().index {
            self.raw.mut_store().trim(point);
            self.retention.discard(point);
            self.remove_segments(out);
        }
        Ok(())
    }

    pub(super) fn checkpointed(
        &mut self,
        index: LogIndex,
        out: &mut Vec<Action<M>>,
    ) -> Result<(), Halt> {
        self.retention.checkpoint_durable(index);
        self.remove_segments(out);
        Ok(())
    }

    /// Removes trimmed segments once the checkpoint that replaces them is durable.
    pub(super) fn remove_segments(&mut self, out: &mut Vec<Action<M>>) {
        if let Some(point) = self.retention.take_removable() {
            out.push(Action::Trim(self.group(), point));
        }
    }
}

/// Whether the entry records a loss of data.
fn records_loss(entry: &Entry) -> bool {
    entry.kind == EntryKind::Control
        && matches!(
            ControlRecord::decode(&entry.batch),
            Ok(ControlRecord::DataLoss { .. })
        )
}
