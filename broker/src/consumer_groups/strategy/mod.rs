//! The interface between a group's dispatcher and the two ways of sharing records among members,
//! and the types that both of them use.

pub(super) mod crashes;
pub(super) mod events;
pub(super) mod jobs;
pub(super) mod members;
pub(super) mod retry_policy;
pub(super) mod session_remainder;

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_protocol::{ErrorCode, GroupSettings, JobState, Offset, Settle};

use crate::consumer_groups::strategy::events::{
    Action, GroupPartitions, JoinRefusal, Joining, OlderKeys, Ownership, PartitionKey, QueueEvent,
    ReceiptAnswers, StreamNumber, UnusedAnswers, WorkCounts,
};
use crate::consumer_groups::strategy::jobs::{
    FirstJobs, JobChange, JobFilter, JobRefusal, StoredPosition,
};
use crate::consumer_groups::strategy::members::Members;
use crate::partition::cursors::CursorChange;

/// Backoff after a failed write.
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Decides how the members of one group share the partitions that this broker leads. No I/O, no
/// clock: events go in, and [`Self::poll`] returns the actions.
pub(crate) trait Strategy: Send {
    fn members(&self) -> &Members;

    fn members_mut(&mut self) -> &mut Members;

    /// Adds a member, or a new stream of a member that is known. Returns the number of the stream.
    fn join(&mut self, now: Duration, joining: Joining) -> Result<StreamNumber, JoinRefusal>;

    /// Records a heartbeat.
    fn heartbeat(&mut self, now: Duration, stream: StreamNumber) {
        self.members_mut().heartbeat(now, stream);
    }

    /// Handles the end of a stream. `finished`: the member closed it cleanly.
    fn closed(&mut self, now: Duration, stream: StreamNumber, finished: bool);

    /// Applies a member's acks and failures. `high_watermark` returns that of a partition.
    fn settle(
        &mut self,
        now: Duration,
        stream: StreamNumber,
        settle: &Settle,
        high_watermark: &dyn Fn(PartitionKey) -> Offset,
    );

    /// Applies answers given by receipt; the reply uses `NO_STREAM`. Returns `None` if this
    /// broker cannot validate the receipts yet.
    fn settle_receipts(
        &mut self,
        now: Duration,
        request: u64,
        wanted: &ReceiptAnswers,
    ) -> Option<UnusedAnswers>;

    /// Applies changed settings. The group's order never changes.
    fn set_settings(&mut self, settings: &GroupSettings);

    /// While a group is paused, its members finish their records and get no further ones.
    fn set_paused(&mut self, now: Duration, is_paused: bool);

    /// Sets the Unix time `wall` that corresponds to the monotonic time `now`.
    fn set_clock(&mut self, now: Duration, wall: Duration);

    /// The numbers of running and delayed records, by partition.
    fn counts(&self) -> BTreeMap<PartitionKey, WorkCounts>;

    /// Whether the counts will change because records are still being read for their delivery
    /// times.
    fn is_counting(&self) -> bool;

    /// The first running, retrying and delayed records of a partition.
    fn jobs(&self, now: Duration, stored: &StoredPosition<'_>, filter: &JobFilter) -> FirstJobs;

    /// Due records with more attempts wait for their turn. In partition order, only the members know
    /// that.
    fn retry_attempts_max(&self, _now: Duration) -> u32 {
        u32::MAX
    }

    /// The keys of the unsettled records below an offset. Only key order knows them.
    fn older_keys(&self, _key: PartitionKey, _below: Offset) -> OlderKeys {
        None
    }

    /// Retries or finishes a record, and returns its state before. Unless that is refused, a reply
    /// with `NO_STREAM` follows.
    fn change_job(
        &mut self,
        now: Duration,
        request: u64,
        stored: &StoredPosition<'_>,
        change: JobChange,
    ) -> Result<JobState, JobRefusal>;

    /// Handles an event of a work queue.
    fn take_event(&mut self, now: Duration, event: QueueEvent);

    /// Changes the position of the group in a partition. The reply uses `NO_STREAM`.
    fn change(&mut self, request: u64, key: PartitionKey, change: CursorChange);

    /// Forgets the parked records below the start of a log, as the write that begins now does.
    fn forget_parked(&mut self, _key: PartitionKey, _log_start: Offset) {}

    /// Sets the partitions that members consume, and those that this broker leads.
    fn set_partitions(&mut self, now: Duration, partitions: GroupPartitions<'_>);

    /// Handles the result of an [`Action::Write`], with the ownership in the log after it. Returns
    /// whether [`Self::set_partitions`] has to be called again.
    fn written(
        &mut self,
        now: Duration,
        key: PartitionKey,
        term: u64,
        result: Result<(), ErrorCode>,
        ownership: Ownership,
    ) -> bool;

    /// The term in which this broker leads a partition.
    fn term(&self, key: PartitionKey) -> Option<u64>;

    /// Decides what follows from the changes since the last call. Returns the actions, and when to
    /// call again at the latest.
    fn poll(&mut self, now: Duration) -> (Vec<Action>, Duration);

    /// Ends all streams, because the group was deleted.
    fn end(&mut self, code: ErrorCode, detail: &'static str);

    /// Whether nothing is left to do: there is no member, and no partition waits for one.
    fn is_idle(&self) -> bool;
}
