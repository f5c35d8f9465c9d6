//! A clock with which a broker does its periodic work more often.

use std::time::Duration;

use quorate_broker::clock::{Clock, SystemClock};

/// Makes the intervals of 5 and 10 s short enough to wait for, at little cost to idle brokers.
const SPEEDUP: u32 = 10;

/// The machine's time, with a tenth of the usual [intervals](Clock::interval).
#[derive(Debug, Default)]
pub struct ShortIntervals(SystemClock);

impl Clock for ShortIntervals {
    fn now_micros(&self) -> u64 {
        self.0.now_micros()
    }

    fn monotonic(&self) -> Duration {
        self.0.monotonic()
    }

    fn thread_cpu(&self) -> Option<Duration> {
        self.0.thread_cpu()
    }

    fn interval(&self, usual: Duration) -> Duration {
        usual / SPEEDUP
    }
}
