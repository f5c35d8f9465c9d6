//! Decides which segments of a log exceed the topic's retention limits.
//!
//! No I/O. Only whole segments are removed, and never the newest one. The entry after a trimmed
//! segment must be applied and begin the next segment: while it is uncommitted, that segment may
//! still vanish. Expired records of the segments that stay are hidden from readers.

use std::time::Duration;

use quorate_protocol::internal::micros;
use quorate_protocol::{ByteSize, HybridTime, LogIndex, Offset, TopicSettings};
use quorate_storage::{CompactionOrder, LogConfig, SegmentInfo};

/// The smallest segment size for a topic with a low byte limit.
const SEGMENT_BYTES_MIN: u64 = 1 << 20;
/// The byte limit of a topic is divided into at least this many segments.
const SEGMENTS_KEPT: u64 = 4;

/// Only closed segments are compacted, so those of compacted topics are small.
const COMPACTED_SEGMENT_BYTES: ByteSize = ByteSize::new(8 << 20);

/// Expired records may stay readable for this fraction of the retention time.
const GRACE_FRACTION: u32 = 64;
const OVERTIME_MAX: Duration = Duration::from_secs(15 * 60);

/// A segment with deleted records is closed at this age, so that it can be removed when the rest of
/// them is deleted. A work queue that releases records all the time rolls a segment at most this
/// often because of it.
const DELETED_AGE_MAX: Duration = Duration::from_secs(30);
/// While a disk is low, a segment of this size is closed as soon as all its records are deleted.
const URGENT_BYTES_MIN: u64 = 1 << 20;

/// The size of a segment without records: its header page.
const EMPTY_SEGMENT_BYTES: ByteSize = ByteSize::new(4096);

/// When the newest segment is closed because it has deleted records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reclaim {
    /// After [`DELETED_AGE_MAX`].
    Soon,
    /// The disk of a replica is low.
    Urgently,
    /// The quota of the topic is full, so no record follows.
    ForQuota,
}

/// What the leader should propose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RetentionStep {
    /// Remove all entries up to this one.
    Trim(LogIndex),
    /// Append an entry without records, which closes the newest segment.
    Roll,
    /// Hide the records below this offset from readers.
    Hide(Offset),
    /// Keep only the newest record of each key.
    Compact(CompactionOrder),
}

/// The retention limits of one log; `None`: unlimited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Limits {
    bytes_max: Option<u64>,
    age_max: Option<Duration>,
    records_max: Option<u64>,
    /// The records below this offset were deleted by a request.
    deleted_below: Offset,
    reclaim: Reclaim,
    segment_age: Duration,
}

impl Limits {
    pub(crate) fn new(settings: &TopicSettings) -> Self {
        Self {
            bytes_max: Some(settings.retention_bytes).filter(|bytes| *bytes > 0),
            age_max: Some(settings.retention_time_ms)
                .filter(|millis| *millis > 0)
                .map(Duration::from_millis),
            records_max: None,
            deleted_below: Offset::ZERO,
            reclaim: Reclaim::Soon,
            segment_age: Duration::from_millis(settings.segment_age_ms),
        }
    }

    /// The same limits for a log whose records below an offset were deleted.
    pub(crate) const fn deleted_below(self, offset: Offset, reclaim: Reclaim) -> Self {
        Self {
            deleted_below: offset,
            reclaim,
            ..self
        }
    }

    /// Whether the newest segment, which has this age, is closed because of its deleted records.
    fn reclaims(&self, newest: &SegmentInfo, age: Duration) -> bool {
        let all = newest.next_offset <= self.deleted_below;
        let due = newest.base_offset < self.deleted_below && age >= DELETED_AGE_MAX;
        match self.reclaim {
            Reclaim::Soon => due,
            Reclaim::Urgently => due || (all && newest.bytes.get() >= URGENT_BYTES_MIN),
            Reclaim::ForQuota => due || all,
        }
    }

    /// The expiry cutoff, if the oldest record has expired and the previous cutoff, `hidden`, is
    /// not recent. All times are microseconds since the Unix epoch.
    pub(crate) fn hides_before(
        &self,
        segments: &[SegmentInfo],
        hidden: u64,
        now: u64,
    ) -> Option<u64> {
        let kept = self.age_max?;
        let overtime = micros((kept / GRACE_FRACTION).min(OVERTIME_MAX));
        let expired = now.checked_sub(micros(kept))?;
        let oldest = segments.first()?.first_time.micros().max(hidden);
        (expired > oldest.saturating_add(overtime)).then_some(expired)
    }

