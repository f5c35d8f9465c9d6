//! Monotonic append times: the clock's time, but never earlier than the previous entry's.
//!
//! Times in a log never go back, so one leader whose clock is a year ahead would spoil the time of
//! all later records. The time therefore comes from the checked clock, not from the machine's.

use quorate_protocol::HybridTime;

/// Limit on the step from one entry to the next while the log is ahead of the clock. It keeps a
/// clock that is set forward from moving the log further ahead.
const STEP_MICROS_MAX: u64 = 300_000_000;

/// Sets the append times of one log.
///
/// A log is ahead of the clock after it had a leader with a wrong clock. Its time then advances at
/// half the speed until the clock has caught up, so that message ids still expire and segments are
/// still closed.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LogTime {
    /// The last append time that was ahead of the clock.
    given: HybridTime,
    /// The clock's time when that append time was set.
    clock: HybridTime,
}

impl LogTime {
    /// The append time for a new entry, if the entry before it has the time `last`.
    pub(super) fn next(&mut self, now: HybridTime, last: HybridTime) -> HybridTime {
        if now >= last {
            return now;
        }
        // After an entry of another leader, the time that has passed since is unknown.
        let passed = if last == self.given {
            now.micros().saturating_sub(self.clock.micros())
        } else {
            0
        };
        let micros = last.micros() + (passed >> 1).min(STEP_MICROS_MAX);
        let time = HybridTime::from_parts(micros, 0).max(last);
        self.given = time;
        self.clock = now;
        time
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: u64 = 60_000_000;

    const fn at(micros: u64) -> HybridTime {
        HybridTime::from_parts(micros, 0)
    }

    #[test]
    fn entry_gets_the_time_of_the_clock() {
        let mut time = LogTime::default();
        assert_eq!(time.next(at(5), HybridTime::ZERO), at(5));
        assert_eq!(time.next(at(7), at(5)), at(7));
        assert_eq!(time.next(at(7), at(7)), at(7));
    }

    #[test]
    fn log_ahead_of_the_clock_advances_at_half_speed() {
        let mut time = LogTime::default();
        let ahead = 100 * MINUTE;
        let mut last = at(ahead);
        let mut now = 0;
        while now < last.micros() {
            let next = time.next(at(now), last);
            assert!(next >= last, "times never decrease");
            last = next;
            now += MINUTE;
        }
        assert_eq!(now, 2 * ahead - MINUTE);
        assert_eq!(time.next(at(now), last), at(now));
    }

    #[test]
    fn clock_set_forward_moves_the_log_by_minutes_only() {
        let mut time = LogTime::default();
        let day = 1_440 * MINUTE;
        let last = time.next(at(MINUTE), at(10 * day));
        assert_eq!(last, at(10 * day));
        let next = time.next(at(9 * day), last);
        assert_eq!(next, at(10 * day + 5 * MINUTE));
        assert_eq!(time.next(at(MINUTE), next), next, "the clock is set back");
    }

    #[test]
    fn time_since_another_leaders_entry_counts_as_zero() {
        let mut time = LogTime::default();
        time.next(at(MINUTE), at(100 * MINUTE));
        let theirs = at(101 * MINUTE);
        assert_eq!(time.next(at(50 * MINUTE), theirs), theirs);
    }
}
