//! The machine's clocks.

use std::time::{Duration, SystemTime};

use quorate_protocol::internal::micros;
use rustix::time::{ClockId, Timespec, clock_gettime};

use crate::clock::Clock;
use crate::platform;

/// The operating system's wall clock and monotonic clock.
///
/// The monotonic clock includes the time while the machine was suspended. The wall clock jumps by
/// that time, and the two must agree.
#[derive(Debug)]
pub struct SystemClock {
    started: Duration,
}

impl SystemClock {
    /// A clock with its monotonic time starting at 0.
    #[must_use]
    pub fn new() -> Self {
        Self {
            started: since_boot(),
        }
    }
}

fn since_boot() -> Duration {
    read(platform::SINCE_BOOT)
}

fn read(clock: ClockId) -> Duration {
    let Timespec { tv_sec, tv_nsec } = clock_gettime(clock);
    let part = |number: i64| u64::try_from(number).unwrap_or_default();
    Duration::from_secs(part(tv_sec)) + Duration::from_nanos(part(tv_nsec))
}

impl Default for SystemClock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock for SystemClock {
    fn thread_cpu(&self) -> Option<Duration> {
        Some(read(ClockId::ThreadCPUTime))
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "this module is the only one that reads the system clock"
    )]
    fn now_micros(&self) -> u64 {
        SystemTime::now()
            .duration_since(SystemTime::UNIX_EPOCH)
            .map_or(0, micros)
    }

    fn monotonic(&self) -> Duration {
        since_boot().saturating_sub(self.started)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn system_clock_is_set_and_monotonic() {
        let clock = SystemClock::new();
        assert!(clock.now_micros() > 1_577_836_800_000_000);
        let first = clock.monotonic();
        assert!(clock.monotonic() >= first);
    }
}
