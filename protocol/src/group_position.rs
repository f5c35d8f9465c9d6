//! The position of a consumer group in one partition, in a form that fits every cluster.
//!
//! Backups store these bytes, so every later release reads version 1. All numbers are varints:
//!
//! ```text
//! u8 version | reach | open ranges | parked ranges | failed records | reasons
//! ranges:  count, then for each the distance from the end of the range before, and the length
//! failed:  count, then for each offset, attempts, since_us, delay_ms
//! reasons: count, then for each offset, attempts, length, UTF-8
//! ```

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::ids::Offset;
use crate::varint::{put_varint, take_varint};

const VERSION: u8 = 1;
/// Open and parked ranges together.
const RANGES_MAX: usize = 200_000;
/// Open and parked records together.
const RECORDS_MAX: u64 = 1 << 28;
const FAILED_MAX: usize = 10_000;
const REASONS_MAX: usize = 4_096;
const REASON_BYTES_MAX: usize = 200;

/// Which records a group has settled, has failed to handle, and has parked. It has no owner and no
/// lease.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupPosition {
    reach: Offset,
    open: Vec<(Offset, Offset)>,
    parked: Vec<(Offset, Offset)>,
    failed: BTreeMap<Offset, FailedPosition>,
    reasons: BTreeMap<Offset, ParkedReason>,
}

/// A record that is not settled and whose handling has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailedPosition {
    /// The attempts so far.
    pub attempts: u32,
    /// When the last one failed, in microseconds since the Unix epoch.
    pub since_us: u64,
    /// The wait before the next one.
    pub delay_ms: u64,
}

/// Why a record was parked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParkedReason {
    /// The attempts that have failed.
    pub attempts: u32,
    /// The text of the last failure, at most 200 bytes.
    pub reason: String,
}

/// Why bytes are not a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PositionError {
    /// A later release has written them.
    #[error("the position of a group has version {0}, which needs a newer release")]
    Version(u8),
    /// They are damaged.
    #[error("the position of a group is malformed")]
    Malformed,
}

impl GroupPosition {
    /// More than the bytes of any position.
    pub const BYTES_MAX: usize = 6 << 20;

    /// The position of a group that has settled the records below `reach`, except those in `open`.
    /// The ranges are ascending, below `reach`, and do not overlap. Beyond 200,000 ranges or 2^28
    /// records in them, the position ends early, so that the group gets the later records again.
    pub fn new(
        mut reach: Offset,
        open: impl Iterator<Item = (Offset, Offset)>,
        parked: impl Iterator<Item = (Offset, Offset)>,
        failed: impl Iterator<Item = (Offset, FailedPosition)>,
        reasons: impl Iterator<Item = (Offset, ParkedReason)>,
    ) -> Self {
        let open: Vec<_> = open.take(RANGES_MAX + 1).collect();
        let parked: Vec<_> = parked.take(RANGES_MAX + 1).collect();
        let excess = first_excess(&open, &parked);
        reach = excess.map_or(reach, |excess| excess.min(reach));
        let position = Self {
            reach,
            open,
            parked,
            failed: failed.take(FAILED_MAX).collect(),
            reasons: reasons
                .filter(|(_, why)| why.reason.len() <= REASON_BYTES_MAX)
                .take(REASONS_MAX)
                .collect(),
        };
        match excess {
            Some(end) => position.clamp(end),
            None => position,
        }
    }

    /// The first record that is not settled.
    pub fn next(&self) -> Offset {
        self.open.first().map_or(self.reach, |(from, _)| *from)
    }

    /// The first record after all that are settled.
    pub const fn reach(&self) -> Offset {
        self.reach
    }

    /// The number of offsets below `end` that are not settled.
    pub fn lag(&self, end: Offset) -> u64 {
        let open = self
            .open
            .iter()
            .map(|(from, to)| end.min(*to).distance_from(*from));
        open.fold(end.distance_from(self.reach), u64::saturating_add)
    }

    /// The ranges below [`Self::reach`] that are not settled.
    pub fn open(&self) -> &[(Offset, Offset)] {
        &self.open
    }

    /// The ranges of parked records. They count as settled.
    pub fn parked(&self) -> &[(Offset, Offset)] {
        &self.parked
    }

