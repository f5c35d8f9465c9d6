//! Limits the rate of a warning that each record or partition could cause.

use std::time::Duration;

/// The shortest time between two warnings of one kind from one member.
const INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct WarningLimit {
    next_at: Duration,
    suppressed: u64,
}

impl WarningLimit {
    /// If a warning may be logged now, returns how many were suppressed since the last one.
    pub(super) fn admit(&mut self, now: Duration) -> Option<u64> {
        if now < self.next_at {
            self.suppressed += 1;
            return None;
        }
        self.next_at = now + INTERVAL;
        Some(std::mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_within_the_interval_are_counted() {
        let mut limit = WarningLimit::default();
        let times = [Duration::ZERO, INTERVAL - Duration::from_nanos(1), INTERVAL];
        assert_eq!(times.map(|now| limit.admit(now)), [Some(0), None, Some(1)]);
    }
}
