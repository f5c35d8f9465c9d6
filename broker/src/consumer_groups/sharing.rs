//! What the dispatcher of a group needs of the struct that decides how members share its partitions.

use std::time::Duration;

use quorate_protocol::ErrorCode;
use quorate_protocol::GroupSettings;
use quorate_protocol::Offset;
use quorate_protocol::Settle;
use quorate_protocol::SettleLoans;

use crate::consumer_groups::balance::PartitionKey;
use crate::consumer_groups::events::Action;
use crate::consumer_groups::events::GroupPartitions;
use crate::consumer_groups::events::JoinRefusal;
use crate::consumer_groups::events::Joining;
use crate::consumer_groups::events::Ownership;
use crate::consumer_groups::events::QueueEvent;
use crate::consumer_groups::events::StreamNumber;
use crate::consumer_groups::members::Members;
use crate::partition::cursors::CursorChange;

/// The wait after a change that was not written.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Decides how the members of one group share the partitions that this broker leads. No I/O, no clock: the
/// answers are actions.
pub(super) trait Sharing: Send {
    fn members(&self) -> &Members;

    /// Adds a member, or a new stream of a member that is known. Returns the number of the stream.
    fn join(&mut self, now: Duration, joining: Joining) -> Result<StreamNumber, JoinRefusal>;

    /// A member has given a sign of life.
    fn heard(&mut self, now: Duration, stream: StreamNumber);

    /// A member with a name will not come back: it keeps no partitions when it closes its stream.
    fn will_not_return(&mut self, stream: StreamNumber);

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

    /// Takes answers for records that a member of a work queue has. The result of the request has stream number 0. Returns the
    /// records that the member does not have; `None` if this broker does not know that.
    fn settle_loans(
        &mut self,
        _now: Duration,
        _request: u64,
        _wanted: &SettleLoans,
    ) -> Option<Vec<Offset>> {
        None
    }

    /// The settings of the group were changed. The order stays.
    fn set_settings(&mut self, _settings: &GroupSettings) {}

    /// Takes an event that only a work queue has.
    fn take_event(&mut self, _now: Duration, _event: QueueEvent) {}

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
