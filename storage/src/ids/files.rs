//! [`IdFiles`]: writes, merges and removes the tables of one log, in short steps on the background
//! pool.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;
use std::{fmt, io};

use parking_lot::Mutex;
use quorate_protocol::{GroupTag, HybridTime, Offset};

use super::builder::write_table;
use super::directory::{IdDirectory, IdStart};
use super::merge::{IdMergeLimits, TableMerge};
use super::records::NewIds;
use super::table::IdTable;
use super::tables::IdTables;
use crate::compacted::PassError;
use crate::error::{OpenError, ReadError};
use crate::file::{Fault, IoPool, Storage, is_full};

/// The tables of message ids of one log. No method blocks unless it says so.
pub struct IdFiles {
    directory: IdDirectory,
    requests: Mutex<IdRequests>,
    /// Locked during a step.
    worker: Mutex<IdWorker>,
}

#[derive(Default)]
struct IdRequests {
    tables: Arc<IdTables>,
    new: Option<Arc<NewIds>>,
    /// The new ids cannot wait for space any longer.
    urgent: bool,
    start: IdStart,
    limits: IdMergeLimits,
    /// A step is submitted or running.
    running: bool,
    /// The last step has failed. Work resumes with [`IdFiles::retry`].
    failed: bool,
    /// The last step has failed because the volume is full.
    lacks_space: bool,
    /// What is wrong with the files, if they could not be opened.
    damage: Option<OpenError>,
    /// A merge has found that damage, so it ends when no merge is left.
    is_merge_damage: bool,
    on_change: Option<Arc<dyn Fn() + Send + Sync>>,
}

#[derive(Default)]
struct IdWorker {
    closed: bool,
    merge: Option<TableMerge>,
}

impl IdFiles {
    /// Opens the files of a log that ends at `log_end`. Damage is kept for [`Self::require`].
    pub(crate) fn open(
        storage: &Arc<dyn Storage>,
        dir: &Path,
        tag: GroupTag,
        log_end: Offset,
    ) -> Result<Arc<Self>, OpenError> {
        let directory = IdDirectory {
            storage: Arc::clone(storage),
            path: dir.into(),
            tag,
        };
        let mut requests = IdRequests::default();
        match directory.open(log_end) {
            Ok((start, tables)) => {
                requests.start = start;
                requests.tables = Arc::new(IdTables::new(start, tables));
            }
            Err(damage @ OpenError::Damaged { .. }) => requests.damage = Some(damage),
            Err(error) => return Err(error),
        }
        Ok(Arc::new(Self {
            directory,
            requests: Mutex::new(requests),
            worker: Mutex::default(),
        }))
    }

    /// Checks that the files were intact when the log was opened, and reach this offset.
    ///
    /// # Errors
    /// A file is missing or damaged.
    pub fn require(&self, end: Offset) -> Result<(), OpenError> {
        let requests = self.requests.lock();
        if let Some(OpenError::Damaged {
            path,
            position,
            why,
        }) = &requests.damage
        {
            return Err(OpenError::damaged(path, *position, why));
        }
        match requests.tables.end() {
            reached if reached < end => Err(self.directory.missing(reached, end)),
            _ => Ok(()),
        }
    }

    /// Removes all tables, also damaged ones, and forgets the ids below `end`. Blocks on disk I/O.
    ///
    /// # Errors
    /// The operating system reports an error.
    pub fn clear(&self, end: Offset) -> Result<(), OpenError> {
        let mut worker = self.worker.lock();
        worker.merge = None;
        let start = IdStart {
            offset: end,
            cut: HybridTime::default(),
        };
        self.directory.remove_tables(false, |_, _| false)?;
        self.directory.write_start(start)?;
        let mut requests = self.requests.lock();
        requests.tables = Arc::new(IdTables::new(start, Vec::new()));
        requests.start = start;
        requests.new = None;
        requests.damage = None;
        Ok(())
    }

    /// The tables that are durable now.
    #[must_use]
    pub fn tables(&self) -> Arc<IdTables> {
        Arc::clone(&self.requests.lock().tables)
    }

    /// Whether the last attempt to write has found the volume full.
    #[must_use]
    pub fn lacks_space(&self) -> bool {
        self.requests.lock().lacks_space
    }

    /// Sets what is called, on any thread, when [`Self::tables`] or [`Self::lacks_space`] has
    /// changed, or work has failed.
    pub fn on_change(&self, call: Arc<dyn Fn() + Send + Sync>) {
        self.requests.lock().on_change = Some(call);
    }

