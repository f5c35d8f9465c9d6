//! WebSocket requests that wait for the brokers. They are started one after another, so that
//! messages keep their order; receipts are sent in the order in which they arrive. Only a
//! subscription with `background` starts beside later requests.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::task::{Context, Poll};
use std::time::Duration;

use quorate::{Client, Error, ErrorCode, MessageId, Receipt};
use quorate_net::memory::{MemoryPermit, Purpose};
use quorate_net::waits::WaitScope;
use quorate_protocol::{Access, Permission, RemoteWorker};

use crate::app::App;
use crate::clients::producer_cache::{Batching, is_outdated};
use crate::clients::publication::Publication;
use crate::feeds::notifier::Notifier;
use crate::host::Caller;
use crate::live::joined_groups::JoinedGroup;
use crate::live::message_id;
use crate::live::reply_writer::{ReplyWriter, SubscriptionName};
use crate::live::request::{Join, Publish, Request, RequestId};
use crate::live::sent_record::StoredAnswer;
use crate::live::subscribe::{Subscribed, begin_subscribe};
use crate::live::subscribers::Subscribers;
use crate::memory::CONSUMER_BYTES;
use crate::memory::arrival::body_cost;
use crate::problem::Problem;
use crate::request::worker::CallerAddress;
use crate::routes::authenticate::renew;

/// How many requests may wait for brokers to store something. At the limit, no further request is
/// read.
const PENDING_MAX: usize = 1_024;

/// How long the reply to a join waits to learn whether its topics exist.
const LOOK_UP_TIME_MAX: Duration = Duration::from_secs(2);

pub(super) type BoxedFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// The memory for a message of the client.
#[derive(Debug)]
pub(super) enum MessageMemory {
    Taken(MemoryPermit),
    /// A small message of this length needs a permit only if it publishes.
    Needed(usize),
}

/// The requests of one WebSocket that are in progress.
pub(super) struct PendingRequests {
    address: CallerAddress,
    starting: Option<(RequestId, BoxedFuture<Result<Started, Problem>>)>,
    subscribing: Vec<PendingSubscribe>,
    publishing: Vec<PendingPublish>,
    settling: Vec<PendingSettle>,
}

enum Started {
    /// With a warning for each topic that does not exist.
    Joined(Box<JoinedGroup>, Vec<String>),
    Subscribed(Subscribed),
    Renewed(Caller),
    Accepted(MessageId, BoxedFuture<Result<Receipt, Error>>),
}

struct PendingSubscribe {
    request: RequestId,
    name: SubscriptionName,
    task: BoxedFuture<Result<Subscribed, Problem>>,
}

struct PendingPublish {
    request: RequestId,
    id: MessageId,
    receipt: BoxedFuture<Result<Receipt, Error>>,
}

/// A settle request whose acks the brokers have not stored yet.
struct PendingSettle {
    request: RequestId,
    stored: Vec<StoredAnswer>,
    failed: Option<Problem>,
}

impl PendingSettle {
    /// Ready when no ack is left.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Problem>> {
        let failed = &mut self.failed;
        self.stored.retain_mut(|ack| match ack.as_mut().poll(cx) {
            Poll::Pending => true,
            Poll::Ready(stored) => {
                if let Err(error) = stored {
                    failed.get_or_insert(error);
                }
                false
            }
        });
        if !self.stored.is_empty() {
            return Poll::Pending;
        }
        Poll::Ready(self.failed.take().map_or(Ok(()), Err))
    }
}

impl fmt::Debug for PendingRequests {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PendingRequests")
            .field("starting", &self.starting.is_some())
            .field("subscribing", &self.subscribing.len())
            .field("publishing", &self.publishing.len())
            .field("settling", &self.settling.len())
            .finish()
    }
}

impl PendingRequests {
    pub(super) const fn new(address: CallerAddress) -> Self {
        Self {
            address,
            starting: None,
            subscribing: Vec::new(),
            publishing: Vec::new(),
            settling: Vec::new(),
        }
    }

    /// Gives up all requests.
    pub(super) fn clear(&mut self) {
        *self = Self::new(self.address);
    }

    /// Whether another request can be started.
    pub(super) fn can_start(&self) -> bool {
        let pending = self.subscribing.len() + self.publishing.len() + self.settling.len();
        self.starting.is_none() && pending < PENDING_MAX
    }

