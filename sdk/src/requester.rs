//! Request-reply: requests are published to one topic, and replies arrive on another.

use std::collections::HashMap;
use std::future::IntoFuture;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, UNIX_EPOCH};

use parking_lot::Mutex;
use quorate_protocol::{EXPIRES_HEADER, ErrorCode, MessageId, Outcome};
use tokio::sync::oneshot;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::client_handle::ClientHandle;
use crate::consumer::{Subscribe, Subscription};
use crate::error::{Error, Result};
use crate::message::Message;
use crate::position::Start;
use crate::producer::Publish;
use crate::record::Record;
use crate::runtime::any_executor::on_any_executor;
use crate::runtime::random::random_id;
use crate::runtime::timers::Timers;

/// The header of a request with the topic for the reply.
const REPLY_TO: &str = "quorate-reply-to";
/// The header of a request and of its reply with the id of the request.
const REQUEST: &str = "quorate-request";

/// A request that may wait longer than this, a hundred years, does not expire.
const EXPIRY_MAX: Duration = Duration::from_secs(100 * 365 * 86_400);

/// The requests that wait for a reply.
type WaitingRequests = Mutex<HashMap<MessageId, oneshot::Sender<Record>>>;

/// One subscription to the topic of replies.
#[derive(Debug)]
struct ReplySubscription {
    waiting: WaitingRequests,
    /// Cancelled when its task has ended.
    ended: CancellationToken,
    /// Why the topic could not be read any further.
    failure: OnceLock<Error>,
}

/// Sends requests, and receives their replies through one topic. Clones share the subscription to
/// it, which ends with the last clone.
///
/// Each requester receives all replies in its topic. Give each application that receives many
/// replies its own topic.
///
/// If that topic cannot be read any further, waiting requests fail with the cause. The next request
/// subscribes again, and is not sent if that fails.
///
/// ```no_run
/// # async fn ask(client: quorate::Client) -> quorate::Result<()> {
/// let prices = client.requester("prices.replies").await?;
/// let price = prices.request("prices", "apples").await?;
/// println!("{:?}", price.text());
/// # Ok(()) }
/// ```
///
/// The other side answers each request with [`Client::reply`](crate::Client::reply).
#[derive(Debug, Clone)]
pub struct Requester {
    handle: Arc<ClientHandle>,
    reply_topic: Arc<str>,
    replies: Arc<tokio::sync::Mutex<Arc<ReplySubscription>>>,
    /// Cancelled with the last clone.
    dropped: CancellationToken,
    _subscription: Arc<DropGuard>,
}

/// Opens a [`Requester`] when awaited.
///
/// Waits until brokers have accepted the subscription to the topic of replies. If the future is
/// dropped, there is no requester.
#[derive(Debug, Clone)]
#[must_use = "a builder does nothing until it is awaited"]
pub struct OpenRequester {
    handle: Arc<ClientHandle>,
    reply_topic: String,
}

/// Sends one request when awaited, and returns its reply.
///
/// Waits at most `client.request_timeout_ms`, or as long as [`Self::timeout`] says. If the future
/// is dropped, the request may or may not be sent, and its reply is ignored.
///
/// The request [expires](Message::expires_at) when that time is over, unless the message has an
/// expiry of its own. The headers of another request may be forwarded: its reply topic, id and
/// expiry are left out.
#[derive(Debug, Clone)]
#[must_use = "a builder does nothing until it is awaited"]
pub struct Ask {
    requester: Requester,
    topic: String,
    message: Message,
    timeout: Duration,
}

impl OpenRequester {
    pub(crate) fn new(handle: &Arc<ClientHandle>, reply_topic: &str) -> Self {
        Self {
            handle: Arc::clone(handle),
            reply_topic: reply_topic.to_owned(),
        }
    }

    async fn open(self) -> Result<Requester> {
        let dropped = CancellationToken::new();
        let replies = ReplySubscription::open(&self.handle, &self.reply_topic, &dropped).await?;
        Ok(Requester {
            handle: self.handle,
            reply_topic: Arc::from(self.reply_topic),
            replies: Arc::new(replies.into()),
            _subscription: Arc::new(dropped.clone().drop_guard()),
            dropped,
        })
    }
}

