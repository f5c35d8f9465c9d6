//! Consumer groups: members share the partitions of topics, and the brokers store the group's
//! progress.
//!
//! `member` keeps one stream to each broker, which assigns the partitions that it leads. In
//! partition order, records arrive as for a subscription; in a work queue they arrive on the
//! member's stream. `partitioned` and `queue` have what only one of these modes needs. Both use the
//! rest: `assigned` and `state` hold the member's partitions, `owned` is one of them, and
//! `progress` tracks its records.

mod assigned;
mod batch;
mod builder;
mod circuit_breaker;
mod crash_guard;
pub(crate) mod dead_letter;
mod heartbeats;
mod join_progress;
mod lost_answers;
mod member;
mod name;
mod order;
mod owned;
mod partitioned;
mod priority;
mod progress;
mod queue;
mod record;
mod reject;
mod run;
mod state;
mod warning_limit;

pub use builder::JoinGroup;
pub(crate) use builder::stored_member_name;
pub(crate) use name::group_name;
pub use owned::BatchWait;
pub use partitioned::notice_queue::PartitionChange;
pub use partitioned::notices::{PartitionNotice, PartitionNotices};
pub use queue::receipt::LoanReceipt;
pub use queue::settle::{SettleRecords, SettledRecords};
pub use record::{GroupRecord, HandlerRecord, RecordPlace};
pub use reject::Reject;

use std::collections::BTreeMap;
use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_core::Stream;
use futures_util::FutureExt;
use quorate_protocol::{ErrorCode, GroupSettings, Offset, PartitionId};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use crate::caller::UnreportedResult;
use crate::client_handle::ClientHandle;
use crate::config::Commit;
use crate::consumer::time_slice::TimeSlice;
use crate::error::{Error, Result};
use crate::event::inherited::InheritedSetting;
use crate::group::assigned::Assigned;
use crate::group::owned::{NextDelivery, Taking};
use crate::group::record::ImplicitAck;
use crate::runtime::timers::{Sleep, Timers};

/// How long a closing member waits for its acknowledgements to be stored.
const STORE_TIME_MAX: Duration = Duration::from_secs(5);
/// How long it may then take to release its partitions.
pub(super) const CLOSE_TIME_MAX: Duration = Duration::from_secs(5);

/// A member of a consumer group: a `Stream` of the records of the partitions that it owns.
///
/// Answer each record: [`GroupRecord::ack`] when it is processed, [`GroupRecord::nack`] to have it
/// redelivered, [`GroupRecord::reject`] to park it. A record that is dropped without an answer
/// counts as failed. After a failure, later records of the same partition wait.
///
/// A record may be redelivered to another member if this one stops, or is unreachable for
/// `group.session_timeout_ms`, before the record's acknowledgement is stored.
///
/// Dropping the group releases its partitions in the background; [`Self::close`] waits for it.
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
pub struct Group {
    /// Keeps the client running.
    handle: Arc<ClientHandle>,
    assigned: Arc<Assigned>,
    commit: Commit,
    /// With `group.commit = on_next`: follows from how the application last asked for a record.
    implicit_ack: ImplicitAck,
    /// The member's topics that are not patterns.
    named: Vec<String>,
    timer: Option<Pin<Box<Sleep>>>,
    slice: TimeSlice,
    /// An error that followed the records of a batch, for the next call.
    deferred_error: Option<Error>,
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

    /// Waits for the next record of any partition that this member owns. Returns `None` after the
    /// group was closed, and after an error that ended it.
    ///
    /// Cancel-safe: no record is lost if this future is dropped.
    ///
    /// # Errors
    /// An item is an error if records are missing at this place ([`crate::ErrorKind::Gap`]; the
    /// group continues), or if the member cannot continue: another process has taken its name, or
    /// the group was deleted.
    pub async fn next(&mut self) -> Option<Result<GroupRecord>> {
        poll_fn(|cx| self.poll_record(cx, Taking::Single, ImplicitAck::OnNext)).await
    }

    /// Like [`Self::next`], for concurrent handlers: unless the group is a work queue, returns no
    /// record of a partition while another record of that partition is in flight. Never
    /// acknowledges earlier records, even with `group.commit = on_next`.
    ///
    /// Cancel-safe: no record is lost if this future is dropped.
    ///
    /// # Errors
    /// As for [`Self::next`].
    pub async fn next_independent(&mut self) -> Option<Result<GroupRecord>> {
        poll_fn(|cx| self.poll_record(cx, Taking::Independent, ImplicitAck::Never)).await
    }

