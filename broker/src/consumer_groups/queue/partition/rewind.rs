//! A replay in key order. Running records stay with their holders, so that their keys stay taken.
//! Those from the start of the replay on are then repeated in their turn: their acks only end the
//! present delivery.
//!
//! An ordinary replay makes the members start over, and the leader would then no longer know which
//! records are running. So this one is stored as `Rewind`, which marks in the cursor the records
//! that have to be repeated.

use quorate_protocol::{MemberId, Offset, RangeSet, offset_ranges, offset_runs};

use crate::consumer_groups::queue::partition::QueuePartition;
use crate::consumer_groups::queue::partition::missed::RANGES_MAX;
use crate::consumer_groups::strategy::events::NO_STREAM;
use crate::partition::cursors::CursorChange;

impl QueuePartition {
    /// Puts the requested replays at the end of the next write, once it is known which records are
    /// running. Returns whether there are any.
    pub(super) fn queue_rewinds(&mut self) -> bool {
        let first = self.rewinds.iter().map(|(from, _)| *from).min();
        let Some(from) = first.filter(|_| self.unknown_below == Offset::ZERO) else {
            return false;
        };

        let running: Vec<_> = self.running().within(from, self.end).collect();
        let mut parts = running.chunks(RANGES_MAX);
        for _ in 0..parts.len().max(1) {
            let runs = offset_runs(
                from,
                parts.next().into_iter().flatten().copied(),
                usize::MAX,
            );
            self.changes.push(CursorChange::Rewind { from, runs });
        }

        self.requests.extend(
            self.rewinds
                .drain(..)
                .map(|(_, request)| (NO_STREAM, request)),
        );
        true
    }

    /// Whether the write in flight has a replay.
    pub(crate) fn is_rewinding(&self) -> bool {
        self.writing.as_ref().is_some_and(|writing| writing.rewinds)
    }

    /// Removes the records that are to be repeated from a member's acks, and frees them. Returns
    /// how many of them the member held.
    pub(super) fn take_repeats(
        &mut self,
        id: MemberId,
        from: Offset,
        acks: &mut Vec<(u32, u32)>,
    ) -> u64 {
        if self.repeats.is_empty() {
            return 0;
        }

        let mut acked: RangeSet = offset_ranges(from, acks).collect();
        let repeated: Vec<_> = self
            .repeats
            .iter()
            .flat_map(|(start, end)| acked.remove(start, end))
            .collect();
        *acks = offset_runs(from, acked.iter(), usize::MAX);

        let mut freed = 0;
        for (start, end) in repeated {
            freed += self.take_back(id, start, end);
            for offset in self.leased_in(start, end) {
                if self.failed.is_waiting(offset) {
                    self.return_lease(offset);
                    self.failed.end_wait(offset);
                    self.reclaim(offset, offset.next());
                }
            }
        }
        freed
    }

    /// These records are leased in their turn, so their next acks count.
    pub(super) fn end_repeats(&mut self, leased: &RangeSet) {
        for (start, end) in leased
            .iter()
            .flat_map(|(start, end)| self.repeats.remove(start, end))
        {
            let offsets = (start.get()..end.get()).map(Offset::new);
            self.changes
                .extend(offsets.map(|offset| CursorChange::Return { offset }));
        }
    }
}
