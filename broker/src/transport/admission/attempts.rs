//! Connection attempts that wait for a busy broker. No I/O, no clock.
//!
//! The newest is served first. The client of an old one has probably reached another broker, or
//! would give up during the handshake. Otherwise it repeats its attempt.

use std::collections::VecDeque;
use std::time::Duration;

/// Half of what quinn holds, so that it always has room for a new one.
const ATTEMPTS_MAX: usize = 512;
/// A client has repeated its first packet by then, and does so again within its connect timeout.
const AGE_MAX: Duration = Duration::from_secs(2);

/// Attempts with the times of their arrival, oldest first.
#[derive(Debug)]
pub(crate) struct WaitingAttempts<T>(VecDeque<(Duration, T)>);

impl<T> WaitingAttempts<T> {
    pub(crate) const fn new() -> Self {
        Self(VecDeque::new())
    }

    pub(crate) fn push(&mut self, now: Duration, attempt: T) {
        self.0.push_back((now, attempt));
    }

    /// Removes an attempt that is to be shed.
    pub(crate) fn pop_surplus(&mut self, now: Duration) -> Option<T> {
        let is_full = self.0.len() > ATTEMPTS_MAX;
        let surplus = self
            .0
            .pop_front_if(|(at, _)| is_full || now > *at + AGE_MAX);
        surplus.map(|(_, attempt)| attempt)
    }

    pub(crate) fn pop_newest(&mut self) -> Option<T> {
        self.0.pop_back().map(|(_, attempt)| attempt)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newest_attempt_is_served_and_the_oldest_dropped() {
        let mut waiting = WaitingAttempts::new();
        (0..=ATTEMPTS_MAX).for_each(|number| waiting.push(Duration::ZERO, number));
        assert_eq!(waiting.pop_surplus(Duration::ZERO), Some(0));
        assert_eq!(waiting.pop_surplus(AGE_MAX), None);
        assert_eq!(
            waiting.pop_surplus(AGE_MAX + Duration::from_millis(1)),
            Some(1)
        );
        assert_eq!(waiting.pop_newest(), Some(ATTEMPTS_MAX));
    }
}
