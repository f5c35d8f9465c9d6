//! The live feeds of all followed topics: one subscription per topic and format, open while it has
//! followers.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_core::Stream;
use parking_lot::Mutex;
use quorate::{Client, Error, OnTruncated, PartitionId, Position, Record, Start, Subscription};
use quorate_net::memory::{MemoryAccount, Purpose};
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::clock::GatewayClock;
use crate::config::Limits;
use crate::feeds::event_format::EventFormat;
use crate::feeds::feed::{FeedEnd, FeedListener, TopicFeed};
use crate::feeds::notifier::Notifier;
use crate::feeds::positions::Positions;
use crate::feeds::ring::{EventRing, ExpiringEvent, QueueLimit, RingContent};
use crate::memory::record_bytes;
use crate::problem::Problem;
use crate::tasks::GatewayTasks;

/// How many records are taken from a subscription at a time.
const BATCH_RECORDS_MAX: usize = 1024;
/// The decoded bytes at which no further record is taken. The prefetch counts compressed ones.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// The bookkeeping of a feed for each partition.
const PARTITION_BYTES: u64 = 8 << 10;
/// How long a feed stays open without followers.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// The least and the most memory for one ring.
const RING_BYTES_MIN: usize = 64 << 10;
const RING_BYTES_MAX: usize = 8 << 20;
const RING_ENTRIES_MAX: usize = 1 << 16;
/// Largest number of subscriptions that read history at the same time; others wait. Each has a
/// stream for every partition, and brokers limit the streams of a connection.
const HISTORY_READERS_MAX: usize = 256;
/// Largest number of followers of one topic each that are ordered by time; others are refused.
const ORDERED_READERS_MAX: usize = 256;

/// Feeds by topic and format. The first listener opens a feed; others wait until it is open.
type FeedMap = BTreeMap<(String, EventFormat), Arc<OnceCell<Arc<TopicFeed>>>>;

/// The feeds of all topics that have followers.
#[derive(Debug)]
pub(crate) struct TopicFeeds {
    pub(super) client: Client,
    pub(super) clock: GatewayClock,
    pub(super) account: MemoryAccount,
    tasks: GatewayTasks,
    stop: CancellationToken,
    feeds_by_topic: Mutex<FeedMap>,
    listeners_max: Option<u32>,
    /// Held from counting the listeners of a topic until one is added.
    admission: Mutex<()>,
    /// Permits to read history.
    pub(super) history_readers: Arc<Semaphore>,
    /// Permits for followers that are ordered by time.
    ordered_readers: Arc<Semaphore>,
    /// Permits for WebSockets. A connection that becomes a WebSocket no longer counts as an HTTP
    /// connection.
    sockets: Arc<Semaphore>,
}

impl TopicFeeds {
    pub(crate) fn new(
        client: Client,
        clock: GatewayClock,
        tasks: &GatewayTasks,
        stop: &CancellationToken,
        limits: &Limits,
        account: &MemoryAccount,
    ) -> Arc<Self> {
        let sockets = usize::try_from(limits.connections_max).unwrap_or(usize::MAX);
        Arc::new(Self {
            client,
            clock,
            account: account.clone(),
            tasks: tasks.clone(),
            stop: stop.clone(),
            feeds_by_topic: Mutex::default(),
            listeners_max: limits.subscribers_per_topic_max,
            admission: Mutex::default(),
            history_readers: Arc::new(Semaphore::new(HISTORY_READERS_MAX)),
            ordered_readers: Arc::new(Semaphore::new(ORDERED_READERS_MAX)),
            sockets: Arc::new(Semaphore::new(sockets.min(Semaphore::MAX_PERMITS))),
        })
    }

    /// Reserves one of the `gateway.connections_max` WebSockets.
    pub(crate) fn reserve_socket(&self) -> Result<OwnedSemaphorePermit, Problem> {
        let permit = Arc::clone(&self.sockets).try_acquire_owned();
        permit.map_err(|_| {
            Problem::overloaded(
                "the gateway has reached its limit of WebSockets, gateway.connections_max",
            )
        })
    }

    /// Reserves a subscription for a follower that is ordered by time.
    pub(super) fn reserve_ordered_reader(&self) -> Result<OwnedSemaphorePermit, Problem> {
        let permit = Arc::clone(&self.ordered_readers).try_acquire_owned();
        permit.map_err(|_| {
            let detail = format!(
                "this gateway has {ORDERED_READERS_MAX} subscriptions with ordered_within_ms, its limit; use another gateway"
            );
            Problem::throttled(detail, Duration::from_secs(1))
        })
    }