    /// Only deleted records are removed.
    pub(crate) const fn unlimited(self) -> Self {
        Self {
            bytes_max: None,
            age_max: None,
            records_max: None,
            ..self
        }
    }

    /// The same limits with a maximum number of records.
    pub(crate) const fn of_records(self, records_max: Option<u64>) -> Self {
        Self {
            records_max,
            ..self
        }
    }
}

/// Size and age of a topic's segments. Retention removes whole segments, so a segment must be
/// smaller and younger than the retention limits.
pub(crate) fn log_config(settings: &TopicSettings, segment_bytes: ByteSize) -> LogConfig {
    if settings.is_compacted() {
        return LogConfig {
            segment_bytes: segment_bytes.min(COMPACTED_SEGMENT_BYTES),
            segment_age: Duration::from_millis(settings.segment_age_ms),
            compacted: true,
        };
    }
    let limits = Limits::new(settings);
    let share = limits
        .bytes_max
        .map_or(u64::MAX, |bytes| bytes / SEGMENTS_KEPT);
    let age = Duration::from_millis(settings.segment_age_ms);
    LogConfig {
        segment_bytes: ByteSize::new(segment_bytes.get().min(share.max(SEGMENT_BYTES_MIN))),
        segment_age: limits.age_max.map_or(age, |kept| kept.min(age)),
        compacted: false,
    }
}

/// Whether a log that was opened with the settings `before` has larger or older segments than `now`
/// allows.
pub(crate) fn needs_smaller_segments(
    before: &TopicSettings,
    now: &TopicSettings,
    segment_bytes: ByteSize,
) -> bool {
    let open = log_config(before, segment_bytes);
    let wanted = log_config(now, segment_bytes);
    wanted.segment_bytes < open.segment_bytes || wanted.segment_age < open.segment_age
}

/// The next step for a log with these segments, which are ordered from the oldest to the newest.
pub(crate) fn plan(
    segments: &[SegmentInfo],
    applied: LogIndex,
    now_micros: u64,
    limits: Limits,
) -> Option<RetentionStep> {
    let age_since =
        |time: HybridTime| Duration::from_micros(now_micros.saturating_sub(time.micros()));
    let expired = |segment: &SegmentInfo| {
        limits
            .age_max
            .is_some_and(|kept| age_since(segment.last_time) > kept)
    };
    let deleted = |segment: &SegmentInfo| segment.next_offset <= limits.deleted_below;
    let mut bytes: u64 = segments.iter().map(|segment| segment.bytes.get()).sum();
    let end = segments
        .last()
        .map_or(Offset::ZERO, |last| last.next_offset);
    let mut trim = None;
    for (segment, successor) in segments.iter().zip(segments.iter().skip(1)) {
        let follows = successor.base_index == segment.last_index.next();
        if !follows || successor.base_index > applied {
            break;
        }
        let kept = bytes.saturating_sub(segment.bytes.get());
        let records = end.distance_from(successor.base_offset);
        let suffices = limits.bytes_max.is_some_and(|max| kept >= max)
            || limits.records_max.is_some_and(|max| records >= max);
        if !expired(segment) && !suffices && !deleted(segment) {
            break;
        }
        bytes = kept;
        trim = Some(RetentionStep::Trim(segment.last_index));
    }
    let holds_records = |segment: &&SegmentInfo| segment.next_offset > segment.base_offset;
    // Only `last_time` is corrected if a wrong clock timestamped the records.
    let age = |segment: &SegmentInfo| age_since(segment.first_time.min(segment.last_time));
    let roll = || {
        segments
            .last()
            .filter(holds_records)
            .is_some_and(|newest| expired(newest) || limits.reclaims(newest, age(newest)))
            .then_some(RetentionStep::Roll)
    };
    trim.or_else(roll)
}

