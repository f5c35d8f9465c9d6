//! Drops records that were removed from the topic before the group had handled them. They are
//! settled in the log only when a member is told of their gap.

use quorate_protocol::{Missed, Offset, RangeSet, offset_runs};

use crate::consumer_groups::queue::partition::QueuePartition;
use crate::consumer_groups::strategy::events::Action;
use crate::consumer_groups::strategy::members::Members;
use crate::partition::cursors::CursorChange;

/// Maximum ranges in one change. A much larger change would make the log unreadable.
pub(super) const RANGES_MAX: usize = 8_192;

impl QueuePartition {
    /// Drops the removed records before `start`, and frees their keys. Those that are running can
    /// still be answered.
    pub(crate) fn miss(&mut self, start: Offset) {
        let running = self.running();
        let mut gone = RangeSet::from_iter([(Offset::ZERO, start)]);
        for (from, to) in running.within(Offset::ZERO, start) {
            gone.remove(from, to);
        }

        for (from, to) in gone.iter() {
            self.missed.extend(self.delayed.remove(from, to));
            self.missed
                .extend(self.free.remove(from, to).into_iter().collect());
            for offset in self.failed.waiting_in(from, to) {
                self.missed.insert(offset, offset.next());
            }
            self.drop_records(from, to);
        }
        self.free.expire(start, &running);
    }

    pub(super) fn settle_missed(&mut self) {
        let missed: Vec<_> = std::mem::take(&mut self.missed).iter().collect();
        for ranges in missed.chunks(RANGES_MAX) {
            let (from, _) = ranges[0];
            let runs = offset_runs(from, ranges.iter().copied(), usize::MAX);
            self.changes.push(CursorChange::Settle { from, runs });
        }
    }

    /// Forgets the parked records before `start`, also those that the write in flight would reopen.
    pub(crate) fn forget_parked(&mut self, start: Offset) {
        self.parked.remove(Offset::ZERO, start);
        if let Some(writing) = &mut self.writing {
            writing.reopened.remove(Offset::ZERO, start);
        }
    }

    /// The notice of missed records, once the partition is assigned to a connected member.
    pub(crate) fn take_missed(&mut self, members: &Members) -> Option<Action> {
        let from = self.missed.first()?;
        let (_, to) = self.missed.range_before(self.end)?;
        let mut assigned = self.members.values().filter_map(|leases| leases.assigned);
        let assigned = assigned.find(|assigned| members.id_of(assigned.stream).is_some())?;

        self.settle_missed();
        Some(Action::Missed {
            stream: assigned.stream,
            missed: Missed {
                assignment: assigned.number,
                from,
                to,
            },
        })
    }
}