    /// Writes a table with the ids of committed records after [`IdTables::end`]: one at a time, of
    /// at most 2^24 ids. It is done when that offset is past them.
    pub fn add(self: &Arc<Self>, new: NewIds, limits: IdMergeLimits) {
        self.request(|requests| {
            requests.new = Some(Arc::new(new)).filter(|new| new.count > 0);
            requests.limits = limits;
        });
    }

    /// Says that the table which is being added cannot wait for space any longer. If the volume is
    /// full, each attempt forgets the oldest table, and in the end its own ids.
    pub fn hurry(self: &Arc<Self>) {
        self.request(|requests| {
            let begins = requests.new.is_some() && !requests.urgent;
            requests.urgent |= begins;
            requests.failed &= !begins;
        });
    }

    /// Removes the tables that end at this offset or before. `cut` is the time of the newest id
    /// among them that has not expired, or zero.
    pub fn forget(self: &Arc<Self>, below: Offset, cut: HybridTime) {
        self.request(|requests| {
            requests.forget(below, cut);
        });
    }

    /// Resumes the work after an error.
    pub fn retry(self: &Arc<Self>) {
        if self.requests.lock().failed {
            self.request(|requests| requests.failed = false);
        }
    }

    /// Does the requested work on this thread, except merging. Blocks on disk I/O.
    pub fn work_now(&self) {
        while self.requests.lock().is_due() && self.step() {}
    }

    fn request(self: &Arc<Self>, change: impl FnOnce(&mut IdRequests)) {
        let mut requests = self.requests.lock();
        change(&mut requests);
        if !requests.failed && !std::mem::replace(&mut requests.running, true) {
            drop(requests);
            self.submit();
        }
    }

    fn submit(self: &Arc<Self>) {
        let files = Arc::clone(self);
        let work = move || {
            let worked = files.step();
            let open = !files.worker.lock().closed;
            let mut requests = files.requests.lock();
            requests.running = open && !requests.failed && (worked || requests.is_due());
            if requests.running {
                drop(requests);
                files.submit();
            }
        };
        self.directory
            .storage
            .submit(IoPool::Background, Box::new(work));
    }

    /// Does one step; returns whether there was one and it succeeded.
    fn step(&self) -> bool {
        let mut worker = self.worker.lock();
        if worker.closed {
            return false;
        }
        let before = self.tables();
        // After a panic the step must count as failed: otherwise it would count as running for
        // ever, and never be repeated.
        let attempt = AssertUnwindSafe(|| self.try_step(&mut worker, &before));
        let stepped = catch_unwind(attempt).unwrap_or_else(|_| {
            let why = io::Error::other("the update panicked; see standard error");
            Err(Fault::fatal(&self.directory.path, why).into())
        });
        if let Err(error) = &stepped {
            let dir = self.directory.path.display();
            let cause = match error {
                PassError::Temporary { source, .. } | PassError::Fatal { source, .. } => {
                    source.to_string()
                }
                PassError::Unreadable(error) => error.to_string(),
            };
            tracing::warn!(%dir, error = cause, "could not update the tables of message ids; will retry");
            worker.merge = None;
            if let Err(error) = self.remove_unused(&worker) {
                tracing::warn!(%dir, %error, "could not remove an unused table of message ids");
            }
        }
        drop(worker);
        let mut requests = self.requests.lock();
        requests.failed = stepped.is_err();
        if let Err(PassError::Unreadable(ReadError::Damaged {
            path,
            position,
            why,
        })) = &stepped
        {
            requests.damage = Some(OpenError::damaged(path, *position, why));
            requests.is_merge_damage = true;
        } else if matches!(stepped, Ok(false)) && std::mem::take(&mut requests.is_merge_damage) {
            requests.damage = None;
        }
        let lacks_space =
            matches!(&stepped, Err(PassError::Temporary { source, .. }) if is_full(source));
        let changed = std::mem::replace(&mut requests.lacks_space, lacks_space) != lacks_space
            || stepped.is_err()
            || !Arc::ptr_eq(&before, &requests.tables);
        let call = requests.on_change.clone().filter(|_| changed);
        drop(requests);
        if let Some(call) = call {
            call();
        }
        stepped.unwrap_or(false)
    }

    fn try_step(&self, worker: &mut IdWorker, tables: &IdTables) -> Result<bool, PassError> {
        let (start, new, limits) = {
            let requests = self.requests.lock();
            (requests.start, requests.new.clone(), requests.limits)
        };
        if start != tables.start {
            self.move_start(worker, tables, start)?;
        } else if let Some(new) = new {
            self.write_new(worker, tables, &new)?;
        } else if let Some(merge) = &mut worker.merge {
            if merge.step()?
                && let Some(merge) = worker.merge.take()
            {
                self.insert(tables, merge.finish(&self.directory)?);
                self.remove_unused(worker)?;
            }
        } else {
            worker.merge = TableMerge::begin(&self.directory, &tables.tables, limits)?;
            return Ok(worker.merge.is_some());
        }
        Ok(true)
    }

