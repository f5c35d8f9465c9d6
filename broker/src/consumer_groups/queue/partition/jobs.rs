//! Lists, retries and finishes single records of a work queue partition.
//!
//! A retry *revokes* a running record from its member. The log names that member, because it may
//! miss its notice, and then claim the record from the next leader or report its failure there.

use std::time::Duration;

use quorate_protocol::{GroupSettings, JobState, MemberId, Offset, RangeSet};

use crate::consumer_groups::queue::partition::QueuePartition;
use crate::consumer_groups::queue::retry_time::EndedRetry;
use crate::consumer_groups::strategy::jobs::{
    FirstJobs, JOBS_AT_ONCE, JobFilter, JobRefusal, KnownJob, StoredPosition,
};
use crate::partition::cursors::CursorChange;

impl QueuePartition {
    /// The first jobs that are not parked. `wall_start` is the Unix time at monotonic time 0.
    pub(crate) fn jobs(&self, filter: &JobFilter, wall_start: Duration) -> FirstJobs {
        let mut first = FirstJobs::default();
        if filter.wants(JobState::RUNNING) {
            for (id, leases) in &self.members {
                let held = leases.held.within(filter.from, self.end);
                let offsets = held.flat_map(|(from, to)| from.get()..to.get());
                first.add(offsets.map(|offset| self.held_job(*id, Offset::new(offset))));
            }
            first.is_loading = self.is_unclaimed(filter.from, self.end);
        }

        if filter.wants(JobState::RUNNING) || filter.wants(JobState::RETRYING) {
            let failed = self
                .failed
                .jobs(filter.from, wall_start)
                .map(|job| self.with_lease(job));
            let waits = |job: &KnownJob| job.due.is_some() || self.free.all().contains(job.offset);
            first.add(failed.filter(|job| filter.wants(job.state) && waits(job)));
        }

        if filter.wants(JobState::DELAYED) {
            let delayed = self.delayed.first(filter.from, JOBS_AT_ONCE).into_iter();
            first.add(delayed.map(|offset| KnownJob::new(offset, JobState::DELAYED)));
            if first.jobs.len() < JOBS_AT_ONCE {
                first.has_unread = self.has_untimed_backlog(filter.from);
                first.is_loading |= self.is_counting() && !first.has_unread;
            }
        }

        for job in first
            .jobs
            .iter_mut()
            .filter(|job| job.state == JobState::RUNNING)
        {
            job.started = Some(wall_start + self.lease_times.of(job.offset));
        }
        first
    }

    /// Remembers that these records have just been leased.
    pub(crate) fn note_start(&mut self, now: Duration, records: &RangeSet) {
        self.failed
            .start_retries(now, records, self.unrecorded_below);
        if !self.lease_times.try_add(now, records) {
            let running = self.running();
            self.lease_times.add_entry(now, records, running);
        }
    }

    /// The retries that have ended since the last call.
    pub(crate) fn take_ended_retries(&mut self) -> Vec<EndedRetry> {
        std::mem::take(&mut self.failed.ended)
    }

    pub(crate) fn running_retries(&self) -> u64 {
        self.failed.running_retries()
    }

    pub(crate) fn receipt_leases(&self) -> u64 {
        self.leases.len() as u64
    }

    /// Whether a member that has not claimed yet may hold a record in a range.
    fn is_unclaimed(&self, from: Offset, to: Offset) -> bool {
        let mut free = self.free.all().within(from, to.min(self.unknown_below));
        free.next().is_some()
    }

    fn held_job(&self, id: MemberId, offset: Offset) -> KnownJob {
        self.with_lease(KnownJob {
            attempts: self.failed.next_attempt(offset),
            ..KnownJob::new(offset, JobState::RUNNING).with_holder(id, false)
        })
    }

    /// The member to which a record is leased.
    pub(crate) fn holder_of(&self, offset: Offset) -> Option<MemberId> {
        let mut members = self.members.iter();
        members.find_map(|(id, leases)| leases.held.contains(offset).then_some(*id))
    }

