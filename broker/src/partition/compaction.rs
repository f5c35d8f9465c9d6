//! Decides when a compacted topic is compacted, and up to which offset.
//!
//! The leader orders each pass in the log, so all replicas do the same ones. Only closed segments
//! are compacted. Tombstones are retained for a time, so that readers see them.

use std::time::Duration;

use quorate_protocol::{ByteSize, LogIndex, Offset, TopicSettings};
use quorate_storage::{CompactionOrder, SegmentInfo};

use crate::partition::codec::{CodecError, Reader, Writer};
use crate::partition::retention::RetentionStep;

/// A pass begins when the new records reach this percentage of the bytes of the compacted ones.
const NEW_PERCENT: u64 = 33;
/// Replaced records are removed after this time at the latest, even in a topic without new records.
const COMPACTED_WITHIN: Duration = Duration::from_secs(24 * 3600);
/// How long tombstones are retained if `retention_time_ms` is not set.
const TOMBSTONE_RETENTION: Duration = Duration::from_secs(24 * 3600);
/// Earlier passes that are remembered.
const PASSES_MAX: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct EarlierPass {
    until: Offset,
    /// When it was ordered, in microseconds since the Unix epoch.
    micros: u64,
}

/// The compaction passes recorded in the log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct CompactionHistory {
    newest: CompactionOrder,
    /// From the oldest to the newest one.
    passes: Vec<EarlierPass>,
}

impl CompactionHistory {
    /// The newest pass; its number is 0 if there was none.
    pub(crate) const fn newest(&self) -> CompactionOrder {
        self.newest
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.newest.pass == 0
    }

    /// Adds a pass that the log orders.
    pub(crate) fn order(&mut self, order: CompactionOrder, micros: u64) {
        self.newest = order;
        self.passes.retain(|pass| pass.until >= order.drop_below);
        let until = order.until;
        self.passes.push(EarlierPass { until, micros });
        if self.passes.len() > PASSES_MAX {
            // The tombstones of a forgotten pass expire with those of the next one. The pass whose
            // neighbours are closest in time delays them least, so the others stay evenly spread.
            let spans = self.passes.iter().zip(self.passes.iter().skip(2));
            let spans = spans.map(|(before, after)| after.micros.saturating_sub(before.micros));
            let (_, closest) = spans
                .zip(1..)
                .min()
                .expect("there are more than two passes");
            self.passes.remove(closest);
        }
    }

    /// The offset below which tombstones have expired: all readers have had time to see them since
    /// the older values were removed.
    fn expired_tombstones(&self, now_micros: u64, stay: Duration) -> Offset {
        let since = |pass: &&EarlierPass| {
            Duration::from_micros(now_micros.saturating_sub(pass.micros)) >= stay
        };
        let seen = self.passes.iter().take_while(since).last();
        seen.map_or(self.newest.drop_below, |pass| pass.until)
            .max(self.newest.drop_below)
    }

    /// The offset below which older values were removed at this time, as far as the history goes
    /// back. A pass has ended once the next one is ordered.
    pub(crate) fn values_end_at(&self, micros: u64) -> Offset {
        let earlier = self.passes.iter().filter(|pass| pass.micros <= micros);
        let ended = earlier.rev().nth(1);
        ended.map_or(Offset::ZERO, |pass| pass.until)
    }

    /// The time since the newest pass was ordered.
    fn idle_time(&self, now_micros: u64) -> Duration {
        let ordered = self.passes.last().map_or(now_micros, |pass| pass.micros);
        Duration::from_micros(now_micros.saturating_sub(ordered))
    }

