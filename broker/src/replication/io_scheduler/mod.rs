//! Schedules a shard's reads and writes on the I/O threads.
//!
//! The shard's task queues work here and never waits for the disk. Results go back to it through
//! its inbox.
//!
//! | work | thread pool | order |
//! |---|---|---|
//! | writes, flushes, trims and the close of a log; the journal | `Flush` | one step at a time for each group |
//! | checkpoints, commit hints | `Background` | in the order of the calls |
//! | reads of entries | `Read` | none |
//!
//! # The queue of a group
//!
//! Each Raft group has one queue, so jobs that arrive during a flush are written together (group
//! commit). `running` means that the queue has an owner: a thread in `work`, or the journal
//! (`shared_flush.rs`), which flushes small writes of several groups at once. `wake` sets the flag,
//! and only the owner clears it, under the lock under which it finds no more work. So no job is
//! left behind, and the writes of a group complete in order.
//!
//! `full` is independent of that: the last attempt of the first write found no space. A full disk
//! is not an error, because the engine cannot retract a write that it has requested. The job stays
//! at the front, the owner gives up the queue, and `retry` starts it again.
//!
//! # What is durable when
//!
//! `Persisted` is reported when the term and vote of a job are flushed to the state log, and then
//! its entries to the log or the journal. With `Durability::Interval` the entries are only written,
//! and a timer flushes them. Any error of a write but a lack of space or an invalid entry *poisons*
//! the volume: no further step begins, and the broker exits.
//!
//! # Locks
//!
//! A group's `writer` is held for a whole step, with its I/O, and is taken before its `queue`. The
//! shard's task never takes `writer`, and `queue` is never held during I/O.

mod shared_flush;

use std::collections::BTreeMap;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_protocol::{GroupId, LogIndex, ReplicaId};
use quorate_storage::{
    DiskLoad, HardState, IoPool, Journal, LogWriter, ReadError, Storage, WriteError,
};
use tokio::sync::{oneshot, watch};

use self::shared_flush::JournalQueue;
use crate::metrics::Metrics;
use crate::replication::config::{Durability, GroupSpec};
use crate::replication::final_state::FinalState;
use crate::replication::flush_timer::FlushTimer;
use crate::replication::group_files::{
    GroupFiles, IoFailure, IoStep, WriteQueue, checkpoint_of, flush,
};
use crate::replication::hard_states::HardStateLog;
use crate::replication::inbox::Inbox;
use crate::replication::journal_policy::JournalPolicy;
use crate::replication::machine::StateMachine;
use crate::replication::poison::Poison;
use crate::replication::recovered::ReplicaFiles;
use crate::replication::shard::action::{CheckpointJob, FetchJob, SMALL_WRITE_MAX, WriteJob};
use crate::replication::shard::halt::Halt;
use crate::replication::shard::input::{Completion, Input};
use crate::replication::shard_files::ShardFiles;
use crate::replication::unreadable::{is_temporary, report_read_error};

/// How long a log has no writes before its durable mark is brought up to date. After a crash,
/// opening such a log flushes nothing.
const IDLE: Duration = Duration::from_secs(10);

/// How often a log with spare files checks whether they have expired.
const SPARE_INTERVAL: Duration = Duration::from_secs(1);

/// The largest write that goes through the journal while the disk is limited by its bandwidth. A
/// flush of its own costs up to three more pages.
const LIMITED_JOURNAL_WRITE_MAX: usize = 16 << 10;

/// The largest write that goes through the journal while small writes add up to a high rate. Above
/// it, a flush of its own costs less than writing the bytes twice.
const BUSY_JOURNAL_WRITE_MAX: usize = 32 << 10;

/// Waits of this length on a disk that has bandwidth left mean that its flushes are slow. A busy
/// journal then takes all small writes. Shorter waits also occur while the processors are busy.
const SLOW_FLUSHES_FROM: Duration = Duration::from_millis(250);

/// While the disk has waits of this length, a group gives up its thread after each step. Otherwise
/// as many busy groups as there are threads would keep all others from the disk.
const TAKE_TURNS_FROM: Duration = Duration::from_millis(50);

