//! Formats times, counts and bytes for a terminal.

use std::time::SystemTime;

use quorate_json::timestamp;
pub(crate) use quorate_protocol::quantity::counted;

/// The time of day in UTC, with milliseconds.
pub(crate) fn time_of_day(time: SystemTime) -> String {
    let text = timestamp(time);
    let time = text.split_once('T').map_or(text.as_str(), |(_, time)| time);
    time.chars().take("00:00:00.000".len()).collect()
}

/// Text with control characters escaped, so that it cannot move the cursor or change colours.
pub(crate) fn visible(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    if !text.contains(char::is_control) {
        return text.into_owned();
    }
    text.chars()
        .fold(String::with_capacity(text.len()), |mut shown, c| {
            if c.is_control() && c != '\t' {
                shown.extend(c.escape_default());
            } else {
                shown.push(c);
            }
            shown
        })
}

/// A cell of a table: the value, or `-` if it is unknown.
pub(crate) fn if_known(is_known: bool, value: impl ToString) -> String {
    if is_known {
        value.to_string()
    } else {
        "-".to_owned()
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    #[test]
    fn time_of_day_has_three_decimals() {
        let time = UNIX_EPOCH + Duration::from_micros(1_700_000_000_123_400);
        assert_eq!(time_of_day(time), "22:13:20.123");
    }

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(visible(b"a\x1b[31mb\r\n\tc"), "a\\u{1b}[31mb\\r\\n\tc");
        assert_eq!(visible("grüße".as_bytes()), "grüße");
    }
}