    pub(crate) fn encode(&self, writer: &mut Writer) {
        writer.u64(self.newest.pass);
        writer.u64(self.newest.until.get());
        writer.u64(self.newest.drop_below.get());
        writer.count(self.passes.len());
        for pass in &self.passes {
            writer.u64(pass.until.get());
            writer.u64(pass.micros);
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        let newest = CompactionOrder {
            pass: reader.u64()?,
            until: Offset::new(reader.u64()?),
            drop_below: Offset::new(reader.u64()?),
        };
        let mut passes = Vec::new();
        for _ in 0..reader.count("passes", PASSES_MAX)? {
            passes.push(EarlierPass {
                until: Offset::new(reader.u64()?),
                micros: reader.u64()?,
            });
        }
        Ok(Self { newest, passes })
    }
}

/// A log that may need a pass.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CompactableLog<'a> {
    pub(crate) history: &'a CompactionHistory,
    /// From the oldest to the newest one.
    pub(crate) segments: &'a [SegmentInfo],
    pub(crate) applied: LogIndex,
    /// Bytes of compacted files.
    pub(crate) compacted: ByteSize,
    /// All records are due for a pass, because only that frees space for new ones.
    pub(crate) urgent: bool,
}

/// The next step for a log whose last pass has ended.
pub(crate) fn plan(
    log: &CompactableLog<'_>,
    settings: &TopicSettings,
    now_micros: u64,
) -> Option<RetentionStep> {
    let before = log.history.newest();
    let is_old = |segment: &SegmentInfo| {
        let age = now_micros.saturating_sub(segment.first_time.micros());
        log.urgent || Duration::from_micros(age) > COMPACTED_WITHIN
    };
    let mut bytes = 0;
    let mut until = before.until;
    let mut overdue = false;
    for (segment, successor) in log.segments.iter().zip(log.segments.iter().skip(1)) {
        // While the successor is uncommitted, the segment may get other entries.
        if successor.base_index > log.applied {
            break;
        }
        if segment.next_offset > until {
            bytes += segment.bytes.get();
            until = segment.next_offset;
            overdue |= is_old(segment);
        }
    }
    let many = bytes.saturating_mul(100) >= log.compacted.get().saturating_mul(NEW_PERCENT);
    let stay = match settings.retention_time_ms {
        0 => TOMBSTONE_RETENTION,
        millis => Duration::from_millis(millis),
    };
    let drop_below = log.history.expired_tombstones(now_micros, stay);
    // Without enough new records, a pass of its own removes expired tombstones.
    let has_expired = drop_below > before.drop_below
        && log.history.idle_time(now_micros) >= stay.min(COMPACTED_WITHIN);
    if has_expired || (until > before.until && (many || overdue)) {
        return Some(RetentionStep::Compact(CompactionOrder {
            pass: before.pass + 1,
            until,
            drop_below,
        }));
    }
    let newest = log.segments.last()?;
    let has_records = newest.next_offset > newest.base_offset;
    (has_records && is_old(newest)).then_some(RetentionStep::Roll)
}

#[cfg(test)]
mod tests {
    use quorate_protocol::HybridTime;

    use super::*;

    const HOUR: u64 = 3_600_000_000;

    /// Segments of 100 records, with the hour of their first record and their size.
    fn segments(shape: &[(u64, u64)]) -> Vec<SegmentInfo> {
        let segment = |(number, (hour, bytes)): (u64, &(u64, u64))| SegmentInfo {
            base_index: LogIndex::new(2 + number * 10),
            last_index: LogIndex::new(11 + number * 10),
            base_offset: Offset::new(number * 100),
            next_offset: Offset::new(number * 100 + 100),
            bytes: ByteSize::new(*bytes),
            first_time: HybridTime::from_parts(hour * HOUR, 0),
            last_time: HybridTime::from_parts(hour * HOUR, 0),
            sealed: true,
            chain: 0,
        };
        (0..).zip(shape).map(segment).collect()
    }

    fn plan_of(
        history: &CompactionHistory,
        shape: &[(u64, u64)],
        compacted: u64,
        hour: u64,
    ) -> Option<RetentionStep> {
        let segments = segments(shape);
        let log = CompactableLog {
            urgent: false,
            history,
            segments: &segments,
            applied: LogIndex::new(u64::MAX),
            compacted: ByteSize::new(compacted),
        };
        plan(&log, &TopicSettings::default(), hour * HOUR)
    }

