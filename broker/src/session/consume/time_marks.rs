//! Time marks: send the current time to a subscriber of an idle partition, so that it can return
//! records of other partitions without waiting for this one.

use std::time::Duration;

use quorate_protocol::MarkTimes;

/// The shortest time between two marks.
const INTERVAL_MIN: Duration = Duration::from_millis(5);

/// When to send the next mark.
#[derive(Debug)]
pub(super) struct TimeMarks {
    interval: Duration,
    due: Duration,
}

impl TimeMarks {
    /// The first mark is due at once. `now` is monotonic.
    pub(super) fn new(wanted: MarkTimes, now: Duration) -> Self {
        let interval = Duration::from_millis(wanted.every_ms.into());
        Self {
            interval: interval.max(INTERVAL_MIN),
            due: now,
        }
    }

    /// Whether a mark is due. If so, the next one follows after the interval.
    pub(super) fn take_due(&mut self, now: Duration) -> bool {
        let due = self.due <= now;
        if due {
            self.due = now + self.interval;
        }
        due
    }

    /// When the next mark is due.
    pub(super) const fn next(&self) -> Duration {
        self.due
    }
}