/// Staggers the flushes of logs that become idle together.
fn mark_wait(group: GroupId) -> Duration {
    // 64 slots, 100 ms apart: the last log waits 6.3 s longer than the first.
    IDLE + Duration::from_millis(u64::from(group.get() % 64) * 100)
}

/// The files of all groups of a shard.
pub(super) struct IoScheduler<M: StateMachine> {
    storage: Arc<dyn Storage>,
    memory: Arc<dyn Storage>,
    inbox: Arc<Inbox<Input<M>>>,
    states: HardStateLog,
    journal: Journal,
    journal_dir: PathBuf,
    journal_policy: Mutex<JournalPolicy>,
    journal_queue: Mutex<JournalQueue>,
    /// Locked while the journal is rotated.
    rotating: Mutex<()>,
    tick: Duration,
    /// The logs that have acknowledged entries which are not flushed.
    flush_timer: FlushTimer,
    /// The logs whose durable mark does not cover the last flush.
    mark_timer: FlushTimer,
    /// The logs that keep the space of removed segments.
    spare_timer: FlushTimer,
    /// The disk has little free space, so logs keep no spare files.
    disk_low: AtomicBool,
    /// The disk's load at the last tick.
    is_bandwidth_limited: AtomicBool,
    takes_turns: AtomicBool,
    has_slow_flushes: AtomicBool,
    groups: Mutex<BTreeMap<GroupId, Arc<GroupFiles>>>,
    poison: watch::Sender<Option<Poison>>,
    /// Queued writes of a group are merged up to so many bytes.
    batch_bytes_max: usize,
    /// Some work waits for space on the disk.
    waits_for_space: AtomicBool,
    /// Reads that wait for memory or file descriptors.
    postponed_fetches: Mutex<Vec<FetchJob>>,
    /// A check of the space for the journal is queued or runs.
    checks_space: AtomicBool,
    /// The broker stops, and has the time to write summaries of the logs that it closes.
    writes_summaries: AtomicBool,
    metrics: Arc<Metrics>,
}

impl<M: StateMachine> IoScheduler<M> {
    pub(super) fn new(
        storage: Arc<dyn Storage>,
        memory: Arc<dyn Storage>,
        inbox: Arc<Inbox<Input<M>>>,
        files: ShardFiles,
        batch_bytes_max: usize,
        tick: Duration,
        metrics: Arc<Metrics>,
    ) -> Arc<Self> {
        let (poison, _) = watch::channel(None);
        let journal_policy = JournalPolicy::new(&*storage, files.journal.is_empty());
        Arc::new(Self {
            storage,
            memory,
            inbox,
            states: HardStateLog::new(files.state_log, files.states),
            journal_policy: Mutex::new(journal_policy),
            journal: files.journal,
            journal_dir: files.journal_dir,
            journal_queue: Mutex::default(),
            rotating: Mutex::default(),
            tick,
            flush_timer: FlushTimer::new(tick),
            mark_timer: FlushTimer::new(tick),
            spare_timer: FlushTimer::new(tick),
            disk_low: AtomicBool::new(false),
            is_bandwidth_limited: AtomicBool::new(false),
            takes_turns: AtomicBool::new(false),
            has_slow_flushes: AtomicBool::new(false),
            groups: Mutex::default(),
            poison,
            batch_bytes_max,
            waits_for_space: AtomicBool::new(false),
            postponed_fetches: Mutex::default(),
            checks_space: AtomicBool::new(false),
            writes_summaries: AtomicBool::new(false),
            metrics,
        })
    }

    /// The disk.
    pub(super) fn storage(&self) -> &Arc<dyn Storage> {
        &self.storage
    }

    /// The volume for logs that stay in memory.
    pub(super) fn memory(&self) -> &Arc<dyn Storage> {
        &self.memory
    }

    pub(super) fn metrics(&self) -> &Arc<Metrics> {
        &self.metrics
    }

    pub(super) fn set_disk_low(self: &Arc<Self>, low: bool) {
        self.disk_low.store(low, Ordering::Relaxed);
        // The journal has a limit of its own. Without this, only a rotation would check it, and a
        // journal that is off for lack of space does not rotate.
        let is_due = low || self.journal_policy.lock().is_disk_low();
        if is_due && !self.checks_space.swap(true, Ordering::Relaxed) {
            let io = Arc::clone(self);
            let check = move || {
                io.check_journal_space();
                io.checks_space.store(false, Ordering::Relaxed);
            };
            self.storage.submit(IoPool::Read, Box::new(check));
        }
    }