/// The offsets below which other limits remove whole segments: at once, and as new records arrive.
/// `segment_bytes` is the topic's.
///
/// Runs [`plan`] on the log as it is once its newest segment is closed.
pub(crate) fn preview(
    segments: &[SegmentInfo],
    now_micros: u64,
    settings: &TopicSettings,
    segment_bytes: ByteSize,
) -> (Offset, Offset) {
    let Some(newest) = segments.last() else {
        return (Offset::ZERO, Offset::ZERO);
    };
    let limits = Limits::new(settings);
    // A segment that is too large for the limits is closed without a new record, by the first entry
    // after the log is reopened.
    let is_full = newest.bytes > log_config(settings, segment_bytes).segment_bytes;
    let successor = SegmentInfo {
        base_index: newest.last_index.next(),
        base_offset: newest.next_offset,
        bytes: if is_full {
            EMPTY_SEGMENT_BYTES
        } else {
            ByteSize::new(0)
        },
        ..*newest
    };
    let closed = [segments, &[successor]].concat();
    let trimmed = match plan(&closed, successor.base_index, now_micros, limits) {
        Some(RetentionStep::Trim(up_to)) => {
            segments.partition_point(|segment| segment.last_index <= up_to)
        }
        _ => 0,
    };
    let (_, kept) = segments.split_at(trimmed);
    let Some(oldest) = kept.first() else {
        return (newest.next_offset, newest.next_offset);
    };
    let bytes: u64 = kept.iter().map(|segment| segment.bytes.get()).sum();
    if limits.bytes_max.is_some_and(|max| bytes > max) {
        (oldest.base_offset, oldest.next_offset)
    } else {
        (oldest.base_offset, oldest.base_offset)
    }
}

