//! The hard states of all replicas of a shard: their terms, votes and commit indexes.

use parking_lot::Mutex;
use quorate_protocol::ReplicaId;
use quorate_storage::{HardState, HardStates, StateLog, WriteError};

/// The state log of a shard. Concurrent writers share its flushes.
#[derive(Debug)]
pub(super) struct HardStateLog {
    waiting: Mutex<WaitingStates>,
    /// Locked for a whole flush, while other writers add to `waiting`.
    log: Mutex<WrittenStates>,
}

#[derive(Debug, Default)]
struct WaitingStates {
    records: Vec<(ReplicaId, HardState)>,
    /// The total number of records ever queued.
    queued: u64,
}

#[derive(Debug)]
struct WrittenStates {
    file: StateLog,
    /// How many of the queued records are durable.
    durable: u64,
    newest: HardStates,
}

impl HardStateLog {
    pub(super) fn new(file: StateLog, newest: HardStates) -> Self {
        Self {
            waiting: Mutex::default(),
            log: Mutex::new(WrittenStates {
                file,
                durable: 0,
                newest,
            }),
        }
    }

    /// Makes one record durable, together with all that wait.
    pub(super) fn save(&self, replica: ReplicaId, hard: HardState) -> Result<(), WriteError> {
        let turn = {
            let mut waiting = self.waiting.lock();
            waiting.records.push((replica, hard));
            waiting.queued += 1;
            waiting.queued
        };
        let mut log = self.log.lock();
        if log.durable >= turn {
            // The writer that held the lock has flushed this record with its own.
            return Ok(());
        }
        let (records, queued) = {
            let mut waiting = self.waiting.lock();
            (std::mem::take(&mut waiting.records), waiting.queued)
        };
        if let Err(error) = log.file.write(&records, true) {
            // The next call writes them again. Older records stay in front.
            self.waiting.lock().records.splice(0..0, records);
            return Err(error);
        }
        log.durable = queued;
        log.newest.extend(records);
        Ok(())
    }

    /// Writes a newer commit index without a flush; a crash may lose it. Skipped if the term or vote has changed.
    pub(super) fn hint(&self, replica: ReplicaId, hard: HardState) -> Result<(), WriteError> {
        let mut log = self.log.lock();
        let newest = log.newest.get(&replica);
        let adds = |newest: &HardState| {
            (newest.term, newest.vote) == (hard.term, hard.vote) && newest.commit < hard.commit
        };
        if !newest.is_some_and(adds) {
            return Ok(());
        }
        log.file.write(&[(replica, hard)], false)?;
        log.newest.insert(replica, hard);
        Ok(())
    }

    pub(super) fn newest(&self, replica: ReplicaId) -> Option<HardState> {
        self.log.lock().newest.get(&replica).copied()
    }

    pub(super) fn forget(&self, replica: ReplicaId) {
        let mut log = self.log.lock();
        log.file.forget(replica);
        log.newest.remove(&replica);
    }
}
