//! The partitions of a subscription: their feeds, and the order in which their records are
//! returned.

use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quorate_protocol::{Offset, PartitionId, TopicId};
use tokio::sync::oneshot;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::config::SubscribeOptions;
use crate::consumer::decode::BatchReader;
use crate::consumer::feed::{BacklogWatch, Feed};
use crate::consumer::feed_progress::{FeedProgress, NEVER};
use crate::consumer::order::{Choice, TimeOrder};
use crate::consumer::partition_reader::{NextRecord, PartitionReader};
use crate::consumer::prefetch::Prefetch;
use crate::consumer::queue::{PartitionQueue, QueueItem, SubscriptionSignals};
use crate::consumer::record_ref::{RecordRef, visit_records};
use crate::consumer::time_slice::TimeSlice;
use crate::consumer::tombstones::ExpiredTombstones;
use crate::core::Core;
use crate::error::{Error, Result};
use crate::position::{End, Start};
use crate::record::Record;
use crate::runtime::any_executor::on_any_executor;
use crate::runtime::timers::{Sleep, Timers};

/// A topic of a subscription.
#[derive(Debug, Clone)]
pub(super) struct FollowedTopic {
    pub(super) name: Arc<str>,
    pub(super) id: TopicId,
}

/// Follows partitions, and returns their records in turn or in the order of their times.
#[derive(Debug)]
pub(super) struct MergedPartitions {
    pub(super) core: Arc<Core>,
    pub(super) options: SubscribeOptions,
    pub(super) signals: Arc<SubscriptionSignals>,
    pub(super) readers: Vec<PartitionReader>,
    pub(super) slice: TimeSlice,
    prefetch: Prefetch,
    /// Index of the partition that is being read.
    turn: usize,
    /// Errors to return before the next record.
    pub(super) errors: VecDeque<Error>,
    starting: Vec<oneshot::Receiver<Result<()>>>,
    order: TimeOrder,
    order_timer: Option<Pin<Box<Sleep>>>,
    /// Ends the feeds.
    feeds: Option<(CancellationToken, DropGuard)>,
}

impl MergedPartitions {
    pub(super) fn new(core: &Arc<Core>, options: SubscribeOptions) -> Self {
        let cancel = CancellationToken::new();
        Self {
            core: Arc::clone(core),
            signals: Arc::new(SubscriptionSignals::of(options.audience)),
            readers: Vec::new(),
            prefetch: Prefetch::new(options.prefetch_bytes),
            slice: TimeSlice::new(core),
            turn: 0,
            errors: VecDeque::new(),
            starting: Vec::new(),
            order: TimeOrder::new(options.ordered_within),
            order_timer: None,
            feeds: Some((cancel.clone(), cancel.drop_guard())),
            options,
        }
    }

    /// Cancelled when the subscription ends. None after its end.
    pub(super) fn cancelled(&self) -> Option<CancellationToken> {
        let (cancel, _) = self.feeds.as_ref()?;
        Some(cancel.clone())
    }

    /// Adds a partition and starts its feed. [`Self::started`] tells whether a broker has accepted
    /// it.
    pub(super) fn add(&mut self, topic: &FollowedTopic, partition: PartitionId, start: Start) {
        let Some(cancel) = self.cancelled() else {
            return;
        };
        let queue = Arc::new(PartitionQueue::new(
            partition,
            &self.signals,
            &self.prefetch,
        ));
        let now_us = self.core.cluster_clock.micros();
        let filter = &self.options.filter;
        let feed = Feed {
            core: Arc::clone(&self.core),
            topic: Arc::clone(&topic.name),
            topic_id: topic.id,
            queue: Arc::clone(&queue),
            start: start.to_wire(now_us),
            until: self.options.until.to_wire(now_us),
            filter: (!filter.is_empty()).then(|| filter.clone()),
            on_truncated: self.options.on_truncated,
            when_slow: self.options.when_slow,
            counted_for: self.options.counted_for.clone(),
            marks_within: self.options.ordered_within,
            group: None,
            progress: FeedProgress::default(),
            backlog: BacklogWatch::default(),
            tombstones: match start {
                // An offset does not say when its reader began.
                Start::Offset(next) => ExpiredTombstones::resumed(Offset::new(next), Offset::ZERO),
                _ => ExpiredTombstones::default(),
            },
        };
        let (started, starting) = oneshot::channel();
        let fed = Arc::clone(&queue);
        let abandoned = move |error| fed.push(QueueItem::Failed(error));
        self.core.pool.note_need();
        self.core.spawn_or(feed.run(cancel, started), abandoned);
        self.starting.push(starting);
        let mut reader = PartitionReader::new(queue, Arc::clone(&topic.name), topic.id);
        reader.expiry = Some(self.core.expiry(&topic.name));
        self.readers.push(reader);
    }

