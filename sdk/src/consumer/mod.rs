//! Subscriptions: brokers push records within the credit that the client grants; they are checked
//! and returned in order.
//!
//! Invariant: `next` sends nothing. A missing record is always an `Err` in its place.

mod builder;
mod decode;
mod feed;
mod feed_progress;
mod filter;
mod leased_records;
mod merged;
mod order;
mod page_memory;
mod partition_feed;
mod partition_reader;
mod position;
mod prefetch;
mod queue;
mod record_ref;
pub(crate) mod table;
pub(crate) mod time_slice;
mod tombstones;
mod topics;

pub(crate) use decode::{BatchReader, RecordOrigin};
pub(crate) use leased_records::LeasedRecords;
pub(crate) use page_memory::ArrivingPage;
pub(crate) use partition_feed::{FollowedPartition, PartitionFeed};
pub(crate) use partition_reader::NextRecord;
pub(crate) use prefetch::Prefetch;
pub(crate) use queue::SubscriptionSignals;

pub use builder::Subscribe;
pub use position::Position;
pub use record_ref::RecordRef;
pub use topics::{SubscribeTopics, TopicsSubscription};

use std::collections::BTreeMap;
use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_core::Stream;
use quorate_protocol::{ErrorCode, Offset, Outcome, PartitionId, TopicInfo};

use crate::client_handle::ClientHandle;
use crate::config::SubscribeOptions;
use crate::consumer::merged::{FollowedTopic, MergedPartitions};
use crate::error::{Error, Result};
use crate::position::Start;
use crate::position::issued_positions::IssuedPosition;
use crate::record::Record;
use crate::runtime::timers::Timers;
use crate::topology::PartitionRef;

/// The records of a topic, as they are committed. A `Stream`. After a lost connection it resumes
/// without gaps or duplicates.
///
/// Dropping it ends the subscription.
///
/// ```no_run
/// # async fn follow(client: quorate::Client) -> quorate::Result<()> {
/// use quorate::Start;
/// let mut orders = client.subscribe("orders").from(Start::Last(10)).await?;
/// while let Some(record) = orders.next().await {
///     let record = record?;
///     println!("{} {:?}", record.offset, record.text());
/// }
/// # Ok(()) }
/// ```
pub struct Subscription {
    handle: Arc<ClientHandle>,
    topic: FollowedTopic,
    merged: MergedPartitions,
    /// The position when the subscription was closed.
    closed_at: BTreeMap<PartitionId, Offset>,
}

impl Subscription {
    fn new(
        handle: Arc<ClientHandle>,
        topic: &TopicInfo,
        partitions: &[PartitionId],
        options: SubscribeOptions,
    ) -> Self {
        let mut subscription = Self {
            topic: FollowedTopic {
                name: Arc::from(topic.name.as_str()),
                id: topic.id,
            },
            merged: MergedPartitions::new(&handle.core, options),
            closed_at: BTreeMap::new(),
            handle,
        };
        subscription.follow(partitions);
        subscription
    }

    /// Subscribes to these partitions.
    fn follow(&mut self, partitions: &[PartitionId]) {
        for partition in partitions {
            let start = self.start(*partition);
            self.merged.add(&self.topic, *partition, start);
        }
        if self.merged.follows_all() {
            self.wake_at_growth(partitions.len());
        }
    }

    /// Wakes the task that waits for records each time the topic gets more partitions.
    fn wake_at_growth(&self, mut count: usize) {
        let topology = Arc::clone(&self.handle.core.topology);
        let signals = Arc::clone(&self.merged.signals);
        let topic = self.topic.clone();
        self.merged.spawn(async move {
            loop {
                count = topology.more_partitions(&topic.name, topic.id, count).await;
                signals.wake();
            }
        });
    }

    /// Subscribes to the partitions that the topic got since the last call, from their first
    /// record.
    fn follow_new_partitions(&mut self) {
        if !self.merged.follows_all() || self.merged.cancelled().is_none() {
            return;
        }
        let topic = self.handle.core.topology.last_known(&self.topic.name);
        let Some(topic) = topic.filter(|topic| topic.id == self.topic.id) else {
            return;
        };
        for info in topic.partitions.iter().skip(self.merged.readers.len()) {
            // An error of the start comes with the records.
            let positions = &mut self.merged.options.positions;
            positions.insert(info.partition, Offset::ZERO);
            let start = Start::Offset(0);
            self.merged.add(&self.topic, info.partition, start);
        }
    }

    fn start(&self, partition: PartitionId) -> Start {
        let options = &self.merged.options;
        let position = options.positions.get(&partition);
        position.map_or(options.from, |offset| Start::Offset(offset.get()))
    }

