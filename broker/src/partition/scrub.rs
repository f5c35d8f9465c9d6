//! The scrubber: runs every [`DeviceCheck`] of a broker.
//!
//! | occasion | it reads | result |
//! |---|---|---|
//! | a start, or a replica has rested | that replica, slowly | damage is found before the records are needed |
//! | a read has failed | that file, until it passes | the mark of damage is confirmed or withdrawn |
//! | another broker asks | one replica, at full speed | another replica may be given up for this one |
//!
//! No check has a deadline. If the disk hangs, nothing is proved, and so nothing is given up.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quorate_protocol::{GroupId, ReplicaId};
use quorate_storage::{
    CheckScope, DeviceCheck, IoPool, LogReader, ReadError, Storage, read_file, write_file,
};
use tokio::sync::{Mutex, oneshot};
use tokio_util::sync::CancellationToken;

use crate::clock::Clock;
use crate::partition::handle::Partition;
use crate::partition::registry::Registry;
use crate::partition::scrub_schedule::{ScrubRead, ScrubSchedule, rest_time};
use crate::replication::unreadable::report_read_error;

/// Interval between searches for replicas to read.
const SEARCH_INTERVAL: Duration = Duration::from_secs(2);
/// The longest file of a schedule, enough for 200,000 replicas. With less free space none is saved,
/// because it would take the reserve of a full disk.
const SCHEDULE_BYTES_MAX: usize = 8 << 20;
/// A step counts as at least so many bytes of the scrub rate, because it costs a seek.
const STEP_BYTES_MIN: u64 = 256 << 10;
/// The shortest pause after a failed check. It is so long that the next failure counts as damage.
const RETRY_PAUSE_MIN: Duration = Duration::from_secs(3);
/// The longest one, which limits how long a mark outlasts its fault.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);

/// Why a check was requested.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum CheckReason {
    Proof,
    Suspicion,
}

impl Registry {
    /// Whether all of a replica was just read from the device, and is intact. If it was not read,
    /// the scrubber does that now.
    pub(crate) fn check_copy(&self, group: GroupId, replica: ReplicaId) -> bool {
        let open = self.by_group(group);
        let Some(partition) = open.filter(|open| open.spec().replica == replica) else {
            return false;
        };
        partition.health().expire_proof(self.clock().monotonic());
        if partition.health().needs_check() {
            self.worklists().unchecked.add(group);
            self.worklists().check_requested.notify_one();
            return false;
        }
        partition.health().is_good()
    }

    /// Whether that check has advanced since the last call.
    pub(crate) fn take_check_progress(&self, group: GroupId) -> bool {
        let open = self.by_group(group);
        open.is_some_and(|open| open.health().take_check_progress())
    }

    /// Lets the scrubber read the files of a group whose reads have failed. The caller repeats this
    /// while there are any, and the scrubber keeps its pauses.
    pub(crate) fn check_suspicion(&self, group: GroupId) {
        self.worklists().suspected.add(group);
        self.worklists().check_requested.notify_one();
    }

    /// Lets [`Self::check_suspicion`] find the log of a group that is no partition.
    pub(crate) fn add_checked_log(&self, group: GroupId, log: LogReader) {
        self.worklists().other_logs.lock().insert(group, log);
    }
}

/// The scrubber task.
pub(super) struct Scrubber {
    pub(crate) registry: Registry,
    pub(crate) storage: Arc<dyn Storage>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) schedule_file: PathBuf,
    /// Held while it is saved, so that an older text cannot replace a newer one.
    pub(super) schedule: Mutex<ScrubSchedule>,
    /// Held during a step, so that other work on the background pool waits for one at most.
    pub(crate) turn: Mutex<()>,
}

impl Scrubber {
    pub(crate) async fn run(self, stop: CancellationToken) {
        let both = async {
            *self.schedule.lock().await = self.load_schedule().await;
            tokio::join!(self.read_regularly(), self.serve_requests())
        };
        stop.run_until_cancelled(both).await;
    }