/// The bytes of the records from one offset up to another. The records of a segment are taken to
/// have the same size.
pub(crate) fn bytes_between(segments: &[SegmentInfo], from: Offset, to: Offset) -> u64 {
    let share = |segment: &SegmentInfo| {
        let first = from.max(segment.base_offset);
        let records = to.min(segment.next_offset).max(first).distance_from(first);
        let all = segment.next_offset.distance_from(segment.base_offset);
        let bytes = u128::from(segment.bytes.get()) * u128::from(records);
        u64::try_from(bytes.checked_div(all.into())?).ok()
    };
    segments.iter().filter_map(share).sum()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Segments of ten entries; each with its size in bytes and the microseconds between its first
    /// and its last entry.
    fn log(shape: &[(u64, u64)]) -> Vec<SegmentInfo> {
        let mut micros = 1_000_000;
        let mut segments = Vec::new();
        for (number, (bytes, gap)) in (0u64..).zip(shape) {
            let first_time = HybridTime::from_parts(micros, 0);
            micros += gap;
            segments.push(SegmentInfo {
                base_index: LogIndex::new(2 + number * 10),
                last_index: LogIndex::new(11 + number * 10),
                base_offset: Offset::new(number * 100),
                next_offset: Offset::new(number * 100 + 100),
                bytes: ByteSize::new(*bytes),
                first_time,
                last_time: HybridTime::from_parts(micros, 0),
                sealed: number + 1 < shape.len() as u64,
                chain: 0,
            });
        }
        segments
    }

    fn limits(bytes: u64, millis: u64) -> Limits {
        Limits::new(&TopicSettings {
            retention_bytes: bytes,
            retention_time_ms: millis,
            ..TopicSettings::default()
        })
    }

    const ALL: LogIndex = LogIndex::new(u64::MAX);

    #[test]
    fn nothing_is_trimmed_without_limits() {
        assert_eq!(
            plan(&log(&[(1 << 40, 1); 9]), ALL, u64::MAX, limits(0, 0)),
            None
        );
    }

    #[test]
    fn segment_is_trimmed_when_the_rest_exceeds_the_record_limit() {
        let segments = log(&[(1, 1), (1, 1), (1, 1)]);
        let keep = |records| limits(0, 0).of_records(Some(records));
        assert_eq!(plan(&segments, ALL, 0, keep(201)), None);
        let one = Some(RetentionStep::Trim(LogIndex::new(11)));
        assert_eq!(plan(&segments, ALL, 0, keep(200)), one);
        assert_eq!(plan(&segments, ALL, 0, keep(101)), one);
        let two = Some(RetentionStep::Trim(LogIndex::new(21)));
        assert_eq!(plan(&segments, ALL, 0, keep(1)), two);
    }

    #[test]
    fn segment_is_trimmed_when_the_rest_exceeds_the_byte_limit() {
        let segments = log(&[(100, 1), (100, 1), (100, 1)]);
        assert_eq!(plan(&segments, ALL, 0, limits(201, 0)), None);
        let one = Some(RetentionStep::Trim(LogIndex::new(11)));
        assert_eq!(plan(&segments, ALL, 0, limits(200, 0)), one);
        assert_eq!(
            plan(&segments, LogIndex::new(12), 0, limits(1, 0)),
            one,
            "only up to the applied index"
        );
        assert_eq!(plan(&segments, LogIndex::new(11), 0, limits(1, 0)), None);
    }

    #[test]
    fn preview_includes_the_newest_segment() {
        const MIB: u64 = 1 << 20;
        let removed = |shape: &[(u64, u64)], retention_bytes, retention_time_ms| {
            let settings = TopicSettings {
                retention_bytes,
                retention_time_ms,
                ..TopicSettings::default()
            };
            let (at_once, later) =
                preview(&log(shape), 2_000_000, &settings, ByteSize::new(256 * MIB));
            (at_once.get(), later.get())
        };
        assert_eq!(removed(&[(MIB, 1), (MIB, 1)], 0, 500), (200, 200));
        assert_eq!(removed(&[(MIB, 1), (MIB, 900_000)], 0, 500), (100, 100));
        assert_eq!(removed(&[(MIB, 1), (MIB, 1)], 0, 5_000), (0, 0));
        assert_eq!(removed(&[(3 * MIB, 1)], 3 * MIB, 0), (0, 0));
        assert_eq!(removed(&[(3 * MIB, 1), (3 * MIB, 1)], MIB, 0), (100, 200));
        assert_eq!(removed(&[(3 * MIB, 1)], 4_096, 0), (100, 100));
        assert_eq!(removed(&[(3 * MIB, 1)], 4_097, 0), (0, 100));
        assert_eq!(removed(&[(MIB, 1)], 10, 0), (0, 100));
    }

    #[test]
    fn part_of_a_segment_has_its_share_of_the_bytes() {
        let segments = log(&[(1_000, 1), (4_000, 1)]);
        let bytes = |from, to| bytes_between(&segments, Offset::new(from), Offset::new(to));
        assert_eq!(
            [bytes(0, 200), bytes(50, 125), bytes(0, 10), bytes(7, 7)],
            [5_000, 1_500, 100, 0]
        );
    }

    #[test]
    fn segments_of_deleted_records_are_trimmed() {
        let segments = log(&[(100, 1), (100, 1), (100, 1)]);
        let plan_of = |below, now| {
            let limits = limits(0, 0).deleted_below(Offset::new(below), Reclaim::Soon);
            plan(&segments, ALL, now, limits)
        };
        assert_eq!(plan_of(99, 0), None);
        let both = Some(RetentionStep::Trim(LogIndex::new(21)));
        assert_eq!([plan_of(200, 0), plan_of(300, 0)], [both, both]);
        let newest = &segments[2..];
        let limits = limits(0, 0).deleted_below(Offset::new(300), Reclaim::Soon);
        let week = 8 * 24 * 3_600 * 1_000_000;
        assert_eq!(plan(newest, ALL, 0, limits), None);
        assert_eq!(plan(newest, ALL, week, limits), Some(RetentionStep::Roll));
    }

    /// Whether the only segment, of 100 records, is closed.
    fn closes(bytes: u64, deleted: u64, age: Duration, reclaim: Reclaim) -> bool {
        let segments = log(&[(bytes, 1)]);
        let now = segments[0].first_time.micros() + u64::try_from(age.as_micros()).unwrap();
        let limits = limits(0, 0).deleted_below(Offset::new(deleted), reclaim);
        plan(&segments, ALL, now, limits) == Some(RetentionStep::Roll)
    }

    #[test]
    fn segment_with_deleted_records_is_closed_after_30_seconds() {
        let young = DELETED_AGE_MAX - Duration::from_micros(1);
        for deleted in [1, 100] {
            assert!(!closes(1 << 27, deleted, young, Reclaim::Soon));
            assert!(closes(100, deleted, DELETED_AGE_MAX, Reclaim::Soon));
        }
        assert!(!closes(1 << 27, 0, DELETED_AGE_MAX, Reclaim::Soon));
    }

    #[test]
    fn deleted_segment_is_closed_at_once_when_a_disk_is_low() {
        let at_once = |bytes, deleted| closes(bytes, deleted, Duration::ZERO, Reclaim::Urgently);
        assert!(at_once(URGENT_BYTES_MIN, 100));
        assert!(!at_once(URGENT_BYTES_MIN - 1, 100));
        assert!(!at_once(URGENT_BYTES_MIN, 99));
        assert!(closes(100, 1, DELETED_AGE_MAX, Reclaim::Urgently));
    }

    #[test]
    fn expired_newest_segment_is_closed_unless_it_is_empty() {
        let mut segments = log(&[(100, 1_000)]);
        let late = segments[0].last_time.micros() + 5_001;
        assert_eq!(
            plan(&segments, ALL, late, limits(0, 5)),
            Some(RetentionStep::Roll)
        );
        assert_eq!(plan(&segments, ALL, late - 1, limits(0, 5)), None);
        segments[0].next_offset = segments[0].base_offset;
        assert_eq!(plan(&segments, ALL, late, limits(0, 5)), None);
    }

    #[test]
    fn expired_records_are_hidden_after_a_small_part_of_their_time() {
        let segments = log(&[(100, 1_000_000)]);
        let first = segments[0].first_time.micros();
        let hour = 3_600_000_000;
        let limits = limits(0, 3_600_000);
        let due = first + hour + hour / 64;
        assert_eq!(limits.hides_before(&segments, 0, due), None);
        assert_eq!(
            limits.hides_before(&segments, 0, due + 1),
            Some(due + 1 - hour)
        );
        let hidden = due + 1 - hour;
        assert_eq!(limits.hides_before(&segments, hidden, due + 2), None);
        let next = hidden + hour + hour / 64 + 1;
        assert_eq!(
            limits.hides_before(&segments, hidden, next),
            Some(next - hour)
        );
        assert_eq!(
            Limits::new(&TopicSettings::default()).hides_before(&segments, 0, u64::MAX),
            None
        );
    }

    #[test]
    fn segment_size_and_age_are_below_the_retention_limits() {
        let settings = |bytes, millis| TopicSettings {
            retention_bytes: bytes,
            retention_time_ms: millis,
            ..TopicSettings::default()
        };
        let cut = |settings: &TopicSettings| log_config(settings, ByteSize::new(256 << 20));
        assert_eq!(cut(&settings(0, 0)).segment_bytes, ByteSize::new(256 << 20));
        assert_eq!(
            cut(&settings(64 << 20, 0)).segment_bytes,
            ByteSize::new(16 << 20)
        );
        assert_eq!(cut(&settings(10, 0)).segment_bytes, ByteSize::new(1 << 20));
        assert_eq!(cut(&settings(0, 9_000)).segment_age, Duration::from_secs(9));
        assert_eq!(
            cut(&settings(0, 0)).segment_age,
            Duration::from_secs(7 * 24 * 3_600)
        );
    }

    proptest! {
        #[test]
        fn trim_removes_an_applied_prefix_within_the_limits(
            shape in proptest::collection::vec((1u64..1_000, 0u64..10_000), 1..12),
            applied in 1u64..140,
            bytes_max in 0u64..4_000,
            millis_max in 0u64..60,
            now in 1_000_000u64..1_200_000,
        ) {
            let segments = log(&shape);
            let limits = limits(bytes_max, millis_max);
            let applied = LogIndex::new(applied);
            let expired = |segment: &SegmentInfo| {
                millis_max > 0 && now.saturating_sub(segment.last_time.micros()) > millis_max * 1_000
            };
            let gone = match plan(&segments, applied, now, limits) {
                Some(RetentionStep::Trim(point)) => {
                    1 + segments.iter().position(|segment| segment.last_index == point).unwrap()
                }
                Some(RetentionStep::Roll) => {
                    prop_assert!(expired(segments.last().unwrap()));
                    0
                }
                Some(RetentionStep::Compact(_) | RetentionStep::Hide(_)) | None => 0,
            };
            prop_assert!(gone < segments.len(), "the newest segment stays");
            let kept: u64 = segments[gone..].iter().map(|segment| segment.bytes.get()).sum();
            let enough = |kept: u64| bytes_max > 0 && kept >= bytes_max;
            for (position, segment) in segments[..gone].iter().enumerate() {
                let behind: u64 =
                    segments[position + 1..].iter().map(|segment| segment.bytes.get()).sum();
                prop_assert!(expired(segment) || enough(behind));
                prop_assert!(segments[position + 1].base_index <= applied);
            }
            if let Some(next) = segments.get(gone + 1) {
                let more = expired(&segments[gone]) || enough(kept - segments[gone].bytes.get());
                prop_assert!(!more || next.base_index > applied, "trimmed too little");
            }
        }
    }
}
