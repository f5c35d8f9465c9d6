//! Detects a broker that is gone earlier than the idle timeout of QUIC: frames that it must
//! acknowledge were sent to it, and nothing was received.
//!
//! Datagrams that only acknowledge others do not count, because they are never acknowledged
//! themselves (RFC 9000, 13.2.1): a subscriber of a quiet topic sends little else. QUIC repeats a
//! frame that is not acknowledged, or sends a PING in its place, so the count grows while an answer
//! is overdue.
//!
//! The checks pause while nothing is sent, so that an idle client wakes up only for its pings.
//!
//! Pure: counts checks, not time.

use std::time::Duration;

use quinn::FrameStats;

use crate::timeouts::congested_time::extended_limit;

/// The time between two checks.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Fewer bytes between two checks are pings and small requests, and no transfer.
const TRANSFER_BYTES_MIN: u64 = 2 << 10;
/// After this many checks without an answer, the broker is late.
const CHECKS_LATE: u32 = 2;
/// After this many checks without an answer, the broker is gone.
const CHECKS_MAX: u32 = 6;
/// Replaces `CHECKS_MAX` behind a full queue, which can drop several packets of one connection in a
/// row. QUIC and TCP double their pause after each of them.
const CONGESTED_CHECKS_MAX: u32 = 20;
/// From this delay in queues on, a link counts as congested.
const CONGESTED_DELAY: Duration = Duration::from_millis(40);
/// The checks pause after this many without traffic. A frame that was sent just before the last
/// answer shows only when QUIC repeats it, which can take longer than one check on a long link.
const CHECKS_QUIET: u32 = 2;

/// The traffic of one connection so far.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Traffic {
    /// Frames that the broker must acknowledge.
    pub(super) sent: u64,
    /// Datagrams of any kind.
    pub(super) received: u64,
    /// In both directions.
    pub(super) bytes: u64,
    /// Whether a tunnel takes no more. Then nothing is repeated, though answers are due.
    pub(super) blocked: bool,
    /// By how much the recent round trips exceed the shortest one. Silence does not change it.
    pub(super) queue_delay: Duration,
}

/// How many of these frames the receiver must acknowledge. Only kinds that a client sends after the
/// handshake are counted.
pub(super) fn acknowledged_frames(frames: &FrameStats) -> u64 {
    let FrameStats {
        stream,
        reset_stream,
        stop_sending,
        max_data,
        max_stream_data,
        new_connection_id,
        retire_connection_id,
        ping,
        ..
    } = frames;
    let counts = [
        stream,
        reset_stream,
        stop_sending,
        max_data,
        max_stream_data,
        new_connection_id,
        retire_connection_id,
        ping,
    ];
    counts.into_iter().sum()
}

/// The result of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Liveness {
    /// Something was received since the last check.
    Alive,
    /// Nothing was received, and no answer is overdue.
    Waiting,
    /// An answer is overdue.
    Late,
    /// The connection is lost.
    Gone,
}

/// Compares the traffic of a connection between checks.
#[derive(Debug, Default)]
pub(super) struct LivenessCheck {
    /// The traffic when something was received last.
    last_received: Traffic,
    checks: u32,
    /// The congested time of the client, now and when an answer became due.
    congested: Duration,
    congested_before: Duration,
    reason: CheckReason,
}

/// Why a connection is being checked.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum CheckReason {
    /// It is not: nothing awaits an answer.
    #[default]
    None,
    /// Only a ping does, so its pong ends the checks.
    Ping,
    /// Other frames were sent. Counts the checks since the last traffic.
    Frames(u32),
}

impl LivenessCheck {
    /// Whether checks are needed.
    pub(super) fn is_running(&self) -> bool {
        self.reason != CheckReason::None
    }

    /// Whether the checks go on until the traffic stops, so that further frames need not be
    /// reported.
    pub(super) fn follows_frames(&self) -> bool {
        matches!(self.reason, CheckReason::Frames(_))
    }

    pub(super) fn frame_sent(&mut self) {
        self.reason = CheckReason::Frames(0);
    }

    pub(super) fn ping_sent(&mut self) {
        self.reason = match self.reason {
            CheckReason::None => CheckReason::Ping,
            _ => CheckReason::Frames(0),
        };
    }

    pub(super) fn pong_received(&mut self) {
        if self.reason == CheckReason::Ping {
            self.reason = CheckReason::None;
        }
    }

    /// Whether the connection has transferred data behind a full queue since the last check.
    pub(super) fn shows_congestion(&self, now: Traffic) -> bool {
        now.received != self.last_received.received
            && now.bytes >= self.last_received.bytes + TRANSFER_BYTES_MIN
            && now.queue_delay >= CONGESTED_DELAY
    }

    /// Takes the congested time of the client, before a check.
    pub(super) fn set_congested(&mut self, total: Duration) {
        self.congested = total;
        if self.checks == 0 {
            self.congested_before = total;
        }
    }

