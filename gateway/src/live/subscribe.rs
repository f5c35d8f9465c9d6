//! Starts a subscription of a WebSocket.

use std::sync::Arc;

use quorate::Client;
use quorate_net::memory::MemoryPermit;
use quorate_protocol::{Access, Permission};

use crate::app::App;
use crate::feeds::follower::{FollowStart, Follower};
use crate::feeds::notifier::Notifier;
use crate::host::Caller;
use crate::live::pattern_subscribers::{PatternSubscriber, is_pattern};
use crate::live::pending_requests::BoxedFuture;
use crate::live::reply_writer::{ReplyWriter, SocketEventWriter, SubscriptionName};
use crate::live::request::{RequestId, Subscribe};
use crate::live::subscribers::{Subscriber, Subscribers};
use crate::memory::{CONSUMER_BYTES, FOLLOWER_BYTES, prefetch_bytes};
use crate::problem::Problem;

/// A subscription that has started.
pub(super) enum Subscribed {
    Topic(Box<Subscriber>),
    Pattern(Box<PatternSubscriber>),
}

impl Subscribed {
    /// Adds the subscription, and answers its request.
    pub(super) fn confirm(
        self,
        id: &RequestId,
        subscribers: &mut Subscribers,
        replies: ReplyWriter,
        out: &mut Vec<u8>,
    ) {
        let (name, start) = match &self {
            Self::Topic(subscriber) => (
                &subscriber.writer.subscription,
                subscriber.writer.position(subscriber.follower.next()),
            ),
            Self::Pattern(subscriber) => (&subscriber.writer.subscription, None),
        };
        // Others may have started meanwhile.
        if let Err(problem) = subscribers.check_new(name) {
            return replies.error(out, id, &problem, None);
        }

        replies.ack(out, id, name, start.as_ref());
        match self {
            Self::Topic(subscriber) => subscribers.add(*subscriber),
            Self::Pattern(subscriber) => subscribers.patterns.add(*subscriber),
        }
    }
}

/// Checks a request, and returns the work that starts its subscription.
pub(super) fn begin_subscribe(
    app: &App,
    caller: &Caller,
    notifier: &Arc<Notifier>,
    request: Subscribe,
    name: &SubscriptionName,
    subscribers: &Subscribers,
) -> Result<BoxedFuture<Result<Subscribed, Problem>>, Problem> {
    let has_pattern = is_pattern(&request.topic);
    if has_pattern {
        app.authorize_stream(caller, Access::to(Permission::Subscribe).on(&request.topic))?;
    } else {
        app.authorize_feed(caller, &request.topic)?;
    }
    subscribers.check_new(name)?;

    let is_consumer = has_pattern || request.ordered_within.is_some();
    let bytes = if is_consumer {
        CONSUMER_BYTES
    } else {
        FOLLOWER_BYTES
    };
    let permit = app.memory_for(caller).admit(bytes)?;
    let writer = SocketEventWriter::new(name.clone(), ReplyWriter(app.cluster_time()));

    if has_pattern {
        let (client, prefetch) = (app.client_for(caller), prefetch_bytes(app.account()));
        return Ok(Box::pin(subscribe_all(
            client, request, writer, prefetch, permit,
        )));
    }
    let (app, caller, notifier) = (app.clone(), caller.clone(), Arc::clone(notifier));
    Ok(Box::pin(subscribe(
        app, caller, notifier, request, writer, permit,
    )))
}

async fn subscribe(
    app: App,
    caller: Caller,
    notifier: Arc<Notifier>,
    request: Subscribe,
    writer: SocketEventWriter,
    permit: MemoryPermit,
) -> Result<Subscribed, Problem> {
    app.check_reach(&request.topic).await?;

    let start = match request.resume {
        Some(last) => FollowStart::Resume(last),
        None => FollowStart::At(request.start, request.partitions),
    };
    let order = request.ordered_within;
    let follower = Follower::start(
        app.feeds(),
        request.topic.as_str(),
        request.format,
        start,
        order.map(|wait| (wait, caller.principal())),
        &notifier,
    )
    .await?;
    Ok(Subscribed::Topic(Box::new(Subscriber {
        writer: writer.of_topic(follower.topic_id()),
        follower,
        policy: request.policy,
        lag_count: 0,
        _permit: permit,
    })))
}

async fn subscribe_all(
    client: Client,
    request: Subscribe,
    writer: SocketEventWriter,
    prefetch: usize,
    permit: MemoryPermit,
) -> Result<Subscribed, Problem> {
    let subscribe = client.subscribe_topics([request.topic]);
    let subscribe = subscribe.set("subscribe.prefetch_bytes", &prefetch.to_string());
    let subscribe = subscribe.ordered_within(request.ordered_within.unwrap_or_default());
    let subscription = subscribe.from(request.start).await?;
    let subscriber =
        PatternSubscriber::new(writer, subscription, request.start, request.format, permit);
    Ok(Subscribed::Pattern(Box::new(subscriber)))
}
