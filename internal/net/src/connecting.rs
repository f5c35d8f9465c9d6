//! What both sides of a new connection agree on: how long it may take, and whether an attempt that
//! a broker sheds gets an answer.

use std::pin::pin;
use std::time::Duration;

use quinn::{Connection, ConnectionId};
use tokio::time::timeout;

/// A step may last this many times its limit of silence, so that a peer cannot prolong it for ever.
pub const SILENCES_MAX: u32 = 6;
/// How often within the limit the received datagrams are counted.
const CHECKS: u32 = 10;
/// Begins the first connection id of a client that waits after a refusal. A broker sheds an attempt
/// before it reads the ClientHello, so nothing in that can say so.
const BACKS_OFF: &[u8] = b"qrt1";

/// The first destination connection id of a client that waits after a refusal.
#[must_use]
pub fn first_connection_id(random: u128) -> ConnectionId {
    ConnectionId::new(&[BACKS_OFF, &random.to_le_bytes()].concat())
}

/// Whether an attempt with this id may be refused. Clients up to version 0.6 would fail to start,
/// or dial again at once for each partition.
#[must_use]
pub fn backs_off(first_id: &ConnectionId) -> bool {
    first_id.starts_with(BACKS_OFF)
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
