//! Reads history for one follower through a subscription of its own, until the follower can
//! continue with the ring.
//!
//! Uses little memory. The number of such subscriptions is limited.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_core::Stream;
use quorate::{Error, OnTruncated, Position, Record, Start, Subscribe, Subscription};
use tokio::sync::OwnedSemaphorePermit;

use crate::feeds::feed::TopicFeed;
use crate::feeds::positions::Positions;
use crate::feeds::topic_feeds::TopicFeeds;

/// How many bytes are received ahead of the reader, in addition to one batch.
const PREFETCH_BYTES: usize = 64 << 10;

/// A subscription that reads the history of one topic.
#[derive(Debug)]
pub(super) struct HistorySubscription {
    records: Subscription,
    _permit: Option<OwnedSemaphorePermit>,
}

type OpenFuture = Pin<Box<dyn Future<Output = Result<HistorySubscription, Error>> + Send>>;

/// A [`HistorySubscription`], or the future that opens it.
pub(super) enum HistoryReader {
    Opening(OpenFuture),
    Open(Box<HistorySubscription>),
}

impl fmt::Debug for HistoryReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Opening(_) => "Opening",
            Self::Open(_) => "Open",
        })
    }
}

/// Builds a subscription that continues at these positions, and reports records that are no longer
/// in the log as missing. It fails if a position is beyond the end of the log, or if another topic
/// has the name of the feed's topic now.
pub(super) fn resuming(feeds: &TopicFeeds, feed: &TopicFeed, next: &Positions) -> Subscribe {
    let position = Position::new(feed.id, next.to_map());
    let subscribe = feeds.client.subscribe(&feed.topic).resume_at(position);
    let subscribe = if next.follows_added() {
        // All partitions. The start applies to those without a position.
        subscribe.partitions([]).from(Start::Earliest)
    } else {
        subscribe
    };
    subscribe.on_truncated(OnTruncated::SkipRemoved)
}

impl HistorySubscription {
    /// Reads from `start` on, in the given partitions or in all.
    pub(super) async fn open(
        feeds: &TopicFeeds,
        topic: &str,
        start: Start,
        partitions: &[u32],
    ) -> Result<Self, Error> {
        let subscribe = feeds.client.subscribe(topic).from(start);
        Self::start(feeds, subscribe.partitions(partitions.iter().copied())).await
    }

    /// Continues at these positions of the feed's topic.
    pub(super) async fn resume(
        feeds: &TopicFeeds,
        feed: &TopicFeed,
        next: &Positions,
    ) -> Result<Self, Error> {
        Self::start(feeds, resuming(feeds, feed, next)).await
    }

    async fn start(feeds: &TopicFeeds, subscribe: Subscribe) -> Result<Self, Error> {
        // Cannot fail: the semaphore is never closed.
        let permit = Arc::clone(&feeds.history_readers)
            .acquire_owned()
            .await
            .ok();
        // An audience of 0: the subscriber is already counted by its feed.
        let records = subscribe.prefetch_bytes(PREFETCH_BYTES).audience(0).await?;
        Ok(Self {
            records,
            _permit: permit,
        })
    }

    /// The positions of the first records that will be read.
    pub(super) fn position(&self) -> Positions {
        Positions::new(&self.records.position())
    }
}

impl HistoryReader {
    /// Continues at these positions of the feed's topic.
    pub(super) fn resume(feeds: &Arc<TopicFeeds>, feed: &Arc<TopicFeed>, next: &Positions) -> Self {
        let feeds = Arc::clone(feeds);
        let feed = Arc::clone(feed);
        let next = next.clone();
        Self::Opening(Box::pin(async move {
            HistorySubscription::resume(&feeds, &feed, &next).await
        }))
    }

    /// The next record or gap.
    pub(super) fn poll_next(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Record, Error>>> {
        if let Self::Opening(opening) = self {
            match ready!(opening.as_mut().poll(cx)) {
                Ok(reader) => *self = Self::Open(Box::new(reader)),
                Err(error) => return Poll::Ready(Some(Err(error))),
            }
        }
        match self {
            Self::Open(reader) => Pin::new(&mut reader.records).poll_next(cx),
            Self::Opening(_) => Poll::Pending,
        }
    }
}
