//! A record of a consumer group, and the application's answer for it.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_protocol::{MessageId, Offset, PartitionId, TopicId};

use crate::error::{Error, Result};
use crate::group::assigned::Assigned;
use crate::group::owned::Delivered;
use crate::group::progress::Answer;
use crate::group::queue::receipt::LoanReceipt;
use crate::record::Record;
use crate::runtime::any_executor::on_any_executor;
use crate::telemetry::{ClientSpan, Ending};

/// Where a record is stored. No other record has the same place, even if its topic is deleted and
/// recreated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RecordPlace {
    /// The id of the topic.
    pub topic_id: TopicId,
    /// The partition.
    pub partition: PartitionId,
    /// The position in the partition.
    pub offset: Offset,
}

/// What acknowledges a record that gets no answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ImplicitAck {
    Never,
    /// Asking for the next record.
    OnNext,
    /// Polling the `Stream` after the record was dropped. Combinators poll while it is handled.
    AfterDrop,
}

/// A record that was delivered to this member of a consumer group. Dereferences to [`Record`].
///
/// Dropping it without an answer counts as a failed attempt, as [`Self::nack`] does. With
/// `group.commit = on_next`, asking for the next record acknowledges it instead; polling the group
/// as a `Stream` does so only after the record was dropped.
#[must_use = "a record that is dropped without an answer is delivered again"]
pub struct GroupRecord {
    assigned: Arc<Assigned>,
    /// None after the answer.
    delivered: Option<Delivered>,
    record: Record,
    implicit_ack: ImplicitAck,
    topic_id: TopicId,
    /// While it is set, dropping the record counts no attempt: its `for_each` was cancelled, or it
    /// is on its way to a worker.
    pub(super) is_cancelled: Option<Arc<AtomicBool>>,
    /// Ends with the answer.
    pub(super) span: ClientSpan,
}

impl GroupRecord {
    pub(super) fn new(
        assigned: &Arc<Assigned>,
        delivered: Delivered,
        implicit_ack: ImplicitAck,
    ) -> Self {
        Self {
            assigned: Arc::clone(assigned),
            span: ClientSpan::process(
                &assigned.name,
                &delivered.record,
                delivered.attempt,
                &assigned.core,
            ),
            record: delivered.record.clone(),
            topic_id: delivered.partition.0,
            delivered: Some(delivered),
            implicit_ack,
            is_cancelled: None,
        }
    }

    /// How many times the record was delivered, this time included.
    #[must_use]
    pub fn attempt(&self) -> u32 {
        self.delivered
            .as_ref()
            .map_or(1, |delivered| delivered.attempt)
    }

    /// Whether a failure of this attempt parks the record, or publishes its dead letter.
    #[must_use]
    pub fn is_last_attempt(&self) -> bool {
        let most = self.assigned.settings.lock().retry_attempts_max;
        most > 0 && self.attempt() >= most
    }

    /// Where the record is stored. An application whose group keeps the order of partitions writes
    /// this to its database in the same transaction as its result, one row per partition, and skips
    /// records up to that offset. That also skips what a redrive or a reset delivers again. For
    /// those, and in a work queue, see [`Self::result_id`].
    #[must_use]
    pub const fn place(&self) -> RecordPlace {
        RecordPlace {
            topic_id: self.topic_id,
            partition: self.record.partition,
            offset: self.record.offset,
        }
    }

    /// The id of result `number` that this group makes from the record: [`Record::derived_id_for`]
    /// with the group's name. It is the same in each delivery, and differs between groups.
    ///
    /// Use it as the id of a message, or as a unique key in a database, and acknowledge the record
    /// once the result is stored. Then a record that is delivered again changes nothing.
    ///
    /// ```no_run
    /// # async fn bill(client: quorate::Client, order: quorate::GroupRecord) -> quorate::Result<()> {
    /// let invoice = quorate::Message::new("3.20").id(order.result_id(0));
    /// client.publish("invoices", invoice).await?;
    /// order.ack();
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn result_id(&self, number: u32) -> MessageId {
        self.record.derived_id_for(&self.assigned.name, number)
    }

