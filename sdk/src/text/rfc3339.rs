//! Parses times in RFC 3339 format, such as `2026-11-20T08:00:00.5Z` or
//! `2026-11-20T09:00:00+01:00`.

use std::time::{SystemTime, UNIX_EPOCH};

use jiff::civil::date;
use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;

/// Parses a time. None if the text is invalid or the time is before 1970.
pub(crate) fn parse(text: &str) -> Option<SystemTime> {
    // A `Timestamp` ends before the last day of 9999, which programs write for "never".
    let pieces = Pieces::parse(text).ok()?;
    let local = pieces.date().to_datetime(pieces.time()?);
    let offset = pieces.to_numeric_offset()?.duration_since(Offset::UTC);
    let since = local.duration_since(date(1970, 1, 1).into()) - offset;
    UNIX_EPOCH.checked_add(since.try_into().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(text: &str) -> Option<f64> {
        let time = parse(text)?;
        time.duration_since(UNIX_EPOCH)
            .ok()
            .map(|since| since.as_secs_f64())
    }

    #[test]
    fn time_with_zone_and_fraction_is_parsed() {
        assert_eq!(seconds("1970-01-01T00:00:00Z"), Some(0.0));
        assert_eq!(seconds("2000-02-29T12:30:15.25Z"), Some(951_827_415.25));
        assert_eq!(seconds("2026-01-01T01:00:00+01:00"), Some(1_767_225_600.0));
        assert_eq!(seconds("2026-01-01 00:00:00z"), Some(1_767_225_600.0));
        assert_eq!(seconds("2025-12-31T19:00:00-05:00"), Some(1_767_225_600.0));
    }

    #[test]
    fn invalid_time_is_refused() {
        for text in [
            "",
            "2026-01-01",
            "2026-13-01T00:00:00Z",
            "2026-02-29T00:00:00Z",
            "2026-01-01T24:00:00Z",
            "2026-01-01T00:00:00",
            "2026-01-01T00:00:00.Z",
            "2026-01-01T00:00:00+1:00",
            "1969-12-31T23:59:59Z",
            "２026-01-01T00:00:00Z",
        ] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
