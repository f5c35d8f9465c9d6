//! The leases of one partition of a work queue, and which of their records may be delivered.

use std::collections::VecDeque;

use quorate_protocol::{Bounded, Claim, Offset, RangeSet, offset_runs};

use crate::error::Result;
use crate::group::progress::PartitionProgress;
use crate::group::queue::key_order::KeyQueues;
use crate::group::queue::receipt_numbers::ReceiptNumbers;
use crate::record::Record;

/// The maximum number of offset ranges in a claim.
const CLAIM_RUNS_MAX: usize = 8_192;

impl PartitionProgress {
    /// A work queue leases records to this member.
    pub(in crate::group) fn add_leases(
        &mut self,
        ranges: &[(Offset, Offset)],
        failed: &[(Offset, u32)],
    ) {
        if let Some(leases) = &mut self.leases {
            for (from, to) in ranges {
                leases.open.insert(*from, *to);
                // The broker has taken these back by itself. Their return would end the new lease.
                leases.returned.remove(*from, *to);
                // Attempt counts from before a redrive no longer apply.
                let range = *from..*to;
                self.attempts.retain(|offset, _| !range.contains(offset));
                // The broker has taken such a failure. Sent again, it would count for the new
                // attempt.
                if let Some(sent) = &mut self.sent {
                    sent.failed.retain(|failed| !range.contains(&failed.offset));
                }
            }
            self.attempts.extend(failed.iter().copied());
        }
    }

    /// Whether a record is leased and not yet delivered.
    pub(in crate::group) fn is_prefetched(&self, offset: Offset) -> bool {
        let leases = self.leases.as_ref();
        leases.is_some_and(|leases| leases.open.contains(offset))
            && !self.delivered.contains_key(&offset)
    }

    /// Gives up a record that the broker has taken back. Returns whether it was prefetched.
    pub(in crate::group) fn drop_prefetched(&mut self, offset: Offset) -> bool {
        let is_prefetched = self.is_prefetched(offset);
        if let Some(leases) = self.leases.as_mut().filter(|_| is_prefetched) {
            leases.open.remove(offset, offset.next());
            self.attempts.remove(&offset);
        }
        is_prefetched
    }

    /// Whether the lease of a record has listed it as failed, if only with 0 attempts.
    pub(in crate::group) fn is_retried(&self, offset: Offset) -> bool {
        self.attempts.contains_key(&offset)
    }

    /// Whether a prefetched record has failed before, or was held by a member that has crashed.
    pub(in crate::group) fn has_prefetched_retry(&self) -> bool {
        let Some(leases) = &self.leases else {
            return false;
        };
        let [suspects, _] = &self.suspects;

        leases.open.iter().any(|(from, to)| {
            let failed = self.attempts.range(from..to).map(|(offset, _)| *offset);
            let crashed = suspects
                .within(from, to)
                .flat_map(|(from, to)| from.get()..to.get());
            failed
                .chain(crashed.map(Offset::new))
                .any(|at| !self.delivered.contains_key(&at))
        })
    }

    /// The number of records that are leased and not yet delivered.
    pub(in crate::group) fn prefetched(&self) -> u64 {
        let open = self.leases.as_ref().map_or(0, |leases| leases.open.len());
        open.saturating_sub(self.delivered.len() as u64)
    }

    /// Returns the prefetched records to the broker.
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

    /// The member's claim on its leases, if one is due. Failures are sent first, and their records
    /// are not claimed: an earlier leader may have leased them to other members.
    pub(in crate::group) fn take_claim(&mut self) -> Option<Claim> {
        let assignment = self.number.filter(|_| self.failed.is_empty())?;
        let leases = self.leases.as_mut().filter(|leases| leases.claim_due)?;
        leases.claim_due = false;
        // The broker takes back what the claim does not name, and may lease it to this member again
        // at once.
        leases.returned = RangeSet::default();
        let mut held = leases.open.clone();
        held.extend(self.settled.clone());
        let from = held.first().unwrap_or(Offset::ZERO);
        // What is left out is redelivered.
        let runs = offset_runs(from, held.iter(), CLAIM_RUNS_MAX);
        Some(Claim {
            assignment,
            from,
            held: Bounded::clipped(runs),
        })
    }

    pub(in crate::group) fn receipts(&mut self) -> Option<&mut ReceiptNumbers> {
        self.leases.as_mut().map(|leases| &mut leases.receipts)
    }

    /// Items to deliver before the received records of a work queue.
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

    /// Returns a leased record if it may be delivered now: it was not returned to the broker, and
    /// no other record with its key is in flight. Otherwise the record is queued or dropped.
    pub(in crate::group) fn admit_leased(&mut self, record: Record) -> Option<Record> {
        let is_leased = self.is_prefetched(record.offset);
        let keys = self.leases.as_mut().and_then(|leases| leases.keys.as_mut());
        match keys {
            Some(keys) if is_leased => keys.begin(record),
            // It was returned to the broker, and others of its key may have been leased again
            // since.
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
