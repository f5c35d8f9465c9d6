//! Applies the acks and failures of a partition's owner, and counts its crashes.

use std::time::Duration;

use quorate_protocol::internal::CRASH_REASON;
use quorate_protocol::{ErrorCode, Offset, Settle, offset_ranges};

use crate::consumer_groups::partitioned::PartitionedGroup;
use crate::consumer_groups::strategy::events::{Action, PartitionKey, StreamNumber};
use crate::consumer_groups::strategy::members::MemberAssignment;
use crate::consumer_groups::strategy::retry_policy::{DelayKind, after_silence, stored_failure};
use crate::partition::cursors::CursorChange;

/// Maximum records that one request may skip without settling them. The cursor stores a bit for
/// each.
const SKIPPED_MAX: u64 = 1 << 26;

/// Checks that a request can be stored. `reach`: the offset after the highest settled record.
fn check_range(settle: &Settle, reach: Offset, high_watermark: Offset) -> Result<(), &'static str> {
    let mut last = Offset::ZERO;
    let mut settled = 0;
    for (from, to) in offset_ranges(settle.from, &settle.settled) {
        last = to;
        settled += to.distance_from(from.max(reach));
    }
    let failed = settle.failed.iter().map(|failed| failed.offset.next());
    let last = failed.fold(last, Offset::max);
    if last > high_watermark {
        return Err("refused an answer for a record beyond the end of the partition");
    }
    if last.distance_from(reach).saturating_sub(settled) > SKIPPED_MAX {
        Err("refused an answer that leaves too many earlier records without one")
    } else {
        Ok(())
    }
}

impl PartitionedGroup {
    pub(super) fn try_settle(
        &mut self,
        now: Duration,
        stream: StreamNumber,
        settle: &Settle,
        high_watermark: &dyn Fn(PartitionKey) -> Offset,
    ) -> Result<(), ErrorCode> {
        let member = self.members.of(stream).ok_or(ErrorCode::STALE_GENERATION)?;
        let key = member.assignments.get(&settle.assignment).copied();
        let key = key.ok_or(ErrorCode::STALE_GENERATION)?;
        let partition = self.partitions.get_mut(&key).ok_or(ErrorCode::NOT_LEADER)?;
        let assignment = MemberAssignment {
            stream,
            number: settle.assignment,
        };
        if partition
            .assigned
            .is_none_or(|assigned| assigned.assignment != assignment)
        {
            return Err(ErrorCode::STALE_GENERATION);
        }
        if let Err(what) = check_range(settle, partition.led.ownership.reach, high_watermark(key)) {
            self.actions.push(Action::Warn {
                partition: key,
                what,
            });
            return Err(ErrorCode::INVALID_ARGUMENT);
        }
        self.members.note_answers(stream, settle);
        if !settle.settled.is_empty() {
            partition.queue.push(CursorChange::Settle {
                from: settle.from,
                runs: settle.settled.to_vec(),
            });
        }
        // The member waits by itself. The stored backoff is for the next owner.
        let wall = self.wall_start + now;
        for failed in &settle.failed {
            partition.queue.push(stored_failure(failed, wall));
            if DelayKind::of(&self.settings, failed) == DelayKind::Wait {
                partition.queue.push(CursorChange::Wait {
                    offset: failed.offset,
                    attempt: failed.attempts,
                });
            }
        }

        partition.released |= settle.release;
        partition.advanced_at = now;
        partition.queued.push((stream, settle.request));
        self.changed.insert(key);
        Ok(())
    }

    /// Counts a failed attempt for the record that each crashed member had announced. Without one,
    /// any of its records may be the cause.
    pub(super) fn count_crashes(&mut self, now: Duration) {
        for crash in self.members.take_crashes() {
            for (key, partition) in &mut self.partitions {
                if !partition.is_owned_by(crash.member) || partition.released {
                    continue;
                }
                let running = match crash.running {
                    Some((of, _)) if of != *key => continue,
                    running => running.map(|(_, record)| record),
                };
                if let Some(record) = running {
                    let failed = after_silence(&self.settings, record, CRASH_REASON);
                    partition
                        .queue
                        .push(stored_failure(&failed, self.wall_start + now));
                    // A successor with the same name gets the partition only after the attempt is
                    // persisted.
                    partition.released = self.members.get(crash.member).is_some();
                    self.changed.insert(*key);
                }
                let record = running.map(|record| record.offset);
                self.actions.push(Action::Suspect {
                    partition: *key,
                    record,
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::Bounded;

    use super::*;

    #[test]
    fn only_records_without_an_answer_count_as_skipped() {
        let check = |gap: u64, length: u32| {
            let settle = Settle {
                request: 1,
                assignment: 1,
                from: Offset::new(gap),
                settled: Bounded::clipped([(0, length)]),
                failed: Bounded::empty(),
                returned: Bounded::empty(),
                release: false,
            };
            check_range(&settle, Offset::ZERO, Offset::new(1 << 31)).is_ok()
        };
        assert!(check(0, 1 << 31) && !check(1, 1 << 31));
        assert!(check(SKIPPED_MAX, 1) && !check(SKIPPED_MAX + 1, 1));
    }
}
