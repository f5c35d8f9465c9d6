//! Watches the free space of the data directory's disk, and refuses publishing when it is too low.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_storage::{IoPool, ReservedStorage, RestoringStorage, Space, Storage};
use tokio::sync::{Notify, oneshot, watch};
use tokio_util::sync::CancellationToken;

use crate::clock::Clock;
use crate::config;
use crate::metadata::LocalStatus;
use crate::metrics::{Metrics, float};
use crate::monitor::deleted_files::DeletedFileWatch;
use crate::monitor::watched_storage::{DiskHealth, WatchedStorage};
use crate::session::Service;

/// Maximum time between two checks of the free space, normally and while space is low.
const DISK_INTERVAL: Duration = Duration::from_secs(5);
const LOW_DISK_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum bytes written before an early check is triggered.
const UNCHECKED_BYTES_MIN: u64 = 1 << 20;
/// The file that reserves emergency space on the disk.
const RESERVE_FILE: &str = "reserve";
/// Free space must exceed a threshold by this much before the alarm ends.
const DISK_HYSTERESIS_PERCENT: u8 = 2;

/// The disk with the data directory.
#[derive(Clone)]
pub(crate) struct Disk {
    storage: ReservedStorage,
    restoring: Arc<RestoringStorage>,
    pub(crate) health: Arc<DiskHealth>,
    /// Notified when enough was written that the free space should be checked.
    check_due: Arc<Notify>,
}

impl Disk {
    /// Keeps a reserve in the data directory.
    pub(crate) fn new(storage: Arc<dyn Storage>, dir: &Path, clock: Arc<dyn Clock>) -> Self {
        let check_due = Arc::new(Notify::new());
        let notify = Arc::clone(&check_due);
        let check = Box::new(move || notify.notify_one());
        let storage = ReservedStorage::new(storage, dir.join(RESERVE_FILE), check);
        Self {
            restoring: Arc::new(RestoringStorage::new(Arc::new(storage.clone()), dir)),
            storage,
            health: Arc::new(DiskHealth::new(clock)),
            check_due,
        }
    }

    pub(crate) fn deleted_files(&self) -> DeletedFileWatch {
        DeletedFileWatch::new(Arc::clone(&self.restoring), self.volume())
    }

    /// The volume that the broker works with.
    pub(crate) fn volume(&self) -> Arc<dyn Storage> {
        Arc::new(WatchedStorage {
            inner: Arc::clone(&self.restoring) as _,
            health: Arc::clone(&self.health),
        })
    }
}

/// Checks the free disk space, and refuses publishing if it is too low.
pub(crate) struct DiskWatch {
    disk: Disk,
    dir: PathBuf,
    alarm: DiskAlarm,
    local_status: Arc<watch::Sender<LocalStatus>>,
    metrics: Arc<Metrics>,
}

impl DiskWatch {
    pub(crate) fn new(
        config: &config::StorageConfig,
        disk: Disk,
        dir: PathBuf,
        local_status: Arc<watch::Sender<LocalStatus>>,
        metrics: Arc<Metrics>,
    ) -> Self {
        let (warn, stop) = (config.disk_warn_percent, config.disk_stop_percent);
        let alarm = DiskAlarm {
            warn,
            stop,
            state: DiskState::Ample,
            pauses_copies: false,
        };
        Self {
            disk,
            dir,
            alarm,
            local_status,
            metrics,
        }
    }

    pub(crate) async fn run(mut self, service: Arc<Service>, stop: CancellationToken) {
        loop {
            match stop.run_until_cancelled(self.space()).await.flatten() {
                Some(Ok(space)) => self.handle_space(space, &service),
                Some(Err(error)) => {
                    tracing::warn!(folder = %self.dir.display(), %error, "cannot read the free disk space");
                }
                None => return,
            }
            let interval = match self.alarm.state {
                DiskState::Ample => DISK_INTERVAL,
                DiskState::Low | DiskState::Full => LOW_DISK_INTERVAL,
            };
            // The result does not matter: the check is due either way.
            let due = tokio::time::timeout(interval, async {
                tokio::select! {
                    biased;
                    () = self.disk.check_due.notified() => {}
                    () = service.metadata().registry().space().measurement_wanted() => {}
                }
            });
            if stop.run_until_cancelled(due).await.is_none() {
                return;
            }
        }
    }

    async fn space(&self) -> Option<io::Result<Space>> {
        let (sender, receiver) = oneshot::channel();
        let storage = self.disk.storage.clone();
        let dir = self.dir.clone();
        let check = move || drop(sender.send(storage.space(&dir)));
        // Not on the background pool, where this would wait for the preallocation of logs.
        self.disk.storage.submit(IoPool::Read, Box::new(check));
        receiver.await.ok()
    }

