//! Times as text: RFC 3339 in UTC. A time outside the supported range is clamped to it.

use std::time::{SystemTime, UNIX_EPOCH};

use jiff::Timestamp;

/// The time with microseconds.
#[must_use]
pub fn timestamp(time: SystemTime) -> String {
    format!("{:.6}", stamp(time))
}

/// The time with whole seconds, for certificates.
#[must_use]
pub fn seconds(time: SystemTime) -> String {
    format!("{:.0}", stamp(time))
}

/// Reads a time such as `2026-12-22T12:00:03Z`.
#[must_use]
pub fn parse_time(text: &str) -> Option<SystemTime> {
    text.parse::<Timestamp>().ok()?.try_into().ok()
}

fn stamp(time: SystemTime) -> Timestamp {
    let border = if time < UNIX_EPOCH {
        Timestamp::MIN
    } else {
        Timestamp::MAX
    };
    Timestamp::try_from(time).unwrap_or(border)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn time_beyond_the_calendar_is_its_last_time() {
        let time = UNIX_EPOCH + Duration::from_micros(1_700_000_000_123_400);
        assert_eq!(timestamp(time), "2023-11-14T22:13:20.123400Z");
        assert_eq!(seconds(time), "2023-11-14T22:13:20Z");
        assert_eq!(parse_time(&timestamp(time)), Some(time));
        assert_eq!(parse_time("2023-11-14"), None);
        let beyond = UNIX_EPOCH + Duration::from_secs(1 << 60);
        assert!(
            seconds(beyond).starts_with("9999-12-30"),
            "{}",
            seconds(beyond)
        );
    }
}