    pub(super) fn fit_journal_into(&self, account_bytes: u64) {
        self.journal_policy.lock().fit_into(account_bytes);
    }

    pub(super) fn set_disk_load(&self, load: DiskLoad) {
        self.is_bandwidth_limited
            .store(load.is_bandwidth_limited, Ordering::Relaxed);
        self.takes_turns
            .store(load.longest_wait >= TAKE_TURNS_FROM, Ordering::Relaxed);
        self.has_slow_flushes
            .store(load.longest_wait >= SLOW_FLUSHES_FROM, Ordering::Relaxed);
    }

    pub(super) const fn journal(&self) -> &Journal {
        &self.journal
    }

    pub(super) fn permit_journal(&self) {
        self.journal_policy.lock().permit();
    }

    /// The saved hard state of a replica.
    pub(super) fn saved(&self, replica: ReplicaId) -> Option<HardState> {
        self.states.newest(replica)
    }

    /// Makes the hard state of a replica durable. Blocks on disk I/O.
    pub(super) fn save(&self, replica: ReplicaId, hard: HardState) -> Result<(), WriteError> {
        self.states.save(replica, hard)
    }

    /// Drops the hard state of a deleted replica, before any later work of the background pool. A
    /// flush holds the locks that this needs.
    pub(super) fn forget(self: &Arc<Self>, replica: ReplicaId) {
        let io = Arc::clone(self);
        self.in_background(&*self.storage, move || {
            io.states.forget(replica);
            io.journal.forget(replica);
        });
    }

    pub(super) fn poisoned(&self) -> watch::Receiver<Option<Poison>> {
        self.poison.subscribe()
    }

    pub(super) fn is_poisoned(&self) -> bool {
        self.poison.borrow().is_some()
    }

    /// Records a failure of the volume. Only the first one is kept.
    pub(super) fn fail(&self, poison: Poison) {
        tracing::error!(path = %poison.path.display(), error = poison.error, "the volume failed");
        self.poison.send_if_modified(|first| {
            let fresh = first.is_none();
            first.get_or_insert(poison);
            fresh
        });
        // The shard's task checks for a failure whenever it wakes.
        self.inbox.wake();
    }

    /// Takes over the files of an opened group.
    pub(super) fn open(&self, spec: &GroupSpec, files: ReplicaFiles) {
        let files = Arc::new(GroupFiles::new(spec, files));
        self.groups.lock().insert(spec.group, files);
    }

    fn files(&self, group: GroupId) -> Option<Arc<GroupFiles>> {
        self.groups.lock().get(&group).cloned()
    }

    pub(super) fn set_writes_summaries(&self, writes: bool) {
        self.writes_summaries.store(writes, Ordering::Relaxed);
    }

    /// Keeps the state of a closed replica until its files are closed.
    pub(super) fn set_final_state(&self, group: GroupId, state: FinalState) {
        if let Some(files) = self.files(group) {
            files.queue.lock().final_state = Some(state);
        }
    }

    /// Finishes the queued writes, then closes the group's files and drops the sender.
    pub(super) fn close(self: &Arc<Self>, group: GroupId) -> oneshot::Receiver<()> {
        let (done, closed) = oneshot::channel();
        if let Some(files) = self.groups.lock().remove(&group) {
            files.queue.lock().close = Some(done);
            self.wake(&files);
        }
        closed
    }

    pub(super) fn write(self: &Arc<Self>, job: WriteJob) {
        let Some(files) = self.files(job.group) else {
            return;
        };
        // Queued at once, so that one flush of the state log covers the votes of many groups. It
        // may be durable before the group's earlier entries; its reply still waits for them.
        if let Some(hard) = job.hard {
            self.states.queue(job.replica, hard);
        }
        if files.durability == Durability::Flush && job.is_small_append() {
            let mut policy = self.journal_policy.lock();
            policy.count_bytes(job.bytes());
            let rotation = policy.write(job.group);
            drop(policy);
            self.start_rotation(rotation);
        }
        let full = {
            let mut queue = files.queue.lock();
            queue.writes.push_back(job);
            queue.full
        };
        // Without space the write would fail again. `retry` wakes the group.
        if !full {
            self.wake(&files);
        }
    }

