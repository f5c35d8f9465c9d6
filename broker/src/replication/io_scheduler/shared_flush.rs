//! Makes the small writes of many Raft groups durable with one flush of the journal.
//!
//! One thread takes all groups that wait, appends their entries to their logs without a flush,
//! appends copies of them to the journal, flushes the journal, and reports the writes as durable.
//! Writes that are large, save a vote, replace entries or begin a segment flush their own log, and
//! so do those of a group that writes alone.
//!
//! # Invariants
//!
//! - The journal owns the queue of a group from `share_flush` until it passes the group on after
//!   the flush, and that queue starts no other work meanwhile. So the work of a group keeps its
//!   order, and the group is in `waiting` at most once.
//! - At most one thread is in `serve_journal`, and there is one while `waiting` is not empty.
//! - A log with entries that are durable only in the journal has `in_journal` set, and is in
//!   `unflushed` or in the list that the current rotation took from there. `stage` sees to both
//!   under the lock of the writer, before the copies are appended. `GroupFiles::flush_log` clears
//!   the flag under the same lock, which orders the accesses to it.
//!
//! # Rotation
//!
//! A rotation runs on another thread, beside the appends. It ends the current *generation* (file)
//! of the journal, then takes `unflushed` and flushes these logs, and only then removes the ended
//! generations. In this order, every log with a copy in an ended generation is in the list. A log
//! that is added later has its copies in the new generation, and waits for the next rotation.
//!
//! The journal's flushes wait behind those of the logs. So a rotation flushes one log at a time,
//! and a busy log is flushed early, whenever its *backlog* of unflushed bytes has grown large.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use quorate_storage::{IoPool, Journal, JournalWrite, WriteError};

use super::{IoScheduler, mark_wait};
use crate::replication::config::Durability;
use crate::replication::group_files::GroupFiles;
use crate::replication::journal_policy::Rotation;
use crate::replication::machine::StateMachine;
use crate::replication::poison::Poison;
use crate::replication::shard::action::{SMALL_WRITE_MAX, WriteJob};
use crate::replication::shard::input::{Completion, Input};

/// A flush of the journal takes no further write once it has these bytes, because every group in it
/// waits for all of them. A simulated volume may choose less.
const FLUSH_BYTES_MAX: u64 = 4 << 20;
/// The journal needs so many free bytes: several times its largest size.
const FREE_BYTES_MIN: u64 = 1 << 30;
const _: () = assert!(
    2 * Journal::GENERATION_BYTES_MAX <= FREE_BYTES_MIN,
    "the two generations of a rotation fit into the free space"
);

/// The largest write that goes through the journal while the disk is limited by its bandwidth. A
/// flush of its own costs up to three more pages.
const LIMITED_JOURNAL_WRITE_MAX: usize = 16 << 10;

/// The largest write that goes through the journal while small writes add up to a high rate. Above
/// it, a flush of its own costs less than writing the bytes twice.
const BUSY_JOURNAL_WRITE_MAX: usize = 32 << 10;
/// That holds only up to this backlog, which the flush would write too. After a short stall all
/// logs have a larger write, and flushing all backlogs at once would cause a long stall.
const BUSY_BACKLOG_MAX: u64 = 256 << 10;

/// The groups that use the journal.
#[derive(Debug, Default)]
pub(super) struct JournalQueue {
    /// The groups whose next write waits for the next flush of the journal.
    waiting: Vec<Arc<GroupFiles>>,
    /// A thread is in `serve_journal`, or about to be.
    running: bool,
    /// The logs that the next rotation must flush.
    unflushed: Vec<Weak<GroupFiles>>,
}

impl<M: StateMachine> IoScheduler<M> {
    /// Whether the next step of a group is a write that belongs in the journal.
    pub(super) fn can_share_flush(&self, files: &GroupFiles) -> bool {
        let bytes_max = self.journal_write_max_of(files);
        files.durability == Durability::Flush
            && self.journal_policy.lock().accepts()
            && files.queue.lock().has_only_appends_within(bytes_max)
            && !self.is_poisoned()
    }

    pub(super) fn is_journal_busy(&self) -> bool {
        self.journal_policy.lock().is_busy()
    }

    fn journal_write_max_of(&self, files: &GroupFiles) -> usize {
        let is_flush_cheap = files.backlog.load(Ordering::Relaxed) <= BUSY_BACKLOG_MAX;
        self.journal_write_max(is_flush_cheap && self.is_journal_busy())
    }