    /// The checks take turns, so that a small one does not wait for a large one. Never returns.
    async fn serve_requests(&self) {
        let worklists = self.registry.worklists();
        let mut running = BTreeSet::new();
        let mut checks = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                Some(ended) = checks.next() => {
                    running.remove(&ended);
                }
                () = worklists.check_requested.notified() => {}
            }
            for (worklist, reason) in [
                (&worklists.suspected, CheckReason::Suspicion),
                (&worklists.unchecked, CheckReason::Proof),
            ] {
                let groups = worklist.take().into_iter();
                let new = groups.filter(|group| running.insert((*group, reason)));
                checks.extend(new.map(|group| self.serve(group, reason)));
            }
        }
    }

    async fn serve(&self, group: GroupId, reason: CheckReason) -> (GroupId, CheckReason) {
        let began = self.clock.monotonic();
        let pause = || retry_pause(self.clock.monotonic().saturating_sub(began));
        let other_logs = &self.registry.worklists().other_logs;
        let other = other_logs.lock().get(&group).cloned();
        if let Some(partition) = self.registry.by_group(group) {
            let check = async {
                let checked = match reason {
                    CheckReason::Proof => self.prove(&partition).await,
                    CheckReason::Suspicion => self.review(&partition).await,
                };
                if let Err(error) = checked {
                    self.note_failure(&partition, &error).await;
                    tokio::time::sleep(pause()).await;
                }
            };
            partition.closed().run_until_cancelled(check).await;
        } else if let Some(log) = other
            && let Err(error) = self.read_reported(&log).await
        {
            report_read_error(&*self.storage, &error);
            tokio::time::sleep(pause()).await;
        }
        (group, reason)
    }

    async fn prove(&self, partition: &Partition) -> Result<(), ReadError> {
        let health = partition.health();
        let began = self.clock.monotonic();
        if health.needs_check() {
            let advanced = || health.note_check_progress();
            self.read(partition.log(), &CheckScope::All, advanced)
                .await?;
            health.set_proved(began, self.clock.monotonic());
        }
        Ok(())
    }

    /// Withdraws the mark of a replica if the device does not confirm it.
    async fn review(&self, partition: &Partition) -> Result<(), ReadError> {
        let health = partition.health();
        let log = partition.log();
        if !self.read_reported(log).await? {
            if !health.has_revocable_damage() {
                return Ok(());
            }
            // The mark names no file, or one that was removed.
            self.read(log, &CheckScope::All, || ()).await?;
        }
        if !self.storage.reported_files(log.dir()).is_empty() {
            return Ok(());
        }
        health.withdraw_damage();
        let replica = partition.spec().replica;
        self.update_schedule(|schedule| schedule.set_damaged(replica, false))
            .await;

        let mut damaged = self.registry.damaged().into_iter();
        // The repair limits how often an `unread` one is opened again.
        if damaged.any(|one| one.replica == replica && one.ended && !one.unread) {
            self.registry.request_reopen(replica);
        }
        Ok(())
    }

    /// Reads the files of a log whose reads have failed. Returns whether there were any.
    async fn read_reported(&self, log: &LogReader) -> Result<bool, ReadError> {
        let reported = self.storage.reported_files(log.dir());
        for path in &reported {
            self.read(log, &CheckScope::File(path.clone()), || ())
                .await?;
            self.storage.report_intact(path);
        }
        Ok(!reported.is_empty())
    }

    /// Reads without pauses, up to the first failure.
    async fn read(
        &self,
        log: &LogReader,
        scope: &CheckScope,
        advanced: impl Fn(),
    ) -> Result<(), ReadError> {
        let mut check = DeviceCheck::new(log, scope);
        while !check.is_done() {
            let (rest, read) = self.step(check).await.ok_or_else(|| ReadError::Io {
                path: log.dir().to_owned(),
                source: std::io::ErrorKind::Interrupted.into(),
            })?;
            read?;
            advanced();
            check = rest;
        }
        Ok(())
    }

    /// Never returns.
    async fn read_regularly(&self) {
        self.registry.started().await;
        self.restore_damage().await;

        // It also changes when a replica is published.
        let mut changes = self.registry.leadership_changes();
        let mut repeat_at = Duration::ZERO;
        loop {
            tokio::time::sleep(SEARCH_INTERVAL).await;
            if changes.has_changed().unwrap_or(true) || self.clock.monotonic() >= repeat_at {
                changes.mark_unchanged();
                repeat_at = self.read_due().await;
            }
        }
    }

    /// Marks the replicas that were damaged before the restart, until a check passes.
    async fn restore_damage(&self) {
        let schedule = self.schedule.lock().await;
        for partition in self.registry.all() {
            if schedule.is_damaged(partition.spec().replica) {
                let dir = partition.log().dir().display();
                let why = format!("{dir} was found damaged before the broker restarted");
                partition.health().note_damage(why);
            }
        }
    }

    async fn note_failure(&self, partition: &Partition, error: &ReadError) {
        partition.health().note_failed_check(error);

        if partition.health().is_damage_confirmed() {
            let replica = partition.spec().replica;
            self.update_schedule(|schedule| schedule.set_damaged(replica, true))
                .await;
        }
    }

    /// Reads the replicas that have rested. Returns the time of the next pass.
    async fn read_due(&self) -> Duration {
        let now = || self.clock.monotonic();
        let mut groups = BTreeMap::new();
        let mut stored_bytes = 0;
        for partition in self.registry.all() {
            groups.insert(partition.spec().replica, partition.spec().group);
            stored_bytes += partition.log().bytes().get();
        }
        let rest = rest_time(stored_bytes, self.registry.scrub_rate());
        let open = groups.keys().copied().collect();

        let due = self.schedule.lock().await.begin_pass(&open, rest, now());
        for read in due {
            let replica = read.replica;
            let found = groups
                .get(&replica)
                .and_then(|group| self.registry.by_group(*group));
            let Some(partition) = found.filter(|found| found.spec().replica == replica) else {
                continue;
            };

            let reading = self.read_slowly(&partition, &read);
            if partition
                .closed()
                .run_until_cancelled(reading)
                .await
                .is_some()
            {
                self.update_schedule(|schedule| {
                    schedule.finish(&read, now());
                    // A snapshot may have replaced the damaged files.
                    if read.from.is_none() && partition.health().damage().is_none() {
                        schedule.set_damaged(replica, false);
                    }
                })
                .await;
            }
        }
        self.schedule.lock().await.next_pass(rest, now())
    }

    /// Keeps to the scrub rate, and continues after a failure.
    async fn read_slowly(&self, partition: &Partition, due: &ScrubRead) {
        let scope = if self.schedule.lock().await.was_read(due.replica) {
            CheckScope::All
        } else {
            CheckScope::Sealed
        };
        let mut check = DeviceCheck::new(partition.log(), &scope).resuming_at(due.from.as_deref());

        while !check.is_done() {
            if let Some(file) = check.next_file() {
                self.update_schedule(|schedule| schedule.begin_file(due.replica, file))
                    .await;
            }

            let Some((rest, read)) = self.step(check).await else {
                return;
            };
            check = rest;
            if let Err(error) = &read {
                self.note_failure(partition, error).await;
                let partition = partition.spec().label();
                tracing::warn!(partition, %error, "could not check stored records; continuing behind them");
            }

            let bytes = read.unwrap_or(0).max(STEP_BYTES_MIN);
            self.schedule.lock().await.count_read(bytes);
            tokio::time::sleep(step_pause(bytes, self.registry.scrub_rate())).await;
        }
    }

    async fn load_schedule(&self) -> ScrubSchedule {
        let storage = Arc::clone(&self.storage);
        let path = self.schedule_file.clone();
        let read = move || read_file(&*storage, &path, SCHEDULE_BYTES_MAX);

        match self.in_background(read).await {
            Some(Ok(Some(bytes))) => ScrubSchedule::decode(&String::from_utf8_lossy(&bytes)),
            Some(Ok(None)) | None => ScrubSchedule::default(),
            Some(Err(error)) => {
                let path = self.schedule_file.display();
                tracing::warn!(%path, %error, "could not read the scrubber's progress; checking all replicas");
                ScrubSchedule::default()
            }
        }
    }

    /// Changes the schedule, and saves it if that is due.
    async fn update_schedule(&self, change: impl FnOnce(&mut ScrubSchedule)) {
        let mut schedule = self.schedule.lock().await;
        change(&mut schedule);
        let Some(text) = schedule.unsaved() else {
            return;
        };

        let storage = Arc::clone(&self.storage);
        let path = self.schedule_file.clone();
        let write = move || {
            let space = storage.space(path.parent().unwrap_or(&path))?;
            if space.free < SCHEDULE_BYTES_MAX as u64 {
                return Ok(false);
            }
            write_file(&*storage, &path, text.as_bytes()).map(|()| true)
        };

        match self.in_background(write).await {
            Some(Ok(true)) => schedule.note_saved(),
            Some(Ok(false)) | None => {}
            Some(Err(error)) => {
                let path = self.schedule_file.display();
                tracing::warn!(%path, %error, "could not save the scrubber's progress; will retry");
            }
        }
    }

    async fn step(&self, mut check: DeviceCheck) -> Option<(DeviceCheck, Result<u64, ReadError>)> {
        let step = move || {
            let read = check.step();
            (check, read)
        };
        self.in_background(step).await
    }

    /// Runs work on the background pool; `None` if it has panicked, or the broker stops.
    async fn in_background<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let _turn = self.turn.lock().await;
        let (sender, receiver) = oneshot::channel();
        // The scrubber may have been stopped.
        let work = move || drop(sender.send(work()));
        self.storage.submit(IoPool::Background, Box::new(work));
        receiver.await.ok()
    }
}

/// The pause after a step that keeps the scrubber within a rate.
fn step_pause(bytes: u64, bytes_per_second: usize) -> Duration {
    Duration::from_micros(bytes.max(STEP_BYTES_MIN) * 1_000_000 / bytes_per_second as u64)
}

/// The pause after a failed check, so that lasting damage takes a tenth of the disk's time.
fn retry_pause(took: Duration) -> Duration {
    (9 * took).clamp(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_keep_to_the_rate() {
        let pauses = [1 << 20, 32 << 20, 1 << 30].map(|rate| step_pause(1 << 20, rate).as_micros());
        assert_eq!(pauses, [1_000_000, 31_250, 976]);
        assert_eq!(step_pause(STEP_BYTES_MIN - 1, 1 << 20).as_millis(), 250);
    }

    #[test]
    fn failed_check_is_repeated_after_3_to_30_seconds() {
        let pauses = [0, 1, 4].map(|took| retry_pause(Duration::from_secs(took)).as_secs());
        assert_eq!(pauses, [3, 9, 30]);
    }
}
