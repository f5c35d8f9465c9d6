//! Finds out that the disk is slow, or that it hangs, also on an idle broker. Passes damaged files
//! on to the repair.
//!
//! The probes write nothing, so they work on a full disk: one reads a small file past the page
//! cache, the other flushes it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::GroupId;
use quorate_storage::{Access, File, IoPool, Storage};
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

use crate::alarms::{AlarmKind, OwnState};
use crate::metrics::Metrics;
use crate::monitor::disk_activity::Direction;
use crate::monitor::watched_storage::DiskHealth;
use crate::partition::{DiskStall, Registry, group_of_dir};
use crate::replication::Poison;

/// The unit of time of the disk's activity and of its unreadable files.
const TICK: Duration = Duration::from_secs(1);
/// Every data directory has this file.
const PROBED_FILE: &str = "storage.json";
/// At least one page on every machine: only whole pages leave the cache.
const RELEASED_BYTES: u64 = 64 << 10;
/// The buffer for a file that is read again.
const READ_BYTES: usize = 1 << 20;
const STALLED_TEXT: &str = "its disk does not respond, so other brokers take over its leaderships if they can: check the \
                            disk and the kernel's log";
const SLOW_TEXT: &str = "its disk is slow or saturated, so publishers wait: lower their rate, add brokers, or use a \
                         faster disk";

/// The outcome of a probe that is queued or runs.
type Probe = oneshot::Receiver<Result<(), Poison>>;

/// The task that watches the disk for faults.
pub(crate) struct DiskFaults {
    /// The disk itself, so that probes are not counted as the broker's reads and flushes.
    pub(crate) device: Arc<dyn Storage>,
    pub(crate) health: Arc<DiskHealth>,
    pub(crate) data_dir: PathBuf,
    pub(crate) registry: Registry,
    pub(crate) own_state: Arc<OwnState>,
    pub(crate) metrics: Arc<Metrics>,
}

impl DiskFaults {
    /// Returns only if the flush of a probe fails, which is final like that of any other.
    pub(crate) async fn run(self) -> Poison {
        let mut probes = [(Direction::Read, None), (Direction::Write, None)];
        loop {
            tokio::time::sleep(TICK).await;
            let stall = self.health.activity.lock().tick();
            self.publish(stall);
            let is_slow = self.health.meter.lock().tick();
            self.publish_slow(is_slow);
            let damaged = self.health.unreadable.lock().tick();
            for (path, why) in damaged {
                self.pass_on(&path, why);
            }
            let suspects = self.health.unreadable.lock().due_suspects();
            suspects.into_iter().for_each(|path| self.read_again(path));
            for (direction, probe) in &mut probes {
                match probe.as_mut().map(Probe::try_recv) {
                    Some(Err(TryRecvError::Empty)) => continue,
                    Some(Ok(Err(poison))) => return poison,
                    _ => {}
                }
                let is_due = self.health.activity.lock().is_probe_due(*direction);
                *probe = is_due.then(|| self.probe(*direction));
            }
        }
    }

    fn publish(&self, stall: Option<DiskStall>) {
        let published = self.registry.disk_stall();
        if *published.borrow() == stall {
            return;
        }
        let folder = self.data_dir.display();
        match (published.send_replace(stall), stall) {
            (None, _) => {
                tracing::error!(%folder, "the disk does not respond; transferring the leaderships")
            }
            (_, None) => tracing::info!(%folder, "the disk responds again"),
            _ => {}
        }
        let text = stall.map(|_| STALLED_TEXT.to_owned());
        self.own_state.set_alarm(AlarmKind::DiskStalled, text);
        let is_stalled = u8::from(stall.is_some());
        self.metrics.disk_stalled.set(f64::from(is_stalled));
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
        let name = path.parent().and_then(Path::file_name);
        let Some((group, tag)) = name.and_then(|name| group_of_dir(name.to_str()?)) else {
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

    /// Reads a file that has failed once. Its reader may have gone to another replica for good.
    fn read_again(&self, path: PathBuf) {
        let (device, health) = (Arc::clone(&self.device), Arc::clone(&self.health));
        let work = move || {
            // Retention may have removed it, which is no damage.
            if let Ok(file) = device.open(&path, Access::Read)
                && let Err(error) = read_whole(&*file)
            {
                health.unreadable.lock().note(&path, &error);
            }
        };
        self.device.submit(IoPool::Background, Box::new(work));
    }

    /// A probe waits for the same threads as the broker's own work, so it notices if all are stuck.
    fn probe(&self, direction: Direction) -> Probe {
        let (sender, probe) = oneshot::channel();
        let (device, health) = (Arc::clone(&self.device), Arc::clone(&self.health));
        let path = self.data_dir.join(PROBED_FILE);
        let queued = health.activity.lock().begin(direction, true);
        let work = move || {
            health.activity.lock().end(queued);
            let probed = health.track(direction, || touch(&*device, &path, direction));
            let flushed = probed.unwrap_or_else(|error| {
                // An error is a response too. The files that matter have readers of their own.
                tracing::debug!(path = %path.display(), %error, "could not probe the disk");
                Ok(())
            });
            if direction == Direction::Write {
                health.activity.lock().note_probe_flushed();
            }
            let poison = |error: io::Error| Poison {
                path,
                error: error.to_string(),
            };
            // The broker may have stopped.
            drop(sender.send(flushed.map_err(poison)));
        };
        let pool = match direction {
            Direction::Read => IoPool::Read,
            Direction::Write => IoPool::Flush,
        };
        self.device.submit(pool, Box::new(work));
        probe
    }
}

fn read_whole(file: &dyn File) -> io::Result<()> {
    let (mut buffer, mut position) = (vec![0; READ_BYTES], 0);
    while let count @ 1.. = file.read_at(&mut buffer, position)? {
        position += count as u64;
    }
    Ok(())
}

/// Makes the device read or flush. The inner result is that of the flush.
fn touch(device: &dyn Storage, path: &Path, direction: Direction) -> io::Result<io::Result<()>> {
    let file = device.open(path, Access::Read)?;
    if direction == Direction::Write {
        return Ok(file.sync_data());
    }
    file.release_cache(0..RELEASED_BYTES);
    file.read_at(&mut [0], 0)?;
    Ok(Ok(()))
}
