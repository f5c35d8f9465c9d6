//! Resets and replays consumer groups in the partitions that this broker leads. A dry run takes the
//! same steps, except for the write.

use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::{
    ErrorCode, GroupOrder, MoveCounts, MoveGroup, MovedPosition, Offset, RangeSet, Start,
};

use crate::consumer_groups::admin::changes::check_writable;
use crate::consumer_groups::admin::describe::position;
use crate::consumer_groups::admin::move_plan::{DelayCount, MoveKind, MovePlan, SkippedDelays};
use crate::consumer_groups::admin::work_counts::is_queue;
use crate::consumer_groups::log::delivery_times::{read_expiries, read_times};
use crate::consumer_groups::log::lag::range;
use crate::consumer_groups::log::positions::first_offset;
use crate::consumer_groups::runtime::service::{ConsumerGroups, GroupError};
use crate::consumer_groups::strategy::events::TimesRead;
use crate::metadata::ConsumerGroup;
use crate::partition::Partition;
use crate::partition::cursors::{CursorChange, GroupCursor};

/// Maximum positions in one reply. No topic has this many partitions.
const POSITIONS_MAX: usize = 4_096;
/// How long one request reads the delivery times of skipped records, and how long the expiry times
/// of repeated ones.
const READ_TIME_MAX: Duration = Duration::from_secs(1);

impl ConsumerGroups {
    /// Adds each position to `moved` once it is stored.
    ///
    /// # Errors
    /// The start is not in the log, or a position could not be changed.
    pub(crate) async fn move_positions(
        &self,
        group: &Arc<ConsumerGroup>,
        wanted: &MoveGroup,
        kind: MoveKind,
        moved: &mut Vec<(MovedPosition, MoveCounts)>,
    ) -> Result<(), GroupError> {
        let starts = self.starts(group, wanted).await?;
        let mut read_time = READ_TIME_MAX;
        let mut expiry_time = READ_TIME_MAX;
        let clock = &self.shared.parts.clock;

        for (partition, start) in starts {
            let mut delays = SkippedDelays::default();
            if kind == MoveKind::Reset && is_queue(group) {
                let began = clock.monotonic();
                let now_us = clock.now_micros();
                let count = plan(&partition, group, kind, start)
                    .await?
                    .into_delay_count(now_us);
                let read = |from| read_times(&partition, from);
                delays = count_delays(count, read_time, read).await;
                read_time = read_time.saturating_sub(clock.monotonic().saturating_sub(began));
            }

            let repeated = plan(&partition, group, kind, start).await?.repeated;
            let began = clock.monotonic();
            let read = |from| read_expiries(&partition, from);
            let upper_bounds =
                partition.is_compacted() || may_expire(repeated, expiry_time, read).await;
            expiry_time = expiry_time.saturating_sub(clock.monotonic().saturating_sub(began));

            // Members may have settled records during those reads.
            let plan = plan(&partition, group, kind, start).await?;
            let known = position(&partition, group);
            let counts = MoveCounts {
                upper_bounds,
                ..plan.counts(delays)
            };

            // A write makes the members start over, and gives the group a position.
            let is_needed = kind == MoveKind::Reset || counts.repeated > 0;
            if is_needed && !wanted.dry_run {
                self.move_position(group, &partition, self.in_order_of(group, plan.change))
                    .await?;
            }
            self.note_move(group.id, &partition, !wanted.dry_run);

            let position = MovedPosition {
                topic: partition.spec().name.to_text(),
                partition: partition.spec().partition,
                from: known.map_or(Offset::ZERO, |known| known.next),
                to: plan.next,
            };
            moved.push((position, counts));
        }
        Ok(())
    }

    /// Members that start over would get a record of a key whose handler still runs. The queue adds
    /// the running records to the change.
    fn in_order_of(&self, group: &ConsumerGroup, change: CursorChange) -> CursorChange {
        let rewinds = group.settings.order == GroupOrder::Key;
        match change {
            CursorChange::Replay { from, .. } if rewinds => CursorChange::Rewind {
                from,
                runs: Vec::new(),
            },
            change => change,
        }
    }

