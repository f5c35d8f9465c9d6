//! Parses the values of command-line options: durations, sizes, numbers, positions, pairs and
//! rates.

use std::num::NonZeroU64;
use std::str::FromStr;
use std::time::{Duration, SystemTime};

use quorate::{MessageId, Start};
use quorate_protocol::quantity;

/// Reads `500ms`, `5s`, `2h30m`, `7d` or `5_000`; a number without a unit is in seconds.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    let duration = quantity::duration(text, Duration::from_secs(1));
    duration.ok_or_else(|| "expected a duration such as 500ms, 5s, 10m, 2h30m or 7d".to_owned())
}

/// Reads a time after which something is deleted. A number without a unit is refused, because `7`
/// is more likely meant as days than as seconds.
pub(crate) fn lifetime(text: &str) -> Result<Duration, String> {
    let time = duration(text)?;
    if !has_unit(text) {
        let number = text.trim();
        return Err(format!(
            "write the time with its unit, such as {number}s or {number}d"
        ));
    }
    Ok(time)
}

/// Reads a [`lifetime`], or `0` for a setting that this turns off.
pub(crate) fn lifetime_or_zero(text: &str) -> Result<Duration, String> {
    match text.trim() {
        "0" => Ok(Duration::ZERO),
        _ => lifetime(text),
    }
}

fn has_unit(text: &str) -> bool {
    text.trim_end()
        .ends_with(|last: char| last.is_ascii_alphabetic())
}

/// Formats a duration as the value of a setting.
pub(crate) fn setting(duration: Duration) -> String {
    format!("{}us", duration.as_micros())
}

/// Reads a time such as `2026-12-22T12:00:03Z`.
pub(crate) fn time(text: &str) -> Result<SystemTime, String> {
    let time = quorate_json::parse_time(text);
    time.ok_or_else(|| "expected a time such as 2026-12-22T12:00:03Z".to_owned())
}

/// Reads `128B`, `64KiB`, `500kB`, `1GiB` or `5_000`; a number without a unit is in bytes.
pub(crate) fn bytes<N: TryFrom<u64>>(text: &str) -> Result<N, String> {
    let bytes = quantity::size(text)
        .ok_or_else(|| "expected a size such as 128B, 64KiB, 500kB or 1GiB".to_owned())?;
    bytes
        .try_into()
        .map_err(|_| format!("{bytes} bytes is too large"))
}

/// Reads a whole number such as `500` or `5_000`.
pub(crate) fn number<N: TryFrom<u64>>(text: &str) -> Result<N, String> {
    let number = quantity::scaled(text, 1, &[]);
    let number = number.ok_or_else(|| "expected a whole number such as 500 or 5_000".to_owned())?;
    number
        .try_into()
        .map_err(|_| format!("{number} is too large"))
}

/// Reads a number such as `0.5`, `500` or `5_000`.
#[cfg(feature = "tools")]
pub(crate) fn decimal(text: &str) -> Result<f64, String> {
    // Settings have no fractions, so `quantity` reads none.
    let number = text.replace('_', "").parse();
    number.map_err(|_| "expected a number such as 0.5, 500 or 5_000".to_owned())
}

/// Reads a start or end position, in the form of the client's settings. A relative time with a unit
/// needs no `time:` prefix: `-1h`.
pub(crate) fn position(text: &str) -> Result<String, String> {
    let time = text.strip_prefix("time:").unwrap_or(text);
    match time.strip_prefix('-') {
        Some(ago) if has_unit(ago) => Ok(format!("time:-{}", setting(duration(ago)?))),
        Some(_) if time == text => {
            Err("expected a relative time with a unit, such as -1h, or last:N".to_owned())
        }
        _ => Ok(text.to_owned()),
    }
}

/// Reads a position before which records are deleted or skipped, such as `earliest` or `-1h`.
pub(crate) fn start(text: &str) -> Result<Start, String> {
    Start::parse_with_unit(&position(text)?)
}

/// A UUID, or a name whose id is the one that the clients of all languages compute.
pub(crate) fn message_id(text: &str) -> Result<MessageId, String> {
    // An unset variable of a script would make all its messages duplicates.
    if text.trim().is_empty() {
        return Err("the id is empty: give a UUID, or a name such as order-17".to_owned());
    }
    Ok(text.parse().unwrap_or_else(|_| MessageId::hash(text)))
}

