//! Publishes single messages through producers that the client keeps.

use std::fmt;
use std::future::IntoFuture;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_protocol::{ErrorCode, MessageId, Outcome};
use tokio::sync::OwnedSemaphorePermit;

use crate::config::ProducerOptions;
use crate::error::{Error, Result, in_topic};
use crate::message::Message;
use crate::producer::lane::maybe_stored;
use crate::producer::registry::ProducerOwner;
use crate::producer::{Delivery, Producer, ProducerBuilder};
use crate::record::Receipt;
use crate::record::level::AckLevel;
use crate::runtime::any_executor::on_any_executor;
use crate::telemetry::{ClientSpan, Ending};
use crate::timeouts::throttling::within_unthrottled;

/// A message is sent to at most this many topics of the same name, each created after the previous
/// one was deleted.
const TOPICS_MAX: usize = 3;

/// Publishes one message when awaited, and returns its receipt.
///
/// Waits until the message is acknowledged or the timeout has passed. If the future is dropped, the
/// message may or may not be sent.
#[derive(Clone)]
#[must_use = "a builder does nothing until it is awaited"]
pub struct Publish {
    owner: Arc<dyn ProducerOwner>,
    topic: String,
    message: Message,
    ack: Option<AckLevel>,
    timeout: Option<Duration>,
    is_part_of_call: bool,
}

impl fmt::Debug for Publish {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Publish")
            .field("topic", &self.topic)
            .field("message", &self.message)
            .field("ack", &self.ack)
            .field("timeout", &self.timeout)
            .finish_non_exhaustive()
    }
}

impl Publish {
    pub(crate) fn new(owner: Arc<dyn ProducerOwner>, topic: &str, message: Message) -> Self {
        Self {
            ack: owner.core().options.producer.ack,
            owner,
            topic: topic.to_owned(),
            message,
            timeout: None,
            is_part_of_call: false,
        }
    }

    /// For a call that fails if it drops this one, so that a close need not fail for the message.
    pub(crate) fn within_call(mut self) -> Self {
        self.is_part_of_call = true;
        self
    }

    /// The level to wait for. Without it, the level of the topic is used.
    pub fn ack(mut self, level: AckLevel) -> Self {
        self.ack = Some(level);
        self
    }

    /// How long to wait for the receipt. Without it, `producer.delivery_timeout_ms` is used. Time
    /// in which a broker delays the message because of a quota does not count.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// See [`Message::key`].
    pub fn key(mut self, key: impl Into<Bytes>) -> Self {
        self.message = self.message.key(key);
        self
    }

    /// See [`Message::header`].
    pub fn header(mut self, name: impl Into<String>, value: impl Into<Bytes>) -> Self {
        self.message = self.message.header(name, value);
        self
    }

    /// See [`Message::id`].
    pub fn id(mut self, id: MessageId) -> Self {
        self.message = self.message.id(id);
        self
    }

    /// See [`Message::partition`].
    pub fn partition(mut self, partition: u32) -> Self {
        self.message = self.message.partition(partition);
        self
    }

    /// See [`Message::expect_end`].
    pub fn expect_end(mut self, offset: u64) -> Self {
        self.message = self.message.expect_end(offset);
        self
    }

    /// See [`Message::expect_newest`].
    pub fn expect_newest(mut self, offset: Option<u64>) -> Self {
        self.message = self.message.expect_newest(offset);
        self
    }

    async fn publish(mut self) -> Result<Receipt> {
        let mut span = ClientSpan::send(&self.topic, &mut self.message, self.owner.core());
        let published = self.send_in_time().await;
        span.end(Ending::of(&published));
        published
    }