    /// The largest write that is worth a copy in the journal.
    pub(in crate::replication) fn journal_write_max(&self, is_busy: bool) -> usize {
        if self.is_bandwidth_limited.load(Ordering::Relaxed) {
            LIMITED_JOURNAL_WRITE_MAX
        } else if is_busy && !self.has_slow_flushes.load(Ordering::Relaxed) {
            BUSY_JOURNAL_WRITE_MAX
        } else {
            SMALL_WRITE_MAX
        }
    }

    /// Lets the next write of a group wait for the journal's thread.
    pub(super) fn share_flush(self: &Arc<Self>, files: &Arc<GroupFiles>) {
        {
            let mut queue = self.journal_queue.lock();
            queue.waiting.push(Arc::clone(files));
            if std::mem::replace(&mut queue.running, true) {
                return;
            }
        }
        let io = Arc::clone(self);
        let work = move || io.serve_journal();
        self.storage.submit(IoPool::Flush, Box::new(work));
    }

    fn serve_journal(self: &Arc<Self>) {
        loop {
            let groups = {
                let mut queue = self.journal_queue.lock();
                queue.running = !queue.waiting.is_empty();
                std::mem::take(&mut queue.waiting)
            };
            if groups.is_empty() {
                return;
            }
            let mut alone = Vec::new();
            self.guarded(|| self.flush_together(&groups, &mut alone));
            // `dispatch` would send a group that the journal has refused back to it. This runs
            // after a failure too, so that a caller that waits for a close is released.
            for files in &groups {
                if alone.iter().any(|other| Arc::ptr_eq(other, files)) {
                    self.work_alone(files)
                } else {
                    self.dispatch(files)
                }
            }
        }
    }

    /// Runs work on the journal; an error or a panic is a failure of the volume.
    fn guarded(&self, work: impl FnOnce() -> Result<(), WriteError>) {
        match catch_unwind(AssertUnwindSafe(work)) {
            Ok(Ok(())) => {}
            Ok(Err(error)) => self.fail(Poison::of_write(&error)),
            Err(_) => self.fail(Poison {
                path: self.journal_dir.clone(),
                error: "a write to the journal panicked; see standard error".to_owned(),
            }),
        }
    }