    /// Awaits `work` with the record's span as the current one, so that its spans and messages join
    /// the record's trace. The handlers of `run`, `process` and `for_each` need no such call.
    ///
    /// ```no_run
    /// # async fn bill(client: quorate::Client, order: quorate::GroupRecord) -> quorate::Result<()> {
    /// order.in_span(client.publish("invoices", "3.20")).await?;
    /// order.ack();
    /// # Ok(()) }
    /// ```
    #[cfg(feature = "opentelemetry_0_33")]
    pub fn in_span<F: IntoFuture>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        self.span.scope().around(work.into_future())
    }

    /// Whether this member still owns the partition, and `group.handle_timeout_ms` has not expired.
    /// If not, the record is redelivered regardless of the answer.
    ///
    /// It is also false for a job that an operator has taken from this member, except with
    /// [`Commit::OnNext`](crate::Commit::OnNext) and no handle timeout.
    #[must_use]
    pub fn is_owned(&self) -> bool {
        let delivered = self.delivered.as_ref();
        delivered.is_some_and(|delivered| self.assigned.owns(delivered, self.is_acked_by_next()))
    }

    /// Restarts `group.handle_timeout_ms` for a record that is still being processed. Returns false
    /// if it is too late: the record goes to another member regardless of the answer.
    #[must_use = "if it is false, the work is wasted"]
    pub fn extend(&self) -> bool {
        let delivered = self.delivered.as_ref();
        delivered.is_some_and(|delivered| self.assigned.extend(delivered))
    }

    /// Keeps the record in flight, and returns a receipt with which any process can answer for it:
    /// see [`Client::settle`](crate::Client::settle). Set `group.handle_timeout_ms`, so that the
    /// record is redelivered if no answer comes. This member must stay connected until then, unless
    /// [`SettleRecords::hold`](crate::SettleRecords::hold) moves the lease to the brokers.
    ///
    /// # Errors
    /// The group is not a work queue. The error holds the record.
    #[expect(clippy::result_large_err, reason = "the record is given back whole")]
    pub fn into_receipt(self) -> std::result::Result<LoanReceipt, Self> {
        match self.issue_receipt() {
            Some(receipt) => {
                self.leave_to_receipt();
                Ok(receipt)
            }
            None => Err(self),
        }
    }

    pub(super) fn issue_receipt(&self) -> Option<LoanReceipt> {
        self.assigned.issue_receipt(self.delivered.as_ref()?)
    }

    /// Keeps a record in flight whose receipt has been given out.
    #[doc(hidden)]
    pub fn leave_to_receipt(mut self) {
        self.delivered = None;
    }

    /// Whether this delivery is still in flight at its member.
    #[doc(hidden)]
    #[must_use]
    pub fn is_in_flight(&self) -> bool {
        let delivered = self.delivered.as_ref();
        delivered.is_some_and(|delivered| self.assigned.state.lock().holding(delivered).is_some())
    }

    /// Acknowledges the record. Does not wait: `group.commit` determines when the acknowledgement
    /// is stored.
    pub fn ack(mut self) {
        self.answer(Answer::Done);
    }

    /// Like [`Self::ack`]. Returns false if the answer comes too late, so that the record is
    /// redelivered.
    #[must_use = "if it does not matter, use `ack`"]
    pub fn try_ack(mut self) -> bool {
        let was_acked = self.is_acked_by_next() && self.is_owned();
        self.answer(Answer::Done) || was_acked
    }

    /// Acknowledges the record, and waits until a majority of brokers has stored the
    /// acknowledgement.
    ///
    /// If this future is dropped, even before its first poll, the record is still acknowledged.
    ///
    /// # Errors
    /// This member no longer owns the partition: the record is redelivered to another member.
    pub fn ack_wait(mut self) -> impl Future<Output = Result<()>> + Send + use<> {
        let acked_by_next = self.is_acked_by_next();
        let settled = match self.delivered.take() {
            Some(delivered) => self.assigned.settle(&delivered, acked_by_next),
            None => Ok(None),
        };
        if settled.is_err() {
            self.assigned.note_late_answer(&self.record, acked_by_next);
        }
        async move {
            match settled? {
                Some(confirmed) => on_any_executor(confirmed)
                    .await
                    .map_err(|_| Error::closed("group"))?,
                None => Ok(()),
            }
        }
    }

    /// Reports a failed attempt: the record is redelivered after `delay`, or after the group's
    /// backoff. It is parked after `group.retry_attempts_max` attempts.
    pub fn nack(self, delay: Option<Duration>) {
        self.nack_because("the program asked for another attempt", delay);
    }

    /// Like [`Self::nack`]. The reason is stored with the failure.
    pub fn nack_because(self, reason: &str, delay: Option<Duration>) {
        self.try_nack(reason, delay);
    }

    /// Like [`Self::nack_because`]. Returns false if the record has left its member, which a later
    /// commit does not report.
    #[doc(hidden)]
    pub fn try_nack(mut self, reason: &str, delay: Option<Duration>) -> bool {
        let record = Box::new(self.record.clone());
        let reason = reason.to_owned();
        self.answer(Answer::Retry {
            record,
            delay,
            reason,
        })
    }

    /// Rejects a record that can never be processed: it is parked and not redelivered.
    pub fn reject(mut self, reason: &str) {
        let reason = reason.to_owned();
        self.answer(Answer::Reject { reason });
    }

    /// Gives the record back without counting an attempt, as when the program shuts down before it
    /// has begun. The record is delivered again at once; in a work queue, to any member.
    pub fn requeue(mut self) {
        let record = Box::new(self.record.clone());
        self.answer(Answer::Requeue { record });
    }

    /// Logs the failure of a handler, and reports it as a failed attempt.
    #[doc(hidden)]
    pub fn fail(self, reason: &str) {
        let now = self.assigned.core.clock.monotonic();
        let admitted = self.assigned.state.lock().warnings.handler.admit(now);
        if let Some(suppressed) = admitted {
            let (group, attempt) = (self.assigned.name.as_str(), self.attempt());
            tracing::warn!(group, record = %self, attempt, error = reason, suppressed, "the handler failed");
        }
        self.nack_because(reason, None);
    }

    fn is_acked_by_next(&self) -> bool {
        self.implicit_ack == ImplicitAck::OnNext
    }

    fn answer(&mut self, answer: Answer) -> bool {
        let Some(delivered) = self.delivered.take() else {
            return false;
        };
        if self.span.is_open() {
            self.span.end(match &answer {
                Answer::Done => Ending::Done,
                Answer::Retry { reason, .. } => Ending::Nacked(reason),
                Answer::Reject { reason } => Ending::Rejected(reason),
                Answer::Overdue | Answer::Early { .. } | Answer::Requeue { .. } => {
                    Ending::Cancelled
                }
            });
        }

        // The other answers ask for another delivery, which a late one gets too.
        let is_final = matches!(answer, Answer::Done | Answer::Reject { .. });
        let counts = self.assigned.take_answer(delivered, answer);
        if is_final && !counts {
            self.assigned
                .note_late_answer(&self.record, self.is_acked_by_next());
        }
        counts
    }
}