    /// Waits until brokers have accepted the subscription to every partition, within the request
    /// timeout.
    async fn wait_until_accepted(&mut self) -> Result<()> {
        let limit = self.handle.core.options.client.request_timeout;
        let started = self
            .handle
            .core
            .executor
            .timeout(limit, self.merged.started())
            .await;
        started.unwrap_or_else(|_| {
            let topic = &self.topic.name;
            let message =
                format!("no broker accepted the subscription to `{topic}` within {limit:?}");
            Err(Error::new(ErrorCode::TIMEOUT, message).because(self.obstacle()))
        })
    }

    /// Why no broker has accepted the subscription to one of the partitions.
    fn obstacle(&self) -> Option<Error> {
        let mut waiting = self
            .merged
            .readers
            .iter()
            .map(|reader| &reader.queue)
            .filter(|queue| queue.high_watermark().is_none());
        waiting.find_map(|queue| {
            let partition_ref = PartitionRef {
                name: &self.topic.name,
                topic: self.topic.id,
                partition: queue.id,
            };
            let last_failure = queue.last_failure.lock().clone();
            let obstacle = self.handle.core.obstacle(partition_ref, last_failure)?;
            Some(obstacle.at(format_args!("{}/{}", self.topic.name, queue.id)))
        })
    }

    /// The name of the topic.
    #[must_use]
    pub fn topic(&self) -> &str {
        &self.topic.name
    }

    /// Waits for the next record. Returns `None` once the requested end is reached.
    ///
    /// Cancel-safe: no record is lost if this future is dropped.
    ///
    /// # Errors
    /// An item is an error if records are missing at this place ([`crate::ErrorKind::Gap`]; the
    /// subscription continues), or if a partition cannot be read any further, which ends the
    /// subscription in all partitions. It also continues after the error for records that cannot be
    /// decoded.
    pub async fn next(&mut self) -> Option<Result<Record>> {
        if !self.merged.slice.is_used_up()
            && let Some(item) = self.merged.next_in_batch()
        {
            return Some(item);
        }
        poll_fn(|cx| self.poll_record(cx)).await
    }

    /// Waits for at least one record, and returns up to `max` of those that have been received.
    /// Returns an empty list once the requested end is reached.
    ///
    /// Cancel-safe: no record is lost if this future is dropped.
    ///
    /// # Errors
    /// As for [`Self::next`]. Records before the error are returned first, and the error by the
    /// next call.
    pub async fn next_batch(&mut self, max: usize) -> Result<Vec<Record>> {
        let Some(first) = self.next().await else {
            return Ok(Vec::new());
        };
        Ok(self.merged.more(first?, max))
    }

