//! Failed attempts: reported by a member, or caused by its crash.

use std::time::Duration;

use quorate_protocol::{FailedRecord, LentRecord, MemberId, Offset, RangeSet, is_delivery_of};

use crate::consumer_groups::queue::partition::QueuePartition;
use crate::consumer_groups::strategy::members::CRASH_REASON;
use crate::partition::cursors::{CursorChange, GroupCursor, RetryDelay};

impl QueuePartition {
    /// Loads the persisted failures. The log counts the attempt of a timed lease among them.
    pub(super) fn load_failures(
        &mut self,
        cursor: &GroupCursor,
        now: Duration,
        wall_start: Duration,
    ) {
        for (offset, failure) in cursor.failed() {
            let due = now + failure.delay.left(wall_start + now);
            let is_leased = cursor.lessee(offset).is_some();
            let due = (is_leased || due > now).then_some(due);
            if due.is_some() {
                self.free.remove(offset, offset.next());
            }

            let attempts = failure.attempts.saturating_sub(u32::from(is_leased));
            self.failed.add(offset, attempts, due);
            if let Some(id) = cursor.revoked_from(offset) {
                self.failed.revoked.insert(offset, id);
            }
        }
    }

    /// Whether a member may have held a record that it reports as failed. The lease may be from an
    /// earlier leader, which may since have leased the record again: then the other member has
    /// claimed it, or ends its backoff with a later claim.
    pub(crate) fn may_have_had(&self, id: MemberId, failed: &FailedRecord) -> bool {
        let offset = failed.offset;
        if self.is_revoked_from(id, offset) && failed.attempts <= self.failed.attempts(offset) {
            return false;
        }
        if let Some(lease) = self.leases.get(&offset)
            && !self.holds(id, offset)
            && (lease.is_timed()
                || !is_delivery_of(lease.id(), id)
                || failed.attempts != self.failed.next_attempt(offset))
        {
            // The failure is that of an earlier delivery.
            return false;
        }

        let waits = self.failed.is_waiting(offset);
        self.holds(id, offset)
            || !self.knows_leases_of(id)
                && offset < self.unknown_below
                && (waits || self.free.all().contains(offset))
                && failed.attempts >= self.failed.attempts(offset)
    }

    pub(crate) fn holds(&self, id: MemberId, offset: Offset) -> bool {
        let leases = self.members.get(&id);
        leases.is_some_and(|leases| leases.held.contains(offset))
    }

    /// Records a failed attempt. Returns 1 if the member held the record.
    pub(crate) fn fail(
        &mut self,
        id: MemberId,
        failed: &FailedRecord,
        due: Duration,
        delay: RetryDelay,
    ) -> u64 {
        let offset = failed.offset;
        let attempts = failed.attempts;
        if failed.aside {
            self.park(offset, attempts, failed.reason.as_str());
        } else {
            self.drop_records(offset, offset.next());
            self.failed.add(offset, attempts, Some(due));
            self.store_failure(offset, attempts, delay, failed.reason.as_str());
        }
        self.take_held(id, offset, offset.next())
    }

    pub(super) fn store_failure(
        &mut self,
        offset: Offset,
        attempts: u32,
        delay: RetryDelay,
        reason: &str,
    ) {
        self.changes.push(CursorChange::Fail {
            offset,
            attempts,
            parked: false,
            delay,
            reason: reason.to_owned(),
        });
    }

    pub(super) fn park(&mut self, offset: Offset, attempts: u32, reason: &str) {
        self.settle_range(offset, offset.next());
        self.parked.insert(offset, offset.next());
        self.changes.push(CursorChange::Fail {
            offset,
            attempts,
            parked: true,
            delay: RetryDelay::default(),
            reason: reason.to_owned(),
        });
    }

    /// The records that a member holds, each with its attempt number.
    pub(crate) fn held_by(&self, id: MemberId) -> impl Iterator<Item = LentRecord> {
        let held = self
            .members
            .get(&id)
            .into_iter()
            .flat_map(|leases| leases.held.iter());
        let offsets = held.flat_map(|(from, to)| (from.get()..to.get()).map(Offset::new));
        offsets.map(|offset| LentRecord {
            offset,
            attempt: self.failed.attempts(offset) + 1,
        })
    }

    /// Marks all records of a crashed member as suspects.
    pub(crate) fn suspect(&mut self, id: MemberId) {
        if let Some(leases) = self.members.get(&id) {
            self.crashes.add(leases.held.clone());
        }
    }

    /// Counts a failed attempt for the record that a crashed member had announced. The record stays
    /// leased until the session expires, or is parked if this was attempt `attempts_max`.
    pub(crate) fn count_crash(&mut self, id: MemberId, record: LentRecord, attempts_max: u32) {
        let LentRecord { offset, attempt } = record;
        if !self.holds(id, offset) || !self.is_leased_to(id, &record) {
            return;
        }

        if let Some(lease) = self.leases.get_mut(&offset) {
            lease.count_crash();
            self.crashes
                .add(RangeSet::from_iter([(offset, offset.next())]));
        } else if attempts_max > 0 && attempt >= attempts_max {
            self.take_held(id, offset, offset.next());
            self.park(offset, attempt, CRASH_REASON);
        } else {
            self.crashes
                .add(RangeSet::from_iter([(offset, offset.next())]));
            self.failed.add(offset, attempt, None);
            self.store_failure(offset, attempt, RetryDelay::default(), CRASH_REASON);
        }
    }

    /// Frees the records whose backoff or receipt lease has ended. Parks those whose receipt lease
    /// was attempt `attempts_max`.
    pub(crate) fn end_waits(&mut self, now: Duration, attempts_max: u32) {
        while let Some(offset) = self.failed.take_due(now) {
            if self.leases.contains_key(&offset) {
                self.expire_lease(offset, attempts_max);
            } else {
                self.free.insert(offset, offset.next());
            }
        }
    }
}