impl fmt::Debug for GroupRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupRecord")
            .field("group", &self.assigned.name)
            .field("attempt", &self.attempt())
            .field("record", &self.record)
            .finish_non_exhaustive()
    }
}

impl Deref for GroupRecord {
    type Target = Record;

    fn deref(&self) -> &Record {
        &self.record
    }
}

impl fmt::Display for GroupRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Record {
            topic,
            partition,
            offset,
            ..
        } = &self.record;
        write!(f, "{topic}/{partition}@{offset}")
    }
}

impl Drop for GroupRecord {
    fn drop(&mut self) {
        let has_panicked = std::thread::panicking();
        if self.delivered.is_none() || (self.is_acked_by_next() && !has_panicked) {
            self.span.end(Ending::Done);
            return;
        }
        if self.implicit_ack == ImplicitAck::AfterDrop
            && !has_panicked
            && let Some(delivered) = self.delivered.take()
        {
            self.span.end(Ending::Done);
            self.assigned.add_dropped(delivered);
            return;
        }

        let record = Box::new(self.record.clone());
        let is_cancelled = self.is_cancelled.as_ref();
        let reason = if has_panicked {
            "the program panicked while it had the record"
        } else if is_cancelled.is_some_and(|flag| flag.load(Ordering::Acquire)) {
            self.answer(Answer::Requeue { record });
            return;
        } else {
            "the program dropped it without an answer"
        };
        let counts = self.answer(Answer::Retry {
            record,
            delay: None,
            reason: reason.to_owned(),
        });
        if counts {
            self.assigned.warn_of_dropped_record(&self.record, reason);
        }
    }
}

/// The record that [`Group::process`](crate::Group::process) passes to its handler.
///
/// It dereferences to a [`GroupRecord`], for [`result_id`](GroupRecord::result_id),
/// [`attempt`](GroupRecord::attempt) and [`extend`](GroupRecord::extend). It cannot be answered,
/// because the handler's result is the answer.
#[derive(Debug)]
pub struct HandlerRecord(GroupRecord);

impl HandlerRecord {
    pub(super) fn of(original: &GroupRecord) -> Self {
        Self(GroupRecord {
            assigned: Arc::clone(&original.assigned),
            delivered: original.delivered.clone(),
            record: original.record.clone(),
            span: original.span.share(),
            is_cancelled: None,
            ..*original
        })
    }
}

impl Deref for HandlerRecord {
    type Target = GroupRecord;

    fn deref(&self) -> &GroupRecord {
        &self.0
    }
}

impl fmt::Display for HandlerRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl Drop for HandlerRecord {
    fn drop(&mut self) {
        // Otherwise dropping this copy would count as a failed attempt.
        self.0.delivered = None;
        self.0.span.disown();
    }
}
