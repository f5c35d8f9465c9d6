//! Reads pages of a topic's history, one partition after the other.

pub(crate) mod get;
mod page_collector;

use std::fmt;
use std::future::{IntoFuture, poll_fn};
use std::ops::{Bound, RangeBounds};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures_core::Stream;
use quorate_protocol::{
    Blob, Body, BrokerId, COMPACTED_KEY_BYTES_MAX, ErrorCode, Kind, NewestParams, PartitionId,
    ReadParams, StreamOpen, StreamType, TopicId,
};
use tokio::sync::oneshot;

use crate::client_handle::ClientHandle;
use crate::config::{Options, ReadOptions};
use crate::connection::{PRIORITY_READ, Rejected};
use crate::error::{Error, Result, in_topic};
use crate::event::QuotaLimit;
use crate::position::{End, Start};
use crate::reader::page_collector::PageCollector;
use crate::record::batch_filter::BatchFilter;
use crate::record::{Cursor, Page, Record};
use crate::routing::leadership::LeaderAttempts;
use crate::routing::nearest::Nearest;
use crate::runtime::any_executor::{OnAnyExecutor, on_any_executor};
use crate::timeouts::silence::SilenceTimer;
use crate::topology::{PartitionRef, partition};

/// A page ends with the batch that makes it reach this size after decompression.
const PAGE_BYTES_MAX: u32 = 16 << 20;

/// Reads one page of a topic when awaited. The methods are named like the `read.*` options.
///
/// Without [`Self::partition`], the pages go through all partitions, one after the other, and the
/// start and the end apply to each. An offset is then refused if the topic has several partitions.
///
/// Waits while records arrive or a quota delays them, and otherwise at most
/// `client.request_timeout_ms`. Fails if an option is invalid, if the topic or partition does not
/// exist, or if the start is not in the log. Reading changes nothing, so the future may be dropped
/// at any time.
///
/// ```no_run
/// # async fn page(client: quorate::Client) -> quorate::Result<()> {
/// let page = client.read("orders").limit(50).await?;
/// for record in &page.records {
///     println!("{} {:?}", record.offset, record.text());
/// }
/// if let Some(next) = page.next {
///     let more = client.read("orders").after(next).limit(50).await?;
///     println!("{} more", more.records.len());
/// }
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
#[must_use = "a builder does nothing until it is awaited"]
pub struct Read {
    handle: Arc<ClientHandle>,
    topic: String,
    options: ReadOptions,
    /// Where an earlier page ended. Its offset is also in `options`.
    cursor: Option<Cursor>,
    /// Only the newest record of this key.
    key: Option<Bytes>,
    /// The part of the timeout that the lookup of the key has used before this read.
    spent: Duration,
    bytes_max: u32,
    filter: Option<Arc<dyn BatchFilter>>,
    error: Option<Error>,
}

/// The part of a page that one partition has given.
struct PartitionPage {
    page: Page,
    /// The size of its batches after decompression.
    bytes: u64,
    /// How many partitions the topic has.
    partitions: u32,
}

impl Read {
    pub(crate) fn new(handle: &Arc<ClientHandle>, topic: &str) -> Self {
        Self::with_options(handle, topic, handle.core.options.read.clone())
    }

    pub(crate) fn with_options(
        handle: &Arc<ClientHandle>,
        topic: &str,
        options: ReadOptions,
    ) -> Self {
        let read = Self {
            options,
            handle: Arc::clone(handle),
            topic: topic.to_owned(),
            cursor: None,
            key: None,
            spent: Duration::ZERO,
            bytes_max: PAGE_BYTES_MAX,
            filter: None,
            error: None,
        };
        read.at_cursor()
    }

    /// Applies the `read.cursor` option.
    fn at_cursor(mut self) -> Self {
        match self.options.cursor.take().map(|cursor| cursor.parse()) {
            Some(Ok(cursor)) => self.after(cursor),
            Some(Err(why)) => {
                self.error.get_or_insert_with(|| Error::invalid(why));
                self
            }
            None => self,
        }
    }

