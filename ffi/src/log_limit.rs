//! Limits the warnings on stderr. Each kind has its own limit, so a frequent one hides no other.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// How many warnings of one kind are written in each [`WINDOW`].
const LINES_MAX: u64 = 5;
const WINDOW: Duration = Duration::from_secs(10);

/// The warnings of one kind since `start`.
struct WarningCount {
    start: Instant,
    count: u64,
}

impl WarningCount {
    fn admit(&mut self, now: Instant) -> Option<String> {
        let mut left_out = 0;
        if now.duration_since(self.start) >= WINDOW {
            left_out = self.count.saturating_sub(LINES_MAX);
            *self = Self {
                start: now,
                count: 0,
            };
        }

        self.count += 1;
        match self.count {
            _ if left_out > 0 => Some(format!(" ({left_out} such warnings were left out)")),
            ..LINES_MAX => Some(String::new()),
            LINES_MAX => Some(format!(" (further ones are left out for up to {WINDOW:?})")),
            _ => None,
        }
    }
}

/// Returns the text to append to a warning, or `None` if the warning is left out. `kind` names the
/// statement that logs it.
#[expect(clippy::disallowed_methods, reason = "the log belongs to no client")]
pub(crate) fn admit(kind: &'static str) -> Option<String> {
    static KINDS: Mutex<BTreeMap<&str, WarningCount>> = Mutex::new(BTreeMap::new());
    // In a forked child, a thread of the parent may hold the lock for ever.
    let Some(mut kinds) = KINDS.try_lock() else {
        return Some(String::new());
    };

    let now = Instant::now();
    let first = WarningCount {
        start: now,
        count: 0,
    };
    kinds.entry(kind).or_insert(first).admit(now)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[expect(clippy::disallowed_methods, reason = "any instant serves as the start")]
    fn warning_beyond_the_limit_is_counted_in_the_next() {
        let start = Instant::now();
        let mut kind = WarningCount { start, count: 0 };

        assert!((0..LINES_MAX).all(|_| kind.admit(start).is_some()));
        assert_eq!(kind.admit(start + WINDOW - Duration::from_nanos(1)), None);

        assert_eq!(
            kind.admit(start + WINDOW).unwrap(),
            " (1 such warnings were left out)"
        );
        assert_eq!(kind.admit(start + WINDOW).unwrap(), "");
    }
}
