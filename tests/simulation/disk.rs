//! The disk of a simulated host: an in-memory volume with delays and injected faults.
//!
//! Each process gets its own [`Mounted`] storage. After the end of the process that storage has no
//! effect, so that destructors cannot write.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::io::IoSlice;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use quorate_protocol::crc32c;
use quorate_storage::{
    Access, BootId, Crash, DirEntry, File, IoPool, SimulatedStorage, Space, Storage, Work,
};
use tokio::runtime::Handle;

use crate::broker::DATA;
use crate::damage::Damage;
use crate::device::{Device, FileId, Source};
use crate::random::Random;
use crate::trace::{Change, Event};
use crate::{clock, coverage, damage, trace};

/// The length of the header of a segment.
const PAGE: u64 = 4096;
/// How often work that waits for a hung disk checks whether the disk answers again.
const HUNG_INTERVAL: Duration = Duration::from_millis(500);

/// A disk, which is kept when the processes that use it exit.
#[derive(Debug)]
pub(crate) struct Disk {
    seed: u64,
    host: u16,
    volume: Mutex<Arc<SimulatedStorage>>,
    state: Mutex<State>,
    device: Mutex<Device>,
}

#[derive(Debug)]
struct State {
    random: Random,
    /// The range of delays in milliseconds (half-open).
    pace: (u64, u64),
    /// The disk is stalled until this time.
    stalled_until: Duration,
    /// The number of changes until the power fails.
    changes_left: Option<u64>,
    /// The power fails at the next write to a log.
    fails_at_append: bool,
    /// Where the power fails in the running process, and in each of the next ones.
    aim: Option<Aim>,
    later_aims: Vec<Aim>,
    /// Whether the next read and the next write fail.
    failing: [bool; 2],
    /// The file whose next read fails.
    failing_file: Option<PathBuf>,
    /// Even a write into blocks that a file has finds no space.
    refuses_overwrites: bool,
    damaged: bool,
    hang: Option<Hang>,
    /// Whether work of a thread pool is running.
    in_pool: bool,
    /// The calls outside of the thread pools while the disk hung.
    blocking_calls: BTreeSet<String>,
    sector: Option<BadSector>,
}

/// What a disk that never answers leaves to its readers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hang {
    /// The page cache has the files.
    Cached,
    /// Every read needs the device.
    Uncached,
}

/// A sector that stays bad until its file is removed or its directory is renamed.
#[derive(Clone, Debug)]
pub(crate) struct BadSector {
    path: PathBuf,
    bytes: Range<usize>,
    /// Reads fail. Otherwise they return a wrong bit.
    unreadable: bool,
    /// When the broker first read it.
    pub(crate) first_read: Option<Duration>,
}

/// The place in a recovery at which the power fails.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Aim {
    /// After this many changes of any kind.
    Changes(u64),
    /// Between a write and its flush, after `skipped` such writes. Only writes behind the first
    /// page of a file count, and only if its path contains `of`.
    Write { of: &'static str, skipped: u64 },
}

impl Disk {
    pub(crate) fn new(seed: u64, host: u16) -> Arc<Self> {
        let mut random = Random::new(seed, &format!("disk {host}"));
        let pace = random.pick(&[(1, 2), (1, 4), (2, 12)]);
        let state = State {
            random,
            pace,
            stalled_until: Duration::ZERO,
            changes_left: None,
            fails_at_append: false,
            aim: None,
            later_aims: Vec::new(),
            failing: [false; 2],
            failing_file: None,
            refuses_overwrites: false,
            damaged: false,
            hang: None,
            in_pool: false,
            blocking_calls: BTreeSet::new(),
            sector: None,
        };
        Arc::new(Self {
            seed,
            host,
            volume: Mutex::new(Arc::new(SimulatedStorage::inline())),
            state: Mutex::new(state),
            device: Mutex::default(),
        })
    }

