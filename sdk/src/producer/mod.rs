//! Publishing: messages are numbered, batched, sent, and kept until they are answered.
//!
//! Invariant: per producer and partition, offsets follow the order of `send`, through retries. The
//! messages of a key also keep that order when the topic gets more partitions.

mod atomic;
mod batch_state;
mod batcher;
mod builder;
mod compressor;
mod delivery;
mod failures;
mod kept;
mod lane;
mod lanes;
mod message_limit;
mod opening;
mod partitioner;
mod permit;
mod precheck;
mod publish;
mod rebuild;
mod registry;
mod rerouting;
mod routing;
mod send_all;
mod sender;
mod shared;
mod split;
mod stream;
mod takeover;
mod unaccepted;
mod unanswered;
mod window;

pub(crate) use compressor::Compressor;
pub(crate) use registry::{ProducerOwner, ProducerRegistry};
pub(crate) use unanswered::Unanswered;

pub use batch_state::{BatchReport, ReportSink};
pub use builder::ProducerBuilder;
pub use delivery::{Delivery, Undelivered};
pub use permit::Permit;
pub use publish::Publish;
pub use send_all::BatchReceipt;

use std::fmt;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_protocol::{ErrorCode, Outcome, PartitionId};

use crate::caller::{CallerId, UnreportedResult};
use crate::error::{Error, Result};
use crate::message::{Message, MessageRef};
use crate::producer::batcher::{PushError, PushOptions, Pushed};
use crate::producer::delivery::end_with_result;
use crate::producer::failures::FlushMark;
use crate::producer::shared::{Shared, push_error};
use crate::runtime::timers::Timers;
use crate::stats::CloseReport;
use crate::telemetry::{ClientSpan, is_traced};

/// Publishes to one topic, in order. Clones share the order, the buffers and the identity.
///
/// The messages that a dropped producer has accepted are still sent, as for [`crate::Client`].
///
/// ```no_run
/// # async fn publish(client: quorate::Client) -> quorate::Result<()> {
/// use quorate::Message;
/// let producer = client.producer("orders").await?;
/// let delivery = producer.send(Message::new("3 apples").key("customer-1")).await?;
/// let receipt = delivery.await?;
/// println!("{:?}", receipt.offset);
/// # Ok(()) }
/// ```
pub struct Producer {
    shared: Arc<Shared>,
    mark: Arc<Mutex<FlushMark>>,
    /// Replaces the current task or thread.
    caller: Option<CallerId>,
}

impl Clone for Producer {
    fn clone(&self) -> Self {
        Self::new(Arc::clone(&self.shared))
    }
}

impl fmt::Debug for Producer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Producer")
            .field("topic", &self.topic())
            .field("in_flight", &self.in_flight())
            .field("is_closed", &self.is_closed())
            .finish_non_exhaustive()
    }
}

/// Why [`Producer::try_send`] did not accept a message. The message is given back.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TrySendError {
    /// The buffers are full. [`Producer::send`] and [`Producer::reserve`] wait for space.
    #[error("the producer's buffers are full")]
    Full(Message),
    /// The producer is closed, or a newer producer of the same name has fenced it.
    #[error("the producer is closed")]
    Closed(Message),
    /// This message can never be sent.
    #[error("the message cannot be sent: {1}")]
    Invalid(Message, Error),
}

impl Producer {
    fn new(shared: Arc<Shared>) -> Self {
        Self {
            mark: Arc::new(Mutex::new(shared.context.failures.new_mark())),
            shared,
            caller: None,
        }
    }

