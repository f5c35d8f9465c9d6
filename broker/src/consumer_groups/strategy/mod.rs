//! What the dispatcher of a group needs of the struct that decides how members share its partitions.

pub(super) mod crashes;
pub(super) mod events;
pub(super) mod members;
pub(super) mod session_remainder;

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_protocol::ErrorCode;
use quorate_protocol::GroupSettings;
use quorate_protocol::Offset;
use quorate_protocol::Settle;

use crate::consumer_groups::strategy::events::Action;
use crate::consumer_groups::strategy::events::GroupPartitions;
use crate::consumer_groups::strategy::events::JoinRefusal;
use crate::consumer_groups::strategy::events::Joining;
use crate::consumer_groups::strategy::events::Ownership;
use crate::consumer_groups::strategy::events::PartitionKey;
use crate::consumer_groups::strategy::events::QueueEvent;
use crate::consumer_groups::strategy::events::ReceiptAnswers;
use crate::consumer_groups::strategy::events::StreamNumber;
use crate::consumer_groups::strategy::events::UnusedAnswers;
use crate::consumer_groups::strategy::events::WorkCounts;
use crate::consumer_groups::strategy::members::Members;
use crate::partition::cursors::CursorChange;

/// The wait after a change that was not written.
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(100);

/// After how many failed attempts a broker parks a record; 0 = never. With a dead-letter topic, the next member publishes the copy.
pub(crate) fn attempts_max(settings: &GroupSettings) -> u32 {
    match settings.dead_letter.is_empty() {
        true => settings.retry_attempts_max,
        false => 0,
    }
}

/// Decides how the members of one group share the partitions that this broker leads. No I/O, no clock: the
/// answers are actions.
pub(crate) trait Strategy: Send {
    fn members(&self) -> &Members;

    fn members_mut(&mut self) -> &mut Members;

    /// Adds a member, or a new stream of a member that is known. Returns the number of the stream.
    fn join(&mut self, now: Duration, joining: Joining) -> Result<StreamNumber, JoinRefusal>;

    /// A member has sent a heartbeat.
    fn heartbeat(&mut self, now: Duration, stream: StreamNumber) {
        self.members_mut().heartbeat(now, stream);
    }

    /// A stream has ended; `finished` if the member has closed it, not lost it.
    fn closed(&mut self, now: Duration, stream: StreamNumber, finished: bool);

    /// Takes what a member reports about its records. `high_watermark` is that of a partition.
    fn settle(
        &mut self,
        now: Duration,
        stream: StreamNumber,
        settle: &Settle,
        high_watermark: &dyn Fn(PartitionKey) -> Offset,
    );

    /// Takes answers with receipts of a work queue. The result of the request has stream number 0. Returns `None` if this broker
    /// does not know yet whether the receipts hold.
    fn settle_receipts(
        &mut self,
        now: Duration,
        request: u64,
        wanted: &ReceiptAnswers,
    ) -> Option<UnusedAnswers>;

    /// The settings of the group were changed. The order stays.
    fn set_settings(&mut self, settings: &GroupSettings);

    /// At the monotonic time `now`, the Unix time is `wall`.
    fn set_clock(&mut self, now: Duration, wall: Duration);

    /// The counts of a work queue's partitions.
    fn counts(&self) -> BTreeMap<PartitionKey, WorkCounts>;

    /// Whether the counts will change because records are still being read for their delivery times.
    fn is_counting(&self) -> bool;

    /// Takes an event that only a work queue has.
    fn take_event(&mut self, now: Duration, event: QueueEvent);

    /// Changes the position of the group in a partition. The answer has stream number 0.
    fn change(&mut self, request: u64, key: PartitionKey, change: CursorChange);

    /// Sets the partitions that members consume, and those that this broker leads.
    fn set_partitions(&mut self, now: Duration, partitions: GroupPartitions<'_>);

    /// Takes the result of an [`Action::Write`], and what the log says afterwards. Returns whether the
    /// partitions have to be set again.
    fn written(
        &mut self,
        now: Duration,
        partition: (PartitionKey, u64),
        result: Result<(), ErrorCode>,
        ownership: Ownership,
    ) -> bool;

    /// The term in which a partition is led.
    fn term(&self, key: PartitionKey) -> Option<u64>;

    /// Decides what follows from the changes since the last call. Returns the actions, and when to call
    /// again at the latest.
    fn poll(&mut self, now: Duration) -> (Vec<Action>, Duration);

    /// Ends all streams, because the group was deleted.
    fn end(&mut self, code: ErrorCode, detail: &'static str);

    /// Whether nothing is left to do: there is no member, and no partition waits for one.
    fn is_idle(&self) -> bool;
}
