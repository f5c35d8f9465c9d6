//! Compares this broker's clock with those of its peers, and logs clock skew.

use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::BrokerId;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::clock::{AGREEMENT_MICROS, CheckedClock, Clock, difference, offset_of};
use crate::peers::{PeerState, PeerStates, Peers, Reach};

/// Time between two comparisons.
const INTERVAL: Duration = Duration::from_secs(1);
/// Time between two comparisons while a new connection has not returned its first clock probe.
const ANSWER_INTERVAL: Duration = Duration::from_millis(10);
/// The largest error of a probe that counts as precise.
const ERROR_MICROS_MAX: u64 = AGREEMENT_MICROS / 2;

/// The task that keeps the cluster time, which timestamps records, in line with the peers.
pub(crate) struct ClockWatch {
    own_id: BrokerId,
    clock: Arc<CheckedClock>,
    peers: Peers,
    states: watch::Receiver<PeerStates>,
    /// Whether the last log message was the warning about this broker's clock.
    warned: bool,
}

impl ClockWatch {
    /// Makes the first comparison at once: the only broker of a cluster has a valid time from then
    /// on.
    pub(crate) fn new(own_id: BrokerId, clock: Arc<CheckedClock>, peers: Peers) -> Self {
        let mut watch = Self {
            own_id,
            clock,
            states: peers.states(),
            peers,
            warned: false,
        };
        watch.compare();
        watch
    }

    /// Repeats the comparison until the broker stops.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        loop {
            let pause = self.compare();
            tokio::select! {
                Ok(()) = self.states.changed() => {}
                () = tokio::time::sleep(pause) => {}
                () = stop.cancelled() => return,
            }
        }
    }

    /// Compares the clocks, and returns the pause until the next comparison.
    fn compare(&mut self) -> Duration {
        let states = Arc::clone(&self.states.borrow_and_update());
        let reached = states.values().filter(|peer| peer.state == Reach::Up);
        let (known, unknown): (Vec<_>, Vec<_>) =
            reached.partition(|peer| peer.clock_error_us < u64::MAX);
        let origins = |error_micros_max| {
            let sure = known
                .iter()
                .filter(|peer| peer.clock_error_us <= error_micros_max);
            sure.map(|peer| self.origin_of(peer)).collect::<Vec<_>>()
        };
        let mut others = origins(ERROR_MICROS_MAX);
        if others.is_empty() {
            // Imprecise probes are still enough to detect a difference of hours.
            others = origins(u64::MAX);
        }
        let before = self.clock.machine_ahead_micros();
        // A broker that has always run alone must not wait for the clocks of added brokers that
        // never started.
        let alone = states
            .iter()
            .all(|(id, peer)| peer.state != Reach::Up && self.peers.is_unstarted(*id));
        self.clock
            .check(&others, if alone { 1 } else { states.len() + 1 });
        self.log_changes(before, self.clock.machine_ahead_micros());
        if unknown.is_empty() {
            INTERVAL
        } else {
            ANSWER_INTERVAL
        }
    }

    fn origin_of(&self, peer: &PeerState) -> u64 {
        let ahead = offset_of(peer.clock_origin_us, &*self.clock);
        let ahead = ahead.saturating_sub(self.clock.machine_ahead_micros());
        let delay = delay_micros(ahead, peer.clock_error_us);
        peer.clock_origin_us
            .wrapping_add_signed(delay.saturating_neg())
    }

    fn log_changes(&mut self, before: i64, ahead: i64) {
        let broker = self.own_id;
        let step = before.saturating_sub(ahead);
        if step.unsigned_abs() > AGREEMENT_MICROS {
            let step = difference(step);
            tracing::warn!(%broker, "the time of records has jumped: it is {step}, compared with before");
        }
        let wrong = ahead.unsigned_abs() > AGREEMENT_MICROS;
        if std::mem::replace(&mut self.warned, wrong) == wrong {
            return;
        }
        if wrong {
            let ahead = difference(ahead);
            tracing::warn!(%broker, "the clock of this broker is {ahead}, compared with the time of records: set it, and check its time synchronisation (NTP)");
        } else {
            tracing::info!(%broker, "the clock of this broker agrees with the time of records again");
        }
    }
}

/// The part of a peer's lead over this machine's clock that counts as a delay of the probe. Under
/// load a probe waits in one direction, which must not move the time of records.
const fn delay_micros(ahead: i64, error: u64) -> i64 {
    if error > ERROR_MICROS_MAX && ahead.unsigned_abs() <= error {
        ahead
    } else {
        0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_probe_shows_no_skew_within_its_error() {
        assert_eq!(delay_micros(-900_000, 900_000), -900_000);
        assert_eq!(delay_micros(900_001, 900_000), 0);
        assert_eq!(delay_micros(1_000, ERROR_MICROS_MAX), 0);
    }
}
