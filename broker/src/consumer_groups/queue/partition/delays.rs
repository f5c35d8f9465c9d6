//! Withholds delayed records until their delivery time.
//!
//! The leader reads the delivery times of records before it leases them. For each block of offsets
//! whose unsettled records are all delayed, it persists the earliest time, so that the next leader
//! need not read the block before then.
//!
//! A leader keeps the delivery times of up to 4,194,304 delayed jobs of a group in memory. A block
//! has 4,096 offsets. A partition stores the times of at most 16,384 blocks of one group, and
//! 262,144 blocks of all groups. A new leader reads the blocks without a stored time as soon as it
//! takes over.

use std::time::Duration;

use quorate_protocol::Offset;
use quorate_protocol::internal::micros;

use crate::consumer_groups::queue::partition::QueuePartition;
use crate::consumer_groups::queue::partition::delayed_records::block_range;
use crate::consumer_groups::queue::partition::free_records::ENOUGH;
use crate::consumer_groups::queue::partition::key_order::KeyOrder;
use crate::consumer_groups::strategy::events::TimesRead;
use crate::partition::cursors::{CursorChange, GroupCursor};

/// Minimum time between two writes of the blocks' due times.
const DEFER_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum time between two releases of due records. Each one costs a search, leases and commits,
/// which jobs with close times thus share.
const RELEASE_INTERVAL: Duration = Duration::from_millis(20);

impl QueuePartition {
    /// Loads the persisted due times.
    pub(super) fn load_delays(&mut self, cursor: &GroupCursor) {
        for (block, due_us) in cursor.deferred() {
            let (start, end) = block_range(block);
            let records = self.free.remove(start, end);
            self.delayed.add_unread(block, due_us, &records);
        }
    }

    /// The number of untried records that are known to be due.
    fn timed(&self) -> u64 {
        self.free
            .untried()
            .saturating_sub(self.end.distance_from(self.timed_below))
    }

    /// The first record whose delivery time is needed, unless enough earlier ones can be leased.
    fn next_untimed(&self) -> Option<Offset> {
        let lacks_keys = |keys: &KeyOrder| {
            keys.has_read(self.timed_below) && keys.wants_more(self.delayed.len())
        };
        let is_needed = self.timed() < ENOUGH || self.free.keys().is_some_and(lacks_keys);
        let first = self
            .free
            .all()
            .next_range(self.timed_below)
            .filter(|_| is_needed);
        self.delayed.to_read().first().or_else(|| Some(first?.0))
    }

    /// Whether delivery times are still to be read for records that the counts include.
    pub(crate) fn is_counting(&self) -> bool {
        self.next_untimed()
            .is_some_and(|next| next < self.counted_below)
    }

    /// Whether delivery times from an offset on stay unread until the backlog is shorter.
    pub(super) fn has_untimed_backlog(&self, from: Offset) -> bool {
        let untimed = self.free.all().next_range(self.timed_below.max(from));
        // A busy queue falls just below the limit all the time.
        untimed.is_some() && self.timed() >= ENOUGH / 2
    }

    /// The offset from which times are to be read now.
    pub(crate) fn take_times_read(&mut self, now: Duration) -> Option<Offset> {
        if self.reading_times || now < self.paused_until || !self.is_loaded() {
            return None;
        }
        let first = self.free.all().next_range(self.timed_below);
        self.timed_below = first.map_or(self.end, |(first, _)| first);
        let from = self.next_untimed()?;
        self.reading_times = true;
        Some(from)
    }

    /// Applies the delivery times that were read from `from` on. `wall` is the Unix time.
    pub(crate) fn times_read(
        &mut self,
        now: Duration,
        wall: Duration,
        from: Offset,
        read: TimesRead,
    ) {
        // The partition may have been loaded again since this read began.
        self.reading_times = false;
        let (to, mut times) = match read {
            TimesRead::Times { to, times } => (to, times),
            TimesRead::Removed { start } => return self.miss(start),
            TimesRead::Failed => return self.pause(now),
        };
        self.grow(to);
        for (start, end) in self.delayed.take_read(from, to) {
            self.free.insert(start, end);
        }
        times.retain(|(offset, due_us)| *due_us > micros(wall) && !self.failed.contains(*offset));
        for run in times.chunk_by(|(left, _), (right, _)| left.next() == *right) {
            let (first, _) = run[0];
            let (last, _) = run[run.len() - 1];
            for (start, end) in self.free.remove(first, last.next()) {
                let index = |offset| run.partition_point(|(other, _)| *other < offset);
                self.delayed.add(&run[index(start)..index(end)]);
            }
        }
        if from <= self.timed_below {
            self.timed_below = self.timed_below.max(to);
        }
    }

    /// Frees the records that are due, and persists the due times of blocks.
    pub(crate) fn end_delays(&mut self, now: Duration, wall: Duration) {
        if now >= self.release_at {
            for (start, end) in self.delayed.take_due(micros(wall)).iter() {
                self.free.insert(start, end);
                self.release_at = now + RELEASE_INTERVAL;
            }
        }

        if now < self.defer_at || self.delayed.unstored.is_empty() {
            return;
        }
        self.defer_at = now + DEFER_INTERVAL;
        let mut unstored = std::mem::take(&mut self.delayed.unstored);
        unstored.retain(|block| match self.delayed.due_of(*block) {
            Some(due_us) if self.has_only_delayed(*block) => {
                let block = *block;
                self.changes.push(CursorChange::Defer { block, due_us });
                false
            }
            due => due.is_some(),
        });
        self.delayed.unstored = unstored;
    }

    /// Whether a block is complete, and all its open records are delayed.
    fn has_only_delayed(&self, block: u64) -> bool {
        let (start, end) = block_range(block);
        let reopened = self.writing.as_ref().map(|writing| &writing.reopened);
        let held = self.members.values().map(|leases| &leases.held);
        let sets = [self.free.all(), self.delayed.to_read(), &self.reopening];
        let mut sets = sets.into_iter().chain(reopened).chain(held);
        end <= self.timed_below
            && sets.all(|set| set.within(start, end).next().is_none())
            && self.failed.waiting_in(start, end).next().is_none()
    }

    /// When the next record may be due, or due times have to be persisted. `wall_start` is the Unix
    /// time at monotonic time 0.
    pub(super) fn next_delay_change(&self, wall_start: Duration) -> Option<Duration> {
        let due = self
            .delayed
            .next_due()
            .map(Duration::from_micros)
            .map(|due| due.saturating_sub(wall_start).max(self.release_at));
        // The last block is rarely complete, and is no reason to wake up.
        let first = self
            .delayed
            .unstored
            .first()
            .map(|block| block_range(*block).1);
        let defer = first
            .filter(|end| *end <= self.timed_below)
            .map(|_| self.defer_at);
        due.into_iter().chain(defer).min()
    }
}