    /// Resolves the start in all partitions, so that one refusal leaves every position unchanged.
    async fn starts(
        &self,
        group: &ConsumerGroup,
        wanted: &MoveGroup,
    ) -> Result<Vec<(Partition, Offset)>, GroupError> {
        let start = Start::try_from(wanted.start)
            .map_err(|error| GroupError::new(ErrorCode::INVALID_ARGUMENT, error.to_string()))?;
        let mut led = self.led_in(wanted.topic.as_str());
        led.retain(|partition| {
            wanted
                .partition
                .is_none_or(|only| partition.spec().partition == only)
                && (!wanted.topic.is_empty() || position(partition, group).is_some())
        });
        if led.len() > POSITIONS_MAX {
            let detail = format!(
                "group {} has more than {POSITIONS_MAX} positions on this broker: reset one topic at a time",
                group.name
            );
            return Err(GroupError::new(ErrorCode::INVALID_ARGUMENT, detail));
        }
        let mut starts = Vec::new();
        for partition in led {
            check_writable(&partition)?;
            let offset = partition.resolve_start(start).await.map_err(|error| {
                GroupError::new(
                    error.code(),
                    format!("{}: {error}", partition.spec().label()),
                )
            })?;
            starts.push((partition, offset));
        }
        Ok(starts)
    }
}

async fn plan(
    partition: &Partition,
    group: &ConsumerGroup,
    kind: MoveKind,
    start: Offset,
) -> Result<MovePlan, GroupError> {
    let stored = partition.cursors().read().get(group.id).cloned();
    let before = match (stored, kind) {
        (Some(cursor), _) => cursor,
        // The group has finished nothing here.
        (None, MoveKind::Replay) => GroupCursor::new(Offset::ZERO),
        (None, MoveKind::Reset) => {
            let first = first_offset(partition, group).await.map_err(|code| {
                let label = partition.spec().label();
                let why = code.name();
                GroupError::new(
                    code,
                    format!("{label}: the position was not changed: {why}"),
                )
            })?;
            GroupCursor::new(first)
        }
    };
    Ok(MovePlan::new(kind, start, before, range(partition)))
}

/// Reads until `time_left` is used up. A failed read only leaves the result incomplete, because a
/// reset must be able to skip damaged records.
async fn count_delays<Reading: Future<Output = TimesRead>>(
    mut count: DelayCount,
    time_left: Duration,
    read: impl Fn(Offset) -> Reading,
) -> SkippedDelays {
    if time_left.is_zero() {
        return count.result();
    }
    let reading = async {
        while let Some(from) = count.next_read() {
            match read(from).await {
                TimesRead::Times { to, times } => count.add(to, &times),
                TimesRead::Removed { start } => count.add(start, &[]),
                TimesRead::Failed => break,
            }
            // A read from the page cache does not yield.
            tokio::task::yield_now().await;
        }
    };
    // The result says whether records are left.
    let _ = tokio::time::timeout(time_left, reading).await;
    count.result()
}

/// False only if all these records were read in time, and none has an expiry time.
async fn may_expire<Reading: Future<Output = TimesRead>>(
    mut unread: RangeSet,
    time_left: Duration,
    read: impl Fn(Offset) -> Reading,
) -> bool {
    if time_left.is_zero() {
        return !unread.is_empty();
    }
    let reading = async {
        while let Some(from) = unread.first() {
            let TimesRead::Times { to, times } = read(from).await else {
                return true;
            };
            if times.iter().any(|(offset, _)| unread.contains(*offset)) {
                return true;
            }
            unread.remove(Offset::ZERO, to);
            tokio::task::yield_now().await;
        }
        false
    };
    tokio::time::timeout(time_left, reading)
        .await
        .unwrap_or(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn records_that_are_not_read_in_time_may_expire() {
        for (end, expected) in [(2, false), (3, true)] {
            let read = |from: Offset| async move {
                tokio::time::sleep(READ_TIME_MAX * 2 / 5).await;
                let (to, times) = (from.next(), Vec::new());
                TimesRead::Times { to, times }
            };
            let records = RangeSet::from_iter([(Offset::ZERO, Offset::new(end))]);
            assert_eq!(may_expire(records, READ_TIME_MAX, read).await, expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn count_of_delays_says_when_its_time_has_run_out() {
        for (end, is_incomplete) in [(2, false), (3, true)] {
            let (start, end) = (Offset::ZERO, Offset::new(end));
            let plan = MovePlan::new(MoveKind::Reset, end, GroupCursor::new(start), (start, end));
            let read = |from: Offset| async move {
                tokio::time::sleep(READ_TIME_MAX * 2 / 5).await;
                TimesRead::Times {
                    to: from.next(),
                    times: vec![(from, 1)],
                }
            };
            let found = count_delays(plan.into_delay_count(0), READ_TIME_MAX, read).await;
            assert_eq!((found.records, found.is_incomplete), (2, is_incomplete));
        }
    }
}