    /// Crashes the current process's use of the disk. A power cut keeps only a random part of the
    /// unflushed data.
    pub(crate) fn crash(&self, power_cut: bool) {
        let mut state = self.state.lock();
        state.changes_left = None;
        state.fails_at_append = false;
        state.aim = state.later_aims.pop();
        if let Some(Aim::Changes(changes)) = state.aim {
            state.changes_left = Some(changes);
        }
        let crash = if power_cut {
            Crash::Seeded(state.random.next())
        } else {
            Crash::Process
        };
        self.volume().crash(crash);
    }

    /// Makes the next flush fail, and loses the data that it should have saved.
    pub(crate) fn fail_flush(&self) {
        self.volume().fail_sync_after(0);
    }

    /// Makes the next read fail.
    pub(crate) fn fail_read(&self) {
        self.state.lock().failing[0] = true;
    }

    /// Makes the next read of a file fail. The file need not exist yet.
    pub(crate) fn fail_read_of(&self, path: &Path) {
        self.state.lock().failing_file = Some(path.to_owned());
    }

    /// Whether that read has happened.
    pub(crate) fn has_failed_read(&self) -> bool {
        self.state.lock().failing_file.is_none()
    }

    /// Makes the next write fail half-way.
    pub(crate) fn fail_write(&self) {
        self.state.lock().failing[1] = true;
    }

    /// Whether this read (0) or write (1) must fail.
    fn fails(&self, which: usize) -> bool {
        std::mem::take(&mut self.state.lock().failing[which])
    }

    /// Makes the power fail after this many changes.
    pub(crate) fn fail_power_after(&self, changes: u64) {
        self.state.lock().changes_left = Some(changes);
    }

    /// Makes the power fail at the next write to a log. The first entry of a new leader causes such
    /// a write, so that its voters stop between their vote and that entry.
    pub(crate) fn fail_power_at_append(&self) {
        self.state.lock().fails_at_append = true;
    }

    /// Makes the power fail once in each of the processes that follow the next crash.
    pub(crate) fn fail_power_in_recoveries(&self, aims: &[Aim]) {
        self.state.lock().later_aims = aims.to_vec();
    }

    /// Sets the range of delays in milliseconds (half-open).
    pub(crate) fn set_pace(&self, pace: (u64, u64)) {
        self.state.lock().pace = pace;
    }

    /// Stalls the disk for a while.
    pub(crate) fn stall(&self, time: Duration) {
        self.state.lock().stalled_until = clock::now() + time;
    }

    /// Completes no work until [`Self::clear_faults`].
    pub(crate) fn hang(&self, hang: Hang) {
        self.state.lock().hang = Some(hang);
    }

    /// The calls that would have stopped the broker's own thread, because the disk hung.
    pub(crate) fn blocking_calls(&self) -> BTreeSet<String> {
        self.state.lock().blocking_calls.clone()
    }

    /// Notes a call that needs the device.
    fn note_call(&self, call: &str, path: &Path) {
        let mut state = self.state.lock();
        if state.hang.is_some() && !state.in_pool {
            let call = format!("{call} of {}", path.display());
            state.blocking_calls.insert(call);
        }
    }

    /// Makes a sector unreadable, or flips one of its bits. The broker may be running.
    pub(crate) fn spoil(&self, path: &Path, bytes: Range<usize>, unreadable: bool) {
        let what = if unreadable { "unreadable" } else { "damaged" };
        let line = format!("{}: {} is {what} at {bytes:?}", self.host, path.display());
        trace::log("disk", &line);
        let mut state = self.state.lock();
        if !unreadable {
            let mut content = self.volume().contents(path).unwrap();
            content[bytes.start] ^= 1;
            self.volume().plant(path, &content);
            state.damaged = true;
        }
        state.sector = Some(BadSector {
            path: path.to_owned(),
            bytes,
            unreadable,
            first_read: None,
        });
    }

    /// The bad sector, while its file is in use.
    pub(crate) fn bad_sector(&self) -> Option<BadSector> {
        self.state.lock().sector.clone()
    }

