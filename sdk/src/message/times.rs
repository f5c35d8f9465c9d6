//! The expiry and the due time of a message, on their way to the cluster's clock.
//!
//! A message is made without a client, so a duration stays in its header until a producer or a
//! spool accepts the message. Only the last of these values reaches a broker:
//!
//! | value | meaning, in microseconds |
//! |---|---|
//! | `now+N` | N after the message is accepted |
//! | `+T` | the Unix time T by the wall clock of this machine; in a spool that has not reached a broker |
//! | `T` | the Unix time T by the cluster's clock |

use std::time::Duration;

use quorate_protocol::internal::micros;
use quorate_protocol::{DELIVER_AT_HEADER, EXPIRES_HEADER};

use crate::runtime::cluster_clock::ClusterClock;

const AFTER_NOW: &str = "now+";
/// A client of version 0.9 that forwards the spool reads the number with its sign.
const BY_OWN_CLOCK: &str = "+";

type Header<'a> = (&'a str, Option<&'a [u8]>);

/// The value for a time that is this long after the message is accepted.
pub(super) fn after_now(duration: Duration) -> String {
    format!("{AFTER_NOW}{}", micros(duration))
}

/// The microseconds of a value from [`after_now`].
pub(super) fn duration_in(value: &[u8]) -> Option<u64> {
    number_after(AFTER_NOW, value)
}

fn number_after(prefix: &str, value: &[u8]) -> Option<u64> {
    let digits = value.strip_prefix(prefix.as_bytes())?;
    str::from_utf8(digits).ok()?.parse().ok()
}

#[inline]
pub(super) fn is_time(name: &str) -> bool {
    matches!(name, EXPIRES_HEADER | DELIVER_AT_HEADER)
}

/// The present by the clock that a message's durations count from.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Present {
    Cluster(u64),
    /// No broker was reached yet.
    Own(u64),
}

impl Present {
    pub(crate) fn of(clock: &ClusterClock) -> Self {
        let own = || Self::Own(clock.own.wall_micros());
        clock.known_micros().map_or_else(own, Self::Cluster)
    }

    pub(crate) const fn micros(self) -> u64 {
        let (Self::Cluster(micros) | Self::Own(micros)) = self;
        micros
    }
}

/// Passes the headers to `use_them` with times in place of durations.
#[inline]
pub(crate) fn with_durations_resolved<T>(
    headers: &[Header<'_>],
    present: impl Fn() -> Present,
    use_them: impl FnOnce(&[Header<'_>]) -> T,
) -> T {
    let resolve = |value: &[u8]| {
        let duration_us = duration_in(value)?;
        Some(match present() {
            Present::Cluster(now_us) => now_us.saturating_add(duration_us).to_string(),
            Present::Own(now_us) => format!("{BY_OWN_CLOCK}{}", now_us.saturating_add(duration_us)),
        })
    };
    with_times_replaced(headers, resolve, use_them)
}

/// Passes the headers of a spooled message to `use_them` with the times of the cluster's clock,
/// which is `ahead_us` ahead of this machine's.
pub(crate) fn with_own_times_converted<T>(
    headers: &[Header<'_>],
    ahead_us: i64,
    use_them: impl FnOnce(&[Header<'_>]) -> T,
) -> T {
    let convert = |value: &[u8]| {
        let own_us = number_after(BY_OWN_CLOCK, value)?;
        Some(own_us.saturating_add_signed(ahead_us).to_string())
    };
    with_times_replaced(headers, convert, use_them)
}

#[inline]
fn with_times_replaced<T>(
    headers: &[Header<'_>],
    replace: impl Fn(&[u8]) -> Option<String>,
    use_them: impl FnOnce(&[Header<'_>]) -> T,
) -> T {
    let replacement =
        |(name, value): &Header<'_>| value.filter(|_| is_time(name)).and_then(&replace);
    let (values, replaced): (Vec<_>, Vec<_>);

    let is_plain = |(name, value): &Header<'_>| {
        !is_time(name) || value.and_then(<[u8]>::first).is_none_or(u8::is_ascii_digit)
    };
    use_them(if headers.iter().all(is_plain) {
        headers
    } else {
        values = headers.iter().map(replacement).collect();
        let pairs = headers.iter().zip(&values);
        replaced = pairs
            .map(|((name, old), new)| (*name, new.as_deref().map(str::as_bytes).or(*old)))
            .collect();
        &replaced
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIVEN: [Header<'_>; 3] = [
        (EXPIRES_HEADER, Some(b"now+5")),
        (DELIVER_AT_HEADER, Some(b"70")),
        ("note", Some(b"now+5")),
    ];

    fn forwarded(accepted: Present, ahead_us: i64) -> Vec<String> {
        let values = |headers: &[Header<'_>]| {
            let values = headers.iter().filter_map(|(_, value)| *value);
            values
                .map(|value| value.escape_ascii().to_string())
                .collect()
        };
        let forward = |stored: &[Header<'_>]| with_own_times_converted(stored, ahead_us, values);
        with_durations_resolved(&GIVEN, || accepted, forward)
    }

    #[test]
    fn duration_counts_from_the_time_of_the_cluster() {
        assert_eq!(
            forwarded(Present::Cluster(100), -40),
            ["105", "70", "now+5"]
        );
    }

    #[test]
    fn time_of_an_offline_spool_is_corrected_when_it_is_forwarded() {
        assert_eq!(forwarded(Present::Own(140), -40), ["105", "70", "now+5"]);
    }
}