    pub(super) fn trim(self: &Arc<Self>, group: GroupId, point: LogIndex) {
        let Some(files) = self.files(group) else {
            return;
        };
        {
            let mut queue = files.queue.lock();
            queue.trim = queue.trim.max(Some(point));
        }
        self.wake(&files);
    }

    /// Records a newer commit index; a crash may lose it. All that wait share one job: on a slow
    /// disk, a job for each group would delay the tables of message ids, and with them publishers.
    pub(super) fn hint(self: &Arc<Self>, replica: ReplicaId, hard: HardState) {
        if !self.states.queue_hint(replica, hard) {
            return;
        }
        let io = Arc::clone(self);
        self.in_background(&*self.storage, move || match io.states.write_hints() {
            Ok(()) | Err(WriteError::Temporary { .. }) => {}
            Err(error) => io.fail(Poison::of_write(&error)),
        });
    }

    /// Runs a write that no caller waits for; a panic is a failure of the volume.
    fn in_background(
        self: &Arc<Self>,
        storage: &dyn Storage,
        write: impl FnOnce() + Send + 'static,
    ) {
        let io = Arc::clone(self);
        let work = move || {
            if catch_unwind(AssertUnwindSafe(write)).is_err() {
                io.fail(Poison::of_panic("a write in the background"));
            }
        };
        storage.submit(IoPool::Background, Box::new(work));
    }

    /// Retries the work that waits for space on the disk.
    pub(super) fn retry(self: &Arc<Self>) {
        // Set again by the work that still finds no space.
        if !self.waits_for_space.swap(false, Ordering::Relaxed) {
            return;
        }
        let fetches = std::mem::take(&mut *self.postponed_fetches.lock());
        for job in fetches {
            self.fetch(job);
        }
        let groups: Vec<_> = self.groups.lock().values().cloned().collect();
        for files in groups {
            if files.queue.lock().full {
                self.wake(&files);
            }
            let checkpoints = std::mem::take(&mut files.queue.lock().checkpoints);
            for job in checkpoints {
                self.checkpoint(job);
            }
        }
    }

    /// Whether work waits for space on the disk or for its time.
    pub(super) fn needs_ticks(&self) -> bool {
        self.waits_for_space.load(Ordering::Relaxed)
            || !self.flush_timer.is_empty()
            || !self.mark_timer.is_empty()
            || !self.spare_timer.is_empty()
            || self.journal_policy.lock().needs_ticks()
    }

    /// Whether acknowledged entries are not flushed yet.
    pub(super) fn is_unflushed(&self) -> bool {
        !self.flush_timer.is_empty()
    }

    /// Counts a tick, flushes the logs that are due, and lets spare files expire.
    pub(super) fn tick(self: &Arc<Self>) {
        self.tick_journal(self.tick);
        let due = self.flush_timer.tick().into_iter();
        for group in due.chain(self.mark_timer.tick()) {
            if let Some(files) = self.files(group) {
                files.queue.lock().flush = true;
                self.wake(&files);
            }
        }
        for group in self.spare_timer.tick() {
            if let Some(files) = self.files(group) {
                files.queue.lock().expire_spares = true;
                self.wake(&files);
            }
        }
    }

    /// Starts draining a group's queue, unless a thread does so already.
    fn wake(self: &Arc<Self>, files: &Arc<GroupFiles>) {
        {
            let mut queue = files.queue.lock();
            if queue.running {
                return;
            }
            queue.running = true;
        }
        self.dispatch(files);
    }

    /// Gives a running group to the thread that does its next step, or ends its run.
    fn dispatch(self: &Arc<Self>, files: &Arc<GroupFiles>) {
        {
            let mut queue = files.queue.lock();
            self.check_owned(&queue);
            if queue.is_empty() {
                queue.running = false;
                return;
            }
        }
        if self.can_share_flush(files) {
            self.share_flush(files)
        } else {
            self.work_alone(files)
        }
    }

