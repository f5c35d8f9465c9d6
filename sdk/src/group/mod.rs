//! Consumer groups: members share the partitions of topics, and the group remembers what it has done.
//!
//! `member` keeps one stream with each broker, which assigns the partitions that it leads. The records of a
//! partition arrive as for a subscription; those of a work queue arrive on the same stream as the assignments.
//! `assigned` holds the partitions, `owned` is one of them, `progress` its rules.

mod assigned;
mod builder;
mod member;
mod outage;
mod owned;
mod pace;
mod priority;
mod progress;
mod receipt;
mod record;
mod run;

pub use builder::JoinGroup;
pub use receipt::LoanReceipt;
pub use receipt::SettleRecords;
pub use receipt::SettledRecords;
pub use record::GroupRecord;
pub use record::RecordPlace;

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Context;
use std::task::Poll;
use std::time::Duration;

use futures_core::Stream;
use quorate_protocol::Offset;
use quorate_protocol::PartitionId;
use tokio::time::Sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::sync::DropGuard;
use tokio_util::task::TaskTracker;

use crate::client_handle::ClientHandle;
use crate::config::Commit;
use crate::error::Result;
use crate::group::assigned::Assigned;
use crate::group::owned::NextDelivery;

/// How long a member that closes waits until what it has acknowledged is stored.
const STORE_TIME_MAX: Duration = Duration::from_secs(5);
/// How long it may take to give the partitions back after that.
pub(super) const CLOSE_TIME_MAX: Duration = Duration::from_secs(5);

/// A member of a consumer group: gets the records of the partitions that it owns. A `Stream`.
///
/// Answer each record: [`GroupRecord::ack`] if it is done, [`GroupRecord::nack`] to get it again,
/// [`GroupRecord::reject`] to set it aside. A record that is dropped without an answer counts as failed. After
/// a failure the later records of the same partition wait.
///
/// A record may be delivered to another member if this one ends, or is cut off for
/// `group.session_timeout_ms`, before the record was acknowledged and the acknowledgement stored.
///
/// Dropping the group gives its partitions back in the background; [`Self::close`] waits for it.
///
/// ```no_run
/// # async fn work(client: quorate::Client) -> quorate::Result<()> {
/// let mut billing = client.group("billing").topics(["orders"]).await?;
/// while let Some(order) = billing.next().await {
///     let order = order?;
///     println!("{} {:?}", order.offset, order.text());
///     order.ack();
/// }
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct Group {
    /// Keeps the client running.
    _handle: Arc<ClientHandle>,
    assigned: Arc<Assigned>,
    commit: Commit,
    timer: Option<Pin<Box<Sleep>>>,
    tasks: TaskTracker,
    cancel: Option<DropGuard>,
    leave: CancellationToken,
}

impl Group {
    /// The group's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.assigned.name
    }

    /// Waits for the next record of any partition that this member owns. Returns `None` after the group was
    /// closed, and after an error that ended it.
    ///
    /// Cancel-safe: no record is lost if this future is dropped.
    ///
    /// # Errors
    /// An item is an error if records are missing at this place ([`crate::ErrorKind::Gap`]; the group
    /// continues), or if the member cannot go on: another process has taken its name, or the group was
    /// deleted.
    pub async fn next(&mut self) -> Option<Result<GroupRecord>> {
        poll_fn(|cx| self.poll_record(cx, false)).await
    }

    fn poll_record(
        &mut self,
        cx: &mut Context<'_>,
        one_per_partition: bool,
    ) -> Poll<Option<Result<GroupRecord>>> {
        // With `run`, the handlers decide.
        let acks_earlier = self.commit == Commit::OnNext && !one_per_partition;
        if acks_earlier {
            self.assigned.finish_delivered();
        }
        self.assigned.signals.register(cx.waker());
        let wake = match self.assigned.next(one_per_partition) {
            NextDelivery::Item(item) => {
                let assigned = &self.assigned;
                let item =
                    item.map(|delivered| GroupRecord::new(assigned, delivered, acks_earlier));
                return Poll::Ready(Some(item));
            }
            NextDelivery::Ended => return Poll::Ready(None),
            NextDelivery::Wait(wake) => wake,
        };
        let now = self.assigned.core.clock.monotonic();
        self.timer = wake.map(|wake| Box::pin(tokio::time::sleep(wake.saturating_sub(now))));
        if let Some(timer) = &mut self.timer
            && timer.as_mut().poll(cx).is_ready()
        {
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }

    /// Stores which records were acknowledged, and waits until brokers have confirmed it. The group can be used
    /// meanwhile.
    ///
    /// Cancel-safe: what was acknowledged is stored also if this future is dropped.
    ///
    /// # Errors
    /// A partition was assigned to another member meanwhile.
    pub fn commit(&self) -> impl Future<Output = Result<()>> + Send + use<> {
        let assigned = Arc::clone(&self.assigned);
        async move { assigned.commit().await }
    }

    /// How many committed records of its partitions the member did not return yet, as far as the client knows.
    #[must_use]
    pub fn lag(&self) -> u64 {
        self.assigned.lag()
    }

    /// The partitions that this member owns, and the first record of each that is not done.
    #[must_use]
    pub fn assignment(&self) -> BTreeMap<(Arc<str>, PartitionId), Offset> {
        self.assigned.assignment()
    }

    /// Stores what was acknowledged, and leaves the group: other members get the partitions at once. A member
    /// with a name keeps them for its session time, so that it can come back; see [`Self::leave`]. Records
    /// without an answer are delivered again. Takes at most 10 s.
    ///
    /// If this future is dropped, closing continues in the background.
    pub async fn close(mut self) {
        // If a leader fails now, the next one assigns its partitions, and stores what was acknowledged.
        let stored = tokio::time::timeout(STORE_TIME_MAX, self.assigned.commit()).await;
        if !matches!(stored, Ok(Ok(()))) {
            let group = self.name();
            tracing::warn!(
                group,
                "could not store all acknowledgements before closing; these records are delivered again"
            );
        }
        self.assigned.end();
        self.cancel = None;
        self.tasks.close();
        // The sessions of a member that cannot reach its brokers end by themselves.
        let _in_time = tokio::time::timeout(CLOSE_TIME_MAX, self.tasks.wait())
            .await
            .is_ok();
    }

    /// As [`Self::close`]; a member with a name gives its partitions back too.
    ///
    /// If this future is dropped, closing continues in the background.
    pub async fn leave(self) {
        self.leave.cancel();
        self.close().await;
    }

    fn fail_if_ended(&self) -> Result<()> {
        match self.assigned.failure() {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        // The streams finish in the background, on the client's runtime.
        self.assigned.end();
    }
}

impl Stream for Group {
    type Item = Result<GroupRecord>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_record(cx, false)
    }
}