    /// The number of parked records.
    pub fn parked_count(&self) -> u64 {
        self.parked
            .iter()
            .map(|(from, to)| to.distance_from(*from))
            .sum()
    }

    /// The records that are not settled and whose handling has failed.
    pub const fn failed(&self) -> &BTreeMap<Offset, FailedPosition> {
        &self.failed
    }

    /// Why records were parked, as far as that is stored.
    pub const fn reasons(&self) -> &BTreeMap<Offset, ParkedReason> {
        &self.reasons
    }

    /// The position in a log that ends at `end`: it knows nothing about the offsets from there on.
    #[must_use]
    pub fn clamp(mut self, end: Offset) -> Self {
        self.reach = self.reach.min(end);
        for ranges in [&mut self.open, &mut self.parked] {
            ranges.retain_mut(|(from, to)| {
                *to = end.min(*to);
                from < to
            });
        }
        self.failed.retain(|offset, _| *offset < end);
        self.reasons.retain(|offset, _| *offset < end);
        self
    }

    /// The bytes to store. Equal positions have equal bytes.
    pub fn to_bytes(&self) -> Bytes {
        let mut bytes = vec![VERSION];
        let put = |bytes: &mut Vec<u8>, numbers: &[u64]| {
            for number in numbers {
                put_varint(bytes, *number);
            }
        };
        put(&mut bytes, &[self.reach.get()]);
        for ranges in [&self.open, &self.parked] {
            put(&mut bytes, &[ranges.len() as u64]);
            let mut at = Offset::ZERO;
            for (from, to) in ranges {
                put(
                    &mut bytes,
                    &[from.distance_from(at), to.distance_from(*from)],
                );
                at = *to;
            }
        }
        put(&mut bytes, &[self.failed.len() as u64]);
        for (offset, failed) in &self.failed {
            put(
                &mut bytes,
                &[
                    offset.get(),
                    failed.attempts.into(),
                    failed.since_us,
                    failed.delay_ms,
                ],
            );
        }
        put(&mut bytes, &[self.reasons.len() as u64]);
        for (offset, why) in &self.reasons {
            put(
                &mut bytes,
                &[offset.get(), why.attempts.into(), why.reason.len() as u64],
            );
            bytes.extend_from_slice(why.reason.as_bytes());
        }
        Bytes::from(bytes)
    }

    /// Reads what [`Self::to_bytes`] has returned.
    ///
    /// # Errors
    /// The bytes are not exactly one position, or have a later version.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, PositionError> {
        match bytes.split_first() {
            Some((&VERSION, fields)) => Self::decode(fields).ok_or(PositionError::Malformed),
            Some((version, _)) => Err(PositionError::Version(*version)),
            None => Err(PositionError::Malformed),
        }
    }

    fn decode(mut bytes: &[u8]) -> Option<Self> {
        let bytes = &mut bytes;
        let reach = Offset::new(take_varint(bytes)?);
        let mut position = Self {
            reach,
            open: take_ranges(bytes, reach)?,
            parked: take_ranges(bytes, reach)?,
            ..Self::default()
        };
        for _ in 0..take_count(bytes, FAILED_MAX)? {
            let offset = Offset::new(take_varint(bytes)?);
            let failed = FailedPosition {
                attempts: take_varint(bytes)?.try_into().ok()?,
                since_us: take_varint(bytes)?,
                delay_ms: take_varint(bytes)?,
            };
            position.failed.insert(offset, failed);
        }
        for _ in 0..take_count(bytes, REASONS_MAX)? {
            let offset = Offset::new(take_varint(bytes)?);
            let attempts = take_varint(bytes)?.try_into().ok()?;
            let length = take_count(bytes, REASON_BYTES_MAX)?;
            let reason = std::str::from_utf8(bytes.split_off(..length)?)
                .ok()?
                .to_owned();
            position
                .reasons
                .insert(offset, ParkedReason { attempts, reason });
        }
        let fits = first_excess(&position.open, &position.parked).is_none();
        (bytes.is_empty() && fits).then_some(position)
    }
}