    /// Asserts that a queue has an owner, which is the caller. `give_up` may take it away.
    fn check_owned(&self, queue: &WriteQueue) {
        assert!(
            queue.running || self.is_poisoned(),
            "a queue is `running` for as long as a thread works on it"
        );
    }

    /// Whether the next step of a group is a write that belongs in the journal.
    fn can_share_flush(&self, files: &GroupFiles) -> bool {
        let bytes_max = self.journal_write_max(self.is_journal_busy());
        files.durability == Durability::Flush
            && self.journal_policy.lock().accepts()
            && files.queue.lock().has_only_appends_within(bytes_max)
            && !self.is_poisoned()
    }

    fn is_journal_busy(&self) -> bool {
        self.journal_policy.lock().is_busy()
    }

    /// The largest write that is worth a copy in the journal.
    pub(super) fn journal_write_max(&self, is_busy: bool) -> usize {
        if self.is_bandwidth_limited.load(Ordering::Relaxed) {
            LIMITED_JOURNAL_WRITE_MAX
        } else if is_busy && !self.has_slow_flushes.load(Ordering::Relaxed) {
            BUSY_JOURNAL_WRITE_MAX
        } else {
            SMALL_WRITE_MAX
        }
    }

    /// Drains the queue of a running group on a thread of its own.
    fn work_alone(self: &Arc<Self>, files: &Arc<GroupFiles>) {
        let storage = Arc::clone(files.reader.storage());
        let io = Arc::clone(self);
        let files = Arc::clone(files);
        let work = move || {
            if catch_unwind(AssertUnwindSafe(|| io.work(&files))).is_err() {
                let error = "a write to the log panicked; see standard error".to_owned();
                let path = files.dir.clone();
                io.give_up(&files, Poison { path, error });
            }
        };
        storage.submit(IoPool::Flush, Box::new(work));
    }

    /// Works until the queue is empty, the disk is full, the volume has failed, the next write
    /// belongs in the journal, or it is the turn of other groups.
    fn work(self: &Arc<Self>, files: &Arc<GroupFiles>) {
        loop {
            // Held until a failure is reported, so that no rotation takes a log that failed to
            // close for flushed.
            let mut writer = files.writer.lock();
            let Some(step) = self.next_step(files) else {
                return;
            };
            // Dropped after a failure is reported, so that the caller who waits for the close sees
            // it.
            let _closed;
            let done = match step {
                IoStep::Trim(point) => self.trim_now(files, writer.as_mut(), point),
                IoStep::ExpireSpares => self.expire_spares(files, writer.as_mut(), SPARE_INTERVAL),
                IoStep::Write(job) => {
                    // Zeros would double the bytes that have just avoided the journal.
                    if let Some(writer) = writer.as_mut().filter(|_| self.is_journal_busy()) {
                        writer.postpone_zeros();
                    }
                    self.write_now(files, writer.as_mut(), job)
                }
                IoStep::Flush => flush(writer.as_mut()),
                IoStep::Close(closed) => {
                    _closed = closed;
                    let state = files.queue.lock().final_state.take();
                    let state = state.filter(|_| self.writes_summaries.load(Ordering::Relaxed));
                    files.close(writer.take(), state)
                }
            };
            match done {
                Ok(()) => {}
                Err(IoFailure::Full) => {
                    // The group may be dropped now without being closed. A rotation would then
                    // remove the journal's copies of its entries without flushing its log.
                    let in_journal = files.in_journal.load(Ordering::Relaxed);
                    if in_journal && let Err(IoFailure::Fatal(poison)) = flush(writer.as_mut()) {
                        self.give_up(files, poison);
                    }
                    return;
                }
                Err(IoFailure::Fatal(poison)) => return self.give_up(files, poison),
            }
            drop(writer);
            if self.takes_turns.load(Ordering::Relaxed) {
                return self.dispatch(files);
            }
            if self.can_share_flush(files) {
                return self.share_flush(files);
            }
        }
    }

    /// Reports a failure of the volume and releases a caller that waits for the group to close.
    fn give_up(&self, files: &GroupFiles, poison: Poison) {
        self.fail(poison);
        let mut queue = files.queue.lock();
        queue.running = false;
        queue.close = None;
    }

