//! Notices that this broker has not run for a while, in which it could hear no peer. No I/O, no
//! clock: time is an argument.

use std::time::Duration;

/// Compares the times at which the broker looks at its peers with the period of those looks.
#[derive(Debug)]
pub(super) struct OwnStall {
    period: Duration,
    last_look: Duration,
    ended_at: Option<Duration>,
}

impl OwnStall {
    pub(super) const fn new(now: Duration, period: Duration) -> Self {
        Self {
            period,
            last_look: now,
            ended_at: None,
        }
    }

    /// Returns how late this look is, if that is a whole period or more.
    pub(super) fn note_look(&mut self, now: Duration) -> Option<Duration> {
        let due = std::mem::replace(&mut self.last_look, now) + self.period;
        let late = now.saturating_sub(due);
        if late < self.period {
            return None;
        }

        self.ended_at = Some(now);
        Some(late)
    }

    /// Whether a stall has ended less than `time` before the last look.
    pub(super) fn has_ended_within(&self, time: Duration) -> bool {
        self.ended_at.is_some_and(|at| self.last_look < at + time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn look_that_is_a_period_late_is_one_stall() {
        let ms = Duration::from_millis;
        let mut stall = OwnStall::new(ms(0), ms(250));
        assert_eq!(stall.note_look(ms(499)), None);
        assert!(!stall.has_ended_within(ms(1_000)));

        assert_eq!(stall.note_look(ms(999)), Some(ms(250)));
        assert_eq!(stall.note_look(ms(1_099)), None);
        assert!(stall.has_ended_within(ms(101)));
        assert!(!stall.has_ended_within(ms(100)));
    }
}
