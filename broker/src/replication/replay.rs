//! Replays the committed entries that a replica lacks after its [`ReplayStart`].
//!
//! The replay stops at the first entry that may not be committed, and before the first membership
//! entry. The engine delivers the entries from there on.
//!
//! The state log and the entries are different files, so the hard state is put together from both:
//!
//! - The term is the higher of those in the state log and in the last entry. A vote counts only in
//!   its own term.
//! - The saved commit index is a hint, which may be too low.
//! - A replica that has a membership change knows that the previous one was committed.
//! - If this replica alone is a majority, its whole log is committed.
//!
//! Checkpoints that were due before the crash are written on the way.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_protocol::{LogIndex, Offset, RecordBatch, ReplicaId, Term};
use quorate_storage::{
    Checkpoint, Entry, EntryKind, HardState, Recovery, SegmentRoller, WriteError, frame_len,
};

use crate::replication::log_end::LogEnd;
use crate::replication::machine::StateMachine;
use crate::replication::membership::Membership;
use crate::replication::open_error::{Context, OpenError};
use crate::replication::recovered::{Recovered, ReplicaFiles};
use crate::replication::replay_start::{ReplayStart, apply_now, removable_by};
use crate::replication::store::{Point, RecoveredLog, Store};
use crate::replication::term_runs::TermRuns;

/// Bytes of entries read at once. It bounds the memory of a replay, whatever the length of the log.
pub(super) const CHUNK_BYTES: u64 = 4 << 20;

/// The state of one replay.
pub(super) struct Replay<'a, M> {
    context: &'a Context<'a>,
    files: &'a ReplicaFiles,
    recovery: Recovery,
    saved: HardState,
    machine: M,
    membership: Membership,
    /// First index and base offset of each segment.
    bases: BTreeMap<LogIndex, Offset>,
    applied: LogEnd,
    roller: SegmentRoller,
    /// The last entry that is known to be committed.
    commit: LogIndex,
    /// This replica is the only voter, so that every entry is committed.
    sole: bool,
    log_start: Offset,
    /// Segments up to here can be removed.
    trim: Option<LogIndex>,
    /// The last entry that the log allows retention to remove.
    removable: LogIndex,
    /// The newest checkpoint on disk.
    checkpoint: LogIndex,
    /// Holds the entries that are not applied. Created for the first of them.
    store: Option<Store>,
    /// Membership entries after the checkpoint.
    changes: Vec<LogIndex>,
    /// Bytes of entries that may still be kept in memory.
    tail_bytes_left: usize,
}

impl<'a, M: StateMachine> Replay<'a, M> {
    pub(super) fn new(
        context: &'a Context<'a>,
        files: &'a ReplicaFiles,
        mut recovery: Recovery,
        saved: HardState,
        start: ReplayStart<M>,
        tail_bytes_max: usize,
    ) -> Result<Self, OpenError> {
        let checkpoint = recovery.newest.index;
        let (machine, replayed) = start.finish(context, &files.reader, &mut recovery.newest)?;

        let newest = &recovery.newest;
        let membership =
            Membership::decode(&newest.membership).map_err(|error| context.state(error))?;
        let segments = files.reader.segments();
        let point = recovery.first_index.prev();
        let mut replay = Self {
            context,
            files,
            saved,
            machine,
            bases: segments
                .iter()
                .map(|segment| (segment.base_index, segment.base_offset))
                .collect(),
            applied: replayed.end,
            roller: recovery.roller,
            commit: saved
                .commit
                .max(newest.index)
                .clamp(point, recovery.last_index),
            sole: membership.sole_voter(recovery.identity.replica),
            membership,
            log_start: newest.log_start.max(files.reader.log_start()),
            trim: None,
            removable: replayed.removable,
            checkpoint,
            store: None,
            changes: Vec::new(),
            tail_bytes_left: tail_bytes_max,
            recovery,
        };

        replay.resume_trim();
        if let Some(point) = replayed.trim {
            replay.note_trim(point);
        }
        Ok(replay)
    }

