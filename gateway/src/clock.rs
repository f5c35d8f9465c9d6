//! The gateway's clocks. No other file of this crate reads the time.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate::Client;

/// The clocks of one gateway.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GatewayClock {
    start: tokio::time::Instant,
}

impl GatewayClock {
    #[expect(clippy::disallowed_methods, reason = "this is the clock")]
    pub(crate) fn start() -> Self {
        Self {
            start: tokio::time::Instant::now(),
        }
    }

    /// Time since the gateway started; never decreases.
    #[expect(clippy::disallowed_methods, reason = "this is the clock")]
    pub(crate) fn monotonic(&self) -> Duration {
        tokio::time::Instant::now().saturating_duration_since(self.start)
    }

    /// Time since the Unix epoch by the wall clock.
    pub(crate) fn wall(&self) -> Duration {
        unix_time()
    }
}

/// Time since the Unix epoch by the wall clock.
#[expect(clippy::disallowed_methods, reason = "this is the clock")]
pub(crate) fn unix_time() -> Duration {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.unwrap_or_default()
}

/// The cluster's clock, which callers are told. That of this host may be wrong.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClusterTime {
    read: SystemTime,
    since: GatewayClock,
}

impl ClusterTime {
    pub(crate) fn of(client: &Client) -> Self {
        Self {
            read: client.cluster_time(),
            since: GatewayClock::start(),
        }
    }

    pub(crate) fn now(&self) -> SystemTime {
        self.read + self.since.monotonic()
    }

    pub(crate) fn since_epoch(&self) -> Duration {
        self.now().duration_since(UNIX_EPOCH).unwrap_or_default()
    }
}
