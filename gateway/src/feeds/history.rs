//! Reads history for one follower through a subscription of its own, until the follower can
//! continue with the ring.
//!
//! Such subscriptions take turns while there is not enough memory for all of them.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_core::Stream;
use quorate::{Error, OnTruncated, Position, Record, Start, Subscribe, Subscription};
use quorate_net::memory::{Holder, MemoryAccount, MemoryPermit, Purpose};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Sleep, sleep};

use crate::feeds::feed::TopicFeed;
use crate::feeds::positions::Positions;
use crate::feeds::topic_feeds::TopicFeeds;
use crate::memory::BATCH_BYTES;

/// How many bytes are received ahead of the reader, in addition to one batch.
const PREFETCH_BYTES: usize = 64 << 10;
/// The batch that is being read, and the next one.
const READER_BYTES: u64 = 2 * BATCH_BYTES;
/// As one section, all readers together leave half of the memory to pages and live events.
const ALL_READERS: Holder = Holder {
    section: Some(0),
    ..Holder::BROKER
};
/// How long a reader keeps its memory after its first record while others wait.
const TURN_TIME: Duration = Duration::from_millis(500);
/// Replaces `TURN_TIME` for a reader that gets no record, for example because a partition has no
/// leader.
const EMPTY_TURN_TIME: Duration = Duration::from_secs(10);

/// A subscription that reads the history of one topic.
#[derive(Debug)]
pub(super) struct HistorySubscription {
    records: Subscription,
    _permit: Option<OwnedSemaphorePermit>,
    _memory: MemoryPermit,
    turn: Pin<Box<Sleep>>,
    has_read: bool,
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
        // A single reader leaves room for its own output.
        let bytes = READER_BYTES.min(feeds.account.limit(Purpose::HttpPages) / 4);
        let memory = feeds
            .account
            .take(Purpose::HttpPages, ALL_READERS, bytes)
            .await;
        // An audience of 0: the subscriber is already counted by its feed.
        let records = subscribe.prefetch_bytes(PREFETCH_BYTES).audience(0).await?;
        Ok(Self {
            records,
            _permit: permit,
            _memory: memory,
            turn: Box::pin(sleep(EMPTY_TURN_TIME)),
            has_read: false,
        })
    }

    /// The positions of the first records that will be read.
    pub(super) fn position(&self) -> Positions {
        Positions::new(&self.records.position())
    }

    /// The positions after the committed records.
    pub(super) fn end(&self) -> Positions {
        Positions::new(&self.records.high_watermarks())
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

    /// The reader's positions, if it has passed all committed records.
    pub(super) fn position_at_end(&self) -> Option<Positions> {
        match self {
            Self::Open(reader) if reader.records.lag() == 0 => Some(reader.position()),
            Self::Open(_) | Self::Opening(_) => None,
        }
    }

    /// Ready when the reader has to give its memory to others.
    pub(super) fn poll_turn_end(
        &mut self,
        cx: &mut Context<'_>,
        account: &MemoryAccount,
    ) -> Poll<()> {
        let Self::Open(reader) = self else {
            return Poll::Pending;
        };
        loop {
            ready!(reader.turn.as_mut().poll(cx));
            if account.is_awaited(Purpose::HttpPages) {
                return Poll::Ready(());
            }
            reader.turn.set(sleep(TURN_TIME));
        }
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
            Self::Open(reader) => {
                let item = ready!(Pin::new(&mut reader.records).poll_next(cx));
                if !std::mem::replace(&mut reader.has_read, true) {
                    reader.turn.set(sleep(TURN_TIME));
                }
                Poll::Ready(item)
            }
            Self::Opening(_) => Poll::Pending,
        }
    }
}
