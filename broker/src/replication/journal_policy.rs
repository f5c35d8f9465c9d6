//! Decides when writes go through the journal, and when it is rotated.

use std::time::Duration;

use quorate_protocol::GroupId;
use quorate_protocol::internal::millis;
use quorate_storage::{Journal, Storage};

/// Age in milliseconds at which a generation ends. It limits how long the journal keeps copies of
/// deleted records.
const GENERATION_MS: u64 = 30_000;
/// Length at which a generation ends. It limits the disk space of the journal, and what a start
/// after a crash reads into memory.
const GENERATION_BYTES: u64 = 64 << 20;
/// Files are reused while generations end within this time. A copy then leaves the disk after two
/// such generations and one of any age, which is less than a minute.
const REUSE_WITHIN: Duration = Duration::from_secs(10);
/// A log with so many bytes that only the journal has flushed does not wait for the rotation. All
/// acks wait behind its flush, for 8 ms at 125 MiB/s.
const BACKLOG_BYTES: u64 = 1 << 20;
/// With little memory, that length is the account divided by this.
const ACCOUNT_PART: u64 = 8;
const _: () = assert!(
    2 * GENERATION_BYTES < Journal::GENERATION_BYTES_MAX,
    "a generation takes no more writes before its file is full"
);
/// After so many small writes in a row, a group counts as writing alone. It then flushes its own
/// log, and writes its entries once.
const ALONE_AFTER: u32 = 16;

/// From so many bytes per second in small writes on, copying all of them costs more than it saves.
const BUSY_BYTES_PER_SECOND: u64 = 8 << 20;
/// The time over which that rate is measured.
const RATE_INTERVAL: Duration = Duration::from_millis(250);

/// What a rotation leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rotation {
    /// A new generation.
    Begin,
    /// A new generation, in the file of an old one if there is any.
    Reuse,
    /// No generation.
    End,
}

/// The state of the current generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Current {
    /// There is none, or it takes no more writes.
    Unavailable,
    Unused,
    Used,
}

/// The state of a shard's journal.
#[derive(Debug)]
pub(super) struct JournalPolicy {
    generation_age: Duration,
    generation_bytes: u64,
    backlog_bytes: u64,
    /// What the journal has taken since a log was last flushed for its backlog.
    bytes_since_early_flush: u64,
    /// The shard has stopped.
    is_closed: bool,
    disk_low: bool,
    /// The group of the last small write, and how many it has had in a row.
    streak: Option<(GroupId, u32)>,
    current: Current,
    /// Time since the last rotation; `None` while the journal has no files and may begin a
    /// generation at once.
    age: Option<Duration>,
    rotating: bool,
    /// The last rotation found no space. The next one is not before its time.
    failed: bool,
    rate: SmallWriteRate,
}

/// The bytes of small writes, whether or not they go through the journal. Those of the journal
/// alone would fall as soon as larger writes avoid it.
#[derive(Debug, Default)]
struct SmallWriteRate {
    bytes: u64,
    elapsed: Duration,
    /// The result of the last complete interval.
    is_high: bool,
}

impl SmallWriteRate {
    fn tick(&mut self, tick: Duration) {
        self.elapsed += tick;
        if self.elapsed >= RATE_INTERVAL {
            let high = BUSY_BYTES_PER_SECOND.saturating_mul(millis(self.elapsed)) / 1_000;
            *self = Self {
                is_high: self.bytes >= high,
                ..Self::default()
            };
        }
    }
}

impl JournalPolicy {
    /// `empty`: the journal has no generation from before the start.
    pub(super) fn new(storage: &dyn Storage, empty: bool) -> Self {
        let age_ms = storage.threshold("journal age", 100, GENERATION_MS);
        Self {
            generation_age: Duration::from_millis(age_ms),
            generation_bytes: storage.threshold("journal length", 64 << 10, GENERATION_BYTES),
            backlog_bytes: storage.threshold("journal backlog", 4 << 10, BACKLOG_BYTES),
            bytes_since_early_flush: 0,
            is_closed: false,
            disk_low: false,
            streak: None,
            current: Current::Unavailable,
            age: (!empty).then_some(Duration::ZERO),
            rotating: false,
            failed: false,
            rate: SmallWriteRate::default(),
        }
    }

    /// Shortens the generations, so that a start can read them within an account of this size.
    pub(super) fn fit_into(&mut self, account_bytes: u64) {
        self.generation_bytes = self.generation_bytes.min(account_bytes / ACCOUNT_PART);
    }

    pub(super) const fn generation_age(&self) -> Duration {
        self.generation_age
    }

    pub(super) const fn close(&mut self) {
        self.is_closed = true;
    }

    pub(super) const fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// A disk with little space gives none to the journal.
    pub(super) const fn set_disk_low(&mut self, low: bool) {
        self.disk_low = low;
    }

    pub(super) const fn is_disk_low(&self) -> bool {
        self.disk_low
    }

