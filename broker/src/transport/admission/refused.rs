//! The attempts that were refused last. No I/O, no clock.
//!
//! A client repeats its first packet until it has an answer, so a busy broker reads copies after
//! its refusal. Each would look like the newest attempt, and get a handshake that no client awaits.

use std::collections::VecDeque;

use quinn::ConnectionId;

/// More than a socket's buffer holds copies of.
const KEPT_MAX: usize = 2048;

/// The first connection ids of these attempts, oldest first.
#[derive(Debug, Default)]
pub(crate) struct RefusedAttempts(VecDeque<ConnectionId>);

impl RefusedAttempts {
    pub(crate) fn insert(&mut self, id: ConnectionId) {
        if self.0.len() == KEPT_MAX {
            self.0.pop_front();
        }
        self.0.push_back(id);
    }

    pub(crate) fn contains(&self, id: ConnectionId) -> bool {
        self.0.contains(&id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_refusal_is_forgotten_beyond_the_limit() {
        let id = |number: usize| ConnectionId::new(number.to_string().as_bytes());
        let mut refused = RefusedAttempts::default();

        (0..=KEPT_MAX).for_each(|number| refused.insert(id(number)));

        assert!(!refused.contains(id(0)));
        assert!(refused.contains(id(1)) && refused.contains(id(KEPT_MAX)));
    }
}
