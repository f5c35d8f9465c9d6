//! Failure detection: whether each peer can be reached. No I/O, no clock: time is an argument.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::{BrokerId, ErrorCode};

use crate::peers::process_history::Rejection;
use crate::peers::samples::{Sample, Samples};
use crate::peers::settings::Timings;

/// The peers' states at one moment.
pub type PeerStates = Arc<BTreeMap<BrokerId, PeerState>>;

/// Whether a peer responds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// It responds.
    Up,
    /// It has not responded for `Timings::suspect`, or there is no connection to it.
    Suspect,
    /// It has not responded for `Timings::down`, or one of the two brokers rejects the other.
    Down,
}

/// What this broker knows of its connection to a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerState {
    /// Whether the peer responds.
    pub state: Reach,
    /// The monotonic time of the last change of `state`.
    pub since: Duration,
    /// Round trip time of the quickest recent probe; zero before the first.
    pub rtt: Duration,
    /// How far the peer's wall clock is ahead of this broker's.
    pub clock_offset_us: i64,
    /// The largest possible error of the offset; `u64::MAX` before the first probe.
    pub clock_error_us: u64,
    /// The peer's wall clock, in microseconds since the Unix epoch, at the zero of this broker's
    /// monotonic clock. Unlike the offset it stays valid when this broker's wall clock is set. The
    /// arithmetic wraps.
    pub clock_origin_us: u64,
    /// Why one of the two brokers rejects the other, if one does.
    pub refused: Option<String>,
    /// Why the last attempt to connect failed, or the connection ended; `None` while connected.
    pub lost: Option<String>,
    /// The newest feature level that the peer supports; 0 before the first greeting.
    pub feature_level_max: u16,
    /// The peer rejects this broker because its member list does not contain it.
    pub denies_membership: bool,
    /// The peer rejects this process permanently: a newer one has replaced it, or its data
    /// directory is an older copy.
    pub fences: bool,
}

impl PeerState {
    /// Why there is no connection to the peer, if that is known.
    #[must_use]
    pub fn obstacle(&self) -> Option<&str> {
        self.refused.as_deref().or(self.lost.as_deref())
    }
}

/// The failure detector of one peer.
#[derive(Debug)]
pub(crate) struct PeerHealth {
    state: PeerState,
    connected: bool,
    /// This broker has closed the last connection to present a new certificate.
    reconnects: bool,
    /// Monotonic time of the last response, plus this broker's own stalls since.
    last_response: Duration,
    samples: Samples,
}

impl PeerHealth {
    pub(crate) fn new(now: Duration) -> Self {
        let state = PeerState {
            state: Reach::Suspect,
            since: now,
            rtt: Duration::ZERO,
            clock_offset_us: 0,
            clock_error_us: u64::MAX,
            clock_origin_us: 0,
            refused: None,
            lost: None,
            feature_level_max: 0,
            denies_membership: false,
            fences: false,
        };
        Self {
            state,
            connected: false,
            reconnects: false,
            last_response: now,
            samples: Samples::default(),
        }
    }

    /// A dialled connection has completed its greeting, or was lost.
    pub(crate) fn handle_connection(&mut self, now: Duration, connected: bool) {
        self.connected = connected;
        self.state.refused = None;
        if connected {
            self.last_response = now;
            self.state.lost = None;
            self.state.denies_membership = false;
            self.state.fences = false;
        }
    }

    /// Notes whether this broker itself replaces the connection.
    pub(crate) const fn set_reconnects(&mut self, reconnects: bool) {
        self.reconnects = reconnects;
    }

    /// Whether the peer is suspect only because this broker replaces the connection.
    pub(crate) const fn reconnects(&self) -> bool {
        self.reconnects
    }

    /// An attempt to connect has failed, or the connection was lost.
    pub(crate) fn handle_loss(&mut self, reason: String) {
        self.state.lost = Some(reason);
    }

    /// The peer's greeting has named the newest feature level that it supports.
    pub(crate) fn set_feature_level_max(&mut self, level: u16) {
        self.state.feature_level_max = level;
    }

    /// One of the two brokers rejects the other. Only a rejection `by_peer` says something about
    /// this broker.
    pub(crate) fn handle_rejection(&mut self, rejection: &Rejection, by_peer: bool) {
        self.state.refused = Some(rejection.to_string());
        self.state.denies_membership = by_peer && rejection.code == ErrorCode::NOT_MEMBER;
        self.state.fences = by_peer && rejection.code == ErrorCode::INCARNATION_FENCED;
    }

