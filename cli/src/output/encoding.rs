//! Formats times, counts and bytes for a terminal.

use std::time::SystemTime;

use quorate_json::timestamp;
pub(crate) use quorate_protocol::quantity::counted;

/// The date and the time in UTC with milliseconds, in a form that `--from time:` accepts.
pub(crate) fn record_time(time: SystemTime) -> String {
    let length = "1970-01-01T00:00:00.000".len();
    format!("{:.length$}Z", timestamp(time))
}

/// Text with control characters escaped, so that it cannot move the cursor or change colours.
pub(crate) fn visible(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    if !text.contains(is_control) {
        return text.into_owned();
    }
    text.chars()
        .fold(String::with_capacity(text.len()), |mut shown, c| {
            if is_control(c) && c != '\t' {
                shown.extend(c.escape_default());
            } else {
                shown.push(c);
            }
            shown
        })
}

/// Includes the characters that change the direction of the text after them.
fn is_control(c: char) -> bool {
    c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// A duration, rounded down to a unit that keeps the number short.
pub(crate) fn rounded_time(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds}s"),
        120..7_200 => format!("{}m", seconds / 60),
        7_200..172_800 => format!("{}h", seconds / 3_600),
        _ => format!("{}d", seconds / 86_400),
    }
}

/// A cell of a table: the value, or `-` if it is unknown.
pub(crate) fn if_known(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    #[test]
    fn record_time_has_date_milliseconds_and_zone() {
        let time = UNIX_EPOCH + Duration::from_micros(1_700_000_000_123_400);
        assert_eq!(record_time(time), "2023-11-14T22:13:20.123Z");
    }

    #[test]
    fn times_use_a_suitable_unit() {
        assert_eq!(rounded_time(59), "59s");
        assert_eq!(rounded_time(3_600), "60m");
        assert_eq!(rounded_time(200_000), "2d");
    }

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(visible(b"a\x1b[31mb\r\n\tc"), "a\\u{1b}[31mb\\r\\n\tc");
        assert_eq!(visible("a\u{202e}b".as_bytes()), "a\\u{202e}b");
        assert_eq!(visible("grüße".as_bytes()), "grüße");
    }
}
