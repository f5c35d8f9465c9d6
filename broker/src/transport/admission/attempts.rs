//! Connection attempts that wait for a busy broker. No I/O, no clock.
//!
//! Of those with the lowest rank, the newest is served first. The client of an old one has probably
//! reached another broker, or would give up during the handshake. Otherwise it repeats its attempt.
//!
//! A client needs several brokers. If each broker chose among the attempts at random, most clients
//! of a starting fleet would have only some of their connections, and their retries would leave no
//! time for the missing ones. So each attempt has a *rank*. Clients that have a connection to the
//! cluster come first, and then those that began last, so that an operator's command does not wait
//! for the whole fleet. A client states its rank itself, before it is authenticated. The limits for
//! each address apply to all ranks.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_net::connecting::DialRank;

/// Half of what quinn holds, so that it always has room for a new one.
const ATTEMPTS_MAX: usize = 512;
/// A client has repeated its first packet by then, and does so again within its connect timeout.
const AGE_MAX: Duration = Duration::from_secs(2);

#[derive(Debug)]
struct WaitingAttempt<T> {
    arrived: Duration,
    rank: DialRank,
    attempt: T,
}

/// Attempts in the order of their arrival.
#[derive(Debug)]
pub(crate) struct WaitingAttempts<T>(VecDeque<WaitingAttempt<T>>);

impl<T> WaitingAttempts<T> {
    pub(crate) const fn new() -> Self {
        Self(VecDeque::new())
    }

    pub(crate) fn push(&mut self, arrived: Duration, rank: DialRank, attempt: T) {
        self.0.push_back(WaitingAttempt {
            arrived,
            rank,
            attempt,
        });
    }

    /// Removes an attempt that is to be shed.
    pub(crate) fn pop_surplus(&mut self, now: Duration) -> Option<T> {
        let is_full = self.0.len() > ATTEMPTS_MAX;
        let surplus = self
            .0
            .pop_front_if(|oldest| is_full || now > oldest.arrived + AGE_MAX);
        surplus.map(|waiting| waiting.attempt)
    }

    /// Removes the attempt that is to be served.
    pub(crate) fn pop_next(&mut self) -> Option<T> {
        let newest_first = self.0.iter().enumerate().rev();
        let (index, _) = newest_first.min_by_key(|(_, waiting)| waiting.rank)?;
        self.0.remove(index).map(|waiting| waiting.attempt)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newest_attempt_is_served_and_the_oldest_dropped() {
        let mut waiting = WaitingAttempts::new();
        for number in 0..=ATTEMPTS_MAX {
            waiting.push(Duration::ZERO, DialRank::CONNECTED, number);
        }

        assert_eq!(waiting.pop_surplus(Duration::ZERO), Some(0));
        assert_eq!(waiting.pop_surplus(AGE_MAX), None);
        assert_eq!(
            waiting.pop_surplus(AGE_MAX + Duration::from_millis(1)),
            Some(1)
        );
        assert_eq!(waiting.pop_next(), Some(ATTEMPTS_MAX));
    }

    #[test]
    fn connected_client_comes_first_and_a_waiting_fleet_last() {
        let mut waiting = WaitingAttempts::new();
        for (rank, client) in [
            (DialRank::unconnected(Duration::ZERO), "new"),
            (DialRank::CONNECTED, "connected"),
            (DialRank::unconnected(Duration::from_secs(5)), "fleet"),
        ] {
            waiting.push(Duration::ZERO, rank, client);
        }

        let served: Vec<_> = std::iter::from_fn(|| waiting.pop_next()).collect();
        assert_eq!(served, ["connected", "new", "fleet"]);
    }
}