    pub(super) const fn needs_ticks(&self) -> bool {
        self.age.is_some()
    }

    /// Whether small writes go through the journal now.
    pub(super) fn accepts(&self) -> bool {
        self.current != Current::Unavailable && self.is_useful()
    }

    fn is_useful(&self) -> bool {
        let shared = self.streak.is_some_and(|(_, count)| count < ALONE_AFTER);
        shared && !self.is_closed && !self.disk_low
    }

    /// Whether the journal is in use, and small writes add up to a high rate.
    pub(super) fn is_busy(&self) -> bool {
        self.accepts() && self.rate.is_high
    }

    /// Counts the bytes of a small write. Time is counted only while the journal has files.
    pub(super) fn count_bytes(&mut self, bytes: usize) {
        if self.needs_ticks() {
            self.rate.bytes += bytes as u64;
        }
    }

    /// Counts a small write.
    pub(super) fn write(&mut self, group: GroupId) -> Option<Rotation> {
        let count = match self.streak {
            // The first group counts as alone, so that a shard with one busy group never begins a
            // journal.
            None => ALONE_AFTER,
            Some((last, count)) if last == group => count.saturating_add(1),
            Some(_) => 1,
        };
        self.streak = Some((group, count));
        let needed = self.current == Current::Unavailable && self.is_useful() && !self.failed;
        self.start(needed.then_some(Rotation::Begin))
    }

    /// Counts a write, and returns whether it must flush its log, which has this `backlog`. Logs
    /// with equal loads are due together, so they take turns, at twice the rate of the writes.
    pub(super) const fn claim_early_flush(&mut self, bytes: u64, backlog: u64) -> bool {
        self.bytes_since_early_flush += bytes;
        let has_turn = self.bytes_since_early_flush >= self.backlog_bytes / 2 && !self.rotating;
        let flushes = has_turn && backlog >= self.backlog_bytes;
        if flushes {
            self.bytes_since_early_flush = 0;
        }
        flushes
    }

    /// An append has given the current generation this length; `None` if it was refused.
    pub(super) fn appended(&mut self, length: Option<u64>) -> Option<Rotation> {
        let length = length.unwrap_or(u64::MAX);
        if self.current != Current::Unavailable {
            // At twice its length a generation takes no more writes: the logs are flushed more
            // slowly than the journal grows. This limits the disk space, and the memory of a start
            // after a crash.
            self.current = if length < 2 * self.generation_bytes {
                Current::Used
            } else {
                Current::Unavailable
            };
        }
        let due = length >= self.generation_bytes && self.is_useful() && !self.failed;
        self.start(due.then_some(self.continuation()))
    }

    pub(super) fn tick(&mut self, tick: Duration) -> Option<Rotation> {
        let age = self.age.as_mut()?;
        *age = age.saturating_add(tick);
        self.rate.tick(tick);
        let due = *age >= self.generation_age || (self.disk_low && self.current == Current::Used);
        let rotation = if self.current == Current::Used && self.is_useful() {
            self.continuation()
        } else {
            Rotation::End
        };
        self.start(due.then_some(rotation))
    }

    /// How the generation after a used one begins.
    fn continuation(&self) -> Rotation {
        if self.age.is_some_and(|age| age <= REUSE_WITHIN) {
            Rotation::Reuse
        } else {
            Rotation::Begin
        }
    }

    fn start(&mut self, rotation: Option<Rotation>) -> Option<Rotation> {
        let rotation = rotation.filter(|_| !self.rotating && !self.is_closed())?;
        self.rotating = true;
        self.age = Some(Duration::ZERO);
        if rotation == Rotation::End {
            self.current = Current::Unavailable;
        }
        Some(rotation)
    }

    /// A rotation has ended the generation, and has `begun` another. It goes on to flush the logs.
    pub(super) const fn switched(&mut self, begun: bool) {
        self.current = if begun {
            Current::Unused
        } else {
            Current::Unavailable
        };
    }

