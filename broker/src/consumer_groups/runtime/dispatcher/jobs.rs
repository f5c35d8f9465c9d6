//! Passes requests about single records to the strategy, with what the log has at that moment.
//!
//! What a change has to do depends on the state of the record, which the dispatcher does not always
//! know. So it waits up to 3 s until the state is certain: for the claims from which a new leader
//! learns what the members hold, for a read of records that it is about to send to their holder,
//! and in partition order for the write in flight.

use std::time::Duration;

use quorate_protocol::Text;

use crate::consumer_groups::log::lag::range;
use crate::consumer_groups::runtime::dispatcher::{Dispatcher, JobRequest};
use crate::consumer_groups::strategy::Strategy;
use crate::consumer_groups::strategy::events::PartitionKey;
use crate::consumer_groups::strategy::jobs::{FirstJobs, JobFilter, JobRefusal, StoredPosition};
use crate::partition::Partition;
use crate::partition::cursors::CursorChange;

/// How long a request waits for a write, a read, or the claims of live members at a new leader.
const UNDECIDED_TIME_MAX: Duration = Duration::from_secs(3);

impl Dispatcher {
    /// `None` if the partition has left this broker, or the group has no position there.
    fn with_position<T>(
        &mut self,
        key: PartitionKey,
        call: impl FnOnce(&mut dyn Strategy, &StoredPosition<'_>) -> T,
    ) -> Option<T> {
        let partition = self.partition(key)?;
        let (start, end) = range(&partition);
        let cursors = partition.cursors().read();
        let stored = StoredPosition {
            partition: key,
            cursor: cursors.get(self.group.id)?,
            records: start..end,
        };
        Some(call(&mut *self.strategy, &stored))
    }

    pub(super) fn jobs(
        &mut self,
        now: Duration,
        key: PartitionKey,
        filter: &JobFilter,
    ) -> FirstJobs {
        let first = self.with_position(key, |strategy, stored| strategy.jobs(now, stored, filter));
        let mut first = first.unwrap_or(FirstJobs::LOADING);

        let holders = first.jobs.iter_mut().filter_map(|job| job.holder.as_mut());
        for holder in holders.filter(|holder| holder.process.is_none()) {
            let member = self.strategy.members().get(holder.id);
            holder.process = member.map(|member| {
                let joining = &member.joining;
                (Text::clipped(&joining.client), joining.process.clone())
            });
        }
        first
    }

    pub(super) fn add_job_request(&mut self, now: Duration, request: JobRequest) {
        self.moved.insert(request.partition);
        self.refresh();
        self.job_requests.push((now + UNDECIDED_TIME_MAX, request));
    }

    /// Applies or refuses the requests that need not wait. Returns the next deadline.
    pub(super) fn decide_job_requests(&mut self, now: Duration) -> Option<Duration> {
        for (deadline, request) in std::mem::take(&mut self.job_requests) {
            self.last_move += 1;
            let number = self.last_move;
            let decided = self.with_position(request.partition, |strategy, stored| {
                strategy.change_job(now, number, stored, request.change)
            });
            let decided = decided.unwrap_or(Err(JobRefusal::Undecided));
            if decided == Err(JobRefusal::Undecided) && now < deadline {
                self.job_requests.push((deadline, request));
                continue;
            }
            if decided.is_ok() {
                self.moves.insert(number, request.stored);
            }
            // The request may have timed out.
            let _ = request.decided.send(decided);
        }
        self.job_requests.first().map(|(deadline, _)| *deadline)
    }

    /// Until its next assignment, an owner does not know that a record was marked as done. Its
    /// failure must not park that record.
    pub(super) fn drop_late_failures(
        &self,
        partition: &Partition,
        changes: &mut Vec<CursorChange>,
    ) {
        changes.retain(|change| {
            let CursorChange::Fail {
                offset,
                parked: true,
                ..
            } = change
            else {
                return true;
            };
            let cursors = partition.cursors().read();
            let cursor = cursors.get(self.group.id);
            cursor.is_none_or(|cursor| !cursor.has_passed_records() || cursor.is_unsettled(*offset))
        });
    }
}
