//! The clocks that commands read.

use std::time::{Duration, SystemTime};

/// An instant of the monotonic clock.
pub(crate) type Instant = tokio::time::Instant;

/// The current wall-clock time.
#[expect(
    clippy::disallowed_methods,
    reason = "this is the clock of the commands"
)]
pub(crate) fn wall() -> SystemTime {
    SystemTime::now()
}

/// The current instant of the monotonic clock.
#[expect(
    clippy::disallowed_methods,
    reason = "this is the clock of the commands"
)]
pub(crate) fn now() -> Instant {
    tokio::time::Instant::now()
}

/// The monotonic clock as a duration that is comparable between all processes of this machine.
#[cfg(feature = "tools")]
pub(crate) fn since_boot() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    Duration::try_from(time).unwrap_or_default()
}

/// The time since `start`.
pub(crate) fn since(start: Instant) -> Duration {
    now().saturating_duration_since(start)
}