    /// Sets a `read.*` option by its name. An invalid name or value is reported when the builder is
    /// awaited.
    pub fn set(mut self, name: &str, value: &str) -> Self {
        let mut options = Options {
            read: self.options.clone(),
            ..Options::default()
        };
        match options.set(name, value) {
            Ok(()) => {
                if options.read.from != self.options.from {
                    self.cursor = None;
                }
                self.options = options.read;
            }
            Err(error) => {
                self.error.get_or_insert(error);
            }
        }
        self.at_cursor()
    }

    /// Reads only this partition. Default: all of them.
    pub fn partition(mut self, partition: u32) -> Self {
        self.options.partition = Some(partition);
        self
    }

    /// Where to start. Default: at the first record in the log.
    pub fn from(mut self, start: Start) -> Self {
        self.options.from = start;
        self.cursor = None;
        self
    }

    /// Where to end. Default: at the last record that was committed when the read began.
    pub fn until(mut self, end: End) -> Self {
        self.options.until = end;
        self
    }

    /// Reads these offsets of one partition, such as `100..200` or `100..`.
    pub fn offsets(mut self, offsets: impl RangeBounds<u64>) -> Self {
        self = self.from(match offsets.start_bound() {
            Bound::Included(offset) => Start::Offset(*offset),
            Bound::Excluded(offset) => Start::Offset(offset.saturating_add(1)),
            Bound::Unbounded => Start::Earliest,
        });
        self.options.until = match offsets.end_bound() {
            Bound::Included(offset) => End::Offset(offset.saturating_add(1)),
            Bound::Excluded(offset) => End::Offset(*offset),
            Bound::Unbounded => End::Tail,
        };
        self
    }

    /// Reads the records that were appended in this range of time.
    pub fn times(mut self, times: impl RangeBounds<SystemTime>) -> Self {
        self = self.from(match times.start_bound() {
            Bound::Included(time) | Bound::Excluded(time) => Start::Time(*time),
            Bound::Unbounded => Start::Earliest,
        });
        self.options.until = match times.end_bound() {
            Bound::Included(time) | Bound::Excluded(time) => End::Time(*time),
            Bound::Unbounded => End::Tail,
        };
        self
    }

    /// Reads the last `count` records of each partition.
    pub fn last(self, count: u64) -> Self {
        self.from(Start::Last(count)).until(End::Tail)
    }

    /// Continues where an earlier page ended. If the topic was deleted and recreated since then,
    /// the read fails with [`crate::ErrorKind::TopicMismatch`].
    pub fn after(mut self, cursor: Cursor) -> Self {
        let is_of_one_partition = cursor.onward.is_none();
        self.options.partition = is_of_one_partition.then_some(cursor.partition.get());
        self = self.from(Start::Offset(cursor.offset.get()));
        self.cursor = Some(cursor);
        self
    }

    /// The maximum number of records that the page may have. Default: 1000.
    pub fn limit(mut self, records: u32) -> Self {
        self.options.limit = records;
        self
    }

    /// Leaves out the batches that cannot match, for the HTTP gateway.
    #[doc(hidden)]
    pub fn filter_batches(mut self, filter: Arc<dyn BatchFilter>) -> Self {
        self.filter = Some(filter);
        self
    }

    /// Lowers the decompressed size at which the page ends, for the HTTP gateway.
    #[doc(hidden)]
    pub fn bytes_max(mut self, bytes: u32) -> Self {
        self.bytes_max = bytes.clamp(1, PAGE_BYTES_MAX);
        self
    }

    /// Reads page after page and returns their records. The limit applies to each page.
    #[must_use]
    pub fn stream(self) -> ReadStream {
        ReadStream {
            next: Some(self),
            reading: None,
            records: Vec::new().into_iter(),
        }
    }

    /// A page with only the newest record of a key.
    pub(crate) fn newest_of(mut self, key: Bytes, spent: Duration) -> Self {
        self.spent = spent;
        self.key = Some(key);
        self.from(Start::Earliest).until(End::Tail).limit(1)
    }