    /// A rotation is over: `done`, or without space. `empty`: the journal has no generation now.
    pub(super) fn rotated(&mut self, done: bool, empty: bool) {
        self.failed = !done;
        self.rotating = false;
        if empty && done {
            self.age = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_storage::SimulatedStorage;

    use super::*;

    const GENERATION_AGE: Duration = Duration::from_millis(GENERATION_MS);
    const GENERATION_BYTES_MAX: u64 = 2 * GENERATION_BYTES;
    const A: GroupId = GroupId::new(1);
    const B: GroupId = GroupId::new(2);
    const MOMENT: Duration = Duration::from_millis(1);

    fn in_use() -> JournalPolicy {
        let mut policy = JournalPolicy::new(&SimulatedStorage::inline(), true);
        assert_eq!(policy.write(A), None);
        assert_eq!(policy.write(B), Some(Rotation::Begin));
        assert!(!policy.accepts());
        finish(&mut policy, Rotation::Begin);
        assert!(policy.accepts());
        policy
    }

    fn finish(policy: &mut JournalPolicy, rotation: Rotation) {
        policy.switched(rotation == Rotation::Begin);
        policy.rotated(true, rotation == Rotation::End);
    }

    #[test]
    fn group_that_writes_alone_flushes_its_own_log() {
        let mut policy = in_use();
        for _ in 2..ALONE_AFTER {
            policy.write(B);
        }
        assert!(policy.accepts());
        policy.write(B);
        assert!(!policy.accepts());
        policy.write(A);
        assert!(policy.accepts());
    }

    #[test]
    fn journal_is_busy_while_the_rate_of_small_writes_is_high() {
        let mut policy = in_use();
        let high = usize::try_from(BUSY_BYTES_PER_SECOND / 4).unwrap();
        for (bytes, is_busy) in [(high - 1, false), (high, true), (high, true), (0, false)] {
            let before = policy.is_busy();
            policy.count_bytes(bytes);
            policy.tick(RATE_INTERVAL - MOMENT);
            assert_eq!(policy.is_busy(), before);
            policy.tick(MOMENT);
            assert_eq!(policy.is_busy(), is_busy);
        }
        policy.count_bytes(high);
        policy.tick(RATE_INTERVAL);
        (0..ALONE_AFTER).for_each(|_| assert_eq!(policy.write(A), None));
        assert!(!policy.is_busy());
    }

    #[test]
    fn generation_ends_by_age_and_an_unused_one_is_the_last() {
        let mut policy = in_use();
        policy.appended(Some(1));
        assert_eq!(policy.tick(GENERATION_AGE - MOMENT), None);
        assert_eq!(policy.tick(MOMENT), Some(Rotation::Begin));
        finish(&mut policy, Rotation::Begin);
        assert_eq!(policy.tick(GENERATION_AGE), Some(Rotation::End));
        finish(&mut policy, Rotation::End);
        assert!(!policy.needs_ticks() && !policy.accepts());
    }

    #[test]
    fn files_are_reused_only_while_generations_fill_quickly() {
        for (age, rotation) in [
            (REUSE_WITHIN, Rotation::Reuse),
            (REUSE_WITHIN + MOMENT, Rotation::Begin),
        ] {
            let mut policy = in_use();
            policy.tick(age);
            assert_eq!(policy.appended(Some(GENERATION_BYTES)), Some(rotation));
        }
    }

    #[test]
    fn logs_with_equal_loads_are_flushed_early_and_in_turns() {
        const WRITE: u64 = 2 << 10;
        for logs in [2, 24, 48] {
            let mut policy = in_use();
            let mut backlogs = vec![0; logs];
            let mut flushed_at = 0;
            for (write, log) in (0..GENERATION_BYTES / WRITE).zip((0..logs).cycle()) {
                if policy.claim_early_flush(WRITE, backlogs[log]) {
                    assert!(backlogs[log] >= BACKLOG_BYTES);
                    assert!((write - flushed_at) * WRITE >= BACKLOG_BYTES / 2);
                    flushed_at = write;
                    backlogs[log] = 0;
                }
                backlogs[log] += WRITE;
                assert!(backlogs[log] < 2 * BACKLOG_BYTES, "{logs} logs");
            }
        }
    }

    #[test]
    fn generation_is_shorter_in_a_small_account() {
        let mut policy = in_use();
        policy.fit_into(8_000);
        assert_eq!(policy.appended(Some(999)), None);
        assert!(policy.appended(Some(1_000)).is_some());
    }

    #[test]
    fn generation_stops_growing_while_a_rotation_is_slow() {
        let mut policy = in_use();
        assert_eq!(policy.appended(Some(GENERATION_BYTES - 1)), None);
        assert!(policy.appended(Some(GENERATION_BYTES)).is_some());
        policy.switched(true);
        assert_eq!(policy.appended(Some(GENERATION_BYTES_MAX - 1)), None);
        assert!(policy.accepts());
        assert_eq!(policy.appended(Some(GENERATION_BYTES_MAX)), None);
        assert!(!policy.accepts());
        policy.rotated(true, false);
        assert_eq!(policy.write(A), Some(Rotation::Begin));
    }

    #[test]
    fn low_disk_ends_the_journal_at_the_next_tick() {
        let mut policy = in_use();
        policy.appended(Some(1));
        policy.set_disk_low(true);
        assert!(!policy.accepts());
        assert_eq!(policy.tick(MOMENT), Some(Rotation::End));
    }

    #[test]
    fn rotation_without_space_is_repeated_only_after_a_while() {
        let mut policy = JournalPolicy::new(&SimulatedStorage::inline(), true);
        policy.write(A);
        assert_eq!(policy.write(B), Some(Rotation::Begin));
        policy.rotated(false, true);
        assert_eq!(policy.write(A), None);
        assert_eq!(policy.tick(GENERATION_AGE), Some(Rotation::End));
        finish(&mut policy, Rotation::End);
        assert_eq!(policy.write(B), Some(Rotation::Begin));
    }
}
