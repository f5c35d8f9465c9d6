//! The wildcard subscriptions of one WebSocket.
//!
//! Unlike subscriptions to one topic, they share no feed: each subscribes at the brokers. That
//! subscription pauses while the client does not read, so a slow client gets them late and loses
//! none.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_core::Stream;
use quorate::{Error, ErrorCode, Start, TopicsSubscription};
use quorate_net::memory::MemoryPermit;

use crate::feeds::event_format::EventFormat;
use crate::feeds::follower::{EventWriter, MissingRange};
use crate::feeds::positions::Positions;
use crate::live::reply_writer::{ReplyWriter, SocketEventWriter, SubscriptionName};
use crate::problem::Problem;

/// The maximum number of patterns that one WebSocket may follow.
const PATTERNS_MAX: usize = 16;

/// Whether this names several topics.
pub(super) fn is_pattern(topic: &str) -> bool {
    topic.contains('*')
}

/// One subscription.
pub(super) struct PatternSubscriber {
    pub(super) writer: SocketEventWriter,
    subscription: TopicsSubscription,
    format: EventFormat,
    /// Ready once the client has all history. None after that, and without history.
    caught_up: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    _permit: MemoryPermit,
}

impl PatternSubscriber {
    pub(super) fn new(
        writer: SocketEventWriter,
        subscription: TopicsSubscription,
        start: Start,
        format: EventFormat,
        permit: MemoryPermit,
    ) -> Self {
        let has_history = start != Start::Latest;
        let caught_up = has_history.then(|| Box::pin(subscription.caught_up()) as _);
        Self {
            writer,
            subscription,
            format,
            caught_up,
            _permit: permit,
        }
    }

    fn write_error(&self, error: Error, replies: ReplyWriter, out: &mut Vec<u8>) {
        let name = |topic: &str| SubscriptionName {
            topic: topic.to_owned(),
            client_id: self.writer.subscription.client_id.clone(),
        };
        match error.gap() {
            Some(gap) => {
                let missing = Some(MissingRange::from(gap));
                replies.info(out, "gap", Some(&name(&gap.topic)), missing);
            }
            None => replies.error(out, &None, &Problem::from(error), None),
        }
    }
}

impl fmt::Debug for PatternSubscriber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PatternSubscriber")
            .field("writer", &self.writer)
            .finish_non_exhaustive()
    }
}

/// All such subscriptions of a WebSocket.
#[derive(Debug)]
pub(super) struct PatternSubscribers {
    all: Vec<PatternSubscriber>,
    replies: ReplyWriter,
}

impl PatternSubscribers {
    pub(super) const fn new(replies: ReplyWriter) -> Self {
        Self {
            all: Vec::new(),
            replies,
        }
    }

    /// The names of the subscriptions. Their topics are patterns.
    pub(super) fn names(&self) -> impl Iterator<Item = &SubscriptionName> {
        let writers = self.all.iter().map(|subscriber| &subscriber.writer);
        writers.map(|writer| &writer.subscription)
    }

    /// Checks whether there may be another subscription.
    pub(super) fn check_count(&self) -> Result<(), Problem> {
        if self.all.len() >= PATTERNS_MAX {
            let detail = format!("a connection may follow at most {PATTERNS_MAX} patterns");
            return Err(Problem::of(ErrorCode::QUOTA_EXCEEDED, detail));
        }
        Ok(())
    }

    pub(super) fn add(&mut self, subscriber: PatternSubscriber) {
        self.all.push(subscriber);
    }

    /// Ends a subscription. Returns whether there was one.
    pub(super) fn remove(&mut self, name: &SubscriptionName) -> bool {
        let before = self.all.len();
        self.all
            .retain(|subscriber| subscriber.writer.subscription != *name);
        self.all.len() < before
    }

    pub(super) fn clear(&mut self) {
        self.all = Vec::new();
    }

    /// Writes available events of all subscriptions in turn, until `out` has `bytes_max` bytes.
    pub(super) fn poll_write(&mut self, cx: &mut Context<'_>, out: &mut Vec<u8>, bytes_max: usize) {
        let replies = self.replies;
        self.all.retain_mut(|subscriber| {
            while out.len() < bytes_max {
                match Pin::new(&mut subscriber.subscription).poll_next(cx) {
                    Poll::Ready(Some(Ok(record))) => {
                        let event = subscriber.format.encode(&record);
                        let writer = &subscriber.writer;
                        writer.write_event(out, &event, &Positions::default());
                    }
                    Poll::Ready(Some(Err(error))) => subscriber.write_error(error, replies, out),
                    Poll::Ready(None) => return false,
                    Poll::Pending => {
                        let caught_up = subscriber.caught_up.as_mut();
                        if caught_up.is_some_and(|ready| ready.as_mut().poll(cx).is_ready()) {
                            subscriber.caught_up = None;
                            let writer = &subscriber.writer;
                            writer.write_caught_up(out, &Positions::default());
                        }
                        return true;
                    }
                }
            }
            true
        });
        if out.len() >= bytes_max && !self.all.is_empty() {
            // Another subscription is first the next time.
            self.all.rotate_left(1);
        }
    }
}
