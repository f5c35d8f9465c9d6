//! The clocks of a client. No other file of this crate reads a clock.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_protocol::internal::micros_of;
use tokio::time::sleep;

/// The longest sleep before the wall clock is read again.
const WALL_CHECK: Duration = Duration::from_secs(60);

/// The clocks of one client.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Clock {
    start: tokio::time::Instant,
    /// Whether it ignores the time of the calling runtime, which a test may pause.
    is_real: bool,
    /// Replaces the wall clock: returns microseconds since the Unix epoch.
    wall: Option<fn() -> u64>,
}

impl Clock {
    #[expect(clippy::disallowed_methods, reason = "this is the clock")]
    pub(crate) fn start(wall: Option<fn() -> u64>) -> Self {
        Self {
            start: tokio::time::Instant::now(),
            is_real: false,
            wall,
        }
    }

    #[expect(clippy::disallowed_methods, reason = "this is the clock")]
    pub(super) fn start_real(wall: Option<fn() -> u64>) -> Self {
        Self {
            start: std::time::Instant::now().into(),
            is_real: true,
            wall,
        }
    }

    /// Time since the start of the client. Never decreases.
    #[expect(clippy::disallowed_methods, reason = "this is the clock")]
    pub(crate) fn monotonic(&self) -> Duration {
        let now = if self.is_real {
            std::time::Instant::now().into()
        } else {
            tokio::time::Instant::now()
        };
        now.saturating_duration_since(self.start)
    }

    /// Microseconds since the Unix epoch by the wall clock.
    #[expect(clippy::disallowed_methods, reason = "this is the clock")]
    pub(crate) fn wall_micros(&self) -> u64 {
        if let Some(wall) = self.wall {
            return wall();
        }
        micros_of(SystemTime::now())
    }

    /// Like [`Self::wall_micros`], but faster, and up to some milliseconds late.
    #[cfg(target_os = "linux")]
    pub(crate) fn wall_micros_coarse(&self) -> u64 {
        if let Some(wall) = self.wall {
            return wall();
        }
        let time = rustix::time::clock_gettime(rustix::time::ClockId::RealtimeCoarse);
        let seconds = u64::try_from(time.tv_sec).unwrap_or_default();
        let micros = u64::try_from(time.tv_nsec / 1_000).unwrap_or_default();
        seconds.saturating_mul(1_000_000).saturating_add(micros)
    }

    /// Equal to [`Self::wall_micros`]. This system has no faster clock.
    #[cfg(not(target_os = "linux"))]
    pub(crate) fn wall_micros_coarse(&self) -> u64 {
        self.wall_micros()
    }

    /// Waits until the wall clock shows `micros` microseconds since the Unix epoch. Detects a
    /// change of the clock within a minute.
    pub(crate) async fn wall_reaches(&self, micros: u64) {
        loop {
            let left = Duration::from_micros(micros.saturating_sub(self.wall_micros()));
            if left.is_zero() {
                return;
            }
            sleep(left.min(WALL_CHECK)).await;
        }
    }

    /// Sleeps until `moment`, which is a time of [`Self::monotonic`].
    pub(crate) async fn sleep_until(&self, moment: Duration) {
        tokio::time::sleep_until(self.start + moment).await;
    }
}

/// Whether the time of the current runtime is that of the machine. Tests can pause it.
#[expect(clippy::disallowed_methods, reason = "this is the clock")]
pub(crate) fn is_real_time() -> bool {
    let before = std::time::Instant::now();
    let of_runtime = tokio::time::Instant::now().into_std();
    (before..=std::time::Instant::now()).contains(&of_runtime)
}

/// The time `micros` microseconds after the Unix epoch.
#[inline]
pub(crate) fn time_of(micros: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_micros(crate::runtime::platform::representable(micros))
}
