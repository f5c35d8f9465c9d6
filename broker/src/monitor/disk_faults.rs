//! Finds out that the disk is slow, or that it hangs, also on an idle broker. Passes damaged files
//! on to the repair.
//!
//! The probes write nothing, so they work on a full disk: one reads a small file past the page
//! cache, the other flushes it.
//!
//! A probe runs every 4 s, so that an idle broker gives up its leaderships too. The shard also
//! watches the writes of each replica, so that a publish fails instead of waiting when the disks of
//! all followers hang. Neither check delays a batch.

use std::convert::Infallible;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::{GroupId, GroupTag};
use quorate_storage::{Access, IoPool, Storage};
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

use crate::alarms::{AlarmKind, OwnState};
use crate::metrics::Metrics;
use crate::monitor::deleted_files::DeletedFileWatch;
use crate::monitor::disk_activity::Direction;
use crate::monitor::watched_storage::DiskHealth;
use crate::partition::{DiskStall, Registry, group_of_dir};

/// The unit of time of the disk's activity and of its unreadable files.
const TICK: Duration = Duration::from_secs(1);
/// Every data directory has this file.
const PROBED_FILE: &str = "storage.json";
/// At least one page on every machine: only whole pages leave the cache.
const RELEASED_BYTES: u64 = 64 << 10;
const STALLED_TEXT: &str = "its disk does not respond, so other brokers take over its leaderships if they can: check the \
                            disk and the kernel's log";
/// Probes of one kind that fail in a row before the alarm is raised.
const FAILED_PROBES_MIN: u32 = 2;
const FAILING_TEXT: &str = "its disk answers with errors: check the disk and the kernel's log";
const SLOW_TEXT: &str = "its disk is slow or saturated, so publishers wait unless brokers with faster disks take \
                         over: check the disk, lower the rate, or add brokers";

/// The outcome of a probe that is queued or runs.
type Probe = oneshot::Receiver<io::Result<()>>;

/// The task that watches the disk for faults.
pub(crate) struct DiskFaults {
    /// The disk itself, so that probes are not counted as the broker's reads and flushes.
    pub(crate) device: Arc<dyn Storage>,
    pub(crate) health: Arc<DiskHealth>,
    pub(crate) data_dir: PathBuf,
    pub(crate) deleted_files: DeletedFileWatch,
    /// How many probes have failed in a row: reads, and flushes.
    pub(crate) failed_probes: [u32; 2],
    pub(crate) registry: Registry,
    pub(crate) own_state: Arc<OwnState>,
    pub(crate) metrics: Arc<Metrics>,
}

impl DiskFaults {
    /// Runs until it is dropped. A probe has no data, so its error endangers no receipt.
    pub(crate) async fn run(mut self) -> Infallible {
        let mut probes = [(Direction::Read, None), (Direction::Write, None)];
        loop {
            tokio::time::sleep(TICK).await;
            let stall = self.health.activity.lock().tick();
            self.deleted_files.tick();
            self.publish(stall);
            let is_slow = self.health.meter.lock().tick();
            self.publish_slow(is_slow);
            let damaged = self.health.unreadable.lock().tick();
            for (path, why) in damaged {
                self.pass_on(&path, why);
            }
            self.request_checks();
            for (direction, probe) in &mut probes {
                let [reads, flushes] = &mut self.failed_probes;
                let failed = match direction {
                    Direction::Read => reads,
                    Direction::Write => flushes,
                };
                match probe.as_mut().map(Probe::try_recv) {
                    Some(Err(TryRecvError::Empty)) => continue,
                    Some(Ok(Ok(()))) => *failed = 0,
                    Some(Ok(Err(error))) => {
                        if *failed == 0 {
                            tracing::warn!(folder = %self.data_dir.display(), %error, "a probe of the disk has failed");
                        }
                        *failed = failed.saturating_add(1);
                    }
                    _ => {}
                }
                let is_due = *failed > 0 || self.is_probe_due(*direction, is_slow);
                *probe = is_due.then(|| self.probe(*direction));
            }
        }
    }

    /// A slow disk without writes is probed at each tick, to learn when it is fast again.
    fn is_probe_due(&self, direction: Direction, is_slow: bool) -> bool {
        let activity = self.health.activity.lock();
        activity.is_probe_due(direction)
            || (is_slow && direction == Direction::Write && activity.has_no_writes())
    }