impl IntoFuture for OpenRequester {
    type Output = Result<Requester>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(on_any_executor(self.open()))
    }
}

impl ReplySubscription {
    /// Subscribes, and starts the task that receives replies until `dropped` is cancelled.
    async fn open(
        handle: &Arc<ClientHandle>,
        topic: &str,
        dropped: &CancellationToken,
    ) -> Result<Arc<Self>> {
        let records = Subscribe::new(handle, topic).from(Start::Latest).await?;
        let opened = Arc::new(Self {
            waiting: Mutex::default(),
            ended: dropped.child_token(),
            failure: OnceLock::new(),
        });
        let (replies, ending) = (Arc::clone(&opened), opened.ended.clone().drop_guard());
        handle.core.spawn(async move {
            let _ending = ending;
            replies
                .ended
                .run_until_cancelled(replies.receive(records))
                .await;
        });
        Ok(opened)
    }

    /// Routes each reply to its request.
    async fn receive(&self, mut records: Subscription) {
        while let Some(reply) = records.next().await {
            match reply {
                Ok(reply) => {
                    let waits = id_of(&reply).and_then(|id| self.waiting.lock().remove(&id));
                    if let Some(waits) = waits {
                        // The caller may have stopped waiting.
                        let _ = waits.send(reply);
                    }
                }
                Err(error) if error.gap().is_some() => {
                    tracing::warn!(%error, "replies are missing");
                }
                Err(error) => {
                    tracing::warn!(%error, "the topic of replies cannot be read any further");
                    self.failure.get_or_init(|| error);
                    return;
                }
            }
        }
    }

    /// Waits for a reply, or for the end of the subscription.
    async fn wait_for(&self, reply: oneshot::Receiver<Record>) -> Result<Record> {
        tokio::select! {
            biased;
            Ok(reply) = reply => Ok(reply),
            () = self.ended.cancelled() => {
                let cause = self.failure.get().cloned();
                let cause = cause.unwrap_or_else(|| Error::closed("client"));
                Err(cause.at("no reply can be received").with_outcome(Outcome::Unknown))
            }
        }
    }
}

/// The id of the request that a record asks or answers.
fn id_of(record: &Record) -> Option<MessageId> {
    let id = record.headers.get(REQUEST)?;
    std::str::from_utf8(id).ok()?.parse().ok()
}

impl Requester {
    /// Sends a request to a topic. Await the returned builder for the reply.
    pub fn request(&self, topic: &str, message: impl Into<Message>) -> Ask {
        Ask {
            timeout: self.handle.core.options.client.request_timeout,
            requester: self.clone(),
            topic: topic.to_owned(),
            message: message.into(),
        }
    }

    /// The subscription to the replies. One that has ended is replaced.
    async fn replies(&self) -> Result<Arc<ReplySubscription>> {
        let mut replies = self.replies.lock().await;
        if replies.ended.is_cancelled() {
            let opening = ReplySubscription::open(&self.handle, &self.reply_topic, &self.dropped);
            *replies = Box::pin(opening).await.map_err(|error| {
                error
                    .at("no reply can be received")
                    .with_outcome(Outcome::NotApplied)
            })?;
        }
        Ok(Arc::clone(&replies))
    }
}

/// Forgets a request when its caller stops waiting.
struct WaitingRequest<'a> {
    waiting: &'a WaitingRequests,
    id: MessageId,
}

impl Drop for WaitingRequest<'_> {
    fn drop(&mut self) {
        self.waiting.lock().remove(&self.id);
    }
}

