//! The subscriptions and consumer groups of one WebSocket, and the policies for slow subscribers.

use std::ops::ControlFlow;
use std::task::{Context, Poll};

use quorate::ErrorCode;
use quorate_net::memory::{MemoryAccount, MemoryPermit};

use crate::config::Limits;
use crate::feeds::feed::FeedEnd;
use crate::feeds::follower::Follower;
use crate::feeds::ring::QueueLimit;
use crate::live::joined_groups::JoinedGroups;
use crate::live::pattern_subscribers::{PatternSubscribers, is_pattern};
use crate::live::reply_writer::{ReplyWriter, SocketEventWriter, SubscriptionName};
use crate::live::request::SlowPolicy;
use crate::problem::Problem;

/// The most subscriptions of one WebSocket.
const SUBSCRIPTIONS_MAX: usize = 1_000;
/// How many checks in a row a subscriber must lag before its policy applies. A burst of records or
/// a pause of the broker is not the client's fault.
const LAG_COUNT_MAX: u8 = 3;

/// One subscription.
#[derive(Debug)]
pub(super) struct Subscriber {
    pub(super) writer: SocketEventWriter,
    pub(super) follower: Follower,
    pub(super) policy: SlowPolicy,
    /// At how many checks in a row it was lagging.
    pub(super) lag_count: u8,
    pub(super) _permit: MemoryPermit,
}

/// All subscriptions of a WebSocket.
#[derive(Debug)]
pub(super) struct Subscribers {
    all: Vec<Subscriber>,
    pub(super) groups: JoinedGroups,
    pub(super) patterns: PatternSubscribers,
    replies: ReplyWriter,
    limit: QueueLimit,
    /// The subscriber that is served first in the next round.
    next_first: usize,
}

impl Subscribers {
    pub(super) fn new(limits: &Limits, replies: ReplyWriter, account: MemoryAccount) -> Self {
        let entries = usize::try_from(limits.subscriber_queue_messages_max);
        Self {
            all: Vec::new(),
            groups: JoinedGroups::new(replies, account),
            patterns: PatternSubscribers::new(replies),
            replies,
            limit: QueueLimit {
                entries: entries.unwrap_or(usize::MAX),
                bytes: limits.subscriber_queue_bytes_max,
            },
            next_first: 0,
        }
    }

    /// Checks whether a subscription of this name may be added.
    pub(super) fn check_new(&self, name: &SubscriptionName) -> Result<(), Problem> {
        let names = self.all.iter().map(|kept| &kept.writer.subscription);
        if names.chain(self.patterns.names()).any(|kept| kept == name) {
            let SubscriptionName { topic, client_id } = name;
            let detail =
                format!("`{client_id}` is already subscribed to `{topic}` on this connection");
            return Err(Problem::of(ErrorCode::PRECONDITION_FAILED, detail));
        }
        if self.all.len() >= SUBSCRIPTIONS_MAX {
            let detail = format!("a connection may have at most {SUBSCRIPTIONS_MAX} subscriptions");
            return Err(Problem::of(ErrorCode::QUOTA_EXCEEDED, detail));
        }
        if is_pattern(&name.topic) {
            self.patterns.check_count()
        } else {
            Ok(())
        }
    }

    pub(super) fn add(&mut self, subscriber: Subscriber) {
        self.all.push(subscriber);
    }

    /// Ends a subscription.
    pub(super) fn remove(&mut self, name: &SubscriptionName) -> Result<(), Problem> {
        if self.patterns.remove(name) {
            return Ok(());
        }
        let mut all = self.all.iter();
        let Some(at) = all.position(|kept| kept.writer.subscription == *name) else {
            let SubscriptionName { topic, client_id } = name;
            let detail = format!("`{client_id}` is not subscribed to `{topic}` on this connection");
            return Err(Problem::not_found(detail));
        };
        self.all.swap_remove(at);
        Ok(())
    }

    /// The names and patterns of the topics that this connection follows.
    pub(super) fn topics(&self) -> impl Iterator<Item = &String> {
        let followed = self.all.iter();
        let followed = followed.map(|subscriber| &subscriber.writer.subscription);
        let followed = followed.chain(self.patterns.names());
        let followed = followed.map(|subscription| &subscription.topic);
        followed.chain(self.groups.topics())
    }

