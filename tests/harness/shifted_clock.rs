//! A clock that a test sets wrong.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use quorate_broker::clock::{Clock, SystemClock};

/// The machine's clock, whose date is shifted.
#[derive(Debug)]
pub struct ShiftedClock {
    machine: SystemClock,
    ahead_micros: AtomicI64,
}

impl ShiftedClock {
    /// A clock that is ahead, or behind if `micros` is negative.
    #[must_use]
    pub fn by_micros(micros: i64) -> Arc<Self> {
        Arc::new(Self {
            machine: SystemClock::new(),
            ahead_micros: AtomicI64::new(micros),
        })
    }

    /// A clock that is ahead of the machine's by `time`.
    #[must_use]
    pub fn ahead(time: Duration) -> Arc<Self> {
        Self::by_micros(time.as_micros().try_into().unwrap())
    }

    /// Sets how far the clock is ahead of the machine's.
    pub fn shift(&self, ahead: Duration) {
        let micros = ahead.as_micros().try_into().unwrap();
        self.ahead_micros.store(micros, Ordering::Relaxed);
    }
}

impl Clock for ShiftedClock {
    fn now_micros(&self) -> u64 {
        let ahead = self.ahead_micros.load(Ordering::Relaxed);
        self.machine.now_micros().checked_add_signed(ahead).unwrap()
    }

    fn monotonic(&self) -> Duration {
        self.machine.monotonic()
    }
}