    /// Removes and returns the partitions that have ended. The batch that is being read stays the
    /// current one.
    pub(super) fn take_done(&mut self) -> Vec<PartitionReader> {
        let before = self.readers.iter().take(self.turn);
        self.turn = before.filter(|reader| !reader.is_done()).count();
        // Only the first partitions of a subscription are waited for.
        self.starting.clear();
        self.readers
            .extract_if(.., |reader| reader.is_done())
            .collect()
    }

    /// Ends the subscription.
    pub(super) fn close(&mut self) {
        self.feeds = None;
        self.readers.clear();
    }

    /// Waits until brokers have accepted every partition that was added.
    pub(super) async fn started(&mut self) -> Result<()> {
        // Together, so that a silent partition does not hide the refusal of another.
        let starting = std::mem::take(&mut self.starting).into_iter();
        let mut starting: FuturesUnordered<_> = starting.map(on_any_executor).collect();
        while let Some(started) = starting.next().await {
            started.map_err(|_| Error::closed("subscription"))??;
        }
        Ok(())
    }

    /// Runs `work` until the subscription or the client ends.
    pub(super) fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        let Some(cancel) = self.cancelled() else {
            return;
        };
        let client = self.core.cancel.clone();
        self.core.spawn(async move {
            let work = cancel.run_until_cancelled(work);
            client.run_until_cancelled(work).await;
        });
    }

    /// How many committed records were not returned yet, as far as the client knows.
    pub(super) fn lag(&self) -> u64 {
        self.readers.iter().filter_map(PartitionReader::lag).sum()
    }

    /// Ready once every committed record has been returned, or when the subscription ends.
    pub(super) fn caught_up(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut caught_up = self.signals.caught_up.subscribe();
        async move {
            // A subscription that has ended has nothing left to catch up with.
            let _ = on_any_executor(caught_up.wait_for(|caught_up| *caught_up)).await;
        }
    }

    /// The next record of the batch that is being read. Nearly all records are returned here.
    #[inline]
    pub(super) fn next_in_batch(&mut self) -> Option<Result<Record>> {
        if !self.errors.is_empty() {
            return None;
        }
        self.readers.get_mut(self.turn)?.next_in_batch()
    }

    /// Up to `max` records after `first`. An error after them comes with the next call.
    pub(super) fn more(&mut self, first: Record, max: usize) -> Vec<Record> {
        let mut records = vec![first];
        if let Err(error) = self.append(&mut records, max) {
            self.errors.push_front(error);
        }
        records
    }

    fn append(&mut self, records: &mut Vec<Record>, max: usize) -> Result<()> {
        while records.len() < max
            && let Some(record) = self.try_record()
        {
            records.push(record?);
            // No error is waiting, or it would have come first.
            if let Some(batch) = self.current_batch() {
                batch.append_to(records, max)?;
            }
        }
        Ok(())
    }

    /// Passes `first` and further records to `visit`, up to `max` in all, and returns their number.
    /// An error after them comes with the next call.
    pub(super) fn visit(
        &mut self,
        first: &Record,
        max: usize,
        mut visit: impl FnMut(RecordRef<'_>),
    ) -> usize {
        visit(first.into());
        let mut visited = 1;
        if let Err(error) = self.visit_more(&mut visited, max, &mut visit) {
            self.errors.push_front(error);
        }
        visited
    }

    fn visit_more(
        &mut self,
        visited: &mut usize,
        max: usize,
        visit: &mut impl FnMut(RecordRef<'_>),
    ) -> Result<()> {
        while *visited < max
            && let Some(record) = self.try_record()
        {
            visit((&record?).into());
            *visited += 1;
            // No error is waiting, or it would have come first.
            if let Some(batch) = self.current_batch() {
                visit_records(batch, visited, max, visit)?;
            }
        }
        Ok(())
    }

    fn current_batch(&mut self) -> Option<&mut BatchReader> {
        self.readers.get_mut(self.turn)?.current_batch()
    }

    pub(super) fn is_over(&self) -> bool {
        self.readers.iter().all(PartitionReader::is_done)
    }

    /// Whether a partition has ended with an error, and the program has been given that error.
    pub(super) fn has_returned_failure(&self) -> bool {
        self.errors.is_empty() && self.readers.iter().any(PartitionReader::has_failed)
    }

    /// The next record or error that can be returned now.
    pub(super) fn try_record(&mut self) -> Option<Result<Record>> {
        if let Some(error) = self.errors.pop_front() {
            return Some(Err(error));
        }
        if let Some(item) = self.next_in_batch() {
            return Some(item);
        }
        if self.is_ordered() {
            self.try_in_order().ok()
        } else {
            let item = self.try_in_turn();
            self.pass_boundaries();
            item
        }
    }

    /// Whether partitions that are added to a topic are read too.
    pub(super) fn follows_all(&self) -> bool {
        self.options.partitions.is_empty() && self.options.until == End::Never
    }

    /// Lets each partition go on whose parents have returned their records before its boundary.
    #[inline]
    fn pass_boundaries(&self) {
        let has_held = &self.signals.has_held;
        if !has_held.load(Ordering::Relaxed) || !has_held.swap(false, Ordering::Acquire) {
            return;
        }
        let read_until = |reader: &PartitionReader| {
            if reader.is_done() && !reader.has_failed() {
                Some(NEVER)
            } else {
                reader.position()
            }
        };
        let positions = self.readers.iter();
        let positions = positions.map(|one| ((one.topic_id(), one.queue.id), read_until(one)));
        let positions: BTreeMap<_, _> = positions.collect();

        for reader in &self.readers {
            let is_read = |parent, end| match positions.get(&(reader.topic_id(), parent)) {
                Some(position) => *position >= Some(end),
                None => !self.follows_all(),
            };
            if reader.queue.try_pass(is_read) {
                has_held.store(true, Ordering::Relaxed);
            }
        }
    }

    fn is_ordered(&self) -> bool {
        !self.options.ordered_within.is_zero()
    }

    /// The next batch of the next partition that has one.
    fn try_in_turn(&mut self) -> Option<Result<Record>> {
        // The batch has ended. Otherwise it would stay in memory until its partition's next turn.
        if let Some(reader) = self.readers.get_mut(self.turn) {
            reader.finish_batch();
        }
        for _ in 0..self.readers.len() {
            self.turn = (self.turn + 1) % self.readers.len().max(1);
            let reader = self.readers.get_mut(self.turn)?;
            if reader.has_input()
                && let NextRecord::Ready(item) = reader.take()
            {
                return Some(*item);
            }
        }
        None
    }

    /// The earliest batch, once no partition can have an earlier one or the wait is over. An error
    /// is the time at which that is the case, if it is known.
    fn try_in_order(&mut self) -> std::result::Result<Result<Record>, Option<Duration>> {
        let now = self.core.clock.monotonic();
        loop {
            self.pass_boundaries();
            let upcoming = self.readers.iter_mut().map(PartitionReader::upcoming);
            match self.order.choose(upcoming, now) {
                Choice::Read { index, late } => {
                    self.turn = index;
                    let Some(reader) = self.readers.get_mut(index) else {
                        return Err(None);
                    };
                    reader.set_late(late);
                    if let Some(NextRecord::Ready(item)) = reader.take_one() {
                        return Ok(*item);
                    }
                }
                Choice::WaitUntil(time) => return Err(Some(time)),
                Choice::Wait => {
                    // No batch can be read before each partition with a backlog has had a turn.
                    self.readers.iter_mut().for_each(PartitionReader::block);
                    return Err(None);
                }
            }
        }
    }

    /// What to return after nothing was ready: notes whether every committed record was returned,
    /// and wakes the task when a record has waited long enough for the other partitions.
    pub(super) fn poll_wait(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Record>>> {
        let is_behind = |reader: &PartitionReader| reader.lag() != Some(0);
        self.signals.caught_up.send_if_modified(|caught_up| {
            let catches_up = !*caught_up && !self.readers.iter().any(is_behind);
            *caught_up |= catches_up;
            catches_up
        });
        self.slice.end();
        self.order_timer = None;
        if !self.is_ordered() {
            return Poll::Pending;
        }
        let was_over = self.is_over();
        match self.try_in_order() {
            Ok(item) => Poll::Ready(Some(item)),
            Err(None) => {
                // The last partition ended just now: the next poll reports the end.
                if self.is_over() && !was_over {
                    cx.waker().wake_by_ref();
                }
                Poll::Pending
            }
            Err(Some(until)) => {
                let left = until.saturating_sub(self.core.clock.monotonic());
                let mut order_timer = Box::pin(self.core.executor.sleep(left));
                if order_timer.as_mut().poll(cx).is_ready() {
                    cx.waker().wake_by_ref();
                }
                self.order_timer = Some(order_timer);
                Poll::Pending
            }
        }
    }
}
