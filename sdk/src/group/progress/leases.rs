//! The records of one partition that a work queue has lent to this member, and which of them the program may begin.

use std::collections::VecDeque;

use quorate_protocol::Bounded;
use quorate_protocol::Claim;
use quorate_protocol::Offset;
use quorate_protocol::RangeSet;
use quorate_protocol::offset_runs;

use crate::error::Result;
use crate::group::progress::PartitionProgress;
use crate::group::queue::key_order::KeyQueues;
use crate::record::Record;

/// Pairs of numbers in a claim.
const CLAIM_RUNS_MAX: usize = 8_192;

impl PartitionProgress {
    /// A work queue lends records to this member.
    pub(in crate::group) fn add_leases(
        &mut self,
        ranges: &[(Offset, Offset)],
        failed: &[(Offset, u32)],
    ) {
        if let Some(leases) = &mut self.leases {
            for (from, to) in ranges {
                leases.open.insert(*from, *to);
                // Counts from before a redrive do not hold any more.
                let range = *from..*to;
                self.attempts.retain(|offset, _| !range.contains(offset));
                // The broker has taken such a failure. Sent again, it would count for the new attempt.
                if let Some(sent) = &mut self.sent {
                    sent.failed.retain(|failed| !range.contains(&failed.offset));
                }
            }
            self.attempts.extend(failed.iter().copied());
        }
    }

    /// Whether a record was lent, and the program has not got it yet.
    fn is_prefetched(&self, offset: Offset) -> bool {
        let leases = self.leases.as_ref();
        leases.is_some_and(|leases| leases.open.contains(offset))
            && !self.delivered.contains_key(&offset)
    }

    /// The number of lent records that the program has not begun.
    pub(in crate::group) fn prefetched(&self) -> u64 {
        let open = self.leases.as_ref().map_or(0, |leases| leases.open.len());
        open.saturating_sub(u64::try_from(self.delivered.len()).unwrap_or(u64::MAX))
    }

    /// Gives back the lent records that the program has not begun.
    pub(in crate::group) fn return_prefetched(&mut self) {
        let Some(leases) = &mut self.leases else {
            return;
        };
        let mut kept = RangeSet::default();
        for offset in self.delivered.keys() {
            kept.insert(*offset, offset.next());
            leases.open.remove(*offset, offset.next());
        }
        leases
            .returned
            .extend(std::mem::replace(&mut leases.open, kept));
        leases.keys.iter_mut().for_each(KeyQueues::drop_waiting);
    }

    /// What the member has, if the broker has to be told. Failures are sent before, and their records are not claimed: an earlier
    /// leader may have lent them to other members.
    pub(in crate::group) fn take_claim(&mut self) -> Option<Claim> {
        let assignment = self.number.filter(|_| self.failed.is_empty())?;
        let leases = self.leases.as_mut().filter(|leases| leases.claim_due)?;
        leases.claim_due = false;
        // The broker takes back what the claim does not name, and may lend it to this member again at once.
        leases.returned = RangeSet::default();
        let mut held = leases.open.clone();
        held.extend(self.settled.clone());
        let from = held.first().unwrap_or(Offset::ZERO);
        // What is left out is delivered again.
        let runs = offset_runs(from, held.iter(), CLAIM_RUNS_MAX);
        Some(Claim {
            assignment,
            from,
            held: Bounded::clipped(runs),
        })
    }

    /// What the program gets before the records of a work queue that have arrived.
    pub(in crate::group) fn front(&mut self) -> Option<&mut VecDeque<Result<Record>>> {
        self.leases.as_mut().map(|leases| &mut leases.front)
    }

    /// What keeps the records of each key in order, if the group does.
    pub(in crate::group) fn keys(&mut self) -> Option<&mut KeyQueues> {
        self.leases.as_mut()?.keys.as_mut()
    }

    /// Whether a record that has waited for an earlier one of its key may be delivered now.
    pub(in crate::group) fn has_turn(&self) -> bool {
        let leases = self.leases.as_ref();
        let keys = leases.and_then(|leases| leases.keys.as_ref());
        keys.is_some_and(KeyQueues::has_next)
    }

    /// Returns a lent record if the program may get it now: it was not given back, and the program has no
    /// other one of its key. Otherwise the record waits, or is dropped.
    pub(in crate::group) fn admit_leased(&mut self, record: Record) -> Option<Record> {
        let is_leased = self.is_prefetched(record.offset);
        let keys = self.leases.as_mut().and_then(|leases| leases.keys.as_mut());
        match keys {
            Some(keys) if is_leased => keys.begin(record),
            // It was given back, and others of its key may have been lent again since.
            Some(keys) => {
                if !self.delivered.contains_key(&record.offset) {
                    keys.finish(record.offset);
                }
                None
            }
            None => is_leased.then_some(record),
        }
    }
}
