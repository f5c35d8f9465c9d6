//! Lists, retries and finishes single records of a group in partition order.
//!
//! The owner reads its partition by itself. It is taken to be handling the first unsettled record,
//! and the one that it has announced. It learns of a change from its next assignment.
//!
//! The owner of a running record loses its assignment before the change is written, so all its late
//! answers are refused. For other records, the leader asks the owner to give the partition back.
//! Until the owner has done so, the leader drops a failure that would park a settled record.

use std::time::Duration;

use quorate_protocol::{ErrorCode, JobState, Offset};

use crate::consumer_groups::partitioned::PartitionedGroup;
use crate::consumer_groups::strategy::events::NO_STREAM;
use crate::consumer_groups::strategy::jobs::{
    FirstJobs, JobAction, JobChange, JobFilter, JobRefusal, KnownJob, StoredPosition,
};
use crate::partition::cursors::CursorChange;

impl PartitionedGroup {
    /// The records that the owner has reached, in offset order.
    fn reached(&self, stored: &StoredPosition<'_>) -> Vec<Offset> {
        let Some((owner, _)) = stored.cursor.owner() else {
            return Vec::new();
        };
        let mut reached = vec![stored.cursor.first_unsettled(stored.records.start)];
        reached.extend(self.members.announced(owner, stored.partition));
        reached.retain(|at| stored.records.contains(at) && stored.cursor.is_unsettled(*at));
        reached
    }

    /// The earliest Unix time at which the owner can have begun a record that it has reached.
    fn attempt_start(&self, stored: &StoredPosition<'_>, offset: Offset) -> Option<Duration> {
        let advanced = self.wall_start + self.partitions.get(&stored.partition)?.advanced_at;
        let delay = stored.cursor.failure(offset).unwrap_or_default().delay;
        Some(advanced.saturating_add(delay.left(advanced)))
    }

    /// The state of an unsettled record.
    fn job(
        &self,
        now: Duration,
        stored: &StoredPosition<'_>,
        offset: Offset,
        reached: &[Offset],
    ) -> KnownJob {
        let mut job = KnownJob::new(offset, JobState::WAITING);
        if let Some(failure) = stored.cursor.failure(offset) {
            let wall = self.wall_start + now;
            let left = failure.delay.left(wall);
            job.state = JobState::RETRYING;
            job.attempts = failure.attempts;
            job.due = (!left.is_zero()).then(|| wall.saturating_add(left));
        }
        // An owner that has passed a reopened record gets it only with its next assignment.
        let is_reopened = stored.cursor.has_passed_records()
            && job.state == JobState::RETRYING
            && job.attempts == 0;
        if job.due.is_none() && reached.contains(&offset) && !is_reopened {
            job.state = JobState::RUNNING;
            job.started = self.attempt_start(stored, offset);
            job.attempts = job.attempts.saturating_add(1);
        }
        match stored.cursor.owner() {
            Some((owner, _)) => job.with_holder(owner, false),
            None => job,
        }
    }

    pub(super) fn first_jobs(
        &self,
        now: Duration,
        stored: &StoredPosition<'_>,
        filter: &JobFilter,
    ) -> FirstJobs {
        let reached = self.reached(stored);
        let wanted = |offset: Offset| {
            let job = (offset >= filter.from).then(|| self.job(now, stored, offset, &reached));
            job.filter(|job| filter.wants(job.state))
        };
        let mut first = FirstJobs::default();
        first.add(reached.iter().copied().filter_map(wanted));
        first.add(stored.cursor.failed().filter_map(|(at, _)| wanted(at)));
        first
    }

    pub(super) fn apply_job_change(
        &mut self,
        now: Duration,
        request: u64,
        stored: &StoredPosition<'_>,
        JobChange { offset, action }: JobChange,
    ) -> Result<JobState, JobRefusal> {
        let key = stored.partition;
        let cursor = stored.cursor;
        let was = if cursor.is_parked(offset) {
            JobState::PARKED
        } else if cursor.is_unsettled(offset) {
            self.job(now, stored, offset, &self.reached(stored)).state
        } else {
            return Err(JobRefusal::Done);
        };
        let partition = self.partitions.get_mut(&key).ok_or(JobRefusal::Undecided)?;
        // The cursor must have all earlier answers, and later ones must go into another write.
        if partition.writing.is_some() || !partition.queue.is_empty() || now < partition.retry_at {
            return Err(JobRefusal::Undecided);
        }

        let attempts = cursor.failure(offset).map_or(0, |failure| failure.attempts);
        partition.queue.extend(match action {
            JobAction::Finish => vec![CursorChange::Finish { offset }],
            JobAction::Retry => vec![CursorChange::Retry {
                offset,
                attempts,
                revoked_from: None,
            }],
            JobAction::Park if was == JobState::PARKED => Vec::new(),
            // Parking alone would not recall the partition.
            JobAction::Park => vec![
                CursorChange::Finish { offset },
                stored.parking(offset, attempts),
            ],
        });
        partition.queued.push((NO_STREAM, request));
        self.changed.insert(key);
        // All changes recall the partition, but an owner whose handler hangs would never release
        // it. One that is disconnected cannot be told, and keeps the partition for its session.
        // Parking waits for the release, so that the ack of a running attempt still counts.
        if was == JobState::RUNNING
            && action != JobAction::Park
            && let Some(assigned) = partition.assigned
            && let Some(owner) = self.members.id_of(assigned.assignment.stream)
        {
            partition.assigned = None;
            partition.released = true;
            self.members.forget_announced(owner, key);
            self.unassign(assigned, ErrorCode::STALE_GENERATION);
        }
        Ok(was)
    }
}
