//! Brings a state machine as far as it gets without reading entries: to the state that a clean stop
//! has saved, or through the committed entries that the scan of the log passes.

use quorate_protocol::{ControlRecord, LogIndex};
use quorate_storage::{Checkpoint, Entry, EntryKind, LogIdentity, LogReader, OpenObserver};

use crate::replication::log_end::LogEnd;
use crate::replication::machine::StateMachine;
use crate::replication::membership::Membership;
use crate::replication::open_error::{Context, OpenError};

/// What the entries since a checkpoint have done beside changing the state machine.
#[derive(Clone, Copy)]
pub(super) struct ReplayedEntries {
    pub(super) end: LogEnd,
    /// The last entry that the state machine has allowed to be removed.
    pub(super) trim: Option<LogIndex>,
    /// The last entry that the log allows retention to remove.
    pub(super) removable: LogIndex,
}

impl ReplayedEntries {
    const fn none(checkpoint: &Checkpoint) -> Self {
        Self {
            end: LogEnd {
                index: checkpoint.index,
                next_offset: checkpoint.next_offset,
                time: checkpoint.last_time,
            },
            trim: None,
            removable: LogIndex::ZERO,
        }
    }
}

/// A state machine whose log is being opened.
pub(super) struct ReplayStart<M> {
    machine: M,
    identity: LogIdentity,
    /// The last entry that is known to be committed.
    commit: LogIndex,
    summary: Option<Checkpoint>,
    scanned: Option<ReplayedEntries>,
}

impl<M: StateMachine> ReplayStart<M> {
    pub(super) const fn new(machine: M, identity: LogIdentity, commit: LogIndex) -> Self {
        Self {
            machine,
            identity,
            commit,
            summary: None,
            scanned: None,
        }
    }

    /// Attaches the machine to the open log. `newest` becomes the checkpoint that it began with.
    pub(super) fn finish(
        mut self,
        context: &Context<'_>,
        log: &LogReader,
        newest: &mut Checkpoint,
    ) -> Result<(M, ReplayedEntries), OpenError> {
        // The saved state may need a table of message ids that is gone, and that a replay restores.
        if let Some(summary) = self.summary.take()
            && self.try_restore(&summary, log)
        {
            *newest = summary;
            return Ok((self.machine, ReplayedEntries::none(newest)));
        }

        if self.scanned.is_none() {
            let restored = self.machine.restore(&newest.state);
            restored.map_err(|error| context.state(error))?;
        }
        let attached = self.machine.attach(log);
        attached.map_err(|error| context.storage(error))?;

        let replayed = self
            .scanned
            .unwrap_or_else(|| ReplayedEntries::none(newest));
        Ok((self.machine, replayed))
    }

    fn try_restore(&mut self, checkpoint: &Checkpoint, log: &LogReader) -> bool {
        self.machine.restore(&checkpoint.state).is_ok() && self.machine.attach(log).is_ok()
    }
}

/// An error only ends the observation. The replay meets it again, and reports it.
impl<M: StateMachine> OpenObserver for ReplayStart<M> {
    fn take_summary(&mut self, applied: Checkpoint) {
        self.summary = Some(applied);
    }

    fn begin_scan(&mut self, identity: LogIdentity, newest: &Checkpoint, ids: &LogReader) -> bool {
        if identity != self.identity || !self.try_restore(newest, ids) {
            return false;
        }

        let members = Membership::decode(&newest.membership);
        if members.is_ok_and(|members| members.sole_voter(identity.replica)) {
            self.commit = LogIndex::new(u64::MAX);
        }
        self.scanned = Some(ReplayedEntries::none(newest));
        true
    }

    fn take_entry(&mut self, entry: &Entry) -> bool {
        if entry.index > self.commit || entry.kind == EntryKind::Membership {
            return false;
        }
        let scanned = self.scanned.as_mut().expect("the scan has begun");
        let Ok(end) = scanned.end.after(entry) else {
            return false;
        };

        scanned.end = end;
        scanned.removable = scanned.removable.max(removable_by(entry));
        scanned.trim = scanned.trim.max(apply_now(&mut self.machine, entry));
        true
    }
}

/// Applies an entry, and returns the last one that may be removed. Blocks on disk I/O.
pub(super) fn apply_now(machine: &mut impl StateMachine, entry: &Entry) -> Option<LogIndex> {
    if !machine.can_apply() {
        machine.catch_up();
    }
    machine.apply(entry).trim
}

/// The last entry that this one allows retention to remove.
pub(super) fn removable_by(entry: &Entry) -> LogIndex {
    let record = (entry.kind == EntryKind::Control).then(|| ControlRecord::decode(&entry.batch));
    match record {
        Some(Ok(ControlRecord::Trim { up_to })) => up_to,
        _ => LogIndex::ZERO,
    }
}