    /// The topics of the subscriptions that start in the background.
    pub(super) fn topics(&self) -> impl Iterator<Item = &String> {
        self.subscribing.iter().map(|pending| &pending.name.topic)
    }

    /// Returns whether a subscription of this name was starting.
    fn cancel(&mut self, name: &SubscriptionName, replies: ReplyWriter, out: &mut Vec<u8>) -> bool {
        let mut was_starting = false;
        for pending in self.subscribing.extract_if(.., |one| one.name == *name) {
            let detail = "the subscription was ended before it had started";
            let problem = Problem::of(ErrorCode::PRECONDITION_FAILED, detail);
            replies.error(out, &pending.request, &problem, None);
            was_starting = true;
        }
        was_starting
    }

    /// Starts a request. Requests that need no waiting are answered at once.
    pub(super) fn start(
        &mut self,
        app: &App,
        caller: &Caller,
        notifier: &Arc<Notifier>,
        (id, request, memory): (&RequestId, Request, MessageMemory),
        subscribers: &mut Subscribers,
        out: &mut Vec<u8>,
    ) -> Result<(), Problem> {
        let replies = ReplyWriter(app.cluster_time());
        let task: BoxedFuture<_> = match request {
            Request::Ping => {
                replies.pong(out, id);
                return Ok(());
            }
            Request::Unsubscribe { topic, client_id } => {
                let name = SubscriptionName { topic, client_id };
                let was_starting = self.cancel(&name, replies, out);
                let removed = subscribers.remove(&name);
                if !was_starting {
                    removed?;
                }
                replies.ack(out, id, &name, None);
                return Ok(());
            }
            Request::Subscribe(request) => {
                let (topic, client_id) = (request.topic.clone(), request.client_id.clone());
                let name = SubscriptionName { topic, client_id };
                let is_in_background = request.is_in_background;
                let task = begin_subscribe(app, caller, notifier, request, &name, subscribers)?;

                if is_in_background {
                    self.subscribing.push(PendingSubscribe {
                        request: id.clone(),
                        name,
                        task,
                    });
                    return Ok(());
                }
                Box::pin(async { task.await.map(Started::Subscribed) })
            }
            Request::Join(request) => {
                for topic in &request.topics {
                    let access = Access::to(Permission::Subscribe).on(topic);
                    app.authorize_stream(caller, access.in_group(&request.group))?;
                }
                subscribers.groups.check_new(&request.group)?;
                let permit = app.memory_for(caller).admit(CONSUMER_BYTES)?;
                let worker = self.address.worker(request.name.as_deref())?;
                Box::pin(join(app.client_for(caller), request, worker, permit))
            }
            Request::Leave { group } => {
                subscribers.groups.leave(&group)?;
                replies.group_ack(out, id, Some(&group));
                return Ok(());
            }
            Request::Stop { group, requeue } => {
                subscribers.groups.stop(&group, &requeue)?;
                replies.group_ack(out, id, Some(&group));
                return Ok(());
            }
            Request::Renew { token } => {
                let (app, caller) = (app.clone(), caller.clone());
                Box::pin(async move { renew(&caller, &token, &app).await.map(Started::Renewed) })
            }
            Request::Settle {
                answers,
                requeue,
                extend_except,
            } => {
                if let Some(receipts) = extend_except {
                    subscribers.groups.extend_except(receipts);
                }
                self.settling.push(PendingSettle {
                    stored: subscribers.groups.settle(&answers, &requeue)?,
                    request: id.clone(),
                    failed: None,
                });
                return Ok(());
            }
            Request::Publish(request) => {
                app.authorize_stream(caller, Access::to(Permission::Publish).on(&request.topic))?;
                Box::pin(accept(app.clone(), caller.clone(), request, memory))
            }
        };
        self.starting = Some((id.clone(), task));
        Ok(())
    }

    /// The settle requests without a reply.
    pub(super) const fn unconfirmed_answers(&self) -> usize {
        self.settling.len()
    }

    /// Answers a request that this gateway has denied, once that is confirmed.
    pub(super) fn deny(&mut self, app: &App, id: RequestId, denied: Problem) {
        let app = app.clone();
        let task = async move { Err(app.confirm_denial(denied).await) };
        self.starting = Some((id, Box::pin(task)));
    }

