//! What both sides of a new connection agree on: how long it may take, which attempt a busy broker
//! serves first, and whether one that it sheds gets an answer.

use std::pin::pin;
use std::time::Duration;

use quinn::{Connection, ConnectionId};
use tokio::time::timeout;

/// A step may last this many times its limit of silence, so that a peer cannot prolong it for ever.
pub const SILENCES_MAX: u32 = 6;
/// How often within the limit the received datagrams are counted.
const CHECKS: u32 = 10;
/// Begins the first connection id of a client, before its rank. A broker sheds an attempt before it
/// reads the ClientHello, so the rank cannot be there.
const RANK_PREFIX: &[u8] = b"qrt1";
/// A client without a connection loses one rank in this time.
const RANK_MILLIS: u128 = 250;

/// A busy broker serves the attempt with the lowest rank first.
///
/// A client needs several brokers. If each chose at random, most clients of a starting fleet would
/// have some of their connections, and their retries would leave no time for the missing ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DialRank(u8);

impl DialRank {
    /// Of a client that has a connection to the cluster already.
    pub const CONNECTED: Self = Self(0);

    /// Of a client that has tried for this long to get a connection. The latest comes first, so
    /// that an operator's command does not wait for a whole fleet.
    #[must_use]
    pub fn unconnected(waited: Duration) -> Self {
        Self(u8::try_from(1 + waited.as_millis() / RANK_MILLIS).unwrap_or(u8::MAX))
    }

    /// Of the attempt with this id. One that names no rank counts as a first attempt.
    #[must_use]
    pub fn of(first_id: &ConnectionId) -> Self {
        match first_id.strip_prefix(RANK_PREFIX) {
            Some([rank, ..]) => Self(*rank),
            _ => Self::unconnected(Duration::ZERO),
        }
    }
}

/// The first destination connection id of a client, which has its rank.
#[must_use]
pub fn first_connection_id(rank: DialRank, random: u128) -> ConnectionId {
    // An id has at most 20 bytes.
    let [random @ .., _] = random.to_le_bytes();
    ConnectionId::new(&[RANK_PREFIX, &[rank.0], &random].concat())
}

/// Whether an attempt with this id comes from a program that waits after a refusal. Any other
/// could dial again at once.
#[must_use]
pub fn backs_off(first_id: &ConnectionId) -> bool {
    first_id.starts_with(RANK_PREFIX)
}

/// Awaits a step of a handshake. `None`: nothing has arrived for `silence`, or the step has taken
/// [`SILENCES_MAX`] times as long.
pub async fn while_receiving<T>(
    connection: &Connection,
    silence: Duration,
    step: impl Future<Output = T>,
) -> Option<T> {
    while_growing(|| connection.stats().udp_rx.datagrams, silence, step).await
}

async fn while_growing<T>(
    count: impl Fn() -> u64,
    silence: Duration,
    step: impl Future<Output = T>,
) -> Option<T> {
    let mut step = pin!(step);
    let mut last = count();
    let mut silent_checks = 0;

    for _ in 0..SILENCES_MAX * CHECKS {
        if let Ok(done) = timeout(silence / CHECKS, &mut step).await {
            return Some(done);
        }

        let before = std::mem::replace(&mut last, count());
        silent_checks = if last == before { silent_checks + 1 } else { 0 };
        if silent_checks == CHECKS {
            break;
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    #[test]
    fn id_carries_a_rank_that_grows_up_to_its_maximum() {
        for (millis, expected) in [(0, 1), (249, 1), (250, 2), (63_500, 255), (63_750, 255)] {
            let rank = DialRank::unconnected(Duration::from_millis(millis));
            let id = first_connection_id(rank, u128::MAX);
            assert_eq!(DialRank::of(&id), DialRank(expected));
        }
    }

    #[test]
    fn id_without_a_rank_counts_as_a_first_attempt() {
        for id in [RANK_PREFIX, &[0; 20]] {
            assert_eq!(DialRank::of(&ConnectionId::new(id)), DialRank(1));
        }
    }

    #[tokio::test(start_paused = true)]
    #[expect(clippy::disallowed_methods, reason = "the clock is paused")]
    async fn step_ends_by_silence_or_at_its_maximum() {
        // The seconds between two datagrams and of the step, whether it completes, and its end.
        for (gap, takes, expected) in [
            (4, 29, (true, 29)),
            (4, 31, (false, 30)),
            (6, 9, (false, 5)),
        ] {
            let began = Instant::now();
            let count = || began.elapsed().as_secs() / gap;
            let step = sleep(Duration::from_secs(takes));

            let ended = while_growing(count, Duration::from_secs(5), step).await;
            assert_eq!((ended.is_some(), began.elapsed().as_secs()), expected);
        }
    }
}
