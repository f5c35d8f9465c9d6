//! Decides from the operations that wait for the disk whether it is stalled.
//!
//! Time is counted in ticks of a second, so a pause of the whole process or a jump of the clock
//! ages no operation.

use crate::partition::DiskStall;

/// Ticks that an operation waits before the disk may count as stalled.
const STALL_TICKS: u64 = 6;
/// Replaces `STALL_TICKS` for a write while other flushes complete. The flush of a large file can
/// take long.
const LONG_WRITE_TICKS: u64 = 20;
/// A stall ends when, for `CALM_TICKS`, it would not have begun with this limit either. A disk
/// whose operations take about `STALL_TICKS` therefore stays stalled.
const SLOW_TICKS: u64 = 3;
const _: () = assert!(
    SLOW_TICKS < STALL_TICKS,
    "a stall ends below the limit at which it begins"
);
const CALM_TICKS: u64 = 5;
/// Ticks between two probes of a disk that responds.
const PROBE_TICKS: u64 = 4;

/// The two halves of a disk, which can hang separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    Read,
    /// Flushes, and all else that may wait for the file system's journal.
    Write,
}

/// An operation that has not returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Pending {
    direction: Direction,
    /// A probe that waits for a thread. It is not late while the threads make progress.
    is_queued: bool,
    since: u64,
}

#[derive(Debug, Default)]
struct DirectionState {
    /// When a read or a flush of the broker's own data last returned.
    progressed_at: u64,
    /// Until when the direction counts as stalled.
    stalled_until: u64,
}

/// The operations on one disk. At most one waits for each thread.
#[derive(Debug, Default)]
pub(crate) struct DiskActivity {
    now: u64,
    pending: Vec<Pending>,
    reads: DirectionState,
    writes: DirectionState,
    /// When the flush of a probe last returned. It has no data, so it is no sign of progress.
    probe_flushed_at: u64,
}

impl DiskActivity {
    pub(crate) fn begin(&mut self, direction: Direction, is_queued: bool) -> Pending {
        let pending = Pending {
            direction,
            is_queued,
            since: self.now,
        };
        self.pending.push(pending);
        pending
    }

    pub(crate) fn end(&mut self, ended: Pending) {
        let Some(at) = self.pending.iter().position(|one| *one == ended) else {
            unreachable!("an operation ends once");
        };
        self.pending.swap_remove(at);
    }

    /// Notes that a read or a flush has returned.
    pub(crate) const fn note_progress(&mut self, direction: Direction) {
        self.state_mut(direction).progressed_at = self.now;
    }

    pub(crate) const fn note_probe_flushed(&mut self) {
        self.probe_flushed_at = self.now;
    }

    /// Counts a tick. Returns what the disk does not complete, if it is stalled.
    pub(crate) fn tick(&mut self) -> Option<DiskStall> {
        self.now += 1;
        for direction in [Direction::Read, Direction::Write] {
            let limit = if self.is_stalled(direction) {
                SLOW_TICKS
            } else {
                STALL_TICKS
            };
            if self.has_late_operation(direction, limit) {
                self.state_mut(direction).stalled_until = self.now + CALM_TICKS;
            }
        }
        let reads = self.is_stalled(Direction::Read);
        let flushed_at = self.writes.progressed_at.max(self.probe_flushed_at);
        (reads || self.is_stalled(Direction::Write)).then_some(DiskStall {
            reads,
            flushes: self.now - flushed_at >= SLOW_TICKS,
        })
    }

    /// Whether to probe now. A read may have come from the cache, but a flush makes a probe
    /// needless. While the disk is in doubt, both are probed at each tick.
    pub(crate) fn is_probe_due(&self, direction: Direction) -> bool {
        let is_in_doubt = |one| self.is_stalled(one) || self.has_late_operation(one, SLOW_TICKS);
        let is_idle = direction == Direction::Read || self.now - self.writes.progressed_at > 1;
        is_in_doubt(Direction::Read)
            || is_in_doubt(Direction::Write)
            || (is_idle && self.now.is_multiple_of(PROBE_TICKS))
    }