    async fn send_in_time(&self) -> Result<Receipt> {
        let default = self.owner.core().options.producer.delivery_timeout;
        let chosen = self.timeout.or(default);
        let timeout = chosen.unwrap_or(ProducerOptions::DELIVERY_TIMEOUT);
        let mut accepted = None;
        let publishing = self.send(chosen, &mut accepted);
        // The delivery has the same timeout. Its error arrives a little later and is more specific
        // than this one.
        let limit = timeout.saturating_add(Duration::from_millis(100));
        let core = self.owner.core();
        let now = core.clock.monotonic();
        let throttled = match chosen {
            Some(_) => &core.throttling.publishing,
            None => &core.throttling.publishing_or_busy,
        };
        let Some(published) =
            within_unthrottled(&core.executor, now, limit, throttled, publishing).await
        else {
            let message = format!("{}: no receipt within {timeout:?}", self.topic);
            let error = Error::new(ErrorCode::TIMEOUT, message);
            let Some(delivery) = accepted else {
                return Err(error);
            };
            delivery.mark_reported();
            return Err(maybe_stored(error));
        };
        published
    }

    /// Waits until the earlier calls for the topic have failed or their messages are accepted.
    async fn turn(&self) -> Result<OwnedSemaphorePermit> {
        let core = self.owner.core();
        let turns = &core.turns.kept_producers;
        if let Some(turn) = turns.try_acquire(self.topic.clone()) {
            return Ok(turn);
        }
        let key = (self.topic.clone(), self.ack);
        let is_open = self.owner.producers().lock().kept(&key).is_some();
        let turn = async { Ok(turns.acquire(key.0).await) };
        if is_open {
            return turn.await;
        }
        // Without a connection, the calls would fail one request timeout after the other. The call
        // keeps its place meanwhile.
        let connected = Box::pin(core.pool.any_in_time());
        let (turn, _link) = tokio::try_join!(biased; turn, connected)?;
        Ok(turn)
    }

    /// Sends the message and waits for its receipt. Sets `accepted` if a producer has accepted it.
    async fn send(
        &self,
        timeout: Option<Duration>,
        accepted: &mut Option<Delivery>,
    ) -> Result<Receipt> {
        let mut topics = 1;
        loop {
            *accepted = None;
            let not_applied = |error: Error| error.with_outcome(Outcome::NotApplied);
            let call = self.owner.producers().lock().unaccepted.begin()?;
            let turn = self.turn().await.map_err(not_applied)?;
            let producer = kept(&self.owner, &self.topic, self.ack).await;
            let producer = producer.map_err(not_applied)?;
            let sent = producer.send_within(&self.message, timeout).await;
            drop(turn);
            let published = match sent {
                Ok(delivery) => {
                    call.accepted_by(&producer.shared);
                    if self.is_part_of_call {
                        delivery.mark_reported();
                    }
                    accepted.insert(delivery).await
                }
                Err(error) => {
                    drop(call);
                    Err(error)
                }
            };
            match published {
                Err(error) if is_outdated(&error) && topics < TOPICS_MAX => {
                    self.owner.producers().lock().forget(&producer.shared);
                    topics += 1;
                }
                published => return published,
            }
        }
    }
}

/// Whether a new producer can send the message: the old one belongs to a topic that was deleted, or
/// the topic has forgotten that producer.
fn is_outdated(error: &Error) -> bool {
    let codes = [
        ErrorCode::UNKNOWN_TOPIC,
        ErrorCode::TOPIC_MISMATCH,
        ErrorCode::UNKNOWN_PRODUCER,
    ];
    codes.contains(&error.code()) && error.outcome() == Outcome::NotApplied
}

impl IntoFuture for Publish {
    type Output = Result<Receipt>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(on_any_executor(in_topic(
            self.topic.clone(),
            self.publish(),
        )))
    }
}

/// The producer that the client keeps for a topic and level; opened at first use, and after it has
/// ended. The caller has the turn of the topic.
async fn kept(
    owner: &Arc<dyn ProducerOwner>,
    topic: &str,
    ack: Option<AckLevel>,
) -> Result<Producer> {
    let key = (topic.to_owned(), ack);
    let found = owner.producers().lock().kept(&key);
    if let Some(shared) = found {
        return Ok(Producer::new(shared));
    }
    let mut builder = ProducerBuilder::new(Arc::clone(owner), topic).kept_by_client();
    if let Some(ack) = ack {
        builder = builder.ack(ack);
    }
    let producer = builder.await?;
    owner.producers().lock().keep(key, &producer.shared);
    Ok(producer)
}
