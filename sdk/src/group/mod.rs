//! Consumer groups: members share the partitions of topics, and the group remembers what it has done.
//!
//! `member` keeps one stream with each broker, which assigns the partitions that it leads. The records of a
//! partition arrive as for a subscription; those of a work queue arrive on the same stream as the assignments.
//! `assigned` holds the partitions, `owned` is one of them, `progress` its rules.

mod assigned;
mod builder;
mod circuit_breaker;
mod crash_guard;
pub(crate) mod dead_letter;
mod member;
mod name;
mod owned;
mod partitioned;
mod priority;
mod progress;
mod queue;
mod record;
mod run;
mod state;

pub use builder::JoinGroup;
pub(crate) use name::group_name;
pub use partitioned::notice_queue::PartitionChange;
pub use partitioned::notices::PartitionNotice;
pub use partitioned::notices::PartitionNotices;
pub use queue::receipt::LoanReceipt;
pub use queue::settle::SettleRecords;
pub use queue::settle::SettledRecords;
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
use quorate_protocol::ErrorCode;
use quorate_protocol::GroupSettings;
use quorate_protocol::Offset;
use quorate_protocol::PartitionId;
use tokio::time::Sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::sync::DropGuard;
use tokio_util::task::TaskTracker;

use crate::client_handle::ClientHandle;
use crate::config::Commit;
use crate::error::Error;
use crate::error::Result;
use crate::group::assigned::Assigned;
use crate::group::owned::NextDelivery;
use crate::inherited::InheritedSetting;
use crate::timers::Timers;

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
    /// The topics that the member has named without a `*`.
    named: Vec<String>,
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

    /// As [`Self::next`], for handlers that run side by side: unless the group is a work queue, returns no record of a partition
    /// while the program has another one of it. Never acknowledges earlier records, also with `group.commit = on_next`.
    ///
    /// Cancel-safe: no record is lost if this future is dropped.
    ///
    /// # Errors
    /// As for [`Self::next`].
    pub async fn next_independent(&mut self) -> Option<Result<GroupRecord>> {
        poll_fn(|cx| self.poll_record(cx, true)).await
    }

    /// The settings that all members share, as the brokers have last sent them.
    #[must_use]
    pub fn settings(&self) -> GroupSettings {
        self.assigned.settings.lock().clone()
    }

    /// Notices of the partitions that this member gets and loses, beginning with those that it owns now. A partition waits until
    /// its notice is dropped, so read them beside the records. There are none in a work queue, and none while the result of an
    /// earlier call exists.
    #[must_use]
    pub fn notices(&self) -> PartitionNotices {
        PartitionNotices::new(&self.assigned)
    }

    /// The settings of the group that this member has not asked for, and those that have no effect for it because an access rule
    /// forbids that. The client has also reported them as an [`Event::SettingsInherited`](crate::Event::SettingsInherited). Does not wait.
    #[must_use]
    pub fn inherited(&self) -> Vec<InheritedSetting> {
        self.assigned
            .inherited
            .lock()
            .settings
            .iter()
            .map(InheritedSetting::from)
            .collect()
    }

    /// Asks which of the topics that the member has named do not exist, and returns the error for each, which suggests similar
    /// names. The member gets the records of such a topic once it is created; it has logged a warning when it joined.
    ///
    /// If this future is dropped, the requests end.
    pub fn missing_topics(&self) -> impl Future<Output = Vec<Error>> + Send + use<> {
        let core = Arc::clone(&self.assigned.core);
        let named = self.named.clone();
        async move {
            let mut missing = Vec::new();
            for topic in named {
                let found = core.topic(&topic, false).await;
                missing.extend(
                    found
                        .err()
                        .filter(|error| error.code() == ErrorCode::UNKNOWN_TOPIC),
                );
            }
            missing
        }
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
        let core = &self.assigned.core;
        self.timer = wake.map(|wake| Box::pin(core.executor.sleep(wake.saturating_sub(now))));
        if let Some(timer) = &mut self.timer
            && timer.as_mut().poll(cx).is_ready()
        {
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }

    /// Stores all answers that were given so far, and waits until brokers have confirmed them and their dead letters. The group
    /// can be used meanwhile.
    ///
    /// Cancel-safe: what was acknowledged is stored also if this future is dropped.
    ///
    /// # Errors
    /// A partition was assigned to another member meanwhile.
    pub fn commit(&self) -> impl Future<Output = Result<()>> + Send + use<> {
        let assigned = Arc::clone(&self.assigned);
        async move { assigned.commit(true).await }
    }

    /// How many committed records of its partitions the member did not return yet, as far as the client knows.
    #[must_use]
    pub fn lag(&self) -> u64 {
        self.assigned.lag()
    }

    /// How many records the program has without an answer, including those that it has handed on with receipts.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.assigned.in_flight()
    }

    /// The partitions that this member owns, and the first record of each that is not done.
    #[must_use]
    pub fn assignment(&self) -> BTreeMap<(Arc<str>, PartitionId), Offset> {
        self.assigned.assignment()
    }

    /// Stores what was acknowledged, and leaves the group: other members get the partitions at once. A member
    /// with a name keeps them for its session time, so that it can come back; see [`Self::leave`]. Records
    /// without an answer are delivered again, and with `group.commit = manual` so are those acknowledged since the last commit.
    /// Takes at most 10 s.
    ///
    /// If this future is dropped, closing continues in the background.
    pub async fn close(mut self) {
        // If a leader fails now, the next one assigns its partitions, and stores what was acknowledged.
        let stored = self
            .assigned
            .core
            .executor
            .timeout(STORE_TIME_MAX, self.assigned.commit(false))
            .await;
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
        let _in_time = self
            .assigned
            .core
            .executor
            .timeout(CLOSE_TIME_MAX, self.tasks.wait())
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

    /// Leaves the group at once, for a member that passes its records to another process and has lost the connection with it. That
    /// process may have crashed: if this happens twice with the same record, and with no other, it counts as a failed attempt.
    pub fn abort(self) {
        self.assigned.abort();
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