    /// Takes the next piece of work. `None` ends the ownership of the queue.
    fn next_step(&self, files: &GroupFiles) -> Option<IoStep> {
        let mut queue = files.queue.lock();
        self.check_owned(&queue);
        // Steps that free space come before writes, which may be waiting for it. Closing comes
        // last.
        let step = if self.is_poisoned() {
            queue.close = None;
            None
        } else if let Some(point) = queue.trim.take() {
            Some(IoStep::Trim(point))
        } else if std::mem::take(&mut queue.expire_spares) {
            Some(IoStep::ExpireSpares)
        } else if let Some(job) = queue.next_write(self.batch_bytes_max) {
            Some(IoStep::Write(job))
        } else if std::mem::take(&mut queue.flush) {
            Some(IoStep::Flush)
        } else {
            queue.close.take().map(IoStep::Close)
        };
        queue.running = step.is_some();
        step
    }

    fn trim_now(
        &self,
        files: &GroupFiles,
        mut writer: Option<&mut LogWriter>,
        point: LogIndex,
    ) -> Result<(), IoFailure> {
        let before = files.reader.bytes().get();
        let done = files.trim(writer.as_deref_mut(), point);
        let removed = before.saturating_sub(files.reader.bytes().get());
        self.metrics.retention_deleted_bytes.add(removed);
        done.and_then(|()| self.expire_spares(files, writer, Duration::ZERO))
    }

    /// Frees the spare files that have expired, and sets the timer for the others.
    fn expire_spares(
        &self,
        files: &GroupFiles,
        writer: Option<&mut LogWriter>,
        elapsed: Duration,
    ) -> Result<(), IoFailure> {
        let Some(writer) = writer else { return Ok(()) };
        let low = files.durability != Durability::Memory && self.disk_low.load(Ordering::Relaxed);
        let kept = writer.expire_spares(elapsed, low);
        if kept.map_err(|error| IoFailure::Fatal(Poison::of_write(&error)))? {
            self.spare_timer.note(files.group, SPARE_INTERVAL);
            // The task ticks only while something waits.
            self.inbox.wake();
        }
        Ok(())
    }

    fn write_now(
        &self,
        files: &GroupFiles,
        writer: Option<&mut LogWriter>,
        job: WriteJob,
    ) -> Result<(), IoFailure> {
        let Some(writer) = writer else { return Ok(()) };
        let group = job.group;
        let epoch = job.epoch;
        let number = job.number;
        // The term and the vote are durable before the entries that depend on them.
        let saved = job.hard.map_or(Ok(()), |_| self.states.flush(job.replica));
        let written = saved.and_then(|()| {
            if job.entries.is_empty() {
                Ok(())
            } else {
                files.mark_unflushed()?;
                let sync = files.durability == Durability::Flush;
                writer.write(&job.entries, sync)
            }
        });
        match written {
            Ok(()) => {
                if !job.entries.is_empty() {
                    self.metrics.group_commit_records.observe(job.records());
                    self.mark_timer.postpone(group, mark_wait(group));
                }
                files.queue.lock().full = false;
                if let Durability::Interval(interval) = files.durability
                    && !job.entries.is_empty()
                {
                    self.flush_timer.note(group, interval);
                }
                self.complete(Completion::Persisted {
                    group,
                    epoch,
                    number,
                });
                // A follower's readers are rare, so the page cache is left to the partitions that
                // this broker leads.
                if !job.leads {
                    writer.release_cache();
                }
                Ok(())
            }
            Err(WriteError::Temporary { path, source }) => {
                let mut queue = files.queue.lock();
                queue.writes.push_front(job);
                queue.running = false;
                queue.full = true;
                // A group closes without waiting for space: the writes that are lost were never
                // acknowledged.
                queue.close = None;
                drop(queue);
                tracing::warn!(path = %path.display(), error = %source, "writes wait for space or open files");
                // Before the completion, which wakes the task: it ticks only while something waits.
                self.waits_for_space.store(true, Ordering::Relaxed);
                self.complete(Completion::DiskFull { group, epoch });
                Err(IoFailure::Full)
            }
            // The volume is intact, but the log does not match the state of its replica.
            Err(error @ WriteError::Invalid { .. }) => {
                let halt = Halt::Broken(error.to_string());
                self.complete(Completion::Broken { group, halt });
                Ok(())
            }
            Err(error) => Err(IoFailure::Fatal(Poison::of_write(&error))),
        }
    }