    /// Completes the next write of each group, or adds the group to `alone`. Groups beyond the size
    /// of one flush keep theirs.
    fn flush_together<'a>(
        self: &Arc<Self>,
        groups: &'a [Arc<GroupFiles>],
        alone: &mut Vec<&'a Arc<GroupFiles>>,
    ) -> Result<(), WriteError> {
        let mut write = JournalWrite::default();
        let mut staged = Vec::with_capacity(groups.len());
        let mut bytes = 0;
        let bytes_max = (self.storage).threshold("journal flush", 256, FLUSH_BYTES_MAX);
        for files in groups {
            if bytes as u64 >= bytes_max || self.is_poisoned() {
                break;
            }
            match self.stage(files, &mut write) {
                Some(job) => {
                    bytes += job.bytes();
                    staged.push((files, job));
                }
                None => alone.push(files),
            }
        }
        if staged.is_empty() {
            return Ok(());
        }

        let length = self.journal.append(write)?;
        // The journal has no generation or no space. The entries are in their logs already, so a
        // flush of each makes them durable.
        if length.is_none() {
            staged.iter().try_for_each(|(files, _)| files.flush_log())?;
        }

        // Another thread may have met an error during the flush.
        if self.is_poisoned() {
            return Ok(());
        }
        self.inbox.put_all(staged.iter().map(|(_, job)| {
            Input::Completion(Completion::Persisted {
                group: job.group,
                epoch: job.epoch,
                number: job.number,
            })
        }));

        let generation_age = self.journal_policy.lock().generation_age();
        for (_, job) in &staged {
            self.metrics.group_commit_records.observe(job.records());
            // An idle log is flushed once more, so that its durable mark covers its last entries.
            // That is of no use before a rotation has flushed the entries themselves.
            let wait = generation_age + mark_wait(job.group);
            self.mark_timer.postpone(job.group, wait);
        }
        if length.is_some() {
            self.metrics.journal_writes.add(staged.len() as u64);
        }

        let rotation = self.journal_policy.lock().appended(length);
        self.start_rotation(rotation);
        Ok(())
    }

    /// Writes a group's next job to its log and to `write`. `None`: the job, if there is one, stays
    /// queued and needs a flush of its own. That write also reports an I/O error of this one.
    fn stage(&self, files: &Arc<GroupFiles>, write: &mut JournalWrite) -> Option<WriteJob> {
        self.check_owned(&files.queue.lock());
        // A rotation may be flushing this log, and the other groups must not wait for that.
        let mut writer = files.writer.try_lock()?;
        let writer = writer.as_mut()?;
        let job = files.queue.lock().next_write(self.batch_bytes_max)?;

        let bytes = job.bytes() as u64;
        let backlog = files.backlog.load(Ordering::Relaxed);
        // More jobs may have been queued since the group was sent here.
        let is_worth_a_copy = job.bytes() <= self.journal_write_max_of(files);
        if !job.is_small_append()
            || !is_worth_a_copy
            || self.journal_policy.lock().claim_early_flush(bytes, backlog)
            || !Journal::stage(write, writer, &job.entries)
        {
            files.queue.lock().writes.push_front(job);
            return None;
        }

        files.backlog.store(backlog + bytes, Ordering::Relaxed);
        if !files.in_journal.swap(true, Ordering::Relaxed) {
            let unflushed = &mut self.journal_queue.lock().unflushed;
            unflushed.push(Arc::downgrade(files));
        }
        Some(job)
    }

    /// Checks whether the disk has space for the journal. A large disk that is low by its
    /// percentage still has.
    pub(super) fn check_journal_space(&self) -> bool {
        let volume = self.journal_dir.parent().unwrap_or(&self.journal_dir);
        let space = self.storage.space(volume);
        let has_space = space.is_ok_and(|space| space.free >= FREE_BYTES_MIN);
        self.journal_policy.lock().set_disk_low(!has_space);
        has_space
    }

    /// Counts a tick of the journal's age.
    pub(super) fn tick_journal(self: &Arc<Self>, tick: Duration) {
        let rotation = self.journal_policy.lock().tick(tick);
        self.start_rotation(rotation);
    }

    pub(super) fn start_rotation(self: &Arc<Self>, rotation: Option<Rotation>) {
        let Some(rotation) = rotation else { return };
        let io = Arc::clone(self);
        let work = move || io.rotate(rotation);
        self.storage.submit(IoPool::Flush, Box::new(work));
    }

    /// Removes the journal once all groups are closed, so that the logs of a stopped broker are
    /// complete by themselves. Blocks on disk I/O.
    pub(in crate::replication) fn close_journal(&self) {
        self.journal_policy.lock().close();
        self.rotate(Rotation::End);
    }

    fn rotate(&self, rotation: Rotation) {
        let _alone = self.rotating.lock();
        let begin = self.check_journal_space()
            && rotation != Rotation::End
            && !self.journal_policy.lock().is_closed();

        let mut done = false;
        self.guarded(|| {
            if self.is_poisoned() {
                return Ok(());
            }
            let save = |record| self.states.save(Journal::RECORD, record);
            let flush_logs = || {
                self.journal_policy.lock().switched(begin);
                self.flush_journaled_logs()
            };
            let rotated = if begin && rotation == Rotation::Reuse {
                self.journal.rotate_reusing(&save, flush_logs)
            } else {
                self.journal.rotate(begin, &save, flush_logs)
            };

            match rotated {
                Err(WriteError::Temporary { path, source }) => {
                    tracing::warn!(path = %path.display(), error = %source, "could not rotate the journal; will retry");
                }
                rotated => done = rotated.map(|()| true)?,
            }
            Ok(())
        });

        let empty = self.journal.is_empty();
        self.journal_policy.lock().rotated(done, empty);
        // The task ticks only while something waits.
        self.inbox.wake();
    }

    fn flush_journaled_logs(&self) -> Result<(), WriteError> {
        let unflushed = std::mem::take(&mut self.journal_queue.lock().unflushed);
        // A log that is gone was flushed when it was closed, unless the volume has failed. An
        // error loses the rest of the list, which is safe only because a flush never fails
        // temporarily: no rotation follows.
        for files in unflushed.iter().filter_map(Weak::upgrade) {
            files.flush_log()?;
        }
        // A log that failed to close may need its copies, so the error keeps the generations.
        match self.poison.borrow().as_ref() {
            Some(poison) => Err(WriteError::Fatal {
                path: poison.path.clone(),
                source: std::io::Error::other(poison.error.clone()),
            }),
            None => Ok(()),
        }
    }
}
