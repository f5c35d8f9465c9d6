//! Failed attempts: reported by a member, or caused by its crash or by an expired lease.

use std::time::Duration;

use quorate_protocol::internal::{CRASH_REASON, TIMEOUT_REASON, millis};
use quorate_protocol::{
    FailedRecord, GroupSettings, LeasedRecord, MemberId, Offset, RangeSet, is_delivery_of,
    retry_wait,
};

use crate::consumer_groups::queue::partition::QueuePartition;
use crate::consumer_groups::queue::partition::failed_attempts::FailureHistory;
use crate::consumer_groups::queue::partition::receipt_leases::EXPIRY_REASON;
use crate::consumer_groups::queue::retry_time::AttemptEnd;
use crate::consumer_groups::strategy::retry_policy::{DelayKind, after_silence, stored_failure};
use crate::partition::cursors::{CursorChange, FAILED_MAX, GroupCursor};

impl QueuePartition {
    /// Loads the persisted failures. The log counts the attempt of a timed lease among them.
    pub(super) fn load_failures(
        &mut self,
        cursor: &GroupCursor,
        now: Duration,
        wall_start: Duration,
    ) {
        // In the order of offsets, each new leader would begin with the same retries.
        let mut failures: Vec<_> = cursor.failed().collect();
        failures.sort_by_key(|(_, failure)| failure.delay.since_us);
        // A full list gets shorter when jobs succeed, so half of it may mean that it was full.
        if failures.len() > FAILED_MAX / 2 {
            self.unrecorded_below = cursor.reach();
        }

        for (offset, failure) in failures {
            let is_leased = cursor.lessee(offset).is_some();
            let history = FailureHistory {
                attempts: failure.attempts.saturating_sub(u32::from(is_leased)),
                waits: failure.waits.count,
                is_requested: false,
            };
            self.failed.add(offset, history, now);

            let due = now + failure.delay.left(wall_start + now);
            if is_leased || due > now {
                self.free.remove(offset, offset.next());
                self.failed.wait(offset, due);
            }

            if let Some(id) = cursor.revoked_from(offset) {
                self.failed.revoked.insert(offset, id);
            }
            if cursor
                .park_reason(offset)
                .is_some_and(|last| last.reason == CRASH_REASON)
            {
                self.crashes.isolate(offset);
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
                || !self.may_be_attempt(offset, failed.attempts))
        {
            // The failure is that of an earlier delivery.
            return false;
        }

        let waits = self.failed.is_waiting(offset);
        self.holds(id, offset)
            || self.is_unclaimed_gateway(id) && self.leases.contains_key(&offset)
            || !self.knows_leases_of(id)
                && offset < self.unknown_below
                && (waits || self.free.all().contains(offset))
                && failed.attempts >= self.failed.attempts(offset)
    }

    pub(crate) fn holds(&self, id: MemberId, offset: Offset) -> bool {
        let leases = self.members.get(&id);
        leases.is_some_and(|leases| leases.held.contains(offset))
    }

    /// Records a failure that a member reports. Returns 1 if it held the record.
    pub(crate) fn fail(
        &mut self,
        id: MemberId,
        failed: &FailedRecord,
        kind: DelayKind,
        now: Duration,
        wall_start: Duration,
    ) -> u64 {
        self.count_failure(failed, kind, now, wall_start);
        self.take_held(id, failed.offset, failed.offset.next())
    }

    /// Stores the end of an attempt, and parks its record or begins its delay. `wall_start` is the
    /// Unix time at monotonic time 0.
    pub(super) fn count_failure(
        &mut self,
        failed: &FailedRecord,
        kind: DelayKind,
        now: Duration,
        wall_start: Duration,
    ) {
        let offset = failed.offset;
        let before = self.failed.history(offset);
        let history = before.after(failed.attempts, kind == DelayKind::Wait);
        let end = match failed.reason.as_str() {
            TIMEOUT_REASON | EXPIRY_REASON => AttemptEnd::Timeout,
            _ => AttemptEnd::Failure,
        };
        self.failed.end_retries(offset, offset.next(), end);

        let mut failed = failed.clone();
        if let DelayKind::Backoff(first) = kind {
            failed.delay_ms = millis(retry_wait(first, history.failures()));
        }
        self.changes.push(stored_failure(&failed, wall_start + now));
        if history.waits > before.waits {
            let attempt = failed.attempts;
            self.changes.push(CursorChange::Wait { offset, attempt });
        }
        if failed.aside {
            return self.park(offset);
        }

        self.drop_records(offset, offset.next());
        self.failed.add(offset, history, now);
        self.failed
            .wait(offset, now + Duration::from_millis(failed.delay_ms));
    }

    /// [`Self::count_failure`] for an attempt that has ended without an answer.
    pub(super) fn count_silence(
        &mut self,
        record: LeasedRecord,
        reason: &str,
        settings: &GroupSettings,
        now: Duration,
        wall_start: Duration,
    ) {
        let failed = after_silence(settings, record, reason);
        let kind = DelayKind::of(settings, &failed);
        self.count_failure(&failed, kind, now, wall_start);
    }

    pub(super) fn park(&mut self, offset: Offset) {
        self.settle_range(offset, offset.next());
        self.parked.insert(offset, offset.next());
    }

    /// Marks all records of a crashed member as suspects.
    pub(crate) fn suspect(&mut self, id: MemberId) {
        if let Some(leases) = self.members.get(&id) {
            self.crashes.add(leases.held.clone());
        }
    }

    /// Counts a failed attempt for the record that a crashed member had announced. Unless that
    /// parks it, the record stays leased until the session expires.
    pub(crate) fn count_crash(
        &mut self,
        id: MemberId,
        record: LeasedRecord,
        settings: &GroupSettings,
        now: Duration,
        wall_start: Duration,
    ) {
        let offset = record.offset;
        if !self.holds(id, offset) || !self.is_leased_to(id, &record) {
            return;
        }

        self.crashes
            .add(RangeSet::from_iter([(offset, offset.next())]));
        if let Some(lease) = self.leases.get_mut(&offset) {
            return lease.count_crash();
        }

        self.count_silence(record, CRASH_REASON, settings, now, wall_start);
        let leases = self
            .members
            .get_mut(&id)
            .expect("the member holds the record");
        match self.failed.end_wait(offset) {
            Some(due) => leases.crashed_with = Some((offset, due)),
            None => drop(leases.remove(offset, offset.next())),
        }
    }

    /// Begins the rest of the backoff after a member's crash, before its other records are freed.
    /// Returns the record that waits.
    pub(super) fn back_off_after_crash(&mut self, id: MemberId) -> Option<Offset> {
        let (offset, due) = self.members.get_mut(&id)?.crashed_with.take()?;
        if self.take_held(id, offset, offset.next()) == 0 {
            return None;
        }

        self.failed.wait(offset, due);
        Some(offset)
    }

    /// Frees the records whose backoff has ended, and ends the receipt leases that have expired.
    pub(crate) fn end_waits(
        &mut self,
        settings: &GroupSettings,
        now: Duration,
        wall_start: Duration,
    ) {
        while let Some(offset) = self.failed.take_due(now) {
            if self.leases.contains_key(&offset) {
                self.expire_lease(offset, settings, now, wall_start);
            } else {
                self.free.insert(offset, offset.next());
            }
        }
    }
}
