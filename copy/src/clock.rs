//! The clocks of this machine.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_protocol::internal;
use tokio::time::Instant;

/// The wall clock, in microseconds since 1970.
#[must_use]
#[expect(clippy::disallowed_methods, reason = "this is the clock")]
pub fn now_us() -> u64 {
    micros_of(SystemTime::now())
}

/// `time` in microseconds since 1970.
#[must_use]
pub fn micros_of(time: SystemTime) -> u64 {
    internal::micros_of(time)
}

/// The time that is `micros` microseconds after 1970.
#[must_use]
pub fn time_of(micros: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_micros(micros)
}

/// The wall time since `micros`; zero if that is in the future.
#[must_use]
pub fn age_of(micros: u64) -> Duration {
    Duration::from_micros(now_us().saturating_sub(micros))
}

#[expect(clippy::disallowed_methods, reason = "this is the clock")]
pub(crate) fn now() -> Instant {
    Instant::now()
}