    /// The state of one record. `wall_start` is the Unix time at monotonic time 0.
    pub(crate) fn job(&self, offset: Offset, wall_start: Duration) -> Result<KnownJob, JobRefusal> {
        let end = offset.next();
        let is_free = self.free.all().contains(offset);
        let writing = self.writing.as_ref();
        let is_reopening = self.reopening.contains(offset)
            || writing.is_some_and(|writing| writing.reopened.contains(offset));
        let is_untimed = is_free && offset >= self.timed_below && self.is_counting();
        let is_known = self.is_loaded() && offset < self.end;
        if !is_known || is_reopening || is_untimed || self.is_unclaimed(offset, end) {
            return Err(JobRefusal::Undecided);
        }
        if let Some(id) = self.holder_of(offset) {
            return Ok(self.held_job(id, offset));
        }
        let failed = self.failed.jobs(offset, wall_start).next();
        if let Some(job) = failed.filter(|job| job.offset == offset) {
            return Ok(self.with_lease(job));
        }
        let state = if is_free {
            JobState::WAITING
        } else if self.parked.contains(offset) {
            JobState::PARKED
        } else if self.delayed.within(offset, end).next().is_some() {
            JobState::DELAYED
        } else {
            return Err(JobRefusal::Done);
        };
        Ok(KnownJob::new(offset, state))
    }

    /// Settles an unfinished record, and takes it from its member.
    pub(crate) fn finish_job(&mut self, offset: Offset) {
        self.take_from_holder(offset);
        self.settle_range(offset, offset.next());
        self.changes.push(CursorChange::Finish { offset });
    }

    /// Parks an unfinished record that is not running.
    pub(crate) fn park_job(&mut self, offset: Offset, stored: &StoredPosition<'_>) {
        self.changes
            .push(stored.parking(offset, self.failed.attempts(offset)));
        self.park(offset);
    }

    /// Makes an unfinished record due, and takes it from its member. Its running attempt counts as
    /// failed, unless the record would then become a dead letter without another one.
    pub(crate) fn retry_job(&mut self, job: &KnownJob, settings: &GroupSettings) {
        let offset = job.offset;
        let attempts = match settings.retry_attempts_max {
            last @ 1.. if !settings.dead_letter.is_empty() => job.attempts.min(last - 1),
            _ => job.attempts,
        };

        let mut history = self.failed.history(offset);
        history.attempts = attempts;
        history.is_requested = true;

        let holder = job.holder.as_ref().map(|holder| holder.id);
        let revoked_from = holder.or_else(|| self.failed.revoked.get(&offset).copied());

        self.take_from_holder(offset);
        self.drop_records(offset, offset.next());
        self.failed.add(offset, history, Duration::ZERO);
        self.failed
            .revoked
            .extend(revoked_from.map(|id| (offset, id)));
        if job.state == JobState::PARKED {
            self.reopening.insert(offset, offset.next());
        } else {
            self.reclaim(offset, offset.next());
        }
        self.changes.push(CursorChange::Retry {
            offset,
            attempts,
            revoked_from,
        });
    }

    pub(crate) fn take_from_holder(&mut self, offset: Offset) {
        if let Some(id) = self.holder_of(offset) {
            self.take_held(id, offset, offset.next());
        }
    }

    pub(super) fn is_revoked_from(&self, id: MemberId, offset: Offset) -> bool {
        self.failed.revoked.get(&offset) == Some(&id)
    }

    /// The records in these ranges that were revoked from a member.
    fn revoked_in(
        &self,
        id: MemberId,
        ranges: impl Iterator<Item = (Offset, Offset)>,
    ) -> Vec<Offset> {
        if self.failed.revoked.is_empty() {
            return Vec::new();
        }
        let revoked = ranges.flat_map(|(from, to)| self.failed.revoked.range(from..to));
        revoked
            .filter_map(|(offset, from)| (*from == id).then_some(*offset))
            .collect()
    }

    /// The records in these ranges that were revoked from a member and not leased to it again.
    pub(crate) fn lost_by(
        &self,
        id: MemberId,
        ranges: impl Iterator<Item = (Offset, Offset)>,
    ) -> Vec<Offset> {
        let mut lost = self.revoked_in(id, ranges);
        lost.retain(|offset| self.holder_of(*offset) != Some(id));
        lost
    }

    /// Lets the next leader accept the claim of a member that gets revoked records again.
    pub(super) fn end_revocations(&mut self, id: MemberId, leased: &RangeSet) {
        for offset in self.revoked_in(id, leased.iter()) {
            self.changes.push(CursorChange::Retry {
                offset,
                attempts: self.failed.attempts(offset),
                revoked_from: None,
            });
        }
    }
}
