//! Wall time, monotonic time and hybrid logical time. No other module reads the machine's clocks.

mod checked;
mod hybrid;
mod selector;
mod system;
mod ticker;

use std::fmt::Debug;
use std::time::Duration;

use quorate_protocol::internal::micros;

pub use crate::clock::checked::CheckedClock;
pub(crate) use crate::clock::checked::settled;
pub use crate::clock::hybrid::HybridClock;
pub(crate) use crate::clock::selector::AGREEMENT_MICROS;
pub use crate::clock::system::SystemClock;
pub(crate) use crate::clock::ticker::ticker;

/// Describes a clock difference in words, such as `5.0 h ahead`.
pub(crate) fn difference(ahead_micros: i64) -> String {
    let side = if ahead_micros < 0 { "behind" } else { "ahead" };
    let millis = ahead_micros.unsigned_abs() / 1_000;
    let (tenths, unit) = match millis {
        0..10_000 => return format!("{millis} ms {side}"),
        10_000..600_000 => ((millis + 50) / 100, "s"),
        600_000..7_200_000 => ((millis + 3_000) / 6_000, "min"),
        _ => ((millis + 180_000) / 360_000, "h"),
    };
    format!("{}.{} {unit} {side}", tenths / 10, tenths % 10)
}

/// How far another clock is ahead of `clock`, in microseconds. `origin_micros` is the time of the
/// other clock when the monotonic clock was 0, so the result stays correct when this machine's
/// clock is set.
pub(crate) fn offset_of(origin_micros: u64, clock: &dyn Clock) -> i64 {
    let other = origin_micros.wrapping_add(micros(clock.monotonic()));
    signed_difference(other, clock.now_micros())
}

/// `one - other`, clamped to the range of the type.
fn signed_difference(one: u64, other: u64) -> i64 {
    let difference = i128::from(one) - i128::from(other);
    i64::try_from(difference).unwrap_or(if difference < 0 { i64::MIN } else { i64::MAX })
}

/// A source of time.
///
/// Implementations must be fast: a batch reads the clock many times.
pub trait Clock: Debug + Send + Sync {
    /// Microseconds since the Unix epoch. May jump in both directions when the machine's clock is
    /// set.
    fn now_micros(&self) -> u64;

    /// Time since an arbitrary fixed point. Never goes back.
    fn monotonic(&self) -> Duration;

    /// The CPU time of the calling thread; `None` if this clock does not measure it.
    fn thread_cpu(&self) -> Option<Duration> {
        None
    }

    /// How far the machine's clock is ahead of [`now_micros`](Self::now_micros), in microseconds.
    /// Only a clock that corrects the machine's returns another value than 0.
    fn machine_ahead_micros(&self) -> i64 {
        0
    }

    /// Whether the clock may timestamp records. `false` only after a start, until the clock of
    /// another broker is known.
    fn is_settled(&self) -> bool {
        true
    }

    /// The time between two rounds of periodic work, such as retention. It is `usual`, except in
    /// tests that wait for such work. Timeouts and failure detection must not use it.
    fn interval(&self, usual: Duration) -> Duration {
        usual
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn difference_is_shown_in_a_suitable_unit() {
        for (micros, text) in [
            (-700_900, "700 ms behind"),
            (90_000_000, "90.0 s ahead"),
            (-5_400_000_000, "90.0 min behind"),
            (19_800_000_000, "5.5 h ahead"),
            (17_999_999_000, "5.0 h ahead"),
        ] {
            assert_eq!(difference(micros), text);
        }
    }
}
