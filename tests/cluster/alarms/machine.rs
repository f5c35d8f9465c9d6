//! A machine whose clock, load, audit log and disk a test controls.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_broker::Environment;
use quorate_broker::audit::{AuditEvent, AuditLog};
use quorate_broker::clock::Clock;
use quorate_protocol::internal::micros;
use quorate_storage::{Access, BootId, DirEntry, File, IoPool, OpenFiles, Space, Storage, Work};

use crate::alarms::faulty_disk::{FaultyDisk, Hanging};

const PERCENT_BYTES: u64 = 10 << 30;

/// How the machine differs from a healthy one.
#[derive(Debug, Default)]
pub(super) struct Condition {
    /// Time that has passed at once.
    pub(super) skipped: Duration,
    /// How far the wall clock is set back.
    pub(super) behind: Duration,
    pub(super) is_busy: bool,
    pub(super) audit_log_fails: bool,
    /// The task that watches the audit log panics.
    pub(super) audit_log_panics: bool,
    pub(super) used_percent: u64,
    /// The disk is found to be nearly full when a replica is created.
    pub(super) fills_up: bool,
    pub(super) open_files: Option<Arc<OpenFiles>>,
    pub(super) disk: Arc<FaultyDisk>,
}

#[derive(Debug)]
pub(super) struct Machine {
    condition: Arc<Mutex<Condition>>,
    disk: Arc<FaultyDisk>,
    real: Environment,
}

impl Machine {
    pub(super) fn install(condition: &Arc<Mutex<Condition>>, real: Environment) -> Environment {
        let machine = Arc::new(Self {
            condition: Arc::clone(condition),
            disk: Arc::clone(&condition.lock().disk),
            real: real.clone(),
        });
        Environment {
            storage: Arc::clone(&machine) as _,
            clock: Arc::clone(&machine) as _,
            audit: Some(machine),
            ..real
        }
    }
}

impl Clock for Machine {
    fn now_micros(&self) -> u64 {
        let condition = self.condition.lock();
        self.real.clock.now_micros() + micros(condition.skipped) - micros(condition.behind)
    }

    fn monotonic(&self) -> Duration {
        self.real.clock.monotonic() + self.condition.lock().skipped
    }

    fn thread_cpu(&self) -> Option<Duration> {
        let is_busy = self.condition.lock().is_busy;
        Some(if is_busy {
            self.monotonic()
        } else {
            Duration::ZERO
        })
    }
}

impl AuditLog for Machine {
    fn write(&self, _: AuditEvent) {}

    fn has_failed(&self) -> bool {
        let condition = self.condition.lock();
        assert!(!condition.audit_log_panics, "a panic that a test asked for");
        condition.audit_log_fails
    }
}

impl Storage for Machine {
    fn space(&self, _: &Path) -> io::Result<Space> {
        self.disk.wait(Hanging::All);
        Ok(Space {
            free: (100 - self.condition.lock().used_percent) * PERCENT_BYTES,
            total: 100 * PERCENT_BYTES,
        })
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        let mut condition = self.condition.lock();
        if condition.fills_up && path.parent().is_some_and(|parent| parent.ends_with("g")) {
            condition.used_percent = 92;
            return Err(rustix::io::Errno::NOSPC.into());
        }
        drop(condition);
        self.real.storage.create_dir(path)
    }

    fn open(&self, path: &Path, access: Access) -> io::Result<Arc<dyn File>> {
        self.disk.wait(Hanging::All);
        Ok(self.disk.wrap(path, self.real.storage.open(path, access)?))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.disk.wait(Hanging::All);
        self.real.storage.list(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.note_renamed(from);
        self.real.storage.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.disk.wait(Hanging::All);
        self.real.storage.remove(path)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.real.storage.remove_dir(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.wait(Hanging::Flushes);
        self.real.storage.sync_dir(path)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.disk.wait(Hanging::All);
        self.real.storage.exists(path)
    }

    fn created(&self, path: &Path) -> Option<u64> {
        self.real.storage.created(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>> {
        self.real.storage.lock(path)
    }

    fn boot_id(&self) -> io::Result<BootId> {
        self.real.storage.boot_id()
    }

    fn open_files(&self) -> Option<Arc<OpenFiles>> {
        self.condition.lock().open_files.clone()
    }

    fn submit(&self, lane: IoPool, work: Work) {
        self.real.storage.submit(lane, work);
    }
}