    /// Notes a read; fails if it includes an unreadable sector. A read from the page cache then
    /// finds nothing, and does not reach the sector.
    fn read(&self, path: &Path, position: u64, length: usize, waits: bool) -> io::Result<()> {
        let start = usize::try_from(position).unwrap();
        let is_read = |sector: &&mut BadSector| {
            sector.path == path && start < sector.bytes.end && sector.bytes.start < start + length
        };
        let mut state = self.state.lock();
        if state
            .failing_file
            .take_if(|file| waits && file == path)
            .is_some()
        {
            return Err(rustix::io::Errno::IO.into());
        }
        let Some(sector) = state.sector.as_mut().filter(is_read) else {
            return Ok(());
        };
        if waits || !sector.unreadable {
            sector.first_read.get_or_insert_with(clock::now);
        }
        if sector.unreadable {
            Err(rustix::io::Errno::IO.into())
        } else {
            Ok(())
        }
    }

    /// Forgets the bad sector if it is in this file or directory, which is no longer in use.
    fn release(&self, path: &Path) {
        let sector = &mut self.state.lock().sector;
        sector.take_if(|sector| sector.path.starts_with(path));
    }

    /// Limits the free space; `None` removes the limit.
    pub(crate) fn limit_space(&self, bytes: Option<u64>) {
        self.volume().limit_space(bytes);
        self.state.lock().refuses_overwrites = false;
    }

    /// Leaves no space at all, as on a full copy-on-write file system. On any other, a log keeps
    /// writing into the blocks that it has preallocated.
    pub(crate) fn fill(&self) {
        self.limit_space(Some(0));
        self.state.lock().refuses_overwrites = true;
    }

    /// Damages flushed bytes in a file whose path contains `of`; returns whether there was such a
    /// file. The broker must be stopped.
    pub(crate) fn damage(&self, damage: Damage, of: &str) -> bool {
        let mut state = self.state.lock();
        let volume = self.volume();
        let done = damage::inflict(damage, of, &volume, Path::new(DATA), &mut state.random);
        let Some(what) = done else { return false };
        state.damaged = true;
        trace::log("disk", &format!("{}: {what}", self.host));
        true
    }

    /// Copies the data directory.
    pub(crate) fn copy(&self) -> Vec<(PathBuf, Vec<u8>)> {
        damage::copy(&self.volume(), Path::new(DATA))
    }

    /// Replaces the data directory by an earlier copy.
    pub(crate) fn restore(&self, copy: &[(PathBuf, Vec<u8>)]) {
        self.replace();
        let volume = self.volume();
        for (path, bytes) in copy {
            let dirs: Vec<_> = path.ancestors().skip(1).collect();
            for dir in dirs.into_iter().rev() {
                if !volume.exists(dir).unwrap() {
                    volume.create_dir(dir).unwrap();
                }
            }
            volume.plant(path, bytes);
        }
        self.state.lock().damaged = true;
    }

    /// The content of a file in the data directory.
    pub(crate) fn text(&self, file: &str) -> String {
        let bytes = self.volume().contents(&Path::new(DATA).join(file));
        String::from_utf8(bytes.unwrap_or_default()).unwrap_or_default()
    }

    /// Replaces the disk by an empty one.
    pub(crate) fn replace(&self) {
        let old = std::mem::replace(
            &mut *self.volume.lock(),
            Arc::new(SimulatedStorage::inline()),
        );
        // A killed process may keep its files open, so their memory is released here.
        damage::erase(&old, Path::new(DATA));
        self.state.lock().damaged = false;
    }

    /// Whether flushed bytes were damaged since the disk was replaced.
    pub(crate) fn is_damaged(&self) -> bool {
        self.state.lock().damaged
    }