    fn complete(&self, completion: Completion) {
        self.inbox.put(Input::Completion(completion));
    }

    pub(super) fn fetch(self: &Arc<Self>, job: FetchJob) {
        let FetchJob {
            group,
            epoch,
            from,
            until,
            bytes_max,
        } = job;
        let Some(files) = self.files(group) else {
            return;
        };
        let io = Arc::clone(self);
        let storage = Arc::clone(files.reader.storage());
        let read = move || {
            let entries = match files.read(from, until, bytes_max) {
                // Read once more: the error may be over, and the halt has only its text, which
                // does not tell a lack of memory from damage.
                Err(halt @ Halt::ReadFailed(_)) => {
                    match files.reader.entries(from, until, bytes_max) {
                        Ok(entries) => Ok(entries),
                        Err(ReadError::NoEntry { .. }) => Ok(Vec::new()),
                        Err(ReadError::Io { source, .. }) if is_temporary(&source) => {
                            return io.postpone(job, &source);
                        }
                        Err(error) if report_read_error(&*io.storage, &error) => {
                            Err(Halt::Broken(error.to_string()))
                        }
                        Err(_) => Err(halt),
                    }
                }
                read => read,
            };
            io.complete(Completion::Fetched {
                group,
                epoch,
                from,
                entries,
            });
        };
        storage.submit(IoPool::Read, Box::new(read));
    }

    /// Repeats a read with the work that waits for space. The replica is intact, and stays open.
    fn postpone(&self, job: FetchJob, error: &std::io::Error) {
        tracing::warn!(group = %job.group, %error, "could not read entries of a log; will retry");
        self.postponed_fetches.lock().push(job);
        self.waits_for_space.store(true, Ordering::Relaxed);
        self.inbox.wake();
    }

    pub(super) fn checkpoint(self: &Arc<Self>, job: CheckpointJob) {
        let Some(files) = self.files(job.group) else {
            return;
        };
        let io = Arc::clone(self);
        let storage = Arc::clone(files.reader.storage());
        self.in_background(&*storage, move || io.checkpoint_now(&files, job));
    }

    fn postpone_checkpoint(&self, files: &GroupFiles, job: CheckpointJob) {
        files.queue.lock().checkpoints.push(job);
        self.waits_for_space.store(true, Ordering::Relaxed);
        self.inbox.wake();
    }

    fn checkpoint_now(&self, files: &GroupFiles, job: CheckpointJob) {
        if self.is_poisoned() {
            return;
        }
        let segments = files.reader.segments();
        // If the new segment was undone meanwhile, none ends at the checkpoint, which is useless
        // then.
        let Some(end) = segments
            .iter()
            .find(|segment| segment.last_index == job.index)
        else {
            return;
        };
        let group = job.group;
        let epoch = job.epoch;
        let index = job.index;
        match files.checkpoints.write(&checkpoint_of(&job, end.chain)) {
            Ok(()) => self.complete(Completion::Checkpointed {
                group,
                epoch,
                index,
            }),
            Err(WriteError::Temporary { .. }) => self.postpone_checkpoint(files, job),
            // The next attempt writes a new file. But the log depends on flushes of the directory.
            Err(WriteError::Fatal { path, source }) if path != files.dir => {
                tracing::warn!(path = %path.display(), error = %source, "could not write a checkpoint; will retry");
                self.postpone_checkpoint(files, job);
            }
            // The volume is intact, and the log has everything that the checkpoint would have.
            Err(error @ WriteError::Invalid { .. }) => {
                tracing::error!(%group, %error, "could not write a checkpoint; old segments are kept");
            }
            Err(error) => self.fail(Poison::of_write(&error)),
        }
    }
}

impl<M: StateMachine> fmt::Debug for IoScheduler<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IoScheduler")
            .field("storage", &self.storage)
            .finish_non_exhaustive()
    }
}
