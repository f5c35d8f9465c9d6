//! The ages of a log's segments, for retention; correct even if a wrong clock timestamped the
//! records.
//!
//! Records keep the append times that a wrong clock gave them. The leader therefore measures the
//! age of entries that arrived during its leadership with the monotonic clock. For entries that
//! have timestamps in the future it counts from when it first saw them.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_protocol::internal::micros;
use quorate_protocol::{HybridTime, LogIndex};
use quorate_storage::SegmentInfo;

/// The age of a segment at a time of the monotonic clock.
#[derive(Clone, Copy, Debug)]
struct ObservedAge {
    steady: Duration,
    age: Duration,
}

impl ObservedAge {
    fn age_at(&self, steady: Duration) -> Duration {
        self.age.saturating_add(steady.saturating_sub(self.steady))
    }
}

/// The ages of one log's segments, kept during one leadership.
#[derive(Debug, Default)]
pub(crate) struct SegmentAges {
    /// The log's last entry at the previous call, and the monotonic time of that call.
    previous: Option<(LogIndex, Duration)>,
    /// The segments whose append times cannot be trusted, by their last entry.
    observed: BTreeMap<LogIndex, ObservedAge>,
}

impl SegmentAges {
    /// Sets `last_time` of each segment to the current time minus its age.
    pub(crate) fn correct(
        &mut self,
        segments: &mut [SegmentInfo],
        now_micros: u64,
        steady: Duration,
    ) {
        let mut observed = BTreeMap::new();
        for segment in &mut *segments {
            let dated = now_micros
                .checked_sub(segment.last_time.micros())
                .map(Duration::from_micros);
            let known = self.observed.get(&segment.last_index).copied();
            let arrived = self.previous.filter(|(last, _)| segment.last_index > *last);
            let age = known.or_else(|| match (arrived, dated) {
                // It arrived after the previous call, so it is no older than that.
                (Some((_, previous)), dated) => Some(ObservedAge {
                    steady,
                    age: dated
                        .unwrap_or_default()
                        .min(steady.saturating_sub(previous)),
                }),
                (None, None) => Some(ObservedAge {
                    steady,
                    age: Duration::ZERO,
                }),
                (None, Some(_)) => None,
            });
            let Some(age) = age else {
                continue;
            };
            observed.insert(segment.last_index, age);
            let age = micros(age.age_at(steady));
            segment.last_time = HybridTime::from_parts(now_micros.saturating_sub(age), 0);
        }
        self.observed = observed;
        self.previous = segments.last().map(|last| (last.last_index, steady));
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::{ByteSize, Offset};

    use super::*;

    const HOUR: u64 = 3_600_000_000;
    /// The wall clock at the start.
    const START: u64 = 1_000 * HOUR;

    /// A segment whose last entry has this index and time.
    fn segment(last_index: u64, last_micros: u64) -> SegmentInfo {
        let time = HybridTime::from_parts(last_micros, 0);
        SegmentInfo {
            base_index: LogIndex::new(last_index),
            last_index: LogIndex::new(last_index),
            base_offset: Offset::new(last_index),
            next_offset: Offset::new(last_index + 1),
            bytes: ByteSize::new(1),
            first_time: time,
            last_time: time,
            sealed: true,
            chain: 0,
        }
    }

    /// The ages of the segments `at` microseconds after the start; the wall clock is `ahead`.
    fn ages_of(ages: &mut SegmentAges, log: &[SegmentInfo], at: u64, ahead: u64) -> Vec<u64> {
        let mut log = log.to_vec();
        let now = START + at + ahead;
        ages.correct(&mut log, now, Duration::from_micros(at));
        let age = |segment: &SegmentInfo| now - segment.last_time.micros();
        log.iter().map(age).collect()
    }

    #[test]
    fn existing_segment_has_the_age_of_its_append_time() {
        let mut ages = SegmentAges::default();
        let log = [segment(5, START - 3 * HOUR)];
        assert_eq!(ages_of(&mut ages, &log, 0, 0), [3 * HOUR]);
        assert_eq!(ages_of(&mut ages, &log, HOUR, 0), [4 * HOUR]);
    }

    #[test]
    fn segment_dated_in_the_future_ages_from_the_first_call() {
        let mut ages = SegmentAges::default();
        let log = [segment(5, START + 999 * HOUR)];
        assert_eq!(ages_of(&mut ages, &log, 0, 0), [0]);
        assert_eq!(ages_of(&mut ages, &log, 2 * HOUR, 0), [2 * HOUR]);
    }

    #[test]
    fn clock_set_forward_does_not_age_segments_seen_before() {
        let mut ages = SegmentAges::default();
        let mut log = vec![segment(5, START)];
        ages_of(&mut ages, &log, 10, 0);
        log.push(segment(6, START + 15));
        assert_eq!(ages_of(&mut ages, &log, 20, 0), [20, 5]);
        log.push(segment(7, START + 25));
        let ahead = 50 * HOUR;
        assert_eq!(ages_of(&mut ages, &log, 30, ahead)[1..], [15, 10]);
        assert_eq!(ages_of(&mut ages, &log, 40, ahead)[1..], [25, 20]);
    }

    #[test]
    fn removed_segments_are_forgotten() {
        let mut ages = SegmentAges::default();
        ages_of(&mut ages, &[segment(5, START + HOUR)], 0, 0);
        ages_of(&mut ages, &[segment(9, START - HOUR)], 1, 0);
        assert_eq!(ages.observed.len(), 1);
        assert!(ages_of(&mut ages, &[], 2, 0).is_empty());
        assert!(ages.observed.is_empty());
    }
}