    /// Compares the current traffic with that of the last check.
    pub(super) fn check(&mut self, now: Traffic) -> Liveness {
        if let CheckReason::Frames(quiet) = self.reason {
            self.reason = if now != self.last_received || now.blocked {
                CheckReason::Frames(0)
            } else if quiet + 1 == CHECKS_QUIET {
                CheckReason::None
            } else {
                CheckReason::Frames(quiet + 1)
            };
        }
        if now.received != self.last_received.received {
            self.last_received = now;
            self.checks = 0;
            return Liveness::Alive;
        }
        if now.sent > self.last_received.sent || now.blocked {
            self.checks += 1;
        }
        let checks_max = if now.queue_delay >= CONGESTED_DELAY {
            CONGESTED_CHECKS_MAX
        } else {
            CHECKS_MAX
        };
        let congested = self.congested.saturating_sub(self.congested_before);
        let limit = extended_limit(CHECK_INTERVAL * checks_max, congested);
        match self.checks {
            checks if CHECK_INTERVAL * checks >= limit => Liveness::Gone,
            CHECKS_LATE.. => Liveness::Late,
            _ => Liveness::Waiting,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unblocked(sent: u64, received: u64) -> Traffic {
        Traffic {
            sent,
            received,
            bytes: 0,
            blocked: false,
            queue_delay: Duration::ZERO,
        }
    }

    #[test]
    fn broker_is_gone_when_a_full_tunnel_brings_nothing() {
        let mut liveness = LivenessCheck::default();
        liveness.frame_sent();
        let full = Traffic {
            blocked: true,
            ..unblocked(7, 7)
        };
        let gone = (0..100).position(|_| liveness.check(full) == Liveness::Gone);
        assert_eq!((gone, liveness.is_running()), (Some(6), true));
    }

    fn checks(traffic: impl Iterator<Item = (u64, u64)>) -> Option<usize> {
        let mut silence = LivenessCheck::default();
        let mut checks = traffic.map(|(sent, received)| silence.check(unblocked(sent, received)));
        checks.position(|last_received| last_received == Liveness::Gone)
    }

    #[test]
    fn idle_connection_stays_alive() {
        assert_eq!(checks((0..100).map(|_| (7, 7))), None);
    }

    #[test]
    fn checks_pause_only_after_everything_was_answered() {
        let mut liveness = LivenessCheck::default();
        liveness.frame_sent();
        let mut runs_after = |sent, received| {
            liveness.check(unblocked(sent, received));
            liveness.is_running()
        };
        let unanswered = [runs_after(1, 0), runs_after(1, 0), runs_after(1, 0)];
        assert_eq!(unanswered, [true; 3]);
        let answered = [runs_after(1, 1), runs_after(1, 1), runs_after(1, 1)];
        assert_eq!(answered, [true, true, false]);
    }

    #[test]
    fn pong_ends_the_checks_unless_other_frames_were_sent() {
        let mut liveness = LivenessCheck::default();
        liveness.ping_sent();
        assert!(liveness.is_running());
        liveness.pong_received();
        assert!(!liveness.is_running());
        liveness.ping_sent();
        liveness.frame_sent();
        liveness.pong_received();
        assert!(liveness.is_running());
    }

    #[test]
    fn connection_with_rare_answers_stays_alive() {
        assert_eq!(checks((0..100).map(|n| (n, n / 5))), None);
    }

    #[test]
    fn broker_is_gone_when_it_never_answers() {
        assert_eq!(checks((0..100).map(|n| (7 + n, 7))), Some(6));
        // QUIC sends probes at growing intervals, so one unanswered probe is enough to count.
        assert_eq!(
            checks((0..100).map(|n| (if n < 10 { 7 } else { 8 }, 7))),
            Some(15)
        );
    }

    #[test]
    fn only_a_congested_link_may_be_silent_for_longer() {
        let gone_after = |queue_delay| {
            let mut liveness = LivenessCheck::default();
            let traffic = |sent| Traffic {
                queue_delay,
                ..unblocked(sent, 7)
            };
            (0..100).position(|sent| liveness.check(traffic(sent)) == Liveness::Gone)
        };
        assert_eq!(
            gone_after(CONGESTED_DELAY - Duration::from_millis(1)),
            Some(6)
        );
        assert_eq!(gone_after(CONGESTED_DELAY), Some(20));
    }

    #[test]
    fn connection_that_others_starve_may_be_silent_for_longer() {
        let gone_after = |congested_checks: u32| {
            let mut liveness = LivenessCheck::default();
            (0..100).position(|check: u32| {
                liveness.set_congested(CHECK_INTERVAL * check.min(1 + congested_checks));
                liveness.check(unblocked(check.into(), 7)) == Liveness::Gone
            })
        };
        assert_eq!([0, 10, 100].map(gone_after), [6, 26, 72].map(Some));
    }

    #[test]
    fn only_a_delayed_transfer_shows_congestion() {
        let shows = |received, bytes, queue_delay| {
            LivenessCheck::default().shows_congestion(Traffic {
                bytes,
                queue_delay,
                ..unblocked(1, received)
            })
        };
        assert!(shows(1, TRANSFER_BYTES_MIN, CONGESTED_DELAY));
        assert!(!shows(0, TRANSFER_BYTES_MIN, CONGESTED_DELAY));
        assert!(!shows(1, TRANSFER_BYTES_MIN - 1, CONGESTED_DELAY));
        assert!(!shows(1, TRANSFER_BYTES_MIN, Duration::ZERO));
    }
}