    fn publish(&self, stall: Option<DiskStall>) {
        let is_failing = self
            .failed_probes
            .iter()
            .any(|failed| *failed >= FAILED_PROBES_MIN);
        let waiting = self
            .deleted_files
            .alarm()
            .or_else(|| stall.map(|_| STALLED_TEXT.to_owned()));
        // Failed probes move no leadership. An election makes all replicas write, which would end
        // every broker that shares the failing storage.
        self.own_state.set_waits_for_disk(waiting.is_some());
        let text = waiting.or_else(|| is_failing.then(|| FAILING_TEXT.to_owned()));
        self.metrics
            .disk_stalled
            .set(f64::from(u8::from(text.is_some())));
        self.own_state.set_alarm(AlarmKind::DiskStalled, text);
        let published = self.registry.disk_stall();
        if *published.borrow() == stall {
            return;
        }
        let folder = self.data_dir.display();
        match (published.send_replace(stall), stall) {
            (None, _) => {
                tracing::error!(%folder, "the disk does not respond")
            }
            (_, None) => tracing::info!(%folder, "the disk responds again"),
            _ => {}
        }
    }

    fn publish_slow(&self, is_slow: bool) {
        if self.own_state.has_alarm(AlarmKind::DiskSlow) == is_slow {
            return;
        }
        let folder = self.data_dir.display();
        if is_slow {
            tracing::warn!(%folder, "the disk is slow or saturated; publishers wait");
        } else {
            tracing::info!(%folder, "the disk keeps up again");
        }
        let text = is_slow.then(|| SLOW_TEXT.to_owned());
        self.own_state.set_alarm(AlarmKind::DiskSlow, text);
    }

    /// Marks the replica with this file as damaged. One that is not open learns it when it opens.
    fn pass_on(&self, path: &Path, why: String) {
        let Some((group, tag)) = group_of_file(path) else {
            return;
        };
        if group == GroupId::new(0) {
            tracing::error!(why, "this broker's copy of the metadata is damaged");
            let text = format!("the metadata: {why}: replace this broker's data directory");
            self.own_state
                .set_alarm(AlarmKind::ReplicaDamaged, Some(text));
        } else if let Some(partition) = self.registry.by_group(group)
            && partition.spec().tag == tag
        {
            partition.health().note_damage(why);
        }
    }

    /// Has the reported files read again. Their readers may have gone to other replicas for good.
    fn request_checks(&self) {
        let due = self.health.unreadable.lock().due();
        let mut has_metadata = false;
        for (group, _) in due.iter().filter_map(|path| group_of_file(path)) {
            self.registry.check_suspicion(group);
            has_metadata |= group == GroupId::new(0);
        }
        if !has_metadata && self.own_state.has_alarm(AlarmKind::ReplicaDamaged) {
            tracing::info!("this broker's copy of the metadata is intact again");
            self.own_state.set_alarm(AlarmKind::ReplicaDamaged, None);
        }
    }

    /// A probe waits for the same threads as the broker's own work, so it notices if all are stuck.
    fn probe(&self, direction: Direction) -> Probe {
        let (sender, probe) = oneshot::channel();
        let device = Arc::clone(&self.device);
        let health = Arc::clone(&self.health);
        let path = self.data_dir.join(PROBED_FILE);

        let queued = health.activity.lock().begin(direction, true);
        let began = health.clock.monotonic();
        let work = move || {
            health.activity.lock().end(queued);
            let probed = health.track(direction, || touch(&*device, &path, direction));
            let answer = probed.unwrap_or_else(|error| {
                // A deleted file and a lack of descriptors have checks of their own.
                tracing::debug!(path = %path.display(), %error, "could not probe the disk");
                Ok(())
            });
            if direction == Direction::Write {
                health.activity.lock().note_probe_flushed();
                let took = health.clock.monotonic().saturating_sub(began);
                health.meter.lock().note_probe(took);
            }
            // The broker may have stopped.
            drop(sender.send(answer));
        };
        let pool = match direction {
            Direction::Read => IoPool::Read,
            Direction::Write => IoPool::Flush,
        };
        self.device.submit(pool, Box::new(work));
        probe
    }
}

fn group_of_file(path: &Path) -> Option<(GroupId, GroupTag)> {
    group_of_dir(path.parent()?.file_name()?.to_str()?)
}

/// Makes the device read or flush. The inner result is that of the device.
fn touch(device: &dyn Storage, path: &Path, direction: Direction) -> io::Result<io::Result<()>> {
    let file = device.open(path, Access::Read)?;
    if direction == Direction::Write {
        return Ok(file.sync_data());
    }
    file.release_cache(0..RELEASED_BYTES);
    Ok(file.read_at(&mut [0], 0).map(drop))
}
