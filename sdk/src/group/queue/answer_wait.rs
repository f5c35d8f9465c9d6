//! Limits how long a member of a work queue waits for the answers of all brokers.

use std::time::Duration;

/// How long a broker may take to lease a record, besides its round trip.
const ANSWER_TIME: Duration = Duration::from_millis(5);
/// The member waits for brokers during at most one of this many parts of its time.
const TIME_PARTS: u32 = 20;

/// The last time for which the brokers' answers were awaited.
#[derive(Debug, Default)]
pub(crate) struct AnswerWait {
    until: Duration,
    next_at: Duration,
}

impl AnswerWait {
    pub(super) fn begin(&mut self, now: Duration, rtt: Duration) {
        if now >= self.next_at {
            let time = rtt + ANSWER_TIME;
            self.until = now + time;
            self.next_at = now + time * TIME_PARTS;
        }
    }

    /// The end of the wait, unless it is over.
    pub(super) fn end(&self, now: Duration) -> Option<Duration> {
        Some(self.until).filter(|until| now < *until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_take_a_twentieth_of_the_time_at_most() {
        let rtt = Duration::from_millis(45);
        let mut wait = AnswerWait::default();

        let waiting = (0..10_000).map(Duration::from_millis).filter(|now| {
            wait.begin(*now, rtt);
            wait.end(*now).is_some()
        });

        assert_eq!(waiting.count(), 500);
    }
}