    fn move_start(
        &self,
        worker: &mut IdWorker,
        tables: &IdTables,
        start: IdStart,
    ) -> Result<(), Fault> {
        self.directory.write_start(start)?;
        worker
            .merge
            .take_if(|merge| merge.shape.first < start.offset);
        let kept = tables
            .tables
            .iter()
            .filter(|table| table.end > start.offset);
        self.publish(start, kept.cloned().collect());
        self.remove_unused(worker)
    }

    /// Each urgent attempt that finds no space costs one table. Its space is free only when the
    /// searches have let go of it, so the attempt fails nevertheless.
    fn write_new(
        &self,
        worker: &mut IdWorker,
        tables: &IdTables,
        new: &NewIds,
    ) -> Result<(), Fault> {
        let written = write_table(&self.directory, tables.end(), new);
        let lacks_space =
            matches!(&written, Err(Fault::Temporary { source, .. }) if is_full(source));
        if lacks_space && worker.merge.is_none() && self.requests.lock().urgent {
            let (end, ids, newest) = tables
                .extents()
                .next()
                .unwrap_or((new.end, new.count, new.newest));
            let dir = self.directory.path.display();
            tracing::warn!(%dir, ids, "the disk is full: forgetting the oldest message ids before their time");
            let start = self.requests.lock().forget(end, newest);
            self.move_start(worker, tables, start)?;
        }
        written.map(|table| self.insert(tables, table))
    }

    /// Puts a new table in the place of those that it covers.
    fn insert(&self, tables: &IdTables, new: IdTable) {
        let others = tables
            .tables
            .iter()
            .filter(|table| table.shape.first < new.shape.first || table.end > new.end);
        let mut all: Vec<_> = others.cloned().collect();
        let at = all.partition_point(|table| table.end < new.end);
        all.insert(at, Arc::new(new));
        self.publish(tables.start, all);
    }

    fn publish(&self, start: IdStart, tables: Vec<Arc<IdTable>>) {
        let tables = Arc::new(IdTables::new(start, tables));
        let mut requests = self.requests.lock();
        if requests
            .new
            .take_if(|new| new.end <= tables.end())
            .is_some()
        {
            requests.urgent = false;
        }
        requests.tables = tables;
    }

    fn remove_unused(&self, worker: &IdWorker) -> Result<(), Fault> {
        let tables = self.tables();
        let is_used = |first, end| {
            tables
                .tables
                .iter()
                .any(|table| (table.shape.first, table.end) == (first, end))
        };
        self.directory
            .remove_tables(worker.merge.is_some(), is_used)
    }
}

impl IdRequests {
    fn is_due(&self) -> bool {
        self.new.is_some() || self.start != self.tables.start
    }

    fn forget(&mut self, below: Offset, cut: HybridTime) -> IdStart {
        self.start.offset = self.start.offset.max(below);
        self.start.cut = self.start.cut.max(cut);
        self.start
    }
}

impl fmt::Debug for IdFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IdFiles")
            .field("dir", &self.directory.path)
            .finish_non_exhaustive()
    }
}

/// Ends the work on the files when it is dropped, and waits for a step in progress. The writer of
/// the log owns it, so nothing changes the files of a closed log.
#[derive(Debug)]
pub(crate) struct IdFilesGuard(pub(crate) Arc<IdFiles>);

impl Drop for IdFilesGuard {
    fn drop(&mut self) {
        *self.0.worker.lock() = IdWorker {
            closed: true,
            merge: None,
        };
        self.0.requests.lock().on_change = None;
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::{MessageId, Term};

    use super::*;
    use crate::file::SimulatedStorage;
    use crate::ids::records::IdPosition;

    #[test]
    fn work_continues_after_a_step_has_panicked() {
        let storage: Arc<dyn Storage> = Arc::new(SimulatedStorage::inline());
        let files =
            IdFiles::open(&storage, Path::new("."), GroupTag::new(1), Offset::ZERO).unwrap();
        let one_id = || {
            let mut new = NewIds::default();
            let position = IdPosition {
                offset: Offset::ZERO,
                term: Term::new(1),
                time: HybridTime::default(),
            };
            new.push(position, [MessageId::new(5)].into_iter());
            new
        };
        files.add(
            NewIds {
                count: 2,
                ..one_id()
            },
            IdMergeLimits::default(),
        );
        assert_eq!(storage.list(Path::new(".")).unwrap(), []);
        files.add(one_id(), IdMergeLimits::default());
        files.retry();
        assert_eq!(files.tables().count(), 1);
    }
}
