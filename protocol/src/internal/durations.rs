//! Durations as whole numbers, rounded down. One that does not fit becomes the maximum, so that
//! `Duration::MAX` still means "no limit".

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// In microseconds.
#[inline]
pub fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// In milliseconds.
#[inline]
pub fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// In milliseconds, for a field of 32 bits, which holds 49 days.
#[inline]
pub fn millis_u32(time: Duration) -> u32 {
    u32::try_from(time.as_millis()).unwrap_or(u32::MAX)
}

/// Microseconds from the Unix epoch to `time`. 0 for earlier times.
#[inline]
pub fn micros_of(time: SystemTime) -> u64 {
    micros(time.duration_since(UNIX_EPOCH).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_rounded_down_and_saturate() {
        let time = Duration::from_nanos(2_999_999);
        assert_eq!([micros, millis].map(|unit| unit(time)), [2_999, 2]);
        assert_eq!(
            [micros, millis].map(|unit| unit(Duration::MAX)),
            [u64::MAX; 2]
        );
        assert_eq!([time, Duration::MAX].map(millis_u32), [2, u32::MAX]);
        assert_eq!(
            [UNIX_EPOCH - time, UNIX_EPOCH + time].map(micros_of),
            [0, 2_999]
        );
    }
}
