//! Where reading starts and ends. As text: `earliest|latest|offset:N|time:T|last:N` and
//! `tail|offset:N|time:T`. A time ago with its unit, such as `-30d`, needs no `time:`.

pub(crate) mod issued_positions;

use std::str::FromStr;
use std::sync::Once;
use std::time::{Duration, SystemTime};

use quorate_protocol::internal::{micros, micros_of};
use quorate_protocol::{EndPosition, HybridTime, Offset, Start as WireStart, StartPosition, Until};

use crate::text::parse::MILLISECOND;
use crate::text::{parse, rfc3339};

/// Where a subscription or a page starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Start {
    /// The first record in the log.
    Earliest,
    /// The next record that is published.
    Latest,
    /// This offset.
    Offset(u64),
    /// The first record that was appended at or after this time. The call waits for a time that is
    /// up to 5 s ahead of the cluster's clock, and refuses a later one.
    Time(SystemTime),
    /// The first record that was appended at or after the time this long ago, by the cluster's
    /// clock.
    Ago(Duration),
    /// This many records before the end of each partition.
    Last(u64),
}

/// Where a subscription or a page ends. The end itself is excluded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum End {
    /// After the last record that was committed at the start.
    Tail,
    /// This offset.
    Offset(u64),
    /// The first record that was appended at or after this time. If none is, a subscription ends
    /// when the cluster's clock shows the time.
    Time(SystemTime),
    /// The first record that was appended at or after the time this long ago.
    Ago(Duration),
    /// No end.
    Never,
}

impl Start {
    /// How far it is in the future.
    pub(crate) fn ahead_of(self, now_us: u64) -> Duration {
        match self {
            Self::Time(time) => Duration::from_micros(micros_of(time).saturating_sub(now_us)),
            _ => Duration::ZERO,
        }
    }

    /// The start as it is at this Unix time in microseconds, which does not move with the clock.
    pub(crate) fn at(self, now_us: u64) -> Self {
        match self {
            Self::Ago(ago) => Self::at_micros(micros_before(now_us, ago)),
            fixed => fixed,
        }
    }

    /// The start at this Unix time in microseconds.
    pub(crate) fn at_micros(micros: u64) -> Self {
        Self::Time(
            SystemTime::UNIX_EPOCH + Duration::from_micros(micros.min(HybridTime::MICROS_MAX)),
        )
    }

    /// Parses the position of a deletion, a reset or a new group. Unlike [`str::parse`], it refuses
    /// a time ago without a unit: `time:-30` would give up all but the last 30 milliseconds.
    ///
    /// # Errors
    /// The text is no position, or lacks that unit.
    #[doc(hidden)]
    pub fn parse_with_unit(text: &str) -> Result<Self, String> {
        if let Some(number) = text.strip_prefix("time:-").map(str::trim)
            && !has_unit(number)
            && !parse::duration(number, MILLISECOND)?.is_zero()
        {
            return Err(format!(
                "`{text}` has no unit; write one, such as -{number}s or -{number}d"
            ));
        }
        text.parse()
    }

    /// As [`Self::parse_with_unit`], with an error that offers only what a group can begin at.
    pub(crate) fn parse_for_group(text: &str) -> Result<Self, String> {
        Self::parse_with_unit(text).map_err(|why| match kind_and_value(text) {
            Some(("time", _)) => why,
            _ => format!(
                "`{text}` is not a start of a group; write earliest|latest|time:T, or a time ago such as -1h"
            ),
        })
    }

    pub(crate) fn to_wire(self, now_us: u64) -> StartPosition {
        StartPosition::from(match self {
            Self::Earliest => WireStart::Earliest,
            Self::Latest => WireStart::Latest,
            Self::Offset(offset) => WireStart::Offset(Offset::new(offset)),
            Self::Time(time) => WireStart::Time(record_micros(time)),
            Self::Ago(ago) => WireStart::Time(micros_before(now_us, ago)),
            Self::Last(count) => WireStart::Last(count),
        })
    }
}

impl End {
    pub(crate) fn to_wire(self, now_us: u64) -> EndPosition {
        EndPosition::from(match self {
            Self::Tail => Until::Tail,
            Self::Offset(offset) => Until::Offset(Offset::new(offset)),
            Self::Time(time) => Until::Time(record_micros(time)),
            Self::Ago(ago) => Until::Time(micros_before(now_us, ago)),
            Self::Never => Until::Never,
        })
    }
}

/// Microseconds from the Unix epoch to `time`, at most the last time that a record can have.
fn record_micros(time: SystemTime) -> u64 {
    micros_of(time).min(HybridTime::MICROS_MAX)
}

fn micros_before(now_us: u64, ago: Duration) -> u64 {
    now_us.saturating_sub(micros(ago))
}

impl FromStr for Start {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || {
            format!(
                "`{text}` is not a start position; write earliest|latest|offset:N|time:T|last:N, or a time ago such as -1h"
            )
        };
        match kind_and_value(text) {
            None if text == "earliest" => Ok(Self::Earliest),
            None if text == "latest" => Ok(Self::Latest),
            Some(("offset", offset)) => offset.parse().map(Self::Offset).map_err(|_| wrong()),
            Some(("last", count)) => count.parse().map(Self::Last).map_err(|_| wrong()),
            Some(("time", time)) => Ok(match moment(time)? {
                Moment::At(time) => Self::Time(time),
                Moment::Ago(ago) => Self::Ago(ago),
            }),
            _ => Err(wrong()),
        }
    }
}

