//! The timer of a WebSocket: when to ping the client, and when to check whether it keeps up.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::Sleep;

use crate::clock::GatewayClock;

/// The time between two pings. A client that sends nothing for two intervals is considered lost.
const PING_INTERVAL: Duration = Duration::from_secs(30);
/// The time between two checks of a client that has not accepted all data.
const LAG_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// What is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TimerEvent {
    /// Check which subscribers lag.
    CheckLag,
    /// Send a ping.
    Ping,
    /// The client has not answered the last ping.
    Unresponsive,
}

/// A single timer for pings and lag checks.
pub(super) struct SocketTimer {
    clock: GatewayClock,
    timer: Pin<Box<Sleep>>,
    ping_at: Duration,
    has_received: bool,
    checking_lag: bool,
}

impl fmt::Debug for SocketTimer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SocketTimer")
            .field("ping_at", &self.ping_at)
            .field("has_received", &self.has_received)
            .field("checking_lag", &self.checking_lag)
            .finish_non_exhaustive()
    }
}

impl SocketTimer {
    pub(super) fn new(clock: GatewayClock) -> Self {
        Self {
            clock,
            timer: Box::pin(tokio::time::sleep(PING_INTERVAL)),
            ping_at: clock.monotonic() + PING_INTERVAL,
            has_received: true,
            checking_lag: false,
        }
    }

    /// The client has sent something.
    pub(super) const fn received(&mut self) {
        self.has_received = true;
    }

    /// `blocked`: the client has not accepted all data, so its lag is checked soon.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>, blocked: bool) -> Poll<TimerEvent> {
        if blocked && !self.checking_lag {
            self.checking_lag = true;
            self.timer = Box::pin(tokio::time::sleep(LAG_CHECK_INTERVAL));
        }
        ready!(self.timer.as_mut().poll(cx));
        let now = self.clock.monotonic();
        let event = match (now >= self.ping_at, self.has_received) {
            (false, _) => TimerEvent::CheckLag,
            (true, true) => TimerEvent::Ping,
            (true, false) => TimerEvent::Unresponsive,
        };
        if event != TimerEvent::CheckLag {
            self.ping_at = now + PING_INTERVAL;
            self.has_received = false;
        }
        self.checking_lag = blocked;
        let wait = if blocked {
            LAG_CHECK_INTERVAL
        } else {
            self.ping_at.saturating_sub(now)
        };
        self.timer = Box::pin(tokio::time::sleep(wait));
        Poll::Ready(event)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn silent_client_is_pinged_and_then_unresponsive() {
        let clock = GatewayClock::start();
        let mut timer = SocketTimer::new(clock);
        for seconds in [30, 60] {
            assert_eq!(poll_fn(|cx| timer.poll(cx, false)).await, TimerEvent::Ping);
            assert_eq!(clock.monotonic().as_secs(), seconds);
            timer.received();
        }
        assert_eq!(poll_fn(|cx| timer.poll(cx, false)).await, TimerEvent::Ping);
        assert_eq!(
            poll_fn(|cx| timer.poll(cx, false)).await,
            TimerEvent::Unresponsive
        );
        assert_eq!(clock.monotonic().as_secs(), 120);
    }

    #[tokio::test(start_paused = true)]
    async fn lag_is_checked_while_client_is_blocked() {
        let clock = GatewayClock::start();
        let mut timer = SocketTimer::new(clock);
        for blocked in [true, true, false] {
            assert_eq!(
                poll_fn(|cx| timer.poll(cx, blocked)).await,
                TimerEvent::CheckLag
            );
        }
        assert_eq!(clock.monotonic().as_millis(), 1500);
        assert_eq!(poll_fn(|cx| timer.poll(cx, false)).await, TimerEvent::Ping);
        assert_eq!(clock.monotonic().as_secs(), 30);
    }
}
