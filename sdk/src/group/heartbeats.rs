//! The unanswered pings of a member's stream. No clock.

use std::collections::VecDeque;
use std::time::Duration;

/// Heartbeats in one session timeout. Several can go unanswered before the session ends.
pub(super) const PINGS_PER_SESSION: u32 = 6;

#[derive(Debug, Default)]
pub(super) struct UnansweredPings {
    last_nonce: u64,
    /// Nonces and times, oldest first. The answer to a ping before these would confirm a session
    /// that is over.
    sent: VecDeque<(u64, Duration)>,
}

impl UnansweredPings {
    /// Returns the nonce for a ping that is sent now.
    pub(super) fn add(&mut self, now: Duration) -> u64 {
        if self.sent.len() == PINGS_PER_SESSION as usize {
            self.sent.pop_front();
        }
        self.last_nonce += 1;
        self.sent.push_back((self.last_nonce, now));
        self.last_nonce
    }

    /// Returns when the ping with this nonce was sent.
    pub(super) fn answer(&mut self, nonce: u64) -> Option<Duration> {
        let index = self.sent.iter().position(|(sent, _)| *sent == nonce)?;
        self.sent.drain(..=index).next_back().map(|(_, time)| time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_answer_confirms_the_time_of_its_own_ping() {
        let mut pings = UnansweredPings::default();
        for second in 1..=u64::from(PINGS_PER_SESSION) + 1 {
            assert_eq!(pings.add(Duration::from_secs(second)), second);
        }
        let confirmed = [1, 2, 4, 3, 99].map(|nonce| Some(pings.answer(nonce)?.as_secs()));
        assert_eq!(confirmed, [None, Some(2), Some(4), None, None]);
    }
}
