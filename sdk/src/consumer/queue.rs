//! The queue between a partition's feed and its subscription. The prefetch bounds its size.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_protocol::{HybridTime, Offset, PartitionId, RecordBatch};
use tokio::sync::{Notify, watch};

use crate::consumer::prefetch::{Prefetch, PrefetchShare};
use crate::error::Error;
use crate::record::Gap;

/// An item of a partition, in order.
#[derive(Debug)]
pub(super) enum QueueItem {
    /// The records from `from` on and before `until`.
    Batch {
        batch: RecordBatch,
        from: Offset,
        until: Offset,
        broker: Arc<str>,
        /// The monotonic time of its arrival.
        arrived: Duration,
    },
    /// The application does not want the records before this offset.
    Skipped(Offset),
    /// Records are missing here.
    Missing(Gap),
    /// The partition cannot be read any further.
    Failed(Error),
    /// The requested end.
    Done,
}

/// Shared by a subscription and its feeds. Wakes the task that waits for records.
#[derive(Debug)]
pub(crate) struct SubscriptionSignals {
    waker: Mutex<Option<Waker>>,
    /// Whether every committed record was returned at some time.
    pub(super) caught_up: watch::Sender<bool>,
    /// How many subscribers the subscription counts for.
    pub(super) audience: watch::Sender<u32>,
    /// Whether a partition may wait for its parents.
    pub(super) has_held: AtomicBool,
}

impl Default for SubscriptionSignals {
    fn default() -> Self {
        Self::of(1)
    }
}

impl SubscriptionSignals {
    /// Signals for a subscription that counts for `audience` subscribers.
    pub(super) fn of(audience: u32) -> Self {
        Self {
            waker: Mutex::default(),
            caught_up: watch::Sender::new(false),
            audience: watch::Sender::new(audience),
            has_held: AtomicBool::new(false),
        }
    }

    pub(crate) fn register(&self, waker: &Waker) {
        let mut kept = self.waker.lock();
        match kept.as_mut() {
            Some(kept) => kept.clone_from(waker),
            None => *kept = Some(waker.clone()),
        }
    }

    pub(crate) fn wake(&self) {
        if let Some(waker) = self.waker.lock().take() {
            waker.wake();
        }
    }
}

/// The queue of one partition.
#[derive(Debug)]
pub(super) struct PartitionQueue {
    pub(super) id: PartitionId,
    pub(super) signals: Arc<SubscriptionSignals>,
    pub(super) share: PrefetchShare,
    /// Why the last stream to the leader failed or could not be opened. None while one is open.
    pub(super) last_failure: Mutex<Option<Error>>,
    /// Notified when the partition no longer waits for its parents.
    pub(super) passed: Notify,
    inner: Mutex<QueueState>,
    /// Changes under that lock. A subscription passes over its quiet partitions without the lock.
    has_items: AtomicBool,
}

#[derive(Debug, Default)]
struct QueueState {
    items: VecDeque<QueueItem>,
    /// None until a broker has accepted the subscription.
    high_watermark: Option<Offset>,
    start: Option<Offset>,
    /// Every further record is later.
    mark: HybridTime,
    /// The partitions that must be read up to an offset before this one continues.
    parents: Vec<(PartitionId, Offset)>,
}

impl PartitionQueue {
    pub(super) fn new(
        id: PartitionId,
        signals: &Arc<SubscriptionSignals>,
        prefetch: &Prefetch,
    ) -> Self {
        Self {
            id,
            signals: Arc::clone(signals),
            share: prefetch.share(),
            last_failure: Mutex::default(),
            passed: Notify::new(),
            inner: Mutex::default(),
            has_items: AtomicBool::new(false),
        }
    }

    pub(super) fn push(&self, item: QueueItem) {
        match &item {
            QueueItem::Batch { batch, .. } => self.share.hold(batch.len()),
            QueueItem::Failed(_) | QueueItem::Done => self.share.close(),
            QueueItem::Skipped(_) | QueueItem::Missing(_) => {}
        }
        self.change_items(|items| items.push_back(item));
        self.signals.wake();
    }

