//! The expiry and the due time of a message, on their way to the cluster's clock.
//!
//! A message is made without a client, so a duration stays in its header until a producer or a
//! spool accepts the message. Only the last of these values reaches a broker:
//!
//! | value | meaning, in microseconds |
//! |---|---|
//! | `now+N` | N after the message is accepted |
//! | `now+N@BOOT+U` | N after the machine had been up for U; in a spool that has not reached a broker |
//! | `T` | the Unix time T by the cluster's clock |

use std::time::Duration;

use quorate_protocol::internal::micros;
use quorate_protocol::{DELIVER_AT_HEADER, EXPIRES_HEADER};

use crate::runtime::clock::Uptime;
use crate::runtime::cluster_clock::ClusterClock;

const AFTER_NOW: &str = "now+";

type Header<'a> = (&'a str, Option<&'a [u8]>);

/// The value for a time that is this long after the message is accepted.
pub(super) fn after_now(duration: Duration) -> String {
    format!("{AFTER_NOW}{}", micros(duration))
}

/// The microseconds of a value from [`after_now`].
pub(super) fn duration_in(value: &[u8]) -> Option<u64> {
    let digits = value.strip_prefix(AFTER_NOW.as_bytes())?;
    str::from_utf8(digits).ok()?.parse().ok()
}

/// The microseconds of a spooled duration, and when they began.
fn spooled_duration_in(value: &[u8]) -> Option<(u64, Uptime)> {
    let (duration, start) = str::from_utf8(value).ok()?.split_once('@')?;
    let (boot, micros) = start.split_once('+')?;
    let start = Uptime {
        boot: boot.parse().ok()?,
        micros: micros.parse().ok()?,
    };
    Some((duration_in(duration.as_bytes())?, start))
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
    Own {
        wall_us: u64,
        uptime: Uptime,
    },
}

impl Present {
    pub(crate) fn of(clock: &ClusterClock) -> Self {
        let own = || Self::Own {
            wall_us: clock.own.wall_micros(),
            uptime: clock.own.uptime(),
        };
        clock.known_micros().map_or_else(own, Self::Cluster)
    }

    pub(crate) const fn micros(self) -> u64 {
        let (Self::Cluster(micros)
        | Self::Own {
            wall_us: micros, ..
        }) = self;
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
            Present::Own { uptime, .. } => {
                format!("{AFTER_NOW}{duration_us}@{}+{}", uptime.boot, uptime.micros)
            }
        })
    };
    with_times_replaced(headers, resolve, use_them)
}

/// Passes the headers of a spooled message to `use_them` with the times of the cluster's clock,
/// which shows `cluster_us` at this uptime.
pub(crate) fn with_spooled_durations_resolved<T>(
    headers: &[Header<'_>],
    cluster_us: u64,
    uptime: Uptime,
    use_them: impl FnOnce(&[Header<'_>]) -> T,
) -> T {
    let convert = |value: &[u8]| {
        let (duration_us, start) = spooled_duration_in(value)?;
        let start_us = cluster_us.saturating_sub(uptime.micros_since(start));
        Some(start_us.saturating_add(duration_us).to_string())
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

    const CLUSTER_US: u64 = 1_000;
    const FORWARDED: Uptime = Uptime {
        boot: 7,
        micros: 50,
    };

    fn offline(boot: u32, micros: u64) -> Present {
        let uptime = Uptime { boot, micros };
        Present::Own { wall_us: 0, uptime }
    }

    fn forwarded(accepted: Present) -> Vec<String> {
        let values = |headers: &[Header<'_>]| {
            let values = headers.iter().filter_map(|(_, value)| *value);
            values
                .map(|value| value.escape_ascii().to_string())
                .collect()
        };
        let forward = |stored: &[Header<'_>]| {
            with_spooled_durations_resolved(stored, CLUSTER_US, FORWARDED, values)
        };
        with_durations_resolved(&GIVEN, || accepted, forward)
    }

    #[test]
    fn duration_counts_from_the_time_of_the_cluster() {
        assert_eq!(forwarded(Present::Cluster(100)), ["105", "70", "now+5"]);
    }

    #[test]
    fn duration_of_an_offline_spool_counts_from_the_acceptance() {
        assert_eq!(forwarded(offline(7, 20)), ["975", "70", "now+5"]);
    }

    #[test]
    fn duration_of_another_boot_counts_from_the_forwarding() {
        assert_eq!(forwarded(offline(8, 20)), ["1005", "70", "now+5"]);
    }
}