    pub(super) fn run(mut self) -> Result<Recovered<M>, OpenError> {
        self.rewind_roller()?;
        let mut next = self.applied.index.next();
        while next <= self.recovery.last_index {
            for entry in self.read(next)? {
                next = entry.index.next();
                self.removable = self.removable.max(removable_by(&entry));
                self.take(entry)?;
            }
        }
        self.check_start()?;
        // Otherwise replicas could be opened faster than their machines free memory.
        if !self.machine.can_apply() {
            self.machine.catch_up();
        }
        Ok(self.finish())
    }

    /// Checks that the oldest records were removed by retention: the newest checkpoint or an entry
    /// after it must say so. Files that came from another replica begin with their only checkpoint,
    /// which need not know of it.
    fn check_start(&self) -> Result<(), OpenError> {
        let recovery = &self.recovery;
        let before_first = recovery.first_index.prev();
        let by_retention = self.files.reader.log_start() <= recovery.newest.log_start
            || before_first <= self.removable;
        let from_snapshot = recovery.checkpoints == [before_first];
        if by_retention || from_snapshot {
            return Ok(());
        }
        Err(self.context.storage(quorate_storage::OpenError::Damaged {
            path: self.context.dir.to_owned(),
            position: 0,
            why: "its oldest segments are missing, and retention did not remove them",
        }))
    }

    fn read(&self, from: LogIndex) -> Result<Vec<Entry>, OpenError> {
        let end = self.recovery.last_index.next();
        let reader = &self.files.reader;
        let bytes_max = reader.storage().threshold("replay", 64, CHUNK_BYTES);
        let entries = reader
            .entries(from, end, usize::try_from(bytes_max).unwrap_or(usize::MAX))
            .map_err(|error| self.context.storage(error))?;
        if entries.is_empty() {
            return Err(self.context.state(format!("entry {from} is missing")));
        }
        Ok(entries)
    }

    /// Resumes an interrupted removal of segments: the checkpoint has a later log start than the
    /// files.
    fn resume_trim(&mut self) {
        let behind = self.files.reader.log_start() < self.log_start;
        let point = |base: &LogIndex| base.prev();
        let starts = self
            .bases
            .iter()
            .filter(|(_, offset)| **offset <= self.log_start);
        let mut points = starts.map(|(base, _)| point(base)).rev();
        self.trim = points
            .find(|point| self.recovery.checkpoints.contains(point))
            .filter(|point| behind && *point <= self.applied.index);
    }

    /// Computes how full the segment is after the last applied entry.
    fn rewind_roller(&mut self) -> Result<(), OpenError> {
        if self.applied.index >= self.recovery.last_index {
            return Ok(());
        }

        let log = self.context.log;
        let empty = SegmentRoller::new(log.segment_bytes, log.segment_age);
        let roller = self
            .files
            .reader
            .roller_before(self.applied.index.next(), empty);
        self.roller = roller.map_err(|error| self.context.storage(error))?;
        Ok(())
    }

    fn take(&mut self, entry: Entry) -> Result<(), OpenError> {
        let change = entry.kind == EntryKind::Membership;
        if change {
            self.changes.push(entry.index);
        }
        let committed = self.sole || entry.index <= self.commit;
        if committed && !change && self.store.is_none() {
            return self.apply(&entry);
        }
        // The first membership change of a sole voter is committed too. The entries after it may
        // need a majority of more voters.
        if self.sole {
            self.commit = self.commit.max(entry.index);
            self.sole = false;
        }
        self.keep(entry)
    }

    fn apply(&mut self, entry: &Entry) -> Result<(), OpenError> {
        if self.bases.contains_key(&entry.index) && self.applied.index > self.checkpoint {
            self.save()?;
        }
        self.applied = self
            .applied
            .after(entry)
            .map_err(|error| self.context.state(error))?;
        self.note_stored(entry);
        if let Some(point) = apply_now(&mut self.machine, entry) {
            self.note_trim(point);
        }
        Ok(())
    }

    /// Keeps the roller in step with the segment that holds the entry.
    fn note_stored(&mut self, entry: &Entry) {
        let begins = self.bases.contains_key(&entry.index);
        let len = frame_len(entry.batch.len());
        let time = entry.batch.append_time();
        self.roller.note_stored(len, time, begins);
    }

