//! Persists how much remains of a disconnected member's session.
//!
//! A new leader does not know when its predecessor last received a heartbeat, so it waits for the
//! whole session timeout in the log. To keep failovers from restarting that wait, the leader writes
//! the remainder each time half of it has passed. It writes the full timeout again before a member
//! that reconnects may rely on it.

use std::time::Duration;

use quorate_protocol::internal::millis_u32;

/// Shortest remainder that is persisted.
const REMAINDER_MIN: Duration = Duration::from_secs(1);

/// When to persist the remainder of a session that expires at `end`. `stored`: the timeout now in
/// the log.
pub(crate) fn next_persist_time(end: Duration, stored: Duration) -> Option<Duration> {
    let left = stored / 2;
    (left >= REMAINDER_MIN).then(|| end.saturating_sub(left))
}

/// The remainder of a session, rounded up to milliseconds, if it is due to be persisted.
pub(crate) fn remainder_to_persist(
    now: Duration,
    end: Duration,
    stored: Duration,
) -> Option<Duration> {
    let is_due = next_persist_time(end, stored).is_some_and(|due| now >= due);
    let left = end.saturating_sub(now).as_micros().div_ceil(1_000);
    let left = Duration::from_millis(u64::try_from(left).unwrap_or(u64::MAX));
    (is_due && left >= REMAINDER_MIN).then_some(left)
}

/// A session timeout in the log's unit.
pub(crate) fn stored_ms(session: Duration) -> u32 {
    millis_u32(session)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_gets_the_rest_of_a_session_a_few_times() {
        let session = Duration::from_secs(30);
        let (mut now, mut end) = (Duration::ZERO, session);
        let mut stored = session;
        let mut notes = Vec::new();
        while let Some(due) = next_persist_time(end, stored) {
            now = due.max(now);
            let left = remainder_to_persist(now, end, stored).unwrap();
            notes.push(left.as_millis());
            stored = left;
            end = now + left;
        }
        assert_eq!(notes, [15_000, 7_500, 3_750, 1_875]);
        assert_eq!(end, session);
    }

    #[test]
    fn rest_is_never_too_short() {
        let at = Duration::from_micros;
        let left = remainder_to_persist(at(5_000_001), at(10_000_000), at(10_000_000));
        assert_eq!(left, Some(Duration::from_millis(5_000)));
        assert_eq!(
            remainder_to_persist(at(4_999_999), at(10_000_000), at(10_000_000)),
            None
        );
    }
}
