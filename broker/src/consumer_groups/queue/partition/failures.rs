//! Attempts that fail: by an answer, by a crash of the member, or because a lease ends without an answer.

use std::time::Duration;

use quorate_protocol::FailedRecord;
use quorate_protocol::LentRecord;
use quorate_protocol::MemberId;
use quorate_protocol::Offset;
use quorate_protocol::RangeSet;

use crate::consumer_groups::queue::partition::QueuePartition;
use crate::consumer_groups::strategy::members::CRASH_REASON;
use crate::partition::cursors::CursorChange;
use crate::partition::cursors::GroupCursor;
use crate::partition::cursors::RetryDelay;

impl QueuePartition {
    /// Takes over the failures and leases that the log has.
    pub(super) fn load_failures(
        &mut self,
        cursor: &GroupCursor,
        now: Duration,
        wall_start: Duration,
    ) {
        for (offset, failure) in cursor.failed() {
            let due = now + failure.delay.left(wall_start + now);
            let lessee = cursor.lessee(offset);
            if lessee.is_some() || due > now {
                self.free.remove(offset, offset.next());
            }
            let time = Duration::from_millis(failure.delay.delay_ms);
            match lessee {
                Some(id) => {
                    self.failed
                        .add_receipt_lease(offset, failure.attempts, due, (id, time))
                }
                None => {
                    self.failed
                        .add(offset, failure.attempts, Some(due).filter(|due| *due > now))
                }
            }
        }
    }

    /// Whether a member had a record for which it reports a failure. It may have got the record from an earlier leader. That leader
    /// may have lent it again: then another member has claimed it, or takes it out of its wait with a later claim.
    pub(crate) fn may_have_had(&self, id: MemberId, failed: &FailedRecord) -> bool {
        let offset = failed.offset;
        let waits = self.failed.waiting_in(offset, offset.next()).count() > 0;
        self.holds(id, offset)
            || !self.knows_leases_of(id)
                && offset < self.unknown_below
                && (waits || self.free.all().contains(offset))
                && failed.attempts >= self.failed.attempts(offset)
    }

    fn holds(&self, id: MemberId, offset: Offset) -> bool {
        let leases = self.members.get(&id);
        leases.is_some_and(|leases| leases.held.contains(offset))
    }

    /// Takes that the handling of a record has failed. Returns 1 if the member had it.
    pub(crate) fn fail(
        &mut self,
        id: MemberId,
        failed: &FailedRecord,
        due: Duration,
        delay: RetryDelay,
    ) -> u64 {
        let (offset, attempts) = (failed.offset, failed.attempts);
        if failed.aside {
            self.park(offset, attempts, failed.reason.as_str());
        } else {
            self.drop_records(offset, offset.next());
            self.failed.add(offset, attempts, Some(due));
            self.store_failure(offset, attempts, delay, failed.reason.as_str());
        }
        self.take_held(id, offset, offset.next())
    }

    fn store_failure(&mut self, offset: Offset, attempts: u32, delay: RetryDelay, reason: &str) {
        self.changes.push(CursorChange::Fail {
            offset,
            attempts,
            aside: false,
            delay,
            reason: reason.to_owned(),
        });
    }

    fn park(&mut self, offset: Offset, attempts: u32, reason: &str) {
        self.settle_range(offset, offset.next());
        self.parked.insert(offset, offset.next());
        self.changes.push(CursorChange::Fail {
            offset,
            attempts,
            aside: true,
            delay: RetryDelay::default(),
            reason: reason.to_owned(),
        });
    }

    /// The records that a member has, each with the number of its attempt.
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

    /// A member has crashed with any of its records, or with none.
    pub(crate) fn suspect(&mut self, id: MemberId) {
        if let Some(leases) = self.members.get(&id) {
            self.crashes.add(leases.held.clone());
        }
    }

    /// A member has crashed with this record and no other. It stays with the member until the session is over, or is parked if this
    /// was attempt `attempts_max`.
    pub(crate) fn count_crash(&mut self, id: MemberId, record: LentRecord, attempts_max: u32) {
        let LentRecord { offset, attempt } = record;
        if !self.holds(id, offset) || !self.is_leased_to(id, &record) {
            return;
        }
        if attempts_max > 0 && attempt >= attempts_max {
            self.take_held(id, offset, offset.next());
            self.park(offset, attempt, CRASH_REASON);
        } else {
            self.crashes
                .add(RangeSet::from_iter([(offset, offset.next())]));
            self.failed.add(offset, attempt, None);
            self.store_failure(offset, attempt, RetryDelay::default(), CRASH_REASON);
        }
    }

    /// The time of the lease that a receipt of this member stands for, if it has not ended. A member that has missed the beginning
    /// of the lease claims the record from the next leader.
    pub(crate) fn receipt_lease_time(&self, id: MemberId, record: &LentRecord) -> Option<Duration> {
        let ((lessee, time), waits) = self.failed.receipt_lease(record.offset, record.attempt)?;
        (lessee == id && (waits || self.holds(id, record.offset))).then_some(time)
    }

    /// Begins or extends a lease. Returns 1 if the member had the record.
    pub(crate) fn lease_to_receipt(
        &mut self,
        id: MemberId,
        record: LentRecord,
        now: Duration,
        time: RetryDelay,
    ) -> u64 {
        let LentRecord { offset, attempt } = record;
        let length = Duration::from_millis(time.delay_ms);
        self.drop_records(offset, offset.next());
        self.failed
            .add_receipt_lease(offset, attempt, now + length, (id, length));
        self.changes.push(CursorChange::Lease {
            member: id,
            offset,
            attempt,
            time,
        });
        self.take_held(id, offset, offset.next())
    }

    /// Records whose wait is over are free. One whose lease was attempt `attempts_max` is parked.
    pub(crate) fn end_waits(&mut self, now: Duration, attempts_max: u32) {
        while let Some((offset, had_receipt_lease)) = self.failed.take_due(now) {
            let attempts = self.failed.attempts(offset);
            match had_receipt_lease && attempts_max > 0 && attempts >= attempts_max {
                true => self.park(offset, attempts, "the lease ended without an answer"),
                false => self.free.insert(offset, offset.next()),
            }
        }
    }
}