    fn order(pass: u64, until: u64, drop_below: u64) -> CompactionOrder {
        CompactionOrder {
            pass,
            until: Offset::new(until),
            drop_below: Offset::new(drop_below),
        }
    }

    #[test]
    fn pass_begins_with_a_third_as_many_new_bytes_or_after_a_day() {
        let mut history = CompactionHistory::default();
        let shape = [(1, 10), (1, 10), (1, 10)];
        let first = Some(RetentionStep::Compact(order(1, 200, 0)));
        assert_eq!(plan_of(&history, &shape, 0, 2), first);
        assert_eq!(plan_of(&history, &shape, 60, 2), first);
        assert_eq!(plan_of(&history, &shape, 61, 2), None);
        assert_eq!(plan_of(&history, &shape, 61, 26), first);
        history.order(order(1, 200, 0), HOUR);
        assert_eq!(plan_of(&history, &shape, 0, 2), None);
        let expiry = Some(RetentionStep::Compact(order(2, 200, 200)));
        assert_eq!(plan_of(&history, &shape, 0, 24), None);
        assert_eq!(plan_of(&history, &shape, 0, 25), expiry);
        history.order(order(2, 200, 200), 25 * HOUR);
        let roll = Some(RetentionStep::Roll);
        assert_eq!(plan_of(&history, &shape, 0, 26), roll);
    }

    #[test]
    fn tombstones_expire_a_day_after_older_values_are_removed() {
        let mut history = CompactionHistory::default();
        for pass in 1..=3 {
            history.order(order(pass, pass * 100, 0), pass * 10 * HOUR);
        }
        let seen = |hour| {
            history
                .expired_tombstones(hour * HOUR, TOMBSTONE_RETENTION)
                .get()
        };
        assert_eq!([seen(33), seen(34), seen(43), seen(44)], [0, 100, 100, 200]);
    }

    #[test]
    fn values_count_as_removed_once_the_next_pass_is_ordered() {
        let mut history = CompactionHistory::default();
        for pass in 1..=3 {
            history.order(order(pass, pass * 100, 0), pass * 10 * HOUR);
        }

        let ends = [9, 10, 20, 30].map(|hour| history.values_end_at(hour * HOUR).get());

        assert_eq!(ends, [0, 0, 100, 200]);
    }

    #[test]
    fn tombstones_expire_in_time_however_many_passes_there_are() {
        const DAY: u64 = 24 * HOUR;
        for passes_a_day in [2, 63, 64, 65, 100, 1_000, 5_000] {
            let (mut history, interval) = (CompactionHistory::default(), DAY / passes_a_day);
            for pass in 1..4 * passes_a_day {
                let now = pass * interval;
                let expired = history.expired_tombstones(now, TOMBSTONE_RETENTION).get();
                history.order(order(pass, pass, expired), now);
                let oldest_age = now - (expired + 1) * interval;
                assert!(oldest_age <= DAY + DAY / 16, "{passes_a_day}: pass {pass}");
                assert!(expired == 0 || now - expired * interval >= DAY);
            }
        }
    }

    #[test]
    fn history_is_bounded_and_decoded_as_encoded() {
        let mut history = CompactionHistory::default();
        for pass in 1..200 {
            history.order(order(pass, pass * 100, 0), pass);
        }
        assert_eq!(history.passes.len(), PASSES_MAX);
        assert_eq!(history.passes[0].until, Offset::new(100));
        let mut writer = Writer::default();
        history.encode(&mut writer);
        let bytes = writer.into_bytes();
        let mut reader = Reader::new(&bytes);
        assert_eq!(CompactionHistory::decode(&mut reader), Ok(history.clone()));
        history.order(order(200, 20_000, 15_000), 200);
        assert!(history.passes.len() < PASSES_MAX);
    }
}