    /// The same handle, whose calls count as those of the current task or thread wherever they run.
    /// For the C library.
    #[doc(hidden)]
    #[must_use]
    pub fn for_current_caller(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            mark: Arc::clone(&self.mark),
            caller: Some(self.caller()),
        }
    }

    #[inline]
    fn caller(&self) -> CallerId {
        self.caller.unwrap_or_else(CallerId::current)
    }

    #[inline]
    fn push_options(&self, timeout: Option<Duration>) -> PushOptions {
        self.shared.push_options(timeout, self.caller())
    }

    /// The partition of a key under the default partitioner. It can change when the topic gets more
    /// partitions.
    #[must_use]
    pub fn partition_of(&self, key: impl AsRef<[u8]>) -> PartitionId {
        PartitionId::new(self.shared.chooser().hashed(key.as_ref()))
    }

    /// The name of the topic.
    #[must_use]
    pub fn topic(&self) -> &str {
        &self.shared.topic
    }

    /// Whether new messages are refused: the producer was closed, or a newer producer of the same
    /// name has fenced it.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.shared.has_ended()
    }

    /// Accepts a message, which determines its position in the order. Waits only while the buffers
    /// are full.
    ///
    /// The returned [`Delivery`] is a future of the receipt.
    ///
    /// Cancel-safe: if this future is dropped before it is ready, the message is not sent.
    ///
    /// # Errors
    /// The message is too large or names a partition that does not exist, or the producer is closed
    /// or fenced. The message was not accepted.
    pub async fn send(&self, message: impl Into<Message>) -> Result<Delivery> {
        let mut message: Message = message.into();
        let span = self.shared.trace(&mut message);

        let sent = self.send_within(&message, self.shared.timeout).await;
        end_with_result(span, sent.as_ref());
        sent.map_err(|error| error.in_topic(&self.shared.topic))
    }

    #[inline]
    async fn send_within(&self, message: &Message, timeout: Option<Duration>) -> Result<Delivery> {
        let shared = &*self.shared;
        if !shared.should_yield() {
            let options = self.push_options(timeout);
            match shared.accept_message(message, options) {
                Err(PushError::Full) => {}
                pushed => return delivery(pushed),
            }
        }
        self.wait_and_send(message, timeout).await
    }

    /// Yields to other tasks and tries again; if the buffers are still full, waits for space.
    #[cold]
    async fn wait_and_send(
        &self,
        message: &Message,
        timeout: Option<Duration>,
    ) -> Result<Delivery> {
        let shared = &*self.shared;
        shared.yield_now().await;
        let options = self.push_options(timeout);
        match shared.accept_message(message, options) {
            Err(PushError::Full) => {}
            pushed => return delivery(pushed),
        }
        let cost = message.with_ref(|message| message.cost());
        let reservation = shared.context.budget.reserve(cost).await?;
        let options = PushOptions {
            prepaid: true,
            ..self.push_options(timeout)
        };
        let pushed = shared.accept_message(message, options);
        let delivery = delivery(pushed)?;
        reservation.keep();
        Ok(delivery)
    }

    /// Accepts a message if the buffers have space now. Does not wait.
    ///
    /// # Errors
    /// The buffers are full, the producer is closed, or the message can never be sent. The error
    /// holds the message.
    #[expect(
        clippy::result_large_err,
        reason = "a refused message is given back whole"
    )]
    pub fn try_send(&self, message: impl Into<Message>) -> Result<Delivery, TrySendError> {
        let mut message = message.into();
        let own_headers = message.headers.len();
        let span = self.shared.trace(&mut message);

        let pushed = if self.shared.is_closed() {
            Err(PushError::Closed(Error::closed("producer")))
        } else {
            let options = self.push_options(self.shared.timeout);
            self.shared.accept_message(&message, options)
        };
        let refused = match pushed {
            Ok(pushed) => {
                let delivery = Delivery::new(pushed.state, pushed.index);
                end_with_result(span, Ok(&delivery));
                return Ok(delivery);
            }
            Err(refused) => refused,
        };

        // The next attempt has a context of its own.
        message.headers.truncate(own_headers);
        Err(match refused {
            PushError::Full => {
                if span.is_open() {
                    end_with_result(span, Err(&push_error(refused)));
                }
                TrySendError::Full(message)
            }
            PushError::Closed(error) => {
                end_with_result(span, Err(&error));
                TrySendError::Closed(message)
            }
            refused => {
                let error = push_error(refused);
                end_with_result(span, Err(&error));
                TrySendError::Invalid(message, error)
            }
        })
    }

    /// Accepts a borrowed message if the buffers have space now. Does not wait. May be called from
    /// any thread.
    ///
    /// The message is copied into its batch; nothing else is allocated. If it has a tag, the result
    /// is reported to the sink given to [`ProducerBuilder::reports_to`].
    ///
    /// # Errors
    /// The buffers are full ([`WOULD_BLOCK`](crate::ErrorCode::WOULD_BLOCK)), the message can never
    /// be sent, or the producer is closed or fenced. The message was not accepted.
    pub fn try_send_ref(&self, message: &MessageRef<'_>, tag: Option<NonZeroU64>) -> Result<()> {
        let shared = &*self.shared;
        let options = PushOptions {
            tag,
            ..self.push_options(shared.timeout)
        };
        if is_traced() {
            return self.accept_traced(message, options);
        }
        shared.accept(message, options).map_err(push_error)?;
        Ok(())
    }

    #[cold]
    fn accept_traced(&self, message: &MessageRef<'_>, options: PushOptions) -> Result<()> {
        let shared = &*self.shared;
        let (span, context) = ClientSpan::send_ref(&shared.topic, message, &shared.context.core);

        let sent = delivery(context.apply(message, |message| shared.accept(message, options)));
        end_with_result(span, sent.as_ref());
        sent.map(drop)
    }

    /// Accepts a borrowed message like [`Self::try_send_ref`], but waits while the buffers are
    /// full.
    ///
    /// Cancel-safe: if this future is dropped before it is ready, the message is not sent.
    ///
    /// # Errors
    /// The message can never be sent, or the producer is closed or fenced. The message was not
    /// accepted.
    pub async fn send_ref(&self, message: &MessageRef<'_>, tag: Option<NonZeroU64>) -> Result<()> {
        let shared = &*self.shared;
        let (span, context) = ClientSpan::send_ref(&shared.topic, message, &shared.context.core);

        let sending = async {
            let cost = context.apply(message, |message| shared.check(message))?;
            let reservation = shared.context.budget.reserve(cost).await?;
            let options = PushOptions {
                tag,
                prepaid: true,
                ..self.push_options(shared.timeout)
            };
            let pushed = context.apply(message, |message| shared.accept(message, options));
            delivery(pushed).inspect(|_| reservation.keep())
        };
        let sent = sending.await;
        end_with_result(span, sent.as_ref());
        sent.map(drop)
    }

    /// How many accepted messages have no result yet.
    #[must_use]
    pub fn in_flight(&self) -> u64 {
        self.shared.lanes.iter().map(|lane| lane.in_flight()).sum()
    }

    /// Sends unfinished batches now, and waits until every message accepted before this call has a
    /// result.
    ///
    /// A failure is returned by the next `flush` of each clone, and also by the next one of each
    /// task or thread whose message it may concern. Futures within one task should therefore have
    /// a clone each.
    ///
    /// Cancel-safe: if this future is dropped, the messages are still sent, and the next `flush`
    /// returns their failures.
    ///
    /// # Errors
    /// A message of this producer has failed. The error is that of the caller's first failed
    /// message, or else that of another caller's.
    pub async fn flush(&self) -> Result<()> {
        self.flush_unreported().await.report()
    }

    /// Like [`Self::flush`], for a binding whose program can still cancel a complete call. If this
    /// future is dropped, the messages are still sent.
    #[doc(hidden)]
    pub async fn flush_unreported(&self) -> UnreportedResult {
        let failures = Arc::clone(&self.shared.context.failures);
        let mark = Arc::clone(&self.mark);
        let start = failures.begin_flush(self.caller(), &mark.lock());

        self.shared.wait_for_results().await;
        UnreportedResult::new(move || failures.end_flush(start, &mut mark.lock()))
    }

    /// Counts and logs messages of the caller that a binding has accepted and could not pass on.
    #[doc(hidden)]
    pub fn add_failure(&self, messages: NonZeroU64, code: ErrorCode, text: &str) {
        let error = Error::new(code, text).with_outcome(Outcome::NotApplied);
        let mut failure = self
            .shared
            .record_refusal(self.caller(), messages.get(), &error);

        // As with a report, the binding passes the error on, and its program may ignore it.
        failure.log_unread();
        failure.count_as_read(messages.get());
    }

    /// Closes the producer like [`Self::close`], but waits at most `limit`. Messages without a
    /// result by then fail; the outcome of those that were sent is `Unknown`. May be called again.
    ///
    /// If this future is dropped, the producer stays closed and accepted messages are still sent.
    ///
    /// # Errors
    /// As for [`Self::close`].
    pub async fn close_within(&self, limit: Duration) -> Result<CloseReport> {
        let (report, result) = self.close_unreported(limit).await;
        result.report().map(|()| report)
    }

    /// Like [`Self::close_within`], for a binding whose program may not get the result. If this
    /// future is dropped, the producer stays closed and accepted messages are still sent.
    #[doc(hidden)]
    pub async fn close_unreported(&self, limit: Duration) -> (CloseReport, UnreportedResult) {
        let context = &self.shared.context;
        let before = self.known_results();
        self.shared.close();

        let results = self.shared.wait_for_results();
        if context.core.executor.timeout(limit, results).await.is_err() {
            context.cancel.cancel();
            self.shared.wait_for_results().await;
        }

        let failures = Arc::clone(&context.failures);
        let result = UnreportedResult::new(move || failures.end_close());
        (self.results_since(before), result)
    }

    /// Refuses new messages, and waits until every accepted message has a result. May be called
    /// again.
    ///
    /// If this future is dropped, the producer stays closed and accepted messages are still sent.
    ///
    /// # Errors
    /// [`Closed`](crate::ErrorKind::Closed), with the number of messages and a cause: a message has
    /// no receipt, and no delivery, report, flush or earlier close has said so. The producer is
    /// closed all the same.
    pub async fn close(&self) -> Result<CloseReport> {
        let before = self.known_results();
        self.shared.close();
        self.shared.wait_for_results().await;
        self.shared.context.failures.end_close()?;
        Ok(self.results_since(before))
    }

    /// The results that a `close` which begins now leaves out.
    fn known_results(&self) -> CloseReport {
        let failures = &self.shared.context.failures;
        let abandoned = failures.known_to(self.caller(), &self.mark.lock());
        CloseReport {
            flushed: self.shared.acked(),
            abandoned,
        }
    }

    fn results_since(&self, before: CloseReport) -> CloseReport {
        CloseReport {
            flushed: self.shared.acked() - before.flushed,
            abandoned: self.shared.context.failures.failed() - before.abandoned,
        }
    }
}

fn delivery(pushed: Result<Pushed, PushError>) -> Result<Delivery> {
    let pushed = pushed.map_err(push_error)?;
    Ok(Delivery::new(pushed.state, pushed.index))
}