/// Reads `KEY=VALUE`.
pub(crate) fn pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err("expected a name and a value, as KEY=VALUE".to_owned()),
    }
}

/// A number of messages per second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Rate(NonZeroU64);

impl Rate {
    #[cfg(feature = "tools")]
    pub(crate) const fn per_second(self) -> u64 {
        self.0.get()
    }

    /// The time between message 0 and the message with this index.
    pub(crate) fn due(self, index: u64) -> Duration {
        let micros = u128::from(index) * 1_000_000 / u128::from(self.0.get());
        Duration::from_micros(u64::try_from(micros).unwrap_or(u64::MAX))
    }
}

impl FromStr for Rate {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let rate = number(text).ok().and_then(NonZeroU64::new);
        rate.map(Self)
            .ok_or_else(|| "expected a whole number of messages per second, at least 1".to_owned())
    }
}

/// The name of a zone.
pub(crate) fn zone(text: &str) -> Result<String, String> {
    if quorate_protocol::is_zone_name(text) {
        Ok(text.to_owned())
    } else {
        Err(format!("use {}", quorate_protocol::ZONE_NAME_FORM))
    }
}

/// Parses a host name or an address that a certificate can name.
pub(crate) fn host(text: &str) -> Result<String, String> {
    if quorate_certs::is_host(text) {
        Ok(text.to_owned())
    } else {
        Err("expected a host name or an address, without a port".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_ago_is_a_start_with_or_without_its_name() {
        for text in ["-1h", "time:-2h30m", "offset:7", "earliest"] {
            assert!(start(text).is_ok(), "{text}");
        }
        assert!(start("-5").is_err() && start("yesterday").is_err());
    }

    #[test]
    fn duration_without_a_unit_is_in_seconds() {
        assert_eq!(duration("250us"), Ok(Duration::from_micros(250)));
        assert_eq!(duration("5"), Ok(Duration::from_secs(5)));
        assert_eq!(duration("5_000"), Ok(Duration::from_secs(5_000)));
        assert_eq!(duration("7d"), Ok(Duration::from_secs(7 * 86_400)));
        for text in ["", "s", "-5s", "1.5s", "5x", "99999999999999999999d"] {
            assert!(duration(text).is_err(), "accepted {text:?}");
        }
    }

    #[test]
    fn size_accepts_the_forms_of_settings() {
        let sizes = ["64", "64B", "1MiB", "1GiB", "500kB", "5_000"].map(bytes);
        let expected = [64_u64, 64, 1 << 20, 1 << 30, 500_000, 5_000].map(Ok);
        assert_eq!(sizes, expected);
        assert!(bytes::<u64>("1mib").is_err() && bytes::<u64>("-1").is_err());
        assert!(bytes::<u16>("64KiB").is_err());
    }

    #[test]
    fn number_may_be_grouped() {
        assert_eq!(number("5_000"), Ok(5_000_u32));
        for text in ["", "-1", "5k", "70000"] {
            assert!(number::<u16>(text).is_err(), "accepted {text:?}");
        }
    }

    #[test]
    fn position_may_be_a_time_ago() {
        let read = |text| position(text).unwrap();
        assert_eq!(read("-1h"), "time:-3600000000us");
        assert_eq!(read("time:-2h30m"), "time:-9000000000us");
        for text in ["earliest", "last:5", "time:2026-01-31T12:00:00Z"] {
            assert_eq!(read(text), text);
        }
        for text in ["-5", "--until", "-h", "-"] {
            assert!(position(text).is_err(), "accepted {text:?}");
        }
        assert_eq!(read("time:-5"), "time:-5");
        assert!(start("time:-5").is_err());
    }

    #[test]
    fn message_is_due_at_its_index_times_the_interval() {
        let rate: Rate = "500".parse().unwrap();
        assert_eq!(rate.due(0), Duration::ZERO);
        assert_eq!(rate.due(1_000), Duration::from_secs(2));
        assert!("0".parse::<Rate>().is_err());
    }

    #[test]
    fn pair_splits_at_the_first_equals_sign() {
        assert_eq!(pair("a=b=c"), Ok(("a".to_owned(), "b=c".to_owned())));
        assert_eq!(pair("a="), Ok(("a".to_owned(), String::new())));
        assert!(pair("=b").is_err() && pair("a").is_err());
    }
}