    /// Moves the position to `next`, after the records that are queued already.
    pub(super) fn skip_to(&self, next: Offset) {
        // An application that reads slowly leaves one item here, however much is skipped.
        self.change_items(|items| match items.back_mut() {
            Some(QueueItem::Skipped(last)) => *last = next,
            _ => items.push_back(QueueItem::Skipped(next)),
        });
        self.signals.wake();
    }

    pub(super) fn pop(&self) -> Option<QueueItem> {
        self.change_items(VecDeque::pop_front)
    }

    fn change_items<T>(&self, change: impl FnOnce(&mut VecDeque<QueueItem>) -> T) -> T {
        let items = &mut self.inner.lock().items;
        let result = change(items);
        self.has_items.store(!items.is_empty(), Ordering::Release);
        result
    }

    /// An item that arrives after the waker was registered is seen here, or wakes the task.
    #[inline]
    pub(super) fn has_items(&self) -> bool {
        self.has_items.load(Ordering::Acquire)
    }

    pub(super) fn has_batch(&self) -> bool {
        let is_batch = |item: &QueueItem| matches!(item, QueueItem::Batch { .. });
        self.inner.lock().items.iter().any(is_batch)
    }

    /// Whether there is an item; for a batch, its time and when it arrived.
    pub(super) fn peek(&self) -> Option<Option<(HybridTime, Duration)>> {
        let inner = self.inner.lock();
        Some(match inner.items.front()? {
            QueueItem::Batch { batch, arrived, .. } => Some((batch.append_time(), *arrived)),
            _ => None,
        })
    }

    /// Notes that every further record is later than `time`.
    pub(super) fn note_mark(&self, time: HybridTime) {
        {
            let mut inner = self.inner.lock();
            inner.mark = inner.mark.max(time);
        }
        self.signals.wake();
    }

    /// Lets the partition wait at a boundary for these parents, or for none.
    pub(super) fn hold(&self, parents: &[(PartitionId, Offset)]) {
        self.inner.lock().parents = parents.to_vec();
        self.signals.has_held.store(true, Ordering::Release);
        self.signals.wake();
    }

    pub(super) fn is_held(&self) -> bool {
        !self.inner.lock().parents.is_empty()
    }

    /// Ends the wait if each parent `is_read` up to its offset. Returns whether it goes on.
    pub(super) fn try_pass(&self, is_read: impl Fn(PartitionId, Offset) -> bool) -> bool {
        let parents = &mut self.inner.lock().parents;
        while parents.pop_if(|(at, end)| is_read(*at, *end)).is_some() {
            if parents.is_empty() {
                self.passed.notify_one();
            }
        }
        !parents.is_empty()
    }

    pub(super) fn mark(&self) -> HybridTime {
        self.inner.lock().mark
    }

    pub(super) fn accepted(&self, start: Offset, high_watermark: Offset) {
        {
            let mut inner = self.inner.lock();
            inner.start.get_or_insert(start);
            inner.high_watermark = Some(high_watermark);
        }
        self.signals.wake();
    }

    /// Records up to `offset` are committed.
    pub(super) fn committed(&self, offset: Offset) {
        {
            let mut inner = self.inner.lock();
            let known = inner.high_watermark.unwrap_or(Offset::ZERO);
            inner.high_watermark = Some(known.max(offset));
        }
        self.signals.wake();
    }

    pub(super) fn high_watermark(&self) -> Option<Offset> {
        self.inner.lock().high_watermark
    }

    /// Sets the position to the start of a gap, until the gap is returned.
    pub(super) fn start_at_gap(&self, missing: Offset) {
        self.inner.lock().start.get_or_insert(missing);
    }

    /// The first offset, if it is known.
    pub(super) fn start(&self) -> Option<Offset> {
        self.inner.lock().start
    }
}