    /// The settings that all members share, as the brokers have last sent them.
    #[must_use]
    pub fn settings(&self) -> GroupSettings {
        self.assigned.settings.lock().clone()
    }

    /// Notices of the partitions that are assigned to this member or revoked, starting with those
    /// that it owns now. A partition is paused until its notice is dropped, so read them
    /// concurrently with the records. The stream is empty in a work queue, and while the stream
    /// from an earlier call still exists.
    #[must_use]
    pub fn notices(&self) -> PartitionNotices {
        PartitionNotices::new(&self.assigned)
    }

    /// The settings of the group that this member has not asked for, and those that have no effect
    /// for it because an access rule forbids that. The client has also reported them as an
    /// [`Event::SettingsInherited`](crate::Event::SettingsInherited). Does not wait.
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

    /// Checks which of the member's topics do not exist, and returns an error for each, which
    /// suggests similar names. The member consumes such a topic once it is created; it logged a
    /// warning when it joined.
    ///
    /// If this future is dropped, the requests are cancelled.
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
        taking: Taking,
        implicit_ack: ImplicitAck,
    ) -> Poll<Option<Result<GroupRecord>>> {
        ready!(self.slice.poll_proceed(cx));
        self.assigned.signals.register(cx.waker());
        self.ack_earlier(taking, implicit_ack);
        match self.take_record(taking) {
            NextDelivery::Item(item) => Poll::Ready(Some(item)),
            NextDelivery::Ended => Poll::Ready(None),
            NextDelivery::Wait(wake) => {
                self.assigned.note_empty_poll(taking);
                self.wake_at(cx, wake);
                Poll::Pending
            }
        }
    }

    /// Applies `group.commit = on_next`. The waker must be registered, because another thread may
    /// drop a record right after this.
    fn ack_earlier(&mut self, taking: Taking, implicit_ack: ImplicitAck) {
        if self.implicit_ack == ImplicitAck::AfterDrop {
            self.assigned.finish_dropped();
        }
        if self.acks_earlier(taking) {
            let before = std::mem::replace(&mut self.implicit_ack, implicit_ack);
            if before == ImplicitAck::OnNext || implicit_ack == ImplicitAck::OnNext {
                self.assigned.finish_delivered();
            }
        }
    }

    fn acks_earlier(&self, taking: Taking) -> bool {
        // With `run`, the handlers decide.
        self.commit == Commit::OnNext && taking != Taking::Independent
    }

    /// The next item, or the time at which there may be one without a signal.
    fn take_record(&mut self, taking: Taking) -> NextDelivery<GroupRecord> {
        if let Some(error) = self.deferred_error.take() {
            return NextDelivery::Item(Err(error));
        }
        let implicit_ack = if self.acks_earlier(taking) {
            self.implicit_ack
        } else {
            ImplicitAck::Never
        };
        match self.assigned.next(taking) {
            NextDelivery::Item(item) => {
                let record = |delivered| GroupRecord::new(&self.assigned, delivered, implicit_ack);
                NextDelivery::Item(item.map(record))
            }
            NextDelivery::Ended => NextDelivery::Ended,
            NextDelivery::Wait(wake) => NextDelivery::Wait(wake),
        }
    }

    fn wake_at(&mut self, cx: &mut Context<'_>, wake: Option<Duration>) {
        self.slice.end();
        let core = &self.assigned.core;
        let now = core.clock.monotonic();
        self.timer = wake.map(|wake| Box::pin(core.executor.sleep(wake.saturating_sub(now))));
        if let Some(timer) = &mut self.timer
            && timer.as_mut().poll(cx).is_ready()
        {
            cx.waker().wake_by_ref();
        }
    }

    /// Commits all answers given so far, and waits until the brokers have confirmed them and their
    /// dead letters. The group remains usable meanwhile.
    ///
    /// Cancel-safe: the acknowledgements are stored even if this future is dropped.
    ///
    /// # Errors
    /// An answer was not confirmed, because the member lost the partition or its session, or the
    /// answer came too late. That may have happened before this call. Each task or thread that
    /// had answered a record gets the error once, whoever commits first. A later success does not
    /// store the lost answers: their records are delivered again.
    pub fn commit(&self) -> impl Future<Output = Result<()>> + Send + use<> {
        self.commit_unreported().map(UnreportedResult::report)
    }

    /// Like [`Self::commit`], for a binding whose program can still cancel a complete call. If this
    /// future is dropped, the acknowledgements are still stored.
    #[doc(hidden)]
    pub fn commit_unreported(&self) -> impl Future<Output = UnreportedResult> + Send + use<> {
        self.assigned.commit(true)
    }

    /// How many committed records of its partitions the member did not return yet, as far as the
    /// client knows.
    #[must_use]
    pub fn lag(&self) -> u64 {
        self.assigned.lag()
    }

    /// The number of records that were delivered and not yet answered, including those that were
    /// handed on as receipts.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.assigned.in_flight()
    }

    /// The partitions that this member owns, and the first record of each that is not done.
    #[must_use]
    pub fn assignment(&self) -> BTreeMap<(Arc<str>, PartitionId), Offset> {
        self.assigned.assignment()
    }

    /// Commits the acknowledged records and leaves the group: its partitions are reassigned
    /// immediately. A named member keeps them for its session timeout, so that it can rejoin; see
    /// [`Self::leave`]. Unanswered records are redelivered, and with `group.commit = manual` so are
    /// those acknowledged since the last commit. Takes at most 10 s.
    ///
    /// Logs a warning if an answer was not stored. [`Self::try_close`] returns an error too.
    ///
    /// If this future is dropped, closing continues in the background.
    pub async fn close(self) {
        // The failure is logged.
        let _ = self.close_checked(false).await;
    }

    /// Closes the member as [`Self::close`] does, and says whether its answers are stored.
    ///
    /// If this future is dropped, closing continues in the background.
    ///
    /// # Errors
    /// The last answers were not confirmed, so their records may be delivered again.
    pub async fn try_close(self) -> Result<()> {
        self.close_checked(false).await
    }

    /// Leaves the group as [`Self::leave`] does, and says whether the answers are stored.
    ///
    /// If this future is dropped, closing continues in the background.
    ///
    /// # Errors
    /// The last answers were not confirmed, so their records may be delivered again.
    pub async fn try_leave(self) -> Result<()> {
        self.close_checked(true).await
    }

    /// Like [`Self::close`], or with `leave` like [`Self::leave`], also if the future is dropped.
    ///
    /// # Errors
    /// The last answers were not confirmed.
    #[doc(hidden)]
    pub async fn close_checked(mut self, leave: bool) -> Result<()> {
        if leave {
            self.leave.cancel();
        }

        // If a leader fails now, the next one assigns its partitions, and stores what was
        // acknowledged.
        let stored = self
            .assigned
            .core
            .executor
            .timeout(STORE_TIME_MAX, self.assigned.commit(false))
            .await
            .map(UnreportedResult::report);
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
        // If the member cannot reach its brokers, its sessions time out.
        let _ = self
            .assigned
            .core
            .executor
            .timeout(CLOSE_TIME_MAX, self.tasks.wait())
            .await;

        let code = match stored {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) => error.code(),
            Err(_) => ErrorCode::TIMEOUT,
        };
        let message = "the last acknowledgements were not confirmed";
        Err(Error::new(code, message).with_unknown_outcome(
            "their records may be delivered again",
            "`quorate group describe` shows what is stored.",
        ))
    }

    /// Like [`Self::close`], but a named member releases its partitions too.
    ///
    /// If this future is dropped, closing continues in the background.
    pub async fn leave(self) {
        self.leave.cancel();
        self.close().await;
    }

    /// Leaves the group immediately. For a member that forwards its records to another process and
    /// has lost its connection to that process, which may have crashed. If this happens twice while
    /// the same record, and no other, is in flight, it counts as a failed attempt.
    pub fn abort(self) {
        // A member that has failed was not ended by one of its records.
        if self.assigned.failure().is_none() {
            self.assigned.abort();
        }
    }

    fn fail_if_ended(&self) -> Result<()> {
        match self.assigned.failure() {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }
}

impl fmt::Debug for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Group")
            .field("name", &self.name())
            .field("commit", &self.commit)
            .finish_non_exhaustive()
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
        self.poll_record(cx, Taking::Single, ImplicitAck::AfterDrop)
    }
}