    /// Reads the page in a task, until the receiver is dropped. A stored future that is not polled
    /// would keep its turn from other reads, and run into its timeout.
    fn spawn_page(&self) -> oneshot::Receiver<Result<Page>> {
        let (mut sender, receiver) = oneshot::channel();
        let reading = self.clone().into_future();
        let cancel = self.handle.core.cancel.clone();
        self.handle.core.pool.note_need();
        self.handle.core.spawn(async move {
            let page = tokio::select! {
                biased;
                page = reading => page,
                () = sender.closed() => return,
                () = cancel.cancelled() => return,
            };
            // The stream may have been dropped.
            let _ = sender.send(page);
        });
        receiver
    }

    async fn page(mut self) -> Result<Page> {
        if let Some(error) = self.error {
            return Err(error);
        }
        self.handle.core.await_start(self.options.from).await?;
        let now_us = self.handle.core.cluster_clock.micros();
        self.options.from = self.options.from.at(now_us);

        let first = self.partition_page().await?;
        match self.onward() {
            Some(onward) => Box::pin(self.fill(first, onward)).await,
            None => Ok(first.page),
        }
    }

    /// The partition in which the page begins.
    fn first_partition(&self) -> PartitionId {
        match &self.cursor {
            Some(cursor) => cursor.partition,
            None => PartitionId::new(self.options.partition.unwrap_or(0)),
        }
    }

    /// Where the read starts in the later partitions. None if it is of one partition.
    fn onward(&self) -> Option<Start> {
        match (&self.cursor, self.options.partition) {
            (Some(cursor), _) => cursor.onward,
            (None, Some(_)) => None,
            (None, None) => Some(self.options.from),
        }
    }

    /// Adds the records of the later partitions to a page, until it is full.
    async fn fill(mut self, first: PartitionPage, onward: Start) -> Result<Page> {
        let PartitionPage {
            mut page,
            mut bytes,
            partitions,
        } = first;
        let limit = self.options.limit;
        let bytes_max = self.bytes_max;

        for partition in self.first_partition().get() + 1..partitions {
            let records = u32::try_from(page.records.len()).unwrap_or(u32::MAX);
            let bytes_left = bytes_max.saturating_sub(u32::try_from(bytes).unwrap_or(u32::MAX));
            if page.next.is_none() && (records >= limit || bytes_left == 0) {
                page.next = page.cursor_after_records();
            }
            if let Some(next) = &mut page.next {
                next.onward = Some(onward);
                break;
            }

            self = self.partition(partition).from(onward);
            self = self.limit(limit - records).bytes_max(bytes_left);
            let mut later = self.partition_page().await?;
            if later.page.topic_id != page.topic_id {
                let message = "the topic was deleted and created again during the read; read again";
                return Err(Error::new(ErrorCode::TOPIC_MISMATCH, message));
            }
            bytes += later.bytes;
            page.records.append(&mut later.page.records);
            page.next = later.page.next;
            page.tail = later.page.tail;
        }
        Ok(page)
    }

    /// Refuses an offset that would apply to several partitions.
    fn check_offsets(&self, partitions: u32) -> Result<()> {
        let Some(onward) = self.onward().filter(|_| partitions > 1) else {
            return Ok(());
        };
        if !matches!(onward, Start::Offset(_)) && !matches!(self.options.until, End::Offset(_)) {
            return Ok(());
        }

        let message = format!(
            "an offset belongs to one partition, and `{}` has {partitions}: name the partition to read",
            self.topic
        );
        Err(Error::invalid(message))
    }

