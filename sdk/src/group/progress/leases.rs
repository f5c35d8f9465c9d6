//! The records of one partition that a work queue has lent to this member, and which of them the program may begin.

use std::collections::VecDeque;

use quorate_protocol::Bounded;
use quorate_protocol::Claim;
use quorate_protocol::Offset;
use quorate_protocol::RangeSet;
use quorate_protocol::offset_runs;

use crate::error::Result;
use crate::group::progress::PartitionProgress;
use crate::group::queue::key_order::KeyTurns;
use crate::record::Record;

/// Pairs of numbers in a claim.
const CLAIM_RUNS_MAX: usize = 8_192;

impl PartitionProgress {
    /// A work queue lends records to this member.
    pub(in crate::group) fn add_lent(
        &mut self,
        ranges: &[(Offset, Offset)],
        failed: &[(Offset, u32)],
    ) {
        if let Some(lent) = &mut self.lent {
            for (from, to) in ranges {
                lent.open.insert(*from, *to);
                // Counts from before a redrive do not hold any more.
                let lent = *from..*to;
                self.attempts.retain(|offset, _| !lent.contains(offset));
                // The broker has taken such a failure. Sent again, it would count for the new attempt.
                if let Some(sent) = &mut self.sent {
                    sent.failed.retain(|failed| !lent.contains(&failed.offset));
                }
            }
            self.attempts.extend(failed.iter().copied());
        }
    }

    /// Whether a record was lent, and the program has not got it yet.
    fn is_unbegun(&self, offset: Offset) -> bool {
        let lent = self.lent.as_ref();
        lent.is_some_and(|lent| lent.open.contains(offset)) && !self.delivered.contains_key(&offset)
    }

    /// The number of lent records that the program has not begun.
    pub(in crate::group) fn unbegun(&self) -> u64 {
        let open = self.lent.as_ref().map_or(0, |lent| lent.open.len());
        open.saturating_sub(u64::try_from(self.delivered.len()).unwrap_or(u64::MAX))
    }

    /// Gives back the lent records that the program has not begun.
    pub(in crate::group) fn return_unbegun(&mut self) {
        let Some(lent) = &mut self.lent else {
            return;
        };
        let mut kept = RangeSet::default();
        for offset in self.delivered.keys() {
            kept.insert(*offset, offset.next());
            lent.open.remove(*offset, offset.next());
        }
        lent.returned
            .extend(std::mem::replace(&mut lent.open, kept));
        lent.keys.iter_mut().for_each(KeyTurns::drop_waiting);
    }

    /// What the member has, if the broker has to be told. Failures are sent before, and their records are not claimed: an earlier
    /// leader may have lent them to other members.
    pub(in crate::group) fn take_claim(&mut self) -> Option<Claim> {
        let assignment = self.number.filter(|_| self.failed.is_empty())?;
        let lent = self.lent.as_mut().filter(|lent| lent.claim_due)?;
        lent.claim_due = false;
        // The broker takes back what the claim does not name, and may lend it to this member again at once.
        lent.returned = RangeSet::default();
        let mut held = lent.open.clone();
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
        self.lent.as_mut().map(|lent| &mut lent.front)
    }

    /// What keeps the records of each key in order, if the group does.
    pub(in crate::group) fn keys(&mut self) -> Option<&mut KeyTurns> {
        self.lent.as_mut()?.keys.as_mut()
    }

    /// Whether a record that has waited for an earlier one of its key may be delivered now.
    pub(in crate::group) fn has_turn(&self) -> bool {
        let lent = self.lent.as_ref();
        let keys = lent.and_then(|lent| lent.keys.as_ref());
        keys.is_some_and(KeyTurns::has_next)
    }

    /// Returns a lent record if the program may get it now: it was not given back, and the program has no
    /// other one of its key. Otherwise the record waits, or is dropped.
    pub(in crate::group) fn begin_lent(&mut self, record: Record) -> Option<Record> {
        let is_lent = self.is_unbegun(record.offset);
        let keys = self.lent.as_mut().and_then(|lent| lent.keys.as_mut());
        match keys {
            Some(keys) if is_lent => keys.begin(record),
            // It was given back, and others of its key may have been lent again since.
            Some(keys) => {
                if !self.delivered.contains_key(&record.offset) {
                    keys.finish(record.offset);
                }
                None
            }
            None => is_lent.then_some(record),
        }
    }
}