    /// The segments of this replica may end elsewhere than those of the leader that named `point`.
    fn note_trim(&mut self, point: LogIndex) {
        let kept = self.bases.range(..=point.next()).next_back();
        let Some((base, start)) = kept.filter(|(base, _)| **base > self.recovery.first_index)
        else {
            return;
        };
        if self.trim.is_none_or(|old| old < base.prev()) {
            self.log_start = self.log_start.max(*start);
            self.trim = Some(base.prev());
        }
    }

    /// Saves a checkpoint that the last run of the broker did not write.
    fn save(&mut self) -> Result<(), OpenError> {
        let index = self.applied.index;
        let segments = self.files.reader.segments();
        let Some(segment) = segments.iter().find(|segment| segment.last_index == index) else {
            return Ok(());
        };
        let terms = self.terms();
        let checkpoint = Checkpoint {
            index,
            term: terms.at(index).expect("a segment ends in the log"),
            membership: self.membership.encode(),
            next_offset: self.applied.next_offset,
            last_time: self.applied.time,
            log_start: self.log_start,
            chain: segment.chain,
            state: self.machine.checkpoint(),
        };
        match self.files.checkpoints.write(&checkpoint) {
            Ok(()) => self.checkpoint = index,
            Err(error @ WriteError::Invalid { .. }) => {
                tracing::error!(%error, "could not write a checkpoint; old segments are kept");
            }
            Err(error) => return Err(self.context.storage(error)),
        }
        Ok(())
    }

    fn terms(&self) -> TermRuns {
        TermRuns::new(self.recovery.terms.clone(), self.recovery.last_index)
    }

    fn keep(&mut self, mut entry: Entry) -> Result<(), OpenError> {
        let bytes = entry.batch.len();
        let keep = bytes <= self.tail_bytes_left;
        if keep {
            // A slice would keep the whole chunk in memory until the group has a leader.
            let copy = RecordBatch::parse(Bytes::copy_from_slice(entry.batch.bytes()));
            entry.batch = copy.map_err(|error| self.context.state(error))?;
        }
        // Once an entry does not fit, no later one is kept either.
        self.tail_bytes_left = if keep {
            self.tail_bytes_left - bytes
        } else {
            0
        };
        let mut store = self.store.take().unwrap_or_else(|| self.new_store());
        let kept = store
            .recovered(entry, keep)
            .map_err(|error| self.context.state(error));
        self.store = Some(store);
        kept
    }

    fn new_store(&self) -> Store {
        let terms = self.terms();
        let index = terms.first();
        Store::new(RecoveredLog {
            hard: self.saved,
            membership: self.membership.clone(),
            point: Point {
                index,
                term: terms.at(index).expect("the retention point has a term"),
            },
            terms,
            bases: self.bases.clone(),
            end: self.applied,
            roller: self.roller,
        })
    }

    /// The hard state with which the engine starts. Its term is at least the last entry's. All
    /// membership changes but the last are committed, because a change is only proposed once the
    /// one before is applied.
    fn hard(&self) -> HardState {
        let last = self.recovery.last_index;
        let last_term = self.terms().at(last).expect("the last entry has a term");
        let term = self.saved.term.max(last_term).max(Term::new(1));
        let vote = if term == self.saved.term {
            self.saved.vote
        } else {
            ReplicaId::new(0)
        };
        let known = self
            .changes
            .iter()
            .rev()
            .nth(1)
            .copied()
            .unwrap_or_default();
        let sole = if self.sole { last } else { self.commit };
        let commit = self.commit.max(known).max(sole).max(self.applied.index);
        HardState { term, vote, commit }
    }

    fn finish(mut self) -> Recovered<M> {
        let hard = self.hard();
        let mut store = self.store.take().unwrap_or_else(|| self.new_store());
        store.set_initial(hard);
        if let Some(point) = self.trim {
            store.trim(point);
        }
        Recovered {
            identity: self.recovery.identity,
            store,
            machine: self.machine,
            membership: self.membership,
            applied: self.applied,
            log_start: self.log_start,
            checkpoint: self.checkpoint,
            trim: self.trim,
            saved: self.saved,
            may_have_lost: false,
        }
    }
}
