//! Looks up and changes single records of a cursor.
//!
//! Checkpoints store the results within the layout of feature level 3:
//!
//! - A delayed record that was retried is a failure with 0 attempts. The delivery time of a failed
//!   record is ignored.
//! - A running record that was taken from a member is a receipt lease of that member without a
//!   time.
//! - The reason of a retrying record is an entry among the reasons of parked records.

use quorate_protocol::{MemberId, Offset};

use crate::partition::cursors::change::RetryDelay;
use crate::partition::cursors::cursor::{FailedAttempts, GroupCursor};
use crate::partition::cursors::details::{ParkReason, REASONS_MAX};

impl GroupCursor {
    /// Whether a record is neither done nor parked.
    pub(crate) fn is_unsettled(&self, offset: Offset) -> bool {
        offset >= self.reach || self.open.contains(offset)
    }

    pub(crate) fn is_parked(&self, offset: Offset) -> bool {
        self.parked.contains(offset)
    }

    /// The first record from `from` on that is not settled.
    pub(crate) fn first_unsettled(&self, from: Offset) -> Offset {
        let open = self.open.offsets_from(from).next();
        open.unwrap_or_else(|| self.reach.max(from))
    }

    /// The parked records from `from` on.
    pub(crate) fn parked_from(&self, from: Offset) -> impl Iterator<Item = Offset> + '_ {
        self.parked.offsets_from(from)
    }

    pub(crate) fn failure(&self, offset: Offset) -> Option<FailedAttempts> {
        self.failed.get(&offset).copied()
    }

    /// The member of a work queue from which an operator has taken a record.
    pub(crate) fn revoked_from(&self, offset: Offset) -> Option<MemberId> {
        let member = self.details.leases.get(&offset)?;
        (self.failure(offset)?.delay == RetryDelay::default()).then_some(*member)
    }

    pub(super) fn retry(&mut self, offset: Offset, attempts: u32, revoked_from: Option<MemberId>) {
        if self.is_parked(offset) {
            self.parked.remove(offset, offset.next());
            self.open.insert(offset, offset.next());
        }
        self.details.undefer(offset, offset.next());
        self.passed = self.owner().is_some();
        // Otherwise the number of attempts could not decrease.
        if let Some(known) = self.failed.get_mut(&offset) {
            known.attempts = 0;
        }
        let failure = FailedAttempts::new(attempts, RetryDelay::default());
        self.fail(offset, failure, revoked_from);
    }

    pub(super) fn finish(&mut self, offset: Offset) {
        self.passed |= self.owner().is_some() && self.is_unsettled(offset);
        self.settle(offset, offset.next());
    }

    pub(super) fn back_off(&mut self, offset: Offset, failure: FailedAttempts, reason: String) {
        self.fail(offset, failure, None);
        let reasons = &mut self.details.reasons;
        let has_room = reasons.len() < REASONS_MAX || reasons.contains_key(&offset);
        if has_room && self.failed.contains_key(&offset) {
            let attempts = failure.attempts;
            reasons.insert(offset, ParkReason { attempts, reason });
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::ConsumerGroupId;

    use super::*;
    use crate::partition::cursors::change::{CursorChange, decode_changes, encode_changes};

    fn failure(offset: u64) -> CursorChange {
        let change = CursorChange::Fail {
            offset: Offset::new(offset),
            attempts: 2,
            parked: false,
            delay: RetryDelay {
                since_us: 3,
                delay_ms: 4,
            },
            reason: "no".to_owned(),
        };
        change.into_stored()
    }

    #[test]
    fn changes_of_single_records_have_stable_bytes() {
        let offset = Offset::new(5);
        let retry = CursorChange::Retry {
            offset,
            attempts: 2,
            revoked_from: Some(MemberId::new(7)),
        };
        let changes = [retry, CursorChange::Finish { offset }, failure(5)];
        let changes = changes.map(|change| (ConsumerGroupId::new(1), change));
        let stored = b"\x01\x03\x14\x01\x05\x02\x07\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x15\x01\x05\x16\x01\x05\x02\x03\x04\x02no";
        assert_eq!(encode_changes(&changes), stored);
        assert_eq!(decode_changes(stored).unwrap(), changes);
    }

    #[test]
    fn reasons_of_failures_evict_none() {
        let mut cursor = GroupCursor::new(Offset::ZERO);
        for offset in 0..=REASONS_MAX as u64 {
            cursor.apply(failure(offset));
        }
        cursor.apply(CursorChange::Reopen);
        let offsets = cursor.details.reasons.keys();
        assert!(offsets.map(|offset| offset.get()).eq(0..REASONS_MAX as u64));
    }
}
