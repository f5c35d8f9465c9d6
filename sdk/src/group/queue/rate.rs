//! How fast an application handles records. The time is an argument.

use std::time::Duration;

/// The shortest window.
const WINDOW: Duration = Duration::from_millis(100);

/// Counts records in windows of a tenth of a second, or longer ones.
#[derive(Debug, Default)]
pub(crate) struct RateMeter {
    /// When the current window began.
    began: Duration,
    current: usize,
    before: usize,
    /// When the application last got a record.
    pub(crate) delivered_at: Duration,
    /// Whether the last record was the only one of both windows, and has taken a whole one.
    pub(crate) is_isolated: bool,
    /// The length of a window, if it is longer.
    pub(crate) window: Duration,
}

impl RateMeter {
    /// Counts a record.
    pub(crate) fn add(&mut self, now: Duration) {
        self.add_many(now, 1);
    }

    pub(crate) fn add_many(&mut self, now: Duration, records: usize) {
        self.turn(now);
        self.current += records;
        self.is_isolated =
            self.current + self.before == 1 && now >= self.delivered_at + self.window.max(WINDOW);
    }

    /// About how many records the application handles in a window.
    pub(crate) fn recent(&mut self, now: Duration) -> usize {
        self.turn(now);
        self.current.max(self.before)
    }

    fn turn(&mut self, now: Duration) {
        let passed = now.saturating_sub(self.began);
        let window = self.window.max(WINDOW);
        if passed >= window {
            self.before = if passed < window * 2 { self.current } else { 0 };
            self.current = 0;
            self.began = now;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_is_forgotten_after_a_slow_record() {
        let ms = Duration::from_millis;
        let mut rate = RateMeter::default();
        for _ in 0..50 {
            rate.add(ms(1_000));
        }
        assert_eq!(rate.recent(ms(1_050)), 50);
        assert_eq!(rate.recent(ms(1_150)), 50);
        assert_eq!(rate.recent(ms(1_260)), 0);
        rate.add(ms(9_000));
        assert_eq!(rate.recent(ms(9_001)), 1);
    }
}