    /// Whether no write waits, and none was flushed in the last tick.
    pub(crate) fn has_no_writes(&self) -> bool {
        self.now - self.writes.progressed_at > 1
            && self
                .pending
                .iter()
                .all(|one| one.direction == Direction::Read)
    }

    const fn is_stalled(&self, direction: Direction) -> bool {
        self.now < self.state(direction).stalled_until
    }

    fn has_late_operation(&self, direction: Direction, limit: u64) -> bool {
        let is_quiet = self.now - self.state(direction).progressed_at >= limit;
        let mut pending = self.pending.iter().filter(|one| one.direction == direction);
        pending.any(|one| {
            let waited = self.now - one.since;
            // Other reads prove nothing: they may have come from the cache.
            let is_stuck = direction == Direction::Read || waited >= LONG_WRITE_TICKS;
            waited >= limit && (is_quiet || (is_stuck && !one.is_queued))
        })
    }

    const fn state(&self, direction: Direction) -> &DirectionState {
        match direction {
            Direction::Read => &self.reads,
            Direction::Write => &self.writes,
        }
    }

    const fn state_mut(&mut self, direction: Direction) -> &mut DirectionState {
        match direction {
            Direction::Read => &mut self.reads,
            Direction::Write => &mut self.writes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Direction::{Read, Write};
    use super::*;

    /// The tick at which one waiting operation makes the disk stalled, if any does.
    fn stalls_at(direction: Direction, is_queued: bool, others_complete: bool) -> Option<u64> {
        let mut disk = DiskActivity::default();
        disk.begin(direction, is_queued);
        (1..100).find(|_| {
            if others_complete {
                disk.note_progress(direction);
            }
            disk.tick().is_some()
        })
    }

    #[test]
    fn disk_is_stalled_when_nothing_completes() {
        for (direction, is_queued) in [(Read, false), (Read, true), (Write, false), (Write, true)] {
            assert_eq!(stalls_at(direction, is_queued, false), Some(STALL_TICKS));
        }
    }

    #[test]
    fn busy_disk_is_stalled_only_by_an_operation_that_is_stuck() {
        assert_eq!(stalls_at(Read, true, true), None);
        assert_eq!(stalls_at(Write, true, true), None);
        assert_eq!(stalls_at(Read, false, true), Some(STALL_TICKS));
        assert_eq!(stalls_at(Write, false, true), Some(LONG_WRITE_TICKS));
    }

    /// How often the verdict changes on an idle disk whose probes take this many ticks.
    fn changes(ticks: u64) -> usize {
        let mut disk = DiskActivity::default();
        let mut probe: Option<Pending> = None;
        let mut verdicts = vec![false];
        for _ in 0..200 {
            verdicts.push(disk.tick().is_some());
            if let Some(done) = probe.take_if(|probe| disk.now - probe.since >= ticks) {
                disk.end(done);
            } else if probe.is_none() && disk.is_probe_due(Write) {
                probe = Some(disk.begin(Write, false));
            }
        }
        verdicts.dedup();
        verdicts.len() - 1
    }

    #[test]
    fn slow_disk_does_not_flap() {
        assert_eq!([1, 5, 6, 7, 30].map(changes), [0, 0, 1, 1, 1]);
    }

    #[test]
    fn stall_names_what_hangs_and_ends_after_a_calm_time() {
        let mut disk = DiskActivity::default();
        let read = disk.begin(Read, false);
        let stall = (0..STALL_TICKS).map(|_| disk.tick()).last().flatten();
        assert_eq!(
            stall.map(|one| (one.reads, one.flushes)),
            Some((true, true))
        );
        disk.note_probe_flushed();
        assert!(!disk.tick().unwrap().flushes);
        disk.end(read);
        assert_eq!((1..).find(|_| disk.tick().is_none()), Some(CALM_TICKS));
    }

    #[test]
    fn flush_is_probed_only_on_an_idle_disk() {
        let probes = |is_busy: bool| {
            let mut disk = DiskActivity::default();
            let due = (0..10 * PROBE_TICKS).filter(|_| {
                if is_busy {
                    disk.note_progress(Write);
                }
                disk.tick();
                disk.is_probe_due(Write)
            });
            due.count()
        };
        assert_eq!([probes(false), probes(true)], [10, 0]);
    }
}
