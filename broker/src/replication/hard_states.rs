//! The hard states of all replicas of a shard: their terms, votes and commit indexes.
//!
//! The saved commit index is only a hint, and never exceeds what was durable on this disk when it
//! was written. Hint and entries are in different files, and a hint without its entries would
//! commit a stale tail of the log. A log with a flush interval, or in memory, cannot keep that
//! rule, so it opens without its hint.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use quorate_protocol::ReplicaId;
use quorate_storage::{HardState, HardStates, StateLog, WriteError};

/// The state log of a shard. Concurrent writers share its flushes.
#[derive(Debug)]
pub(super) struct HardStateLog {
    /// The newest record of each replica, until it is durable.
    unsaved: Mutex<BTreeMap<ReplicaId, HardState>>,
    /// The newest commit index of each replica that [`Self::write_hints`] has yet to write.
    hints: Mutex<BTreeMap<ReplicaId, HardState>>,
    /// Locked for a whole flush, while other writers add to `unsaved`.
    log: Mutex<WrittenStates>,
}

#[derive(Debug)]
struct WrittenStates {
    file: StateLog,
    newest: HardStates,
}

impl HardStateLog {
    pub(super) fn new(file: StateLog, newest: HardStates) -> Self {
        Self {
            unsaved: Mutex::default(),
            hints: Mutex::default(),
            log: Mutex::new(WrittenStates { file, newest }),
        }
    }

    /// Adds a record to the next flush. Never waits for the disk, so the shard queues all votes of
    /// a turn before the threads that flush them have taken the jobs.
    pub(super) fn queue(&self, replica: ReplicaId, hard: HardState) {
        self.unsaved.lock().insert(replica, hard);
    }

    /// Makes the newest queued record of a replica durable, together with all that wait.
    pub(super) fn flush(&self, replica: ReplicaId) -> Result<(), WriteError> {
        let is_saved = || !self.unsaved.lock().contains_key(&replica);
        if is_saved() {
            return Ok(());
        }
        let mut log = self.log.lock();
        // The writer that held the lock may have flushed this record with its own.
        if is_saved() {
            return Ok(());
        }
        let written = self.unsaved.lock().clone();
        let records: Vec<_> = written.clone().into_iter().collect();
        log.file.write(&records, true)?;
        log.newest.extend(records);
        let mut unsaved = self.unsaved.lock();
        unsaved.retain(|replica, hard| written.get(replica) != Some(&*hard));
        Ok(())
    }

    /// Makes one record durable, together with all that wait.
    pub(super) fn save(&self, replica: ReplicaId, hard: HardState) -> Result<(), WriteError> {
        self.queue(replica, hard);
        self.flush(replica)
    }

    /// Notes a newer commit index. Returns whether it is the first that waits, so that the caller
    /// has to arrange for [`Self::write_hints`].
    pub(super) fn queue_hint(&self, replica: ReplicaId, hard: HardState) -> bool {
        let mut hints = self.hints.lock();
        let is_first = hints.is_empty();
        hints.insert(replica, hard);
        is_first
    }

    /// Writes the commit indexes that wait, without a flush; a crash may lose them. One whose term
    /// or vote has changed is skipped.
    pub(super) fn write_hints(&self) -> Result<(), WriteError> {
        let hints = std::mem::take(&mut *self.hints.lock());
        let mut log = self.log.lock();
        let adds = |(replica, hard): &(ReplicaId, HardState)| {
            log.newest.get(replica).is_some_and(|newest| {
                (newest.term, newest.vote) == (hard.term, hard.vote) && newest.commit < hard.commit
            })
        };
        let records: Vec<_> = hints.into_iter().filter(adds).collect();
        if !records.is_empty() {
            log.file.write(&records, false)?;
            log.newest.extend(records);
        }
        Ok(())
    }

    pub(super) fn newest(&self, replica: ReplicaId) -> Option<HardState> {
        self.log.lock().newest.get(&replica).copied()
    }

    pub(super) fn forget(&self, replica: ReplicaId) {
        let mut log = self.log.lock();
        log.file.forget(replica);
        log.newest.remove(&replica);
        self.unsaved.lock().remove(&replica);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_protocol::{LogIndex, Term};
    use quorate_storage::{Crash, SimulatedStorage, Storage};

    use super::*;

    #[test]
    fn one_flush_saves_the_newest_queued_vote_of_each_replica() {
        let disk = Arc::new(SimulatedStorage::inline());
        let volume = Arc::clone(&disk) as Arc<dyn Storage>;
        let open =
            || StateLog::open(&volume, &std::path::PathBuf::from("/state.log").into()).unwrap();
        let (file, newest) = open();
        let states = HardStateLog::new(file, newest);
        let vote = |term| HardState {
            term: Term::new(term),
            vote: ReplicaId::new(7),
            commit: LogIndex::ZERO,
        };
        let replicas = || (1..=300).map(ReplicaId::new);
        for term in [2, 3] {
            replicas().for_each(|replica| states.queue(replica, vote(term)));
        }
        states.flush(ReplicaId::new(1)).unwrap();
        let changes = disk.changes();
        replicas().for_each(|replica| states.flush(replica).unwrap());
        assert_eq!(disk.changes(), changes);
        drop(states);
        disk.crash(Crash::Synced);
        let (_, saved) = open();
        assert!(replicas().all(|replica| saved.get(&replica) == Some(&vote(3))));
    }
}