    /// Notifies `notifier` of new events of a topic until the returned listener is dropped.
    pub(super) async fn listen(
        self: &Arc<Self>,
        topic: &str,
        format: EventFormat,
        notifier: &Arc<Notifier>,
    ) -> Result<FeedListener, Problem> {
        loop {
            let feed = self.feed(topic, format).await?;

            let _admission = self.admission.lock();
            if let Some(max) = self
                .listeners_max
                .filter(|max| self.listeners(topic) >= *max)
            {
                let detail = format!(
                    "`{topic}` has {max} subscribers at this gateway, the limit of gateway.subscribers_per_topic_max"
                );
                return Err(Problem::throttled(detail, Duration::from_secs(1)));
            }
            if let Some(listener) = feed.listen(notifier) {
                return Ok(listener);
            }
            // The feed has just ended. Opening a new one shows whether the topic still exists.
            self.forget(&feed, format);
        }
    }

    /// The end offsets of the given partitions of a feed's topic, or of all partitions if none is
    /// given.
    pub(super) async fn tails(
        &self,
        feed: &TopicFeed,
        partitions: &[u32],
    ) -> Result<Positions, Problem> {
        let ends = feed.state().ring.end_positions().clone();
        let known: BTreeSet<u32> = ends.iter().map(|(id, _)| id).collect();
        let partitions: BTreeSet<u32> = match partitions {
            [] => known.clone(),
            named => named.iter().copied().collect(),
        };
        // A request may name any number of partitions that do not exist.
        if let Some(last) = partitions.last().filter(|_| partitions.len() > known.len()) {
            let read = self.client.read(&feed.topic).partition(*last);
            read.from(Start::Latest).limit(1).await?;
        }
        // All at once, because each takes a round trip.
        let mut reads = JoinSet::new();
        for partition in partitions {
            let read = self.client.read(&feed.topic).partition(partition);
            let read = read.from(Start::Latest).limit(1);
            reads.spawn(async move { Ok::<_, Error>((partition, read.await?.tail)) });
        }
        let mut tails = BTreeMap::new();
        while let Some(read) = reads.join_next().await {
            let (partition, tail) =
                read.map_err(|error| Problem::internal(error.to_string()))??;
            tails.insert(PartitionId::new(partition), tail);
        }
        Ok(Positions::new(&tails))
    }

    /// How many subscribers follow a topic through this gateway.
    fn listeners(&self, topic: &str) -> u32 {
        let feeds_by_topic = self.feeds_by_topic.lock();
        let in_format = |format| {
            let slot = feeds_by_topic.get(&(topic.to_owned(), format))?;
            Some(slot.get()?.listeners())
        };
        EventFormat::ALL.into_iter().filter_map(in_format).sum()
    }

    async fn feed(
        self: &Arc<Self>,
        topic: &str,
        format: EventFormat,
    ) -> Result<Arc<TopicFeed>, Error> {
        let key = (topic.to_owned(), format);
        let slot = Arc::clone(self.feeds_by_topic.lock().entry(key.clone()).or_default());
        let opened = slot.get_or_try_init(|| self.open(topic, format)).await;
        if opened.is_err() {
            let mut feeds_by_topic = self.feeds_by_topic.lock();
            let same = |kept: &Arc<_>| Arc::ptr_eq(kept, &slot) && !kept.initialized();
            if feeds_by_topic.get(&key).is_some_and(same) {
                feeds_by_topic.remove(&key);
            }
        }
        opened.cloned()
    }

    async fn open(
        self: &Arc<Self>,
        topic: &str,
        format: EventFormat,
    ) -> Result<Arc<TopicFeed>, Error> {
        // Checks that the topic exists: subscribing would create it if the cluster creates topics
        // on first use.
        let described = self.client.admin().topic(topic).await?;
        let subscribe = self.client.subscribe(topic).from(Start::Latest);
        let records = subscribe.on_truncated(OnTruncated::SkipRemoved).await?;
        let position = Position::of(&records);
        let mut begin = Positions::new(position.offsets());
        begin.follow_added(true);
        let ring = EventRing::new(begin);
        let name = Arc::from(described.summary.name.as_str());
        let is_compacted = described.summary.settings.storage == quorate::Storage::Compacted;
        let feed = TopicFeed::new(name, position.topic(), is_compacted, ring);
        let feed = Arc::new(feed);
        let task = Arc::clone(self).run_feed(Arc::clone(&feed), format, records);
        self.tasks.start_background("HTTP feed of a topic", task);
        Ok(feed)
    }

    fn forget(&self, feed: &Arc<TopicFeed>, format: EventFormat) {
        let mut feeds_by_topic = self.feeds_by_topic.lock();
        let key = (feed.topic.as_ref().to_owned(), format);
        let kept = feeds_by_topic.get(&key).and_then(|slot| slot.get());
        if kept.is_some_and(|kept| Arc::ptr_eq(kept, feed)) {
            feeds_by_topic.remove(&key);
        }
    }

