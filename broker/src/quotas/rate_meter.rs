//! Measures bytes per second as a moving average over the last few seconds. No clock: time is an
//! argument.

use std::time::Duration;

/// The averaging window, in whole seconds.
const SECONDS: usize = 3;

/// Measures a rate.
#[derive(Debug, Default)]
pub(super) struct RateMeter {
    second: u64,
    /// The bytes of `second`, then those of the seconds before it.
    bytes: [u64; SECONDS + 1],
}

impl RateMeter {
    pub(super) fn add(&mut self, now: Duration, bytes: u64) {
        self.advance(now);
        let [present, ..] = &mut self.bytes;
        *present = present.saturating_add(bytes);
    }

    pub(super) fn rate(&mut self, now: Duration) -> u64 {
        self.advance(now);
        let [_, whole @ ..] = self.bytes;
        whole.into_iter().fold(0, u64::saturating_add) / SECONDS as u64
    }

    fn advance(&mut self, now: Duration) {
        for _ in (self.second..now.as_secs()).take(SECONDS + 1) {
            self.bytes.rotate_right(1);
            let [present, ..] = &mut self.bytes;
            *present = 0;
        }
        self.second = self.second.max(now.as_secs());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_is_the_mean_of_the_last_whole_seconds() {
        let mut meter = RateMeter::default();
        for second in 100..110 {
            meter.add(Duration::from_secs(second), 300);
        }
        let rates = [109, 110, 111, 113, 9_999].map(|at| meter.rate(Duration::from_secs(at)));
        assert_eq!(rates, [300, 300, 200, 0, 0]);
    }
}
