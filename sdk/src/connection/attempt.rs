//! One attempt to connect: how it sends, and how far it has come.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_net::SourcePort;
use quorate_net::connecting::DialRank;

/// A short interval finds a broker that is just starting.
pub(crate) const RESEND_MIN: Duration = Duration::from_millis(300);
/// Above the default of `client.connect_timeout_ms`. QUIC keeps a failed attempt, and so its
/// socket, for three times as long.
const RESEND_MAX: Duration = Duration::from_secs(6);

/// Shared by the schedule, which begins the attempt, and the dialer.
#[derive(Debug)]
pub(crate) struct DialAttempt {
    pub(super) port: SourcePort,
    pub(crate) rank: DialRank,
    resend: Duration,
    answered: AtomicBool,
    shed: AtomicBool,
}

impl DialAttempt {
    /// The first packets are sent again after `resend`, and then at doubling intervals.
    pub(crate) fn new(port: SourcePort, rank: DialRank, resend: Duration) -> Self {
        Self {
            port,
            rank,
            resend: resend.clamp(RESEND_MIN, RESEND_MAX),
            answered: AtomicBool::new(false),
            shed: AtomicBool::new(false),
        }
    }

    /// QUIC repeats a packet after three times this, until it has measured a round trip.
    pub(super) fn initial_rtt(&self) -> Duration {
        self.resend / 3
    }

    pub(super) fn note_answer(&self) {
        self.answered.store(true, Ordering::Relaxed);
    }

    pub(crate) fn note_shed(&self) {
        self.shed.store(true, Ordering::Relaxed);
    }

    /// Whether a broker or a gateway has said that it takes no handshake now.
    pub(crate) fn is_shed(&self) -> bool {
        self.shed.load(Ordering::Relaxed)
    }

    pub(crate) fn is_answered(&self) -> bool {
        self.answered.load(Ordering::Relaxed)
    }
}