impl Ask {
    /// How long to wait for the reply.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    async fn ask(self) -> Result<Record> {
        let Self {
            requester, topic, ..
        } = self;
        let id = MessageId::new(random_id());
        let now_us = requester.handle.core.cluster_clock.micros();
        let message = expiring(without_request(self.message), now_us, self.timeout)
            .header_from(REPLY_TO, requester.reply_topic.as_bytes())
            .header_from(REQUEST, id.to_string());
        let mut is_sent = false;
        let asking = async {
            let replies = requester.replies().await?;
            let (answer, reply) = oneshot::channel();
            replies.waiting.lock().insert(id, answer);
            let _forgotten = WaitingRequest {
                waiting: &replies.waiting,
                id,
            };
            is_sent = true;
            Publish::new(requester.handle.clone(), &topic, message)
                .timeout(self.timeout)
                .within_call()
                .await?;
            replies.wait_for(reply).await
        };
        let answered = requester
            .handle
            .core
            .executor
            .timeout(self.timeout, asking)
            .await;
        let answered = answered.unwrap_or_else(|_| {
            if !is_sent {
                let message = format!(
                    "no broker accepted the subscription to `{}` within {:?}",
                    requester.reply_topic, self.timeout
                );
                let error = Error::new(ErrorCode::TIMEOUT, message)
                    .because(requester.handle.core.pool.no_broker());
                return Err(error.with_outcome(Outcome::NotApplied));
            }
            let message = format!("no reply to the request within {:?}", self.timeout);
            let error = Error::new(ErrorCode::TIMEOUT, message);
            Err(error.with_unknown_outcome(
                "the request may have been handled",
                "check that a program answers requests in this topic: quorate group list",
            ))
        });
        answered.map_err(|error| error.in_topic(&topic))
    }
}

/// Removes the headers of another request, which an application has forwarded. That request's
/// expiry precedes its id, so a later one is the application's own.
fn without_request(mut message: Message) -> Message {
    let mut is_before_id = message.headers.iter().any(|(name, _)| name == REQUEST);
    message.headers.retain(|(name, _)| match name.as_str() {
        REQUEST => {
            is_before_id = false;
            false
        }
        REPLY_TO => false,
        EXPIRES_HEADER => !is_before_id,
        _ => true,
    });
    message
}

/// Keeps a request from being delivered when nobody waits for its reply.
fn expiring(message: Message, now_us: u64, timeout: Duration) -> Message {
    let has_expiry = message
        .headers
        .iter()
        .any(|(name, _)| name == EXPIRES_HEADER);
    if has_expiry || timeout > EXPIRY_MAX {
        message
    } else {
        message.expires_at(UNIX_EPOCH + Duration::from_micros(now_us) + timeout)
    }
}

impl IntoFuture for Ask {
    type Output = Result<Record>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(on_any_executor(self.ask()))
    }
}

/// The reply to a request, to be published.
pub(crate) fn reply(
    handle: &Arc<ClientHandle>,
    request: &Record,
    message: Message,
) -> Result<Publish> {
    let place = format_args!(
        "{}/{} offset {}",
        request.topic, request.partition, request.offset
    );
    let topic = request.headers.get(REPLY_TO);
    let topic = topic.and_then(|topic| std::str::from_utf8(topic).ok());
    let (Some(topic), Some(id)) = (topic, id_of(request)) else {
        let message =
            format!("the record is not a request: it lacks the headers {REPLY_TO} and {REQUEST}");
        return Err(Error::invalid(message).at(place));
    };
    Ok(Publish::new(
        handle.clone(),
        topic,
        without_request(message).header_from(REQUEST, id.to_string()),
    ))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn headers_of_a_forwarded_request_are_removed() {
        let plain = || Message::empty().header("tenant", "a");
        let forwarded = plain()
            .header(EXPIRES_HEADER, "1")
            .header(REPLY_TO, "replies")
            .header(REQUEST, "id");
        assert_eq!(without_request(forwarded.clone()).headers, plain().headers);
        let own = plain().expires_at(UNIX_EPOCH);
        for message in [own.clone(), forwarded.expires_at(UNIX_EPOCH)] {
            assert_eq!(without_request(message).headers, own.headers);
        }
    }

    #[test]
    fn request_expires_with_its_timeout_or_its_own_time() {
        let expiries = |message: Message, timeout: Duration| -> Vec<Bytes> {
            let headers = expiring(message, 1_000_000, timeout).headers.into_iter();
            headers.filter_map(|(_, time)| time).collect()
        };
        let second = Duration::from_secs(1);
        assert_eq!(expiries(Message::empty(), second), ["2000000"]);
        let own = Message::empty().expires_at(UNIX_EPOCH + 9 * second);
        assert_eq!(expiries(own, second), ["9000000"]);
        assert!(expiries(Message::empty(), EXPIRY_MAX + second).is_empty());
    }
}