    pub(super) fn clear(&mut self) {
        self.all = Vec::new();
        self.groups.clear();
        self.patterns.clear();
    }

    /// Writes available events for all subscribers in turn, until `out` has `bytes_max` bytes.
    pub(super) fn poll_write(&mut self, cx: &mut Context<'_>, out: &mut Vec<u8>, bytes_max: usize) {
        self.groups.poll_write(cx, out, bytes_max);
        self.patterns.poll_write(cx, out, bytes_max);
        if self.all.is_empty() {
            return;
        }
        let count = self.all.len();
        let (before, after) = self.all.split_at_mut(self.next_first % count);
        let mut ended = false;
        for (written, subscriber) in after.iter_mut().chain(before).enumerate() {
            if out.len() >= bytes_max {
                self.next_first = (self.next_first + written) % count;
                break;
            }
            let Subscriber {
                writer, follower, ..
            } = subscriber;
            if let Poll::Ready(end) = follower.poll_write(cx, writer, out, bytes_max) {
                subscriber.write_end(end, self.replies, out);
                ended = true;
            }
        }
        if ended {
            self.all
                .retain(|subscriber| subscriber.lag_count != Subscriber::ENDED);
        }
    }

    /// Closes the history subscriptions, so that other clients can have some. They are opened again
    /// when they are needed.
    pub(super) fn pause(&mut self) {
        for subscriber in &mut self.all {
            subscriber.follower.pause();
        }
    }

    /// Applies the policies of lagging subscribers. Breaks if the connection must be closed.
    /// `blocked`: the client has not accepted all data.
    pub(super) fn check_lag(&mut self, out: &mut Vec<u8>, blocked: bool) -> ControlFlow<()> {
        for subscriber in &mut self.all {
            let Subscriber {
                writer,
                follower,
                policy,
                lag_count,
                ..
            } = subscriber;
            *lag_count = if follower.is_lagging(self.limit) {
                lag_count.saturating_add(1).min(LAG_COUNT_MAX)
            } else {
                0
            };
            if blocked {
                follower.pause();
            }
            match policy {
                _ if *lag_count < LAG_COUNT_MAX => {}
                SlowPolicy::Pause => {}
                SlowPolicy::SkipToLatest => {
                    follower.skip_to_latest(writer, out);
                    *lag_count = 0;
                }
                SlowPolicy::Disconnect => {
                    let detail = "this subscriber does not keep up; subscribe again from `resume`";
                    let problem = Problem::of(ErrorCode::SLOW_CONSUMER, detail);
                    let resume = Some((&writer.subscription, follower.next()));
                    self.replies.error(out, &None, &problem, resume);
                    return ControlFlow::Break(());
                }
            }
        }
        ControlFlow::Continue(())
    }

    /// Notifies all subscriptions that the broker is shutting down.
    pub(super) fn notify_shutdown(&self, out: &mut Vec<u8>) {
        let names = self.all.iter().map(|kept| &kept.writer.subscription);
        for name in names.chain(self.patterns.names()) {
            self.replies.info(out, "draining", Some(name), None);
        }
        self.groups.notify_shutdown(out);
    }
}

impl Subscriber {
    /// A value of `lag_count` that marks an ended subscription for removal.
    const ENDED: u8 = u8::MAX;

    fn write_end(&mut self, end: FeedEnd, replies: ReplyWriter, out: &mut Vec<u8>) {
        let subscription = &self.writer.subscription;
        match end {
            // The session notifies the whole connection.
            FeedEnd::Stopped | FeedEnd::Unused => return,
            FeedEnd::Failed(error) if error.code() == ErrorCode::UNKNOWN_TOPIC => {
                replies.info(out, "topic_deleted", Some(subscription), None);
            }
            FeedEnd::Failed(error) => {
                let resume = Some((subscription, self.follower.next()));
                replies.error(out, &None, &Problem::from(error), resume);
            }
        }
        self.lag_count = Self::ENDED;
    }
}