    async fn partition_page(&self) -> Result<PartitionPage> {
        let core = &self.handle.core;
        let limit = core.options.client.request_timeout;
        let mut refused = None;
        let now = core.clock.monotonic();
        let silence = SilenceTimer::new(
            core.clock,
            core.pool.congested(),
            now.saturating_sub(self.spent),
        );
        let reading = self.retrying(&mut refused, &silence);
        if let Some(page) = silence.within(&core.executor, limit, reading).await {
            return page;
        }
        Err(refused.unwrap_or_else(|| {
            let message = format!("`{}` was not read: no answer within {limit:?}", self.topic);
            Error::new(ErrorCode::TIMEOUT, message).because(self.obstacle())
        }))
    }

    /// Why the read has no answer yet.
    fn obstacle(&self) -> Option<Error> {
        let core = &self.handle.core;
        let topic = core.topology.last_known(&self.topic)?;
        core.obstacle(self.partition_ref(topic.id), None)
    }

    /// Retries while that may help. The caller limits the time; `refused` keeps the last refusal
    /// for it.
    async fn retrying(
        &self,
        refused: &mut Option<Error>,
        silence: &SilenceTimer,
    ) -> Result<PartitionPage> {
        let mut attempts = LeaderAttempts::new(&self.handle.core);
        let mut collected = None;
        loop {
            let mut topic = TopicId::default();
            let Rejected { error, leader } = match self
                .attempt(&mut attempts, &mut topic, &mut collected, silence)
                .await
            {
                Ok(page) => return Ok(page),
                Err(rejected) => rejected,
            };
            let error = error.at(format_args!("{}/{}", self.topic, self.first_partition()));
            if !error.is_retryable() {
                return Err(error);
            }
            silence.note_failed_attempt();
            *refused = Some(error.clone());
            attempts
                .wait(self.partition_ref(topic), &error, leader)
                .await;
        }
    }

    fn partition_ref(&self, topic: TopicId) -> PartitionRef<'_> {
        PartitionRef {
            name: &self.topic,
            topic,
            partition: self.first_partition(),
        }
    }

    /// Reads the page once. `found` gets the id of the topic as soon as it is known.
    /// `collected` keeps the records that have arrived for the next attempt.
    async fn attempt(
        &self,
        attempts: &mut LeaderAttempts,
        found: &mut TopicId,
        collected: &mut Option<PageCollector>,
        silence: &SilenceTimer,
    ) -> Result<PartitionPage, Rejected> {
        attempts.begin();
        let core = &self.handle.core;
        let topic = match self.cursor.as_ref().and_then(|cursor| cursor.topic) {
            Some(id) => core.topic_with_id(&self.topic, id, "the cursor").await?,
            None => core.topic(&self.topic, false).await?,
        };
        *found = topic.id;
        let partitions = u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX);
        self.check_offsets(partitions)?;
        let id = self.first_partition();
        if partition(&topic, id).is_none() {
            let message = format!("there is no partition {id} of `{}`", self.topic);
            return Err(Error::new(ErrorCode::UNKNOWN_PARTITION, message).into());
        }
        let leader = attempts.leader(self.partition_ref(topic.id))?;
        collected.take_if(|pages| !pages.has_records_of(topic.id));
        let pages = collected.get_or_insert_with(|| {
            PageCollector::new(
                &self.topic,
                topic.id,
                id,
                self.params(),
                self.filter.clone(),
            )
        });
        let open = |pages: &mut PageCollector| -> Result<StreamOpen> {
            let (stream, params) = self.stream_params(&pages.begin_stream())?;
            Ok(core.stream_open(stream, topic.id, id, params))
        };
        let finished = |page, pages: &PageCollector| PartitionPage {
            page,
            bytes: pages.decoded_bytes(),
            partitions,
        };
        if self.key.is_none()
            && let Nearest::Follower(near) =
                core.nearest(self.partition_ref(topic.id), leader).await
        {
            let reading = self.read_from(near.wrap(open(pages)?), near.broker, pages, silence);
            if let Some(page) = core
                .try_follower(near, Some(silence), Box::pin(reading))
                .await
            {
                return Ok(finished(page, pages));
            }
        }
        let reading = self.read_from(open(pages)?, leader, pages, silence);
        let read = core
            .while_leader_unchanged(self.partition_ref(topic.id), leader, reading)
            .await;
        let page = read.map_err(Rejected::retry_if_topic_unknown)?;
        Ok(finished(page, pages))
    }

    async fn read_from(
        &self,
        open: StreamOpen,
        broker: BrokerId,
        pages: &mut PageCollector,
        silence: &SilenceTimer,
    ) -> Result<Page, Rejected> {
        let turns = &self.handle.core.turns;
        let _turn = turns.reads.acquire((open.topic, open.partition)).await;
        let (link, _slot) = self.handle.core.pool.stream_slot(Some(broker)).await?;
        let (mut sender, mut receiver) = link.open_raw(&open, PRIORITY_READ).await?;
        sender.finish();
        receiver.report_to(silence);
        loop {
            let Some(frame) = receiver.next().await? else {
                return Err(link.end_error().into());
            };
            if frame.header.kind == Kind::THROTTLED {
                let core = &self.handle.core;
                let notice = frame.decode()?;
                silence.note_throttled(&notice);
                core.report_quota(QuotaLimit::Deliver, &notice);
            } else if let Some(page) = pages.take(frame, &link)? {
                return Ok(page);
            }
        }
    }

    /// The type of the stream, and its parameters.
    fn stream_params(&self, params: &ReadParams) -> Result<(StreamType, Blob<1024>)> {
        if let Some(key) = &self.key {
            let length = key.len();
            let params = Blob::new(key.to_vec()).map(|key| NewestParams { key });
            let params = params.ok().and_then(|params| params.to_blob().ok());
            let too_long = || {
                let message = format!(
                    "a key of {length} bytes is in no compacted topic: their keys have at most {COMPACTED_KEY_BYTES_MAX}"
                );
                Error::invalid(message)
            };
            return Ok((StreamType::NEWEST, params.ok_or_else(too_long)?));
        }
        Ok((StreamType::READ, params.to_blob().unwrap_or_default()))
    }

    fn params(&self) -> ReadParams {
        let now_us = self.handle.core.cluster_clock.micros();
        ReadParams {
            from: self.options.from.to_wire(now_us),
            until: self.options.until.to_wire(now_us),
            records_max: self.options.limit,
            bytes_max: self.bytes_max,
        }
    }
}

