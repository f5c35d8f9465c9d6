//! Builds the frames that assign a partition to a member: the position of the group, and the
//! records that earlier owners may have held when they crashed.

use std::time::Duration;

use bytes::Bytes;
use quorate_protocol::internal::{CRASH_REASON, millis};
use quorate_protocol::{
    Assign, AssignDetails, AssignTerm, Backoffs, Bounded, Flags, GroupOrder, Message, Offset,
    RangeSet, Term, offset_runs,
};

use crate::consumer_groups::runtime::dispatcher::Dispatcher;
use crate::consumer_groups::strategy::events::{PartitionKey, StreamNumber};
use crate::partition::cursors::{GroupCursor, RetryDelay};

/// Maximum ranges and failed records in an AssignDetails frame.
const DETAILS_RANGES_MAX: usize = 4_000;
const DETAILS_FAILED_MAX: usize = 1_024;
/// How many records after the stored position become suspects when an owner crashes. If a later
/// record caused the crash, the next owner advances the position towards it.
const SUSPECTS_MAX: u64 = 65_536;
/// How long a crash is remembered.
const CRASH_MEMORY: Duration = Duration::from_secs(60 * 60);

/// The settled and failed records of a cursor, as AssignDetails frames.
fn details(cursor: &GroupCursor) -> Vec<Bytes> {
    let settled: Vec<_> = cursor.settled().collect();
    let failed: Vec<_> = cursor
        .failed()
        .map(|(offset, failure)| (offset, failure.attempts))
        .collect();
    let settled = settled.chunks(DETAILS_RANGES_MAX).map(|ranges| {
        let (from, _) = *ranges.first().expect("a chunk is not empty");
        let runs = offset_runs(from, ranges.iter().copied(), usize::MAX);
        (from, Bounded::clipped(runs), Bounded::empty())
    });
    let failed = failed.chunks(DETAILS_FAILED_MAX).map(|part| {
        (
            Offset::ZERO,
            Bounded::empty(),
            Bounded::clipped(part.iter().copied()),
        )
    });
    let frames = settled.chain(failed);
    frames
        .map(|(from, settled, failed)| {
            AssignDetails {
                from,
                settled,
                failed,
            }
            .to_frame()
        })
        .collect()
}

/// The records of a cursor that still wait at this Unix time, as Backoffs frames.
///
/// An owner that began with a record which crashes it would never handle its other partitions. So
/// after a crash, all such records wait for their delay once more, but at most for a `session`. That
/// wait began `since_crash` ago, with the first assignment. If it began again with each one, a
/// program that runs only briefly would never get them.
fn backoffs(
    cursor: &GroupCursor,
    wall: Duration,
    session: Duration,
    since_crash: Duration,
) -> Vec<Bytes> {
    let left = |offset, delay: RetryDelay| match cursor.park_reason(offset) {
        Some(last) if last.reason == CRASH_REASON => {
            let again = Duration::from_millis(delay.delay_ms).min(session);
            delay.left(wall).max(again.saturating_sub(since_crash))
        }
        _ => delay.left(wall),
    };

    let waiting: Vec<_> = cursor
        .failed()
        .map(|(offset, failure)| (offset, millis(left(offset, failure.delay))))
        .filter(|(_, left_ms)| *left_ms > 0)
        .collect();
    let frames = waiting.chunks(DETAILS_FAILED_MAX).map(|part| {
        let records = Bounded::clipped(part.iter().copied());
        Backoffs { records }.to_frame()
    });
    frames.collect()
}

impl Dispatcher {
    /// Records a crash of the partition's owner, caused by `record` or else by any unsettled
    /// record.
    pub(super) fn suspect(&mut self, key: PartitionKey, record: Option<Offset>) {
        let Some(partition) = self.partition(key) else {
            return;
        };
        let Some(next) = partition
            .cursors()
            .read()
            .get(self.group.id)
            .map(GroupCursor::next)
        else {
            return;
        };
        let next = next.max(*partition.log_start().borrow());
        let end = *partition.high_watermark().borrow();
        let end = end.min(next.checked_add(SUSPECTS_MAX).unwrap_or(end));
        let range = record.map_or((next, end), |offset| (offset, offset.next()));
        if range.0 < range.1 {
            let forget_at = self.now() + CRASH_MEMORY;
            let (crashes, until) = self.crashes.entry(key).or_default();
            crashes.add(RangeSet::from_iter([range]));
            *until = forget_at;
        }
    }

    pub(super) fn assign(&mut self, stream: StreamNumber, assignment: u32, key: PartitionKey) {
        let now = self.now();
        let since_crash = self.strategy.members_mut().note_assignment(now);

        for frame in self
            .assign_frames(stream, assignment, key, since_crash)
            .unwrap_or_default()
        {
            self.send_frame(stream, frame);
        }
    }

    /// `None` if the stream has ended, or the partition or the position is gone.
    fn assign_frames(
        &self,
        stream: StreamNumber,
        assignment: u32,
        key: PartitionKey,
        since_crash: Duration,
    ) -> Option<Vec<Bytes>> {
        let term = Term::new(self.strategy.term(key)?);
        let joining = &self.strategy.members().of(stream)?.joining;
        let partition = self.partition(key)?;
        let cursors = partition.cursors().read();
        let cursor = cursors.get(self.group.id)?;
        let assign = Assign {
            assignment,
            topic: key.0,
            name: partition.spec().name.to_text(),
            partition: key.1,
            generation: cursor.generation(),
            next: cursor.next(),
            settled: Bounded::empty(),
            failed: Bounded::empty(),
        };

        // In a work queue, each lease lists the attempts of its records.
        let mut frames = Vec::new();
        if self.group.settings.order == GroupOrder::Partition {
            let wall = Duration::from_micros(self.groups.shared.parts.clock.now_micros());
            let open = RangeSet::from_iter([(assign.next, Offset::new(u64::MAX))]);
            let suspects = self
                .crashes
                .get(&key)
                .map(|(crashes, _)| crashes.notices(&open));

            frames = details(cursor);
            frames.extend(backoffs(cursor, wall, joining.session, since_crash));
            frames.extend(suspects.iter().flatten().map(Message::to_frame));
        }
        if partition.is_compacted() {
            let compaction = partition.compaction_since(self.group.created_us);
            frames.push(compaction.to_frame_with(Flags::NONE));
        }
        frames.extend([AssignTerm { term }.to_frame(), assign.to_frame()]);
        Some(frames)
    }
}