    fn handle_space(&mut self, space: Space, service: &Service) {
        let free_percent = free_percent(space);
        let changed = self.alarm.update(free_percent);
        let state = self.alarm.state;
        self.disk.storage.check_after(self.alarm.unchecked(space));
        if state == DiskState::Ample {
            self.disk.storage.refill();
        }
        let reports = service.metadata().registry().space();
        reports.set_own_disk(
            space,
            self.alarm.warn,
            self.alarm.update_pause(free_percent),
        );
        self.metrics.disk_free_bytes.set(float(space.free));
        self.metrics.disk_total_bytes.set(float(space.total));
        self.metrics.disk_state.set(f64::from(state.level()));
        self.local_status.send_modify(|status| {
            status.disk_free_bytes = space.free;
            status.disk_low = state >= DiskState::Low;
            status.disk_full = state == DiskState::Full;
        });
        let Some(state) = changed else {
            return;
        };
        service.refuse_publishing(state == DiskState::Full);
        let dir = self.dir.display();
        let free = space.free;
        match state {
            DiskState::Ample => {
                tracing::info!(folder = %dir, free, free_percent, "disk has enough free space again")
            }
            DiskState::Low => {
                tracing::warn!(folder = %dir, free, free_percent, "disk is nearly full")
            }
            DiskState::Full => {
                tracing::error!(folder = %dir, free, free_percent, "disk is full: publishing is refused");
            }
        }
    }
}

fn free_percent(space: Space) -> u8 {
    let percent = u128::from(space.free) * 100 / u128::from(space.total.max(1));
    u8::try_from(percent).unwrap_or(100)
}

/// How much space is free.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum DiskState {
    Ample,
    Low,
    Full,
}

impl DiskState {
    /// The value in metrics.
    const fn level(self) -> u8 {
        match self {
            Self::Ample => 0,
            Self::Low => 1,
            Self::Full => 2,
        }
    }
}

/// The state of the disk space alarm, with hysteresis.
#[derive(Debug)]
struct DiskAlarm {
    warn: u8,
    stop: u8,
    state: DiskState,
    pauses_copies: bool,
}

impl DiskAlarm {
    /// How many bytes may be written before the next check: half of those that are left until
    /// publishing is refused, so that fast producers cannot use up the rest before it. At most a
    /// hundredth of the disk, so that copies are paused in time also if another program takes
    /// space.
    fn unchecked(&self, space: Space) -> u64 {
        let kept = space.total / 100 * u64::from(self.stop);
        let half = space.free.saturating_sub(kept) / 2;
        half.min(space.total / 100).max(UNCHECKED_BYTES_MIN)
    }

    /// If copies to new replicas must pause, returns the free percentage at which they continue.
    /// They pause halfway from the warning to the refusal of records: a repair can use a disk that
    /// is nearly full, and producers keep some space.
    fn update_pause(&mut self, free_percent: u8) -> Option<u8> {
        let begins = self
            .warn
            .midpoint(self.stop)
            .max(self.stop + DISK_HYSTERESIS_PERCENT);
        let ends = begins + DISK_HYSTERESIS_PERCENT;
        self.pauses_copies = free_percent < if self.pauses_copies { ends } else { begins };
        self.pauses_copies.then_some(ends)
    }

    /// Returns the new state if it has changed.
    fn update(&mut self, free_percent: u8) -> Option<DiskState> {
        let at = |percent| match percent {
            free if free < self.stop => DiskState::Full,
            free if free < self.warn => DiskState::Low,
            _ => DiskState::Ample,
        };
        let now = at(free_percent);
        let without_hysteresis = at(free_percent.saturating_sub(DISK_HYSTERESIS_PERCENT));
        let state = if now > self.state {
            now
        } else {
            without_hysteresis.min(self.state)
        };
        (state != self.state).then(|| {
            self.state = state;
            state
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_alarm_ends_only_well_above_its_threshold() {
        let mut alarm = DiskAlarm {
            warn: 15,
            stop: 5,
            state: DiskState::Ample,
            pauses_copies: false,
        };
        assert_eq!(alarm.update(15), None);
        assert_eq!(alarm.update(14), Some(DiskState::Low));
        assert_eq!(alarm.update(16), None);
        assert_eq!(alarm.update(4), Some(DiskState::Full));
        assert_eq!(alarm.update(6), None);
        assert_eq!(alarm.update(7), Some(DiskState::Low));
        assert_eq!(alarm.update(17), Some(DiskState::Ample));
    }

    #[test]
    fn copies_pause_before_records_are_refused() {
        for (warn, stop, begins) in [(15, 5, 10), (5, 5, 7), (50, 30, 40), (2, 1, 3)] {
            let mut alarm = DiskAlarm {
                warn,
                stop,
                state: DiskState::Ample,
                pauses_copies: false,
            };
            let ends = begins + 2;
            let pauses = [begins, begins - 1, ends - 1, ends].map(|free| alarm.update_pause(free));
            assert_eq!(pauses, [None, Some(ends), Some(ends), None]);
        }
    }

    #[test]
    fn checks_become_frequent_as_the_disk_fills_up() {
        let alarm = DiskAlarm {
            warn: 15,
            stop: 5,
            state: DiskState::Ample,
            pauses_copies: false,
        };
        let unchecked = |free: u64| {
            let space = Space {
                free: free << 20,
                total: 1000 << 20,
            };
            alarm.unchecked(space) >> 20
        };
        assert_eq!(unchecked(850), 10);
        assert_eq!(unchecked(60), 5);
        assert_eq!(unchecked(51), 1);
        assert_eq!(unchecked(10), 1);
    }

    #[test]
    fn free_space_is_rounded_down_to_whole_percent() {
        assert_eq!(free_percent(Space { free: 0, total: 0 }), 0);
        assert_eq!(
            free_percent(Space {
                free: 49,
                total: 1000
            }),
            4
        );
        assert_eq!(
            free_percent(Space {
                free: u64::MAX,
                total: u64::MAX
            }),
            100
        );
    }
}