    /// Writes replies to completed requests. Returns the caller if it has new credentials.
    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        subscribers: &mut Subscribers,
        replies: ReplyWriter,
        out: &mut Vec<u8>,
    ) -> Option<Caller> {
        let mut renewed = None;
        if let Some((id, task)) = &mut self.starting
            && let Poll::Ready(started) = task.as_mut().poll(cx)
        {
            match started {
                Err(problem) => replies.error(out, id, &problem, None),
                Ok(Started::Subscribed(subscribed)) => {
                    subscribed.confirm(id, subscribers, replies, out);
                }
                Ok(Started::Joined(joined, warnings)) => {
                    joined.confirm(replies, out, id, warnings);
                    subscribers.groups.add(*joined);
                }
                Ok(Started::Renewed(caller)) => {
                    replies.group_ack(out, id, None);
                    renewed = Some(caller);
                }
                Ok(Started::Accepted(message, receipt)) => self.publishing.push(PendingPublish {
                    request: id.take(),
                    id: message,
                    receipt,
                }),
            }
            self.starting = None;
        }
        self.subscribing.retain_mut(|pending| {
            let Poll::Ready(started) = pending.task.as_mut().poll(cx) else {
                return true;
            };
            match started {
                Ok(subscribed) => subscribed.confirm(&pending.request, subscribers, replies, out),
                Err(problem) => replies.error(out, &pending.request, &problem, None),
            }
            false
        });
        self.settling.retain_mut(|settling| {
            let Poll::Ready(stored) = settling.poll(cx) else {
                return true;
            };
            match stored {
                Ok(()) => replies.group_ack(out, &settling.request, None),
                Err(problem) => replies.error(out, &settling.request, &problem, None),
            }
            false
        });
        self.publishing.retain_mut(|publishing| {
            let Poll::Ready(receipt) = publishing.receipt.as_mut().poll(cx) else {
                return true;
            };
            let PendingPublish { request, id, .. } = publishing;
            match receipt {
                Ok(receipt) => replies.publish_ack(out, request, *id, &receipt),
                Err(error) => replies.error(out, request, &Problem::from(error), None),
            }
            false
        });
        renewed
    }
}

async fn join(
    client: Client,
    request: Join,
    worker: RemoteWorker,
    permit: MemoryPermit,
) -> Result<Started, Problem> {
    let joined = JoinedGroup::join(&client, request, worker, permit).await?;

    let missing = tokio::time::timeout(LOOK_UP_TIME_MAX, joined.group.missing_topics()).await;
    let missing = missing.unwrap_or_default();
    let warnings = missing.iter().map(ToString::to_string).collect();
    Ok(Started::Joined(Box::new(joined), warnings))
}

/// Accepts a message, which fixes its order among the messages of this connection.
async fn accept(
    app: App,
    caller: Caller,
    request: Publish,
    memory: MessageMemory,
) -> Result<Started, Problem> {
    app.check_reach(&request.topic).await?;
    let now = app.clock().wall();
    let id = request.id.or_else(|| message_id::fresh(now));
    let id =
        id.ok_or_else(|| Problem::internal("the operating system returned no random bytes"))?;
    let message = request.message.id(id);
    let (topic, ack) = (request.topic, request.ack);
    let permit = match memory {
        MessageMemory::Taken(permit) => permit,
        MessageMemory::Needed(length) => {
            app.memory_for(&caller)
                .take(Purpose::HttpBodies, body_cost(length))
                .await?
        }
    };
    // The connection is not read meanwhile, which slows its client down.
    let turn = {
        let _wait = caller.await_gateway(WaitScope::Publish);
        let backlog = app.backlog();
        backlog
            .enter(caller.principal(), &topic, permit.bytes())
            .await
    };
    let accepted = app
        .producers()
        .accept(&caller, &topic, ack, message.clone())
        .await?;
    let tasks = app.tasks().clone();
    let receipt = async move {
        let _held = (turn, permit, caller.await_gateway(WaitScope::Connection));
        match accepted.await {
            // The topic was deleted; there may be a new one of the same name.
            Err(error) if is_outdated(&error) => {
                let again = app
                    .producers()
                    .publish(
                        &caller,
                        &topic,
                        ack,
                        &[message],
                        Batching::Independent,
                        &AtomicBool::new(true),
                    )
                    .await;
                again?.pop().unwrap_or(Err(error))
            }
            receipt => receipt,
        }
    };
    let receipt = Publication::new(tasks, Arc::new(AtomicBool::new(true)), receipt);
    Ok(Started::Accepted(id, Box::pin(receipt)))
}