    /// Removes all pending faults.
    pub(crate) fn clear_faults(&self) {
        self.limit_space(None);
        self.device().mend();
        self.volume().fail_sync_after(u64::MAX);
        let mut state = self.state.lock();
        state.stalled_until = Duration::ZERO;
        state.changes_left = None;
        state.fails_at_append = false;
        state.aim = None;
        state.later_aims = Vec::new();
        state.failing = [false; 2];
        state.failing_file = None;
        state.hang = None;
        state.sector = None;
    }

    pub(crate) fn device(&self) -> MutexGuard<'_, Device> {
        self.device.lock()
    }

    /// The volume, without delays and faults.
    pub(crate) fn volume(&self) -> Arc<SimulatedStorage> {
        Arc::clone(&self.volume.lock())
    }

    fn record(&self, what: Change, position: u64, length: usize, checksum: u32) {
        trace::record(Event::Wrote {
            host: self.host,
            what,
            position,
            length,
            checksum,
        });
    }
}

/// The storage of one process.
#[derive(Debug)]
pub(crate) struct Mounted {
    disk: Arc<Disk>,
    power: Arc<Power>,
    lanes: [Arc<Mutex<Queue>>; 3],
}

/// Whether a process is running, as its disk and its sockets see it.
#[derive(Debug, Default)]
pub(crate) struct Power(Mutex<Supply>);

/// The state of a process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Supply {
    #[default]
    On,
    /// The process was killed.
    Off,
    /// An injected power failure has occurred, and the simulator has not handled it yet.
    Failed,
}

impl Power {
    pub(crate) fn supply(&self) -> Supply {
        *self.0.lock()
    }

    pub(crate) fn switch_off(&self) {
        *self.0.lock() = Supply::Off;
    }

    fn check(&self) -> io::Result<()> {
        match self.supply() {
            Supply::On => Ok(()),
            Supply::Off | Supply::Failed => Err(io::Error::other("the process has ended")),
        }
    }
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<Work>,
    /// When the last queued work of a sequential lane is done.
    busy_until: Duration,
}

impl std::fmt::Debug for Queue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Queue").field(&self.waiting.len()).finish()
    }
}

impl Mounted {
    pub(crate) fn new(disk: &Arc<Disk>, power: &Arc<Power>) -> Self {
        Self {
            disk: Arc::clone(disk),
            power: Arc::clone(power),
            lanes: Default::default(),
        }
    }

    /// Records a change of a directory, unless the power fails before it.
    fn change_names(&self, what: Change, path: &Path) -> io::Result<()> {
        change(&self.disk, &self.power)?;
        self.disk.note_call("a change", path);
        let name = path.as_os_str().as_encoded_bytes();
        self.disk.record(what, 0, name.len(), crc32c(name));
        Ok(())
    }

    fn delay(&self, lane: IoPool, queue: &mut Queue) -> Duration {
        let mut state = self.disk.state.lock();
        let (least, most) = state.pace;
        let took = Duration::from_millis(state.random.within(least..most));
        let from = clock::now().max(state.stalled_until);
        if lane != IoPool::Background {
            return from + took - clock::now();
        }
        queue.busy_until = queue.busy_until.max(from) + took;
        queue.busy_until - clock::now()
    }
}

/// Counts a change; fails if the power fails before it.
fn change(disk: &Disk, power: &Power) -> io::Result<()> {
    power.check()?;
    let mut state = disk.state.lock();
    match &mut state.changes_left {
        Some(0) => {
            *power.0.lock() = Supply::Failed;
            return power.check();
        }
        Some(left) => *left -= 1,
        None => {}
    }
    Ok(())
}

