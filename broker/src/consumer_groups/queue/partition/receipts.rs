//! Decides whether a receipt names the current delivery of its record.
//!
//! A receipt lease has the number of its delivery in the log. For other records that a member
//! holds, the member reports the numbers.
//!
//! The same member can receive the same attempt of a job twice, as after a reset, and the first job
//! receipt must not answer the second delivery. The number is the upper half of the id in the job
//! receipt, and the lower half identifies the member. The text thus keeps the form that released
//! clients parse, and their answers identify the delivery too.
//!
//! The member chooses the number, because `into_receipt` does not wait for a broker.

use quorate_protocol::internal::MEMBER_RECORDS_MAX;
use quorate_protocol::{
    DeliveryNumbers, LeasedRecord, MemberId, Offset, delivery_number, is_delivery_of,
};

use crate::consumer_groups::queue::partition::QueuePartition;
use crate::partition::cursors::StoredDelivery;

impl QueuePartition {
    /// The member that has given out a receipt with this id, or else the id itself.
    pub(crate) fn issuer(&self, id: MemberId) -> MemberId {
        if self.members.contains_key(&id) {
            return id;
        }
        self.members
            .keys()
            .copied()
            .find(|member| is_delivery_of(id, *member))
            .unwrap_or(id)
    }

    /// The delivery for which a record has a receipt lease.
    pub(crate) fn leased_delivery(&self, offset: Offset) -> Option<&StoredDelivery> {
        self.leases.get(&offset).map(|lease| &lease.delivery)
    }

    /// All records with a receipt lease, and their deliveries.
    pub(crate) fn leased_deliveries(&self) -> impl Iterator<Item = (Offset, &StoredDelivery)> {
        self.leases
            .iter()
            .map(|(offset, lease)| (*offset, &lease.delivery))
    }

    /// Whether only the claim of a member can show that it holds a record.
    pub(crate) fn awaits_claim(&self, member: MemberId, offset: Offset) -> bool {
        !self.knows_leases_of(member) && !self.leases.contains_key(&offset) && self.is_open(offset)
    }

    /// Whether a member that asks for a receipt lease may still get the record by its claim.
    pub(crate) fn may_be_claimed(&self, member: MemberId, offset: Offset) -> bool {
        self.is_unclaimed_gateway(member) && self.free.all().contains(offset)
    }

    /// Whether the log may have a record as unsettled.
    pub(crate) fn is_open(&self, offset: Offset) -> bool {
        offset < self.end && !self.open_in(offset, offset.next()).is_empty()
    }

    /// Whether the receipt with this id, which `member` has given out, is valid.
    pub(crate) fn is_current(&self, member: MemberId, id: MemberId, record: &LeasedRecord) -> bool {
        if let Some(lease) = self.leases.get(&record.offset) {
            return lease.id() == id && self.may_be_attempt(record.offset, record.attempt);
        }
        if !self.is_leased_to(member, record) {
            return false;
        }

        let reported = &self.members[&member];
        match reported.numbers.get(&record.offset) {
            Some(number) => *number == delivery_number(id),
            // The receipt has no number, or has overtaken its report.
            None => id == member || delivery_number(id) > reported.last_number,
        }
    }

    /// Notes the receipts that a member with an assignment has given out.
    pub(crate) fn add_numbers(&mut self, id: MemberId, report: &DeliveryNumbers) {
        let member = self
            .members
            .get_mut(&id)
            .expect("only a member with an assignment reports");
        member.last_number = member.last_number.max(report.last);

        for (offset, number) in &report.records {
            let may_claim = !member.has_claimed && member.numbers.len() < MEMBER_RECORDS_MAX;
            if may_claim || member.held.contains(*offset) {
                member.numbers.insert(*offset, *number);
            }
        }
    }

    /// After a claim: the claimed records that were answered or leased by their receipts, of which
    /// the member has missed the notices.
    pub(crate) fn take_missed_notices(
        &mut self,
        id: MemberId,
        claimed: &[(Offset, Offset)],
    ) -> Vec<Offset> {
        let member = self
            .members
            .get_mut(&id)
            .expect("the member has just claimed");

        let mut missed = Vec::new();
        for (from, to) in claimed {
            missed.extend(member.numbers.range(from..to).map(|(offset, _)| *offset));
            missed.extend(self.leases.range(from..to).map(|(offset, _)| *offset));
        }
        missed.retain(|offset| !member.held.contains(*offset));
        missed.sort_unstable();
        missed.dedup();

        member
            .numbers
            .retain(|offset, _| member.held.contains(*offset));
        missed
    }
}
