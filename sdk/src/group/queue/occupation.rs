//! Whether the application has enough work. The time is an argument.
//!
//! Retries that keep failing yield to other jobs, but a leader sees only its own partitions. So it
//! gives out such retries before their turn only to a member that is not *occupied*.

use std::time::Duration;

/// An application lacks work once it has had a free slot for this long, and two round trips. That
/// covers the commit for which the next record of a key waits.
const FREE_TIME: Duration = Duration::from_millis(100);
/// How long that finding holds. A member that has only such retries loses a tenth of its time.
const LACKING_TIME: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Occupation {
    /// A member without retries sends no reports, and sets no timers for them.
    pub(crate) has_retries: bool,
    free_since: Option<Duration>,
    lacks_work_until: Duration,
}

impl Occupation {
    /// The application asks for a record, and there is none.
    pub(crate) fn note_free_slot(&mut self, now: Duration) {
        self.free_since.get_or_insert(now);
    }

    /// A record has ended while the application did not ask for another one.
    pub(crate) const fn note_full(&mut self) {
        self.free_since = None;
    }

    /// From when on an application that keeps asking lacks work.
    pub(super) fn ends_at(&self, rtt: Duration) -> Option<Duration> {
        Some(self.free_since? + FREE_TIME + 2 * rtt)
    }

    pub(super) fn check(&mut self, now: Duration, is_asking: bool, rtt: Duration) -> bool {
        if is_asking && self.ends_at(rtt).is_some_and(|end| end <= now) {
            self.lacks_work_until = now + LACKING_TIME;
        }
        self.has_retries && now >= self.lacks_work_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RTT: Duration = Duration::from_millis(10);

    #[test]
    fn only_a_long_wait_ends_the_occupation_for_a_time() {
        let mut occupation = Occupation {
            has_retries: true,
            ..Occupation::default()
        };
        let end = FREE_TIME + 2 * RTT;

        occupation.note_free_slot(Duration::ZERO);
        assert!(occupation.check(end - RTT, true, RTT));
        assert!(!occupation.check(end, true, RTT));

        occupation.note_full();
        assert!(!occupation.check(end + LACKING_TIME - RTT, true, RTT));
        assert!(occupation.check(end + LACKING_TIME, true, RTT));
    }
}
