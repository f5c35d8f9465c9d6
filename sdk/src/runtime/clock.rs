//! The clocks of a client. No other file of this crate reads a clock.

use std::sync::LazyLock;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_protocol::crc32c;
use quorate_protocol::internal::{micros, micros_of};
use tokio::time::sleep;

use crate::runtime::platform::boot_id;

/// The clocks of one client.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Clock {
    start: Start,
    /// Replaces the wall clock: returns microseconds since the Unix epoch.
    wall: Option<fn() -> u64>,
}

/// The zero of a monotonic clock.
#[derive(Debug, Clone, Copy)]
enum Start {
    /// By the machine, whose time also passes during a suspend, as that of the brokers does.
    Machine(Duration),
    /// By the calling runtime, whose time a test may pause.
    Runtime(tokio::time::Instant),
}

/// A monotonic time that other processes can compare with theirs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Uptime {
    /// Differs for each start of a machine. It is 0 on systems that have no such id.
    pub(crate) boot: u32,
    pub(crate) micros: u64,
}

impl Uptime {
    /// The time that has surely passed. Nothing measures it across a start of the machine.
    pub(crate) const fn micros_since(self, earlier: Self) -> u64 {
        if self.boot == earlier.boot {
            self.micros.saturating_sub(earlier.micros)
        } else {
            0
        }
    }
}

impl Clock {
    #[expect(clippy::disallowed_methods, reason = "this is the clock")]
    pub(crate) fn start(wall: Option<fn() -> u64>) -> Self {
        let start = Start::Runtime(tokio::time::Instant::now());
        Self { start, wall }
    }

    pub(crate) fn start_real(wall: Option<fn() -> u64>) -> Self {
        let start = Start::Machine(since_boot());
        Self { start, wall }
    }

    /// Time since the start of the client. Never decreases.
    #[expect(clippy::disallowed_methods, reason = "this is the clock")]
    pub(crate) fn monotonic(&self) -> Duration {
        match self.start {
            Start::Machine(start) => since_boot().saturating_sub(start),
            Start::Runtime(start) => tokio::time::Instant::now().saturating_duration_since(start),
        }
    }

    pub(crate) fn uptime(&self) -> Uptime {
        static BOOT: LazyLock<u32> = LazyLock::new(|| boot_id().map_or(0, |id| crc32c(&id)));

        let (boot, time) = match self.start {
            Start::Machine(_) => (*BOOT, since_boot()),
            Start::Runtime(_) => (0, self.monotonic()),
        };
        let micros = micros(time);
        Uptime { boot, micros }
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

    /// Sleeps until `moment`, which is a time of [`Self::monotonic`].
    pub(crate) async fn sleep_until(&self, moment: Duration) {
        sleep(moment.saturating_sub(self.monotonic())).await;
    }
}

/// A monotonic time that includes suspends. `Instant` leaves them out on Linux and macOS.
#[cfg(unix)]
fn since_boot() -> Duration {
    #[cfg(target_os = "linux")]
    let clock = rustix::time::ClockId::Boottime;
    #[cfg(not(target_os = "linux"))]
    let clock = rustix::time::ClockId::Monotonic;

    Duration::try_from(rustix::time::clock_gettime(clock)).unwrap_or_default()
}

/// A monotonic time that includes suspends.
#[cfg(not(unix))]
#[expect(clippy::disallowed_methods, reason = "this is the clock")]
fn since_boot() -> Duration {
    static FIRST: LazyLock<std::time::Instant> = LazyLock::new(std::time::Instant::now);
    FIRST.elapsed()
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