    /// The connection works, but no other can be made with this broker's new certificate. The peer
    /// stays up until the connection ends.
    pub(crate) fn handle_refused_successor(&mut self, why: &str) {
        self.state.refused = Some(format!(
            "only the old connection works, because none succeeds with the new certificate: {why}"
        ));
    }

    /// A probe was answered.
    pub(crate) fn handle_sample(&mut self, now: Duration, sample: Sample) {
        self.last_response = now;
        self.samples.add(sample);
        if let Some(best) = self.samples.best() {
            self.state.rtt = best.rtt;
            self.state.clock_offset_us = best.offset_us;
            self.state.clock_error_us = best.error_us;
            self.state.clock_origin_us = best.origin_us;
        }
    }

    /// This broker has not run for the time `stall`, which therefore is no silence of the peer.
    pub(crate) fn discount(&mut self, now: Duration, stall: Duration) {
        self.last_response = now.min(self.last_response + stall);
    }

    /// Updates `PeerState::state`; true if it has changed.
    pub(crate) fn update_reach(&mut self, now: Duration, timings: &Timings) -> bool {
        let silence = now.saturating_sub(self.last_response);
        let is_refused = self.state.refused.is_some() && !self.connected;
        let reach = if is_refused || silence >= timings.down {
            Reach::Down
        } else if self.connected && silence < timings.suspect {
            Reach::Up
        } else {
            Reach::Suspect
        };
        if reach == self.state.state {
            return false;
        }
        self.state.state = reach;
        self.state.since = now;
        true
    }

    pub(crate) const fn state(&self) -> &PeerState {
        &self.state
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    const SAMPLE: Sample = Sample {
        rtt: Duration::from_millis(1),
        offset_us: -3,
        error_us: 500,
        origin_us: 9,
    };

    fn reach(health: &mut PeerHealth, millis: u64) -> Reach {
        health.update_reach(at(millis), &Timings::default());
        health.state().state
    }

    #[test]
    fn silent_peer_is_suspect_then_down_until_it_responds() {
        let mut health = PeerHealth::new(at(0));
        assert_eq!(reach(&mut health, 10), Reach::Suspect);
        health.handle_connection(at(20), true);
        assert_eq!(reach(&mut health, 20), Reach::Up);
        assert_eq!(reach(&mut health, 1_019), Reach::Up);
        assert_eq!(reach(&mut health, 1_020), Reach::Suspect);
        assert_eq!(health.state().since, at(1_020));
        assert_eq!(reach(&mut health, 5_019), Reach::Suspect);
        assert_eq!(reach(&mut health, 5_020), Reach::Down);
        health.handle_sample(at(6_000), SAMPLE);
        assert_eq!(reach(&mut health, 6_000), Reach::Up);
        assert_eq!(health.state().clock_offset_us, -3);
    }

    #[test]
    fn own_stall_is_no_silence_of_the_peer() {
        let mut health = PeerHealth::new(at(0));
        health.handle_connection(at(0), true);
        health.discount(at(9_500), at(9_000));
        assert_eq!(reach(&mut health, 9_999), Reach::Up);
        assert_eq!(reach(&mut health, 10_000), Reach::Suspect);

        // An answer may be handled before the stall is noticed.
        health.handle_sample(at(20_000), SAMPLE);
        health.discount(at(20_000), at(9_000));
        assert_eq!(reach(&mut health, 21_000), Reach::Suspect);
    }

    #[test]
    fn peer_without_connection_is_suspect_at_once_then_down() {
        let mut health = PeerHealth::new(at(0));
        health.handle_connection(at(1_000), true);
        assert_eq!(reach(&mut health, 1_000), Reach::Up);
        health.handle_connection(at(1_100), false);
        assert_eq!(reach(&mut health, 1_100), Reach::Suspect);
        assert_eq!(reach(&mut health, 6_000), Reach::Down);
    }

    #[test]
    fn rejected_peer_is_down_until_a_greeting_succeeds() {
        let mut health = PeerHealth::new(at(0));
        let rejection = Rejection {
            code: ErrorCode::NOT_MEMBER,
            text: "no member".to_owned(),
        };
        health.handle_rejection(&rejection, false);
        assert!(
            !health.state().denies_membership,
            "the peer is the one that is no member"
        );
        health.handle_rejection(&rejection, true);
        assert!(health.state().denies_membership && !health.state().fences);
        assert_eq!(reach(&mut health, 1), Reach::Down);
        health.handle_connection(at(2), true);
        assert_eq!(reach(&mut health, 2), Reach::Up);
        assert_eq!(health.state().refused, None);
        assert!(!health.state().denies_membership);
    }
}