impl IntoFuture for Read {
    type Output = Result<Page>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(on_any_executor(in_topic(self.topic.clone(), self.page())))
    }
}

/// The records of consecutive pages. A `Stream`.
pub struct ReadStream {
    next: Option<Read>,
    /// The result of `next`, once that read has begun.
    reading: Option<OnAnyExecutor<oneshot::Receiver<Result<Page>>>>,
    records: std::vec::IntoIter<Record>,
}

impl ReadStream {
    /// Returns the next record, and reads another page if it must. Returns `None` at the end, and
    /// after an error.
    ///
    /// Cancel-safe: if this future is dropped while it reads a page, the read continues, and the
    /// next call gets that page.
    ///
    /// # Errors
    /// An item is an error if a page could not be read.
    pub async fn next(&mut self) -> Option<Result<Record>> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }
}

impl Stream for ReadStream {
    type Item = Result<Record>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        loop {
            if let Some(record) = this.records.next() {
                return Poll::Ready(Some(Ok(record)));
            }
            let Some(read) = &this.next else {
                return Poll::Ready(None);
            };
            let reading = this
                .reading
                .get_or_insert_with(|| on_any_executor(read.spawn_page()));
            let page = ready!(Pin::new(reading).poll(cx));
            this.reading = None;
            let read = this.next.take();
            match page.unwrap_or_else(|_| Err(Error::closed("client"))) {
                Ok(page) => {
                    this.next = read.zip(page.next).map(|(read, cursor)| read.after(cursor));
                    this.records = page.records.into_iter();
                }
                Err(error) => return Poll::Ready(Some(Err(error))),
            }
        }
    }
}

impl fmt::Debug for ReadStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReadStream")
            .field("buffered", &self.records.len())
            .finish_non_exhaustive()
    }
}