    /// As [`Self::next_batch`], but passes each record to `visit` instead of building a [`Record`],
    /// which is faster for small records. Returns their number, and 0 once the requested end is
    /// reached.
    ///
    /// Cancel-safe: no record is lost if this future is dropped.
    ///
    /// ```no_run
    /// # async fn count(mut orders: quorate::Subscription) -> quorate::Result<()> {
    /// let mut bytes = 0;
    /// while orders.visit_batch(256, |order| bytes += order.value_bytes().len()).await? > 0 {}
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// As for [`Self::next_batch`].
    pub async fn visit_batch(
        &mut self,
        max: usize,
        visit: impl FnMut(RecordRef<'_>),
    ) -> Result<usize> {
        let Some(first) = self.next().await else {
            return Ok(0);
        };
        Ok(self.merged.visit(&first?, max, visit))
    }

    /// The offset of the next record of each partition. Also available after [`Self::close`].
    ///
    /// To store a position, use [`Position::of`]: it includes the id of the topic, so that it is
    /// not applied to a later topic of the same name.
    #[must_use]
    pub fn position(&self) -> BTreeMap<PartitionId, Offset> {
        let mut next = self.closed_at.clone();
        next.extend(self.merged.readers.iter().map(|reader| {
            let id = reader.queue.id;
            (
                id,
                reader
                    .position()
                    .unwrap_or_else(|| self.requested_start(id)),
            )
        }));
        // An error that was not returned yet has not been passed.
        for (partition, from) in self.merged.errors.iter().filter_map(Error::first_replaced) {
            next.entry(partition)
                .and_modify(|next| *next = from.min(*next));
        }
        let position = IssuedPosition {
            topic: self.topic.id,
            next: next.clone(),
            has_chosen_partitions: !self.merged.options.partitions.is_empty(),
        };
        let mut issued = self.handle.issued_positions.lock();
        issued.note(&self.topic.name, position);
        next
    }

    /// The requested start of a partition that no broker has accepted yet.
    fn requested_start(&self, partition: PartitionId) -> Offset {
        match self.start(partition) {
            Start::Offset(offset) => Offset::new(offset),
            _ => Offset::ZERO,
        }
    }

    /// How many committed records were not returned yet, as far as the client knows.
    #[must_use]
    pub fn lag(&self) -> u64 {
        self.merged.lag()
    }

    /// The first uncommitted offset of each partition whose broker has reported it.
    #[doc(hidden)]
    #[must_use]
    pub fn high_watermarks(&self) -> BTreeMap<PartitionId, Offset> {
        let queues = self.merged.readers.iter().map(|reader| &reader.queue);
        queues
            .filter_map(|queue| Some((queue.id, queue.high_watermark()?)))
            .collect()
    }

    /// Returns a future that is ready once every committed record has been returned by `next`.
    /// Cancel-safe.
    ///
    /// It is also ready when the subscription ends.
    pub fn caught_up(&self) -> impl Future<Output = ()> + Send + use<> {
        self.merged.caught_up()
    }

    /// Sets how many subscribers the cluster counts for this subscription: an application that
    /// forwards the records to many subscribers counts for all of them. Does not wait.
    pub fn audience(&self, subscribers: u32) {
        self.merged.signals.audience.send_if_modified(|known| {
            let changed = *known != subscribers;
            *known = subscribers;
            changed
        });
    }

    /// Continues from another position in every partition, and waits until brokers have accepted
    /// it. Records that were received and not returned are dropped.
    ///
    /// If this future is dropped, the subscription still continues from the new position, unless
    /// that is a time which has not come yet.
    ///
    /// # Errors
    /// A partition refused the new start: then all partitions continue where they were. Or one did
    /// not answer within `client.request_timeout_ms`: then the outcome is unknown, and the client
    /// goes on asking for the new position. If a partition refuses it later, [`Self::next`] returns
    /// that error, and the subscription has ended until the next `seek`.
    pub async fn seek(&mut self, start: Start) -> Result<()> {
        if self.merged.cancelled().is_none() {
            return Err(Error::closed("subscription"));
        }

        self.merged.core.await_start(start).await?;
        let earlier = self.restart_at(start);
        match self.wait_until_accepted().await {
            Err(late) if late.code() == ErrorCode::TIMEOUT => {
                Err(late.with_outcome(Outcome::Unknown).with_help(
                    "each partition continues at the new position once its broker answers; \
                     if reading then reports a refusal, seek again",
                ))
            }
            Err(refusal) => {
                self.merged = earlier;
                Err(refusal)
            }
            Ok(()) => Ok(()),
        }
    }

    /// Follows the same partitions from another start. Returns the earlier feeds, which run until
    /// they are dropped.
    fn restart_at(&mut self, start: Start) -> MergedPartitions {
        let mut options = self.merged.options.clone();
        options.from = start;
        options.positions.clear();
        options.audience = *self.merged.signals.audience.borrow();
        let restarted = MergedPartitions::new(&self.handle.core, options);
        let earlier = std::mem::replace(&mut self.merged, restarted);

        let readers = earlier.readers.iter();
        let partitions: Vec<_> = readers.map(|reader| reader.queue.id).collect();
        self.follow(&partitions);
        earlier
    }

    /// Ends the subscription. Records that were received and not returned are dropped. May be
    /// called again.
    pub fn close(&mut self) {
        self.closed_at = self.position();
        self.merged.close();
    }

    fn poll_record(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Record>>> {
        ready!(self.merged.slice.poll_proceed(cx));
        // A program that reads on would take the other partitions for the whole topic.
        if self.merged.has_returned_failure() {
            return Poll::Ready(None);
        }
        if let Some(item) = self.merged.try_record() {
            return Poll::Ready(Some(item));
        }
        if self.merged.is_over() {
            return Poll::Ready(None);
        }
        self.merged.signals.register(cx.waker());
        self.follow_new_partitions();
        // A record may have arrived before the waker was registered.
        if let Some(item) = self.merged.try_record() {
            return Poll::Ready(Some(item));
        }
        if self.merged.is_over() {
            return Poll::Ready(None);
        }
        self.merged.poll_wait(cx)
    }
}

impl fmt::Debug for Subscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription")
            .field("topic", &self.topic.name)
            .field("lag", &self.merged.lag())
            .finish_non_exhaustive()
    }
}

impl Stream for Subscription {
    type Item = Result<Record>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_record(cx)
    }
}