/// The first offset at which the ranges exceed a limit.
fn first_excess(open: &[(Offset, Offset)], parked: &[(Offset, Offset)]) -> Option<Offset> {
    let mut ranges = [open, parked].concat();
    ranges.sort_unstable();
    let mut records = 0_u64;
    ranges.iter().enumerate().find_map(|(count, (from, to))| {
        records = records.saturating_add(to.distance_from(*from));
        (count >= RANGES_MAX || records > RECORDS_MAX).then_some(*from)
    })
}

fn take_count(bytes: &mut &[u8], max: usize) -> Option<usize> {
    usize::try_from(take_varint(bytes)?)
        .ok()
        .filter(|count| *count <= max)
}

fn take_ranges(bytes: &mut &[u8], reach: Offset) -> Option<Vec<(Offset, Offset)>> {
    let mut at = Offset::ZERO;
    let count = take_count(bytes, RANGES_MAX)?;
    let range = |_| {
        let from = at.checked_add(take_varint(bytes)?)?;
        at = from.checked_add(take_varint(bytes)?)?;
        (from < at && at <= reach).then_some((from, at))
    };
    (0..count).map(range).collect()
}

#[cfg(test)]
mod tests {
    use std::iter::empty;

    use super::*;

    const VERSION_1: &[u8] =
        b"\x01\x14\x02\x03\x02\x04\x03\x01\x0f\x01\x01\x0a\x02\x07\x08\x01\x0f\x05\x03bad";

    fn range(from: u64, to: u64) -> (Offset, Offset) {
        (Offset::new(from), Offset::new(to))
    }

    fn sample() -> GroupPosition {
        let failed = FailedPosition {
            attempts: 2,
            since_us: 7,
            delay_ms: 8,
        };
        let why = ParkedReason {
            attempts: 5,
            reason: "bad".to_owned(),
        };
        GroupPosition::new(
            Offset::new(20),
            [range(3, 5), range(9, 12)].into_iter(),
            [range(15, 16)].into_iter(),
            [(Offset::new(10), failed)].into_iter(),
            [(Offset::new(15), why)].into_iter(),
        )
    }

    #[test]
    fn version_1_keeps_its_bytes() {
        assert_eq!(sample().to_bytes(), VERSION_1);
        assert_eq!(GroupPosition::from_bytes(VERSION_1), Ok(sample()));
    }

    #[test]
    fn other_bytes_are_refused() {
        for length in 0..VERSION_1.len() {
            GroupPosition::from_bytes(&VERSION_1[..length]).unwrap_err();
        }
        GroupPosition::from_bytes(&[VERSION_1, b"\0"].concat()).unwrap_err();
        // The range ends behind the reach.
        GroupPosition::from_bytes(b"\x01\x04\x01\x03\x02\0\0\0").unwrap_err();
        assert_eq!(
            GroupPosition::from_bytes(b"\x02"),
            Err(PositionError::Version(2))
        );
    }

    #[test]
    fn clamped_position_forgets_what_is_behind_the_end() {
        assert_eq!(
            (sample().next().get(), sample().lag(Offset::new(22))),
            (3, 7)
        );
        let clamped = sample().clamp(Offset::new(10));
        assert_eq!(clamped.open(), [range(3, 5), range(9, 10)]);
        assert_eq!(
            (clamped.parked_count(), clamped.lag(Offset::new(22))),
            (0, 15)
        );
        assert!(clamped.failed().is_empty() && clamped.reasons().is_empty());
    }

    #[test]
    fn position_beyond_the_limits_ends_early() {
        let reach = Offset::new(1 << 40);
        let of =
            |open: Vec<_>| GroupPosition::new(reach, open.into_iter(), empty(), empty(), empty());
        let ranges = |count: u64| (0..count).map(|at| range(at * 2, at * 2 + 1)).collect();
        for (open, reach) in [
            (ranges(200_000), reach.get()),
            (ranges(200_001), 400_000),
            (vec![range(7, 7 + RECORDS_MAX)], reach.get()),
            (vec![range(7, 8 + RECORDS_MAX)], 7),
        ] {
            let position = of(open);
            assert_eq!(position.reach().get(), reach);
            assert!(GroupPosition::from_bytes(&position.to_bytes()) == Ok(position));
        }
    }
}