    async fn run_feed(
        self: Arc<Self>,
        feed: Arc<TopicFeed>,
        format: EventFormat,
        mut records: Subscription,
    ) {
        let partitions = records.position().len() as u64;
        let _permit = self
            .account
            .charge(Purpose::Connections, partitions * PARTITION_BYTES);
        let ended = tokio::select! {
            ended = self.fill_ring(&feed, format, &mut records) => ended,
            never = feed.notify_listeners() => match never {},
            () = self.stop.cancelled() => FeedEnd::Stopped,
        };
        feed.end(ended);
        self.forget(&feed, format);
    }

    /// Appends records to the ring until the topic ends or the feed is unused.
    async fn fill_ring(
        &self,
        feed: &TopicFeed,
        format: EventFormat,
        records: &mut Subscription,
    ) -> FeedEnd {
        let mut permit = self.account.charge(Purpose::Caches, 0);
        loop {
            let batch = tokio::select! {
                batch = poll_fn(|cx| poll_records(cx, records)) => Some(batch),
                () = feed.listeners_changed.notified() => None,
                () = tokio::time::sleep(IDLE_TIMEOUT) => None,
            };
            if feed.end_if_unused(self.clock.monotonic(), IDLE_TIMEOUT) {
                return FeedEnd::Unused;
            }
            let Some((batch, end)) = batch else {
                records.audience(feed.listeners());
                permit.resize(self.append(feed, format, &[]));
                continue;
            };
            permit.resize(self.append(feed, format, &batch));
            drop(batch);
            feed.grown.notify_one();
            match end {
                TakingEnd::Drained => {}
                // Followers get their turn before the ring drops these events.
                TakingEnd::Full => tokio::task::yield_now().await,
                TakingEnd::Closed => return FeedEnd::Stopped,
                TakingEnd::Failed(error) => match error.gap() {
                    Some(gap) => {
                        let (from, to) = (gap.from.get(), gap.to.get());
                        let content = RingContent::Gap(gap.reason);
                        let mut state = feed.state();
                        state.ring.push(gap.partition.get(), from, to, content);
                    }
                    None => return FeedEnd::Failed(error),
                },
            }
        }
    }

    /// Also trims the ring to its present limit. Returns its size in bytes.
    fn append(&self, feed: &TopicFeed, format: EventFormat, batch: &[Record]) -> u64 {
        let encode = |record| ring_content(record, format, feed.is_compacted);
        let events: Vec<_> = batch.iter().map(encode).collect();
        let limit = QueueLimit {
            entries: RING_ENTRIES_MAX,
            bytes: self.ring_bytes_max(),
        };
        let mut state = feed.state();
        for (record, event) in batch.iter().zip(events) {
            let (partition, offset) = (record.partition.get(), record.offset.get());
            let after = offset.saturating_add(1);
            state.ring.push(partition, offset, after, event);
        }
        state.ring.trim(limit);
        state.ring.bytes() as u64
    }

    /// The most bytes that one ring may keep, so that all rings have half of the memory for caches.
    fn ring_bytes_max(&self) -> usize {
        let rings = self.feeds_by_topic.lock().len().max(1);
        let all = usize::try_from(self.account.limit(Purpose::Caches) / 2).unwrap_or(usize::MAX);
        (all / rings).clamp(RING_BYTES_MIN, RING_BYTES_MAX)
    }
}

fn ring_content(record: &Record, format: EventFormat, is_compacted: bool) -> RingContent {
    let event = format.encode(record).into();
    let Some(expires) = record.expires_micros() else {
        return RingContent::Event(event);
    };

    let tombstone = is_compacted.then(|| {
        let mut tombstone = record.clone();
        tombstone.value = None;
        format.encode(&tombstone).into()
    });
    RingContent::Expiring(Box::new(ExpiringEvent {
        event,
        expires: Duration::from_micros(expires),
        tombstone,
    }))
}

/// Why no further record was taken from a subscription.
enum TakingEnd {
    Drained,
    Full,
    Closed,
    Failed(Error),
}

fn poll_records(
    cx: &mut Context<'_>,
    subscription: &mut Subscription,
) -> Poll<(Vec<Record>, TakingEnd)> {
    let (mut records, mut bytes) = (Vec::new(), 0);
    let end = loop {
        if records.len() >= BATCH_RECORDS_MAX || bytes >= BATCH_BYTES_MAX {
            break TakingEnd::Full;
        }
        match Pin::new(&mut *subscription).poll_next(cx) {
            Poll::Ready(Some(Ok(record))) => {
                bytes += record_bytes(&record);
                records.push(record);
            }
            Poll::Ready(Some(Err(error))) => break TakingEnd::Failed(error),
            Poll::Ready(None) => break TakingEnd::Closed,
            Poll::Pending if records.is_empty() => return Poll::Pending,
            Poll::Pending => break TakingEnd::Drained,
        }
    };
    Poll::Ready((records, end))
}

#[cfg(test)]
mod tests;
