//! Retries, finishes or parks one record of a work queue, and notifies the member that holds it.
//!
//! An operator may retry a job at the moment at which its member acknowledges it. The notice uses
//! frames that older clients know too, but it can be lost or can cross the answer. So each late
//! answer has a defined result:
//!
//! | from the former holder | after `Finish` | after `Retry` |
//! |---|---|---|
//! | ack | settles the record again, without effect | finishes the record; the new holder is notified |
//! | failure | ignored, because the record is settled | ignored, because that attempt is counted already |
//! | job receipt | reported as lost | reported as lost, because it belongs to another delivery |
//! | claim at the next leader | ignored | the member is notified again |

use std::time::Duration;

use quorate_protocol::{JobState, MemberId};

use crate::consumer_groups::queue::WorkQueue;
use crate::consumer_groups::queue::member_load::MemberLoad;
use crate::consumer_groups::queue::notices::HolderNotice;
use crate::consumer_groups::strategy::events::{NO_STREAM, PartitionKey};
use crate::consumer_groups::strategy::jobs::{JobAction, JobChange, JobRefusal, StoredPosition};
use crate::consumer_groups::strategy::members::MemberAssignment;

impl WorkQueue {
    pub(super) fn apply_job_change(
        &mut self,
        now: Duration,
        request: u64,
        stored: &StoredPosition<'_>,
        change: JobChange,
    ) -> Result<JobState, JobRefusal> {
        let key = stored.partition;
        let partition = self.partitions.get(&key).ok_or(JobRefusal::Undecided)?;
        let job = partition.job(change.offset, self.wall_start)?;
        if (change.action, job.state) == (JobAction::Park, JobState::RUNNING) {
            return Err(JobRefusal::Running);
        }

        let holder = partition.holder_of(change.offset);
        let assigned = holder.and_then(|id| self.claimed_assignment(id, key));
        let load = assigned.and_then(|assigned| self.loads.get(&assigned.stream));
        // The notice could arrive before the record.
        if load.is_some_and(MemberLoad::is_reading) {
            return Err(JobRefusal::Undecided);
        }

        self.withdraw(now, key, change);
        let partition = self
            .partitions
            .get_mut(&key)
            .expect("a notice removes no partition");
        match change.action {
            JobAction::Retry => partition.retry_job(&job, &self.settings),
            JobAction::Finish => partition.finish_job(change.offset),
            JobAction::Park if job.state == JobState::PARKED => {}
            JobAction::Park => partition.park_job(change.offset, stored),
        }
        partition.requests.push((NO_STREAM, request));
        self.changed.insert(key);
        Ok(job.state)
    }

    /// The assignment under which the records of a member count for its load.
    fn claimed_assignment(&self, id: MemberId, key: PartitionKey) -> Option<MemberAssignment> {
        let leases = self.partitions.get(&key)?.members.get(&id)?;
        leases.assigned.filter(|_| leases.has_claimed)
    }

    /// Deducts records of a partition from the load of a member that no longer holds them.
    pub(super) fn release_load(&mut self, id: MemberId, key: PartitionKey, records: u64) {
        let assigned = self.claimed_assignment(id, key);
        if let Some(load) = assigned.and_then(|assigned| self.loads.get_mut(&assigned.stream)) {
            load.release(records);
        }
    }

    /// Takes a record from the member that holds it, if one does.
    pub(super) fn withdraw(&mut self, now: Duration, key: PartitionKey, change: JobChange) {
        let partition = self
            .partitions
            .get_mut(&key)
            .expect("the caller has found the record in this partition");
        let Some(id) = partition.holder_of(change.offset) else {
            return;
        };
        partition.take_from_holder(change.offset);
        self.release_load(id, key, 1);
        self.notify_holder(now, id, key, change);
    }

    /// Tells a connected member that it no longer holds a record, as after an answer by receipt.
    pub(super) fn notify_holder(
        &mut self,
        now: Duration,
        id: MemberId,
        key: PartitionKey,
        change: JobChange,
    ) {
        if self.claimed_assignment(id, key).is_none() {
            return;
        }

        // Its handler may hang, so the member must ask again before it gets the record back.
        let mut notice = HolderNotice {
            withholds: true,
            ..HolderNotice::default()
        };
        match change.action {
            JobAction::Retry => notice.gone.push(change.offset),
            JobAction::Finish | JobAction::Park => notice.passed.push(change.offset),
        }
        self.notify(now, id, key, &notice);
    }
}
