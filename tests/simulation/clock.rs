//! Simulated time: one true clock, and the clocks of brokers and clients, which may be wrong.
//!
//! Time advances in whole milliseconds, directly to the next event.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU64};
use std::time::Duration;

use quorate_broker::clock::Clock;
use quorate_protocol::internal::{micros, millis};

/// One step of the simulation.
pub(crate) const TICK: Duration = Duration::from_millis(1);
/// The wall clock at the start: 2026-01-01 00:00 UTC.
const WALL_START_SECONDS: u64 = 1_767_225_600;
/// The monotonic clock at the start.
const MONOTONIC_START_SECONDS: u64 = 1_000_000;

static MILLIS: AtomicU64 = AtomicU64::new(0);
/// The wall clock at the start, plus its jumps.
static WALL_ORIGIN_SECONDS: AtomicU64 = AtomicU64::new(WALL_START_SECONDS);

/// Time since the start of the simulation.
pub(crate) fn now() -> Duration {
    Duration::from_millis(MILLIS.load(Relaxed))
}

/// Advances the time.
pub(crate) fn set(now: Duration) {
    MILLIS.store(millis(now), Relaxed);
}

/// Moves every wall clock ahead by whole seconds, and no monotonic clock.
pub(crate) fn jump_walls(time: Duration) {
    WALL_ORIGIN_SECONDS.fetch_add(time.as_secs(), Relaxed);
}

/// The value of a clock of the C library: seconds and nanoseconds.
pub(crate) fn reading(wall: bool) -> (u64, u32) {
    let start = if wall {
        WALL_ORIGIN_SECONDS.load(Relaxed)
    } else {
        MONOTONIC_START_SECONDS
    };
    let now = now();
    (start + now.as_secs(), now.subsec_nanos())
}

/// Converts a value of the monotonic clock of the C library to simulated time.
pub(crate) fn of_reading((seconds, nanos): (u64, u32)) -> Duration {
    Duration::new(seconds.saturating_sub(MONOTONIC_START_SECONDS), nanos)
}

/// The true wall clock, in microseconds since the Unix epoch.
pub(crate) fn wall_micros() -> u64 {
    let now = micros(now());
    WALL_ORIGIN_SECONDS.load(Relaxed) * 1_000_000 + now
}

/// The wall clocks of the clients, which take turns: ten minutes ahead, behind, and right.
pub(crate) const CLIENT_WALLS: [fn() -> u64; 3] = [
    || wall_micros() + 600_000_000,
    || wall_micros() - 600_000_000,
    wall_micros,
];

/// The clock of one broker. Its wall clock may be wrong.
#[derive(Clone, Debug, Default)]
pub(crate) struct HostClock {
    ahead_micros: Arc<AtomicI64>,
}

impl HostClock {
    /// Sets the wall clock ahead of the true one, or behind it.
    pub(crate) fn shift(&self, ahead_micros: i64) {
        self.ahead_micros.store(ahead_micros, Relaxed);
    }
}

impl Clock for HostClock {
    fn now_micros(&self) -> u64 {
        wall_micros().saturating_add_signed(self.ahead_micros.load(Relaxed))
    }

    fn monotonic(&self) -> Duration {
        now()
    }
}