impl Storage for Mounted {
    fn open(&self, path: &Path, access: Access) -> io::Result<Arc<dyn File>> {
        self.power.check()?;
        self.disk.note_call("open", path);
        if access == Access::CreateNew {
            self.change_names(Change::Name, path)?;
        }
        Ok(Arc::new(Opened {
            file: self.disk.volume().open(path, access)?,
            id: self.disk.device().id_of(path),
            path: path.to_owned(),
            disk: Arc::clone(&self.disk),
            power: Arc::clone(&self.power),
        }))
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.change_names(Change::Name, path)?;
        self.disk.volume().create_dir(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.power.check()?;
        self.disk.note_call("list", path);
        self.disk.volume().list(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.change_names(Change::Name, to)?;
        self.disk.release(from);
        self.disk.release(to);
        self.disk.volume().rename(from, to)?;
        self.disk.device().renamed(from, to);
        if to
            .parent()
            .is_some_and(|dir| dir.ends_with("partitions-journal"))
        {
            coverage::count(coverage::JOURNAL_REUSED);
        }
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.change_names(Change::Name, path)?;
        self.disk.release(path);
        self.disk.device().removed(path);
        self.disk.volume().remove(path)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.change_names(Change::Name, path)?;
        self.disk.volume().remove_dir(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.change_names(Change::FlushNames, path)?;
        self.disk.device().flush(None)?;
        self.disk.volume().sync_dir(path)
    }

    fn created(&self, path: &Path) -> Option<u64> {
        self.disk.volume().created(path)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.power.check()?;
        self.disk.note_call("exists", path);
        self.disk.volume().exists(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>> {
        self.power.check()?;
        self.disk.volume().lock(path)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        self.power.check()?;
        self.disk.note_call("space", path);
        self.disk.volume().space(path)
    }

    fn read_from_device(&self, path: &Path, position: u64, len: usize) -> io::Result<Vec<u8>> {
        self.power.check()?;
        // Some file systems cannot do this.
        if self.disk.state.lock().random.chance(250) {
            return Err(io::ErrorKind::Unsupported.into());
        }
        self.disk.note_call("a read", path);
        self.disk.read(path, position, len, true)?;
        let mut bytes = self.disk.volume().read_from_device(path, position, len)?;
        let mut device = self.disk.device();
        let file = device.id_of(path);
        device.read(file, position, &mut bytes, Source::Device)?;
        Ok(bytes)
    }

    fn boot_id(&self) -> io::Result<BootId> {
        self.disk.volume().boot_id()
    }

    /// The same on all hosts. One seed in four keeps the usual value; the others take a random
    /// power of two of the least.
    fn threshold(&self, name: &str, least: u64, usual: u64) -> u64 {
        let mut random = Random::new(self.disk.seed, name);
        let doublings = u64::from((usual / least).ilog2());
        if random.chance(2_500) {
            usual
        } else {
            // The smaller of two draws, because a history writes little.
            least << random.within(0..doublings).min(random.within(0..doublings))
        }
    }

    fn submit(&self, lane: IoPool, work: Work) {
        // Destructors of a killed process run outside of a runtime, and must have no effect.
        let (Ok(runtime), Supply::On) = (Handle::try_current(), self.power.supply()) else {
            return;
        };
        let [flush, read, background] = &self.lanes;
        let queue = match lane {
            IoPool::Flush => flush,
            IoPool::Read => read,
            IoPool::Background => background,
        };
        let delay = {
            let mut queue = queue.lock();
            queue.waiting.push_back(work);
            self.delay(lane, &mut queue)
        };
        let queue = Arc::clone(queue);
        let power = Arc::clone(&self.power);
        let disk = Arc::clone(&self.disk);
        drop(runtime.spawn(async move {
            tokio::time::sleep(delay).await;
            while disk.state.lock().hang.is_some() {
                tokio::time::sleep(HUNG_INTERVAL).await;
            }
            // Work is done in the order in which it was submitted, even if its timers fire out of
            // order.
            let work = queue.lock().waiting.pop_front();
            if power.supply() == Supply::On {
                disk.state.lock().in_pool = true;
                work.into_iter().for_each(|work| work());
                disk.state.lock().in_pool = false;
            }
        }));
    }
}

#[derive(Debug)]
struct Opened {
    file: Arc<dyn File>,
    id: FileId,
    path: PathBuf,
    disk: Arc<Disk>,
    power: Arc<Power>,
}

impl Opened {
    /// Whether this file is a log segment. A segment that recovery copies has the suffix `.tmp`
    /// until it is complete.
    fn is_log(&self) -> bool {
        let name = self.path.to_str().unwrap();
        match name.strip_suffix(".tmp") {
            Some(log) => log.ends_with(".seg") && !self.disk.volume().exists(&self.path).unwrap(),
            None => name.ends_with(".seg"),
        }
    }

    /// Lets the power fail before the next change, if this write is the one that is aimed at.
    fn count_aimed(&self, position: u64) {
        let mut state = self.disk.state.lock();
        if let Some(Aim::Write { of, skipped }) = &mut state.aim
            && position >= PAGE
            && self.path.to_str().unwrap().contains(*of)
        {
            match skipped.checked_sub(1) {
                Some(fewer) => *skipped = fewer,
                None => state.changes_left = Some(0),
            }
        }
    }

    fn flush(&self) -> io::Result<()> {
        change(&self.disk, &self.power)?;
        self.disk.note_call("a flush", &self.path);
        self.disk.record(Change::Flush, 0, 0, 0);
        if self.disk.device().flush(Some(self.id)).is_err() {
            self.disk.fail_flush();
        }
        self.file.sync_all()
    }

    /// Reads with the faults of the device.
    fn read(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let count = self.file.read_at(buffer, position)?;
        let device = self.disk.device();
        device.read(self.id, position, &mut buffer[..count], Source::Cache)?;
        Ok(count)
    }
}

impl File for Opened {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.power.check()?;
        if self.disk.fails(0) {
            return Err(io::Error::other("injected read error"));
        }
        self.disk.note_call("a read", &self.path);
        self.disk.read(&self.path, position, buffer.len(), true)?;
        self.read(buffer, position)
    }

    fn read_at_nowait(&self, buffer: &mut [u8], position: u64) -> io::Result<Option<usize>> {
        self.power.check()?;
        // Some reads miss the page cache.
        if self.disk.state.lock().random.chance(500) {
            return Ok(None);
        }
        let is_uncached = self.disk.state.lock().hang == Some(Hang::Uncached);
        if is_uncached
            || self
                .disk
                .read(&self.path, position, buffer.len(), false)
                .is_err()
        {
            return Ok(None);
        }
        // What the device cannot read is not in the page cache.
        Ok(self.read(buffer, position).ok())
    }

    fn release_cache(&self, range: Range<u64>) {
        self.disk.device().release(self.id, &range);
    }

    fn write_vectored_at(&self, slices: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        let mut state = self.disk.state.lock();
        if state.refuses_overwrites {
            self.power.check()?;
            return Err(io::ErrorKind::StorageFull.into());
        }
        if state.fails_at_append && self.is_log() {
            state.changes_left = Some(0);
        }
        drop(state);
        change(&self.disk, &self.power)?;
        self.disk.note_call("a write", &self.path);
        self.count_aimed(position);
        let length = slices.iter().map(|slice| slice.len()).sum();
        let checksum = slices.first().map_or(0, |slice| crc32c(slice));
        self.disk.record(Change::Write, position, length, checksum);
        let written = position..position + length as u64;
        self.disk.device().changed(self.id, &written);
        if !self.path.to_str().unwrap().contains("-journal") {
            self.disk.device().miswrite(self.id, position, slices);
        }
        if self.disk.fails(1) {
            let half = slices.len().div_ceil(2);
            self.file.write_vectored_at(&slices[..half], position)?;
            return Err(io::Error::other("injected write error"));
        }
        self.file.write_vectored_at(slices, position)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.flush()
    }

    fn sync_all(&self) -> io::Result<()> {
        self.flush()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        change(&self.disk, &self.power)?;
        self.disk.note_call("set_len", &self.path);
        self.disk.record(Change::Length, len, 0, 0);
        self.disk.device().changed(self.id, &(len..u64::MAX));
        self.file.set_len(len)
    }

    fn len(&self) -> io::Result<u64> {
        self.power.check()?;
        self.file.len()
    }
}