impl FromStr for End {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || {
            format!(
                "`{text}` is not an end position; write tail|offset:N|time:T, or a time ago such as -1h"
            )
        };
        match kind_and_value(text) {
            None if text == "tail" => Ok(Self::Tail),
            None if text == "never" => Ok(Self::Never),
            Some(("offset", offset)) => offset.parse().map(Self::Offset).map_err(|_| wrong()),
            Some(("time", time)) => Ok(match moment(time)? {
                Moment::At(time) => Self::Time(time),
                Moment::Ago(ago) => Self::Ago(ago),
            }),
            _ => Err(wrong()),
        }
    }
}

/// The parts of `kind:value`. A timestamp is of the kind `time`. So is a time ago, unless it lacks
/// a unit: `-5` could also mean records.
fn kind_and_value(text: &str) -> Option<(&str, &str)> {
    if (text.starts_with('-') && has_unit(text)) || rfc3339::parse(text).is_some() {
        Some(("time", text))
    } else {
        text.split_once(':')
    }
}

fn has_unit(duration: &str) -> bool {
    duration.ends_with(|last: char| last.is_ascii_alphabetic())
}

enum Moment {
    At(SystemTime),
    Ago(Duration),
}

fn moment(text: &str) -> Result<Moment, String> {
    match text.strip_prefix('-') {
        Some(number) => {
            let ago = parse::duration(number, MILLISECOND)?;
            if !has_unit(number) && !ago.is_zero() {
                // Once, because the gateway reads the positions of all its callers.
                static WARNING: Once = Once::new();
                WARNING.call_once(|| {
                    tracing::warn!(?ago, "a time ago without a unit is in milliseconds");
                });
            }
            Ok(Moment::Ago(ago))
        }
        None => rfc3339::parse(text).map(Moment::At).ok_or_else(|| {
            format!(
                "`{text}` is not a time since 1970; write for example 2026-11-20T08:00:00Z or -1h"
            )
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_is_parsed_as_documented() {
        assert_eq!("earliest".parse(), Ok(Start::Earliest));
        assert_eq!("latest".parse(), Ok(Start::Latest));
        let copied = "2027-01-05T11:52:24.120Z";
        let named: Start = format!("time:{copied}").parse().unwrap();
        assert_eq!(copied.parse(), Ok(named));
        assert_eq!("offset:42".parse(), Ok(Start::Offset(42)));
        assert_eq!("last:10".parse(), Ok(Start::Last(10)));
        assert_eq!(
            "time:-1h".parse(),
            Ok(Start::Ago(Duration::from_secs(3600)))
        );
        let new_year = SystemTime::UNIX_EPOCH + Duration::from_secs(1_767_225_600);
        assert_eq!(
            "time:2026-01-01T00:00:00Z".parse(),
            Ok(Start::Time(new_year))
        );
        for text in ["", "tail", "offset:-1", "last", "time:yesterday", "offset"] {
            assert!(text.parse::<Start>().is_err(), "{text}");
        }
    }

    #[test]
    fn text_may_have_a_time_after_2112() {
        let never = "time:9999-12-31T23:59:59Z";
        let last = HybridTime::MICROS_MAX;
        let start = never.parse::<Start>().unwrap().to_wire(0);
        assert_eq!(start, StartPosition::from(WireStart::Time(last)));
        let end = never.parse::<End>().unwrap().to_wire(0);
        assert_eq!(end, EndPosition::from(Until::Time(last)));
    }

    #[test]
    fn time_after_2112_is_sent_as_the_last_one() {
        let late = SystemTime::UNIX_EPOCH + Duration::from_secs(u64::from(u32::MAX) * 2);
        let last = HybridTime::MICROS_MAX;
        let start = StartPosition::from(WireStart::Time(last));
        assert_eq!(Start::Time(late).to_wire(0), start);
        let end = EndPosition::from(Until::Time(last));
        assert_eq!(End::Time(late).to_wire(0), end);
    }

    #[test]
    fn position_of_a_deletion_needs_a_unit() {
        assert!(Start::parse_with_unit("time:-30").is_err());
        for text in ["time:-30d", "-30d", "time:-0", "latest"] {
            assert_eq!(
                Start::parse_with_unit(text).ok(),
                Some(text.parse().unwrap())
            );
        }
    }

    #[test]
    fn end_is_parsed_as_documented() {
        assert_eq!("tail".parse(), Ok(End::Tail));
        assert_eq!("offset:42".parse(), Ok(End::Offset(42)));
        assert!("latest".parse::<End>().is_err());
    }

    #[test]
    fn time_ago_needs_a_unit_or_its_kind() {
        let month = Duration::from_secs(30 * 86_400);
        assert_eq!("-30d".parse(), Ok(Start::Ago(month)));
        assert_eq!("-30d".parse(), Ok(End::Ago(month)));
        let short = Duration::from_millis(60);
        assert_eq!("time:-60".parse(), Ok(Start::Ago(short)));
        for text in ["-60", "-", "-d", "30d"] {
            assert!(text.parse::<Start>().is_err(), "{text}");
            assert!(text.parse::<End>().is_err(), "{text}");
        }
    }
}
