//! The result of one batch: stored once, shared by the deliveries of its messages, and reported to
//! the application's sink.

use std::fmt;
use std::num::NonZeroU64;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Poll, Waker};

use parking_lot::Mutex;
use quorate_protocol::{ErrorCode, HybridTime, KnownRecord, Offset, PartitionId, Term};

use crate::error::{Error, Result};
use crate::producer::failures::{BatchCallers, BatchFailure};
use crate::record::Receipt;
use crate::record::level::AckLevel;
use crate::runtime::clock::time_of;
use crate::telemetry::{ClientSpan, Ending};

/// Receives the results of messages that were sent with a tag, in one report per batch.
///
/// For applications that would otherwise await a large number of deliveries: a report does no work
/// per message until its methods are called.
pub trait ReportSink: fmt::Debug + Send + Sync {
    /// Called once for each batch with a tagged message, when it was acknowledged or has failed.
    /// Runs on the client's executor and must not block.
    fn batch_ended(&self, report: BatchReport);
}

/// The results of the messages of one batch.
pub struct BatchReport {
    state: Arc<BatchState>,
    tags: Vec<Option<NonZeroU64>>,
}

impl BatchReport {
    /// The name of the topic.
    #[must_use]
    pub fn topic(&self) -> &str {
        &self.state.destination.topic
    }

    /// The partition.
    #[must_use]
    pub fn partition(&self) -> PartitionId {
        self.state.destination.partition
    }

    /// How many messages this report covers, in the order in which they were sent. Messages after
    /// the last one with a tag are not included.
    #[must_use]
    pub fn len(&self) -> usize {
        self.tags.len()
    }

    /// Always false: a batch without a tagged message is not reported.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.tags.is_empty()
    }

    /// The tag of the message at `index`, if it was sent with one.
    #[must_use]
    pub fn tag(&self, index: usize) -> Option<NonZeroU64> {
        *self.tags.get(index)?
    }

    /// Whether every message has its receipt. Cheaper than a call of [`Self::receipt`] for each.
    #[must_use]
    pub fn is_acked(&self) -> bool {
        self.state.is_acked()
    }

    /// The receipt of the message at `index`.
    ///
    /// # Errors
    /// The message failed, its outcome is unknown, or the report has no message at `index`.
    pub fn receipt(&self, index: usize) -> Result<Receipt> {
        let known = u32::try_from(index)
            .ok()
            .filter(|_| index < self.tags.len());
        let ended = known.and_then(|index| self.state.receipt_of(index));
        ended.unwrap_or_else(|| {
            let message = format!("the batch has no message {index}");
            Err(Error::new(ErrorCode::INVALID_ARGUMENT, message))
        })
    }
}

impl fmt::Debug for BatchReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BatchReport")
            .field("topic", &self.topic())
            .field("partition", &self.partition())
            .field("messages", &self.len())
            .finish_non_exhaustive()
    }
}

/// The partition that batches are sent to, and the sink that receives reports on them.
#[derive(Debug)]
pub(super) struct Destination {
    pub(super) topic: Arc<str>,
    pub(super) partition: PartitionId,
    /// Weak, because a sink may keep reports, and each report holds this value. The lane holds the
    /// sink.
    sink: Option<Weak<dyn ReportSink>>,
    /// Messages with a result.
    answered: AtomicU64,
}

impl Destination {
    pub(super) fn new(
        topic: Arc<str>,
        partition: PartitionId,
        sink: Option<&Arc<dyn ReportSink>>,
    ) -> Arc<Self> {
        Arc::new(Self {
            topic,
            partition,
            sink: sink.map(Arc::downgrade),
            answered: AtomicU64::new(0),
        })
    }

    /// How many messages have a result.
    pub(super) fn answered(&self) -> u64 {
        self.answered.load(Ordering::Relaxed)
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.topic, self.partition)
    }
}

/// The result of a batch.
#[derive(Debug, Clone)]
pub(super) enum Settled {
    /// It is in the log.
    Acked {
        base_offset: Option<Offset>,
        term: Term,
        append_time: HybridTime,
        level: AckLevel,
        duplicate: bool,
    },
    /// It was sent with level `none`, which promises nothing.
    Sent,
    /// The log already had every record of it.
    Known,
    /// It failed, or its outcome is unknown.
    Failed(Error),
}

/// What the deliveries of one batch wait for.
#[derive(Debug)]
pub(super) struct BatchState {
    destination: Arc<Destination>,
    progress: Mutex<BatchProgress>,
}

#[derive(Debug, Default)]
struct BatchProgress {
    settled: Option<Settled>,
    /// How many messages were sent in the batch.
    messages: u32,
    /// The tags of the messages, up to the last message with a tag.
    tags: Vec<Option<NonZeroU64>>,
    /// Records that were removed because the topic has an earlier copy, each with the index at
    /// which it was sent. Sorted.
    known: Vec<KnownRecord>,
    /// What the acknowledgement of those copies promises.
    known_level: Option<AckLevel>,
    wakers: Vec<Option<Waker>>,
    callers: BatchCallers,
    failure: Option<Box<BatchFailure>>,
    /// The messages whose call has returned an error before they had a result.
    reported: Vec<RangeInclusive<u32>>,
    /// The spans of the messages without a result, each with the index of its message.
    spans: Vec<(u32, ClientSpan)>,
    /// The messages that name their partition, ascending.
    named: Vec<RangeInclusive<u32>>,
    /// The batches that its messages have moved to, each with their ascending indexes in this one.
    /// This batch is locked before those.
    moved: Vec<(Vec<u32>, Arc<BatchState>)>,
    /// The batch that its messages have moved from.
    origin: Weak<BatchState>,
}

/// Stands for all messages of a batch.
pub(super) const WHOLE_BATCH: u32 = u32::MAX;

impl BatchProgress {
    /// The index at which a record was sent, before the known records were removed.
    fn first_index(&self, index: u32) -> u32 {
        let known = self.known.iter();
        known.fold(index, |first, removed| {
            first + u32::from(removed.index <= first)
        })
    }

    fn is_named(&self, index: u32) -> bool {
        let at = self.named.partition_point(|named| *named.end() < index);
        self.named
            .get(at)
            .is_some_and(|named| named.contains(&index))
    }

    /// The batch that a message has moved to, and its index there.
    #[inline]
    fn moved_to(&self, index: u32) -> Option<(&BatchState, u32)> {
        self.moved.iter().find_map(|(indexes, state)| {
            let at = indexes.binary_search(&index).ok()?;
            Some((&**state, u32::try_from(at).ok()?))
        })
    }

    /// What a batch of these messages takes over.
    fn take_part(&mut self, indexes: &[u32]) -> Self {
        let mut part = Self {
            callers: self.callers.clone(),
            ..Self::default()
        };
        for (at, index) in (0..).zip(indexes) {
            part.messages += 1;
            if let Some(tag) = self.tags.get_mut(*index as usize).and_then(Option::take) {
                part.tags.resize(at as usize, None);
                part.tags.push(Some(tag));
            }
            if self.is_named(*index) {
                part.named.push(at..=at);
            }
            if self.reported.iter().any(|range| range.contains(index)) {
                part.reported.push(at..=at);
            }
        }

        for (index, span) in std::mem::take(&mut self.spans) {
            match indexes.binary_search(&index).map(u32::try_from) {
                Ok(Ok(at)) => part.spans.push((at, span)),
                _ => self.spans.push((index, span)),
            }
        }
        part
    }

    fn count_reported(&mut self) {
        if let Some(failure) = &mut self.failure {
            for index in self.reported.drain(..).flatten() {
                failure.mark_read(index as usize);
            }
        }
    }
}

impl BatchState {
    pub(super) fn new(destination: &Arc<Destination>) -> Arc<Self> {
        Arc::new(Self {
            destination: Arc::clone(destination),
            progress: Mutex::default(),
        })
    }

    /// Notes the size, the tags and the callers of a batch that takes no more messages.
    pub(super) fn seal(&self, messages: u32, tags: Vec<Option<NonZeroU64>>, callers: BatchCallers) {
        let mut progress = self.progress.lock();
        progress.messages = messages;
        progress.tags = tags;
        progress.callers = callers;
    }

    pub(super) fn has_tags(&self) -> bool {
        !self.progress.lock().tags.is_empty()
    }

    pub(super) fn take_callers(&self) -> BatchCallers {
        std::mem::take(&mut self.progress.lock().callers)
    }

    /// Must precede [`Self::settle`], so that no error is read without being noted.
    pub(super) fn set_failure(&self, failure: BatchFailure) {
        let mut progress = self.progress.lock();
        progress.failure = Some(Box::new(failure));
        progress.count_reported();
    }

    /// Counts an earlier or later failure of these messages as read.
    pub(super) fn mark_reported(&self, indexes: RangeInclusive<u32>) {
        let mut progress = self.progress.lock();
        for (state, at) in indexes.clone().filter_map(|index| progress.moved_to(index)) {
            state.mark_reported(at..=at);
        }
        progress.reported.push(indexes);
        progress.count_reported();
    }

    /// Stores the result, wakes the deliveries, and reports to the sink. Later results are ignored.
    pub(super) fn settle(self: &Arc<Self>, settled: Settled) {
        let settled = match settled {
            Settled::Failed(error) => Settled::Failed(error.in_topic(&self.destination.topic)),
            settled => settled,
        };

        let (wakers, tags, origin) = {
            let mut progress = self.progress.lock();
            if progress.settled.is_some() {
                return;
            }
            progress.settled = Some(settled);
            self.end_spans(&mut progress);
            // Under the lock, so that a message whose result was read is not in flight.
            let rest = u64::from(progress.messages).saturating_sub(progress.known.len() as u64);
            self.destination.answered.fetch_add(rest, Ordering::Relaxed);
            let wakers = std::mem::take(&mut progress.wakers);
            let origin = progress.origin.upgrade();
            (wakers, std::mem::take(&mut progress.tags), origin)
        };

        let destination = &self.destination;
        wakers.into_iter().flatten().for_each(Waker::wake);
        if let Some(origin) = origin {
            origin.wake_deliveries();
        }
        if !tags.is_empty()
            && let Some(sink) = destination.sink.as_ref().and_then(Weak::upgrade)
        {
            let state = Arc::clone(self);
            sink.batch_ended(BatchReport { state, tags });
        }
    }

    /// Removes records that are committed already, at this level. `known` has their indexes in the
    /// batch as it is now, ascending.
    pub(super) fn remove_known(&self, known: &[KnownRecord], level: AckLevel) {
        let mut progress = self.progress.lock();
        progress.known_level = Some(level);
        let known: Vec<_> = known
            .iter()
            .map(|record| KnownRecord {
                index: progress.first_index(record.index),
                ..*record
            })
            .collect();
        if progress.settled.is_none() {
            self.destination
                .answered
                .fetch_add(known.len() as u64, Ordering::Relaxed);
        }
        progress.known.extend(known);
        progress.known.sort_unstable();
        self.end_spans(&mut progress);
        drop(progress);
        self.wake_deliveries();
    }

    /// Wakes the deliveries of this batch, and of those that its messages have moved from.
    fn wake_deliveries(&self) {
        let mut progress = self.progress.lock();
        // The slots stay: each delivery that continues waiting uses its own again.
        let wakers = progress.wakers.iter_mut().filter_map(Option::take);
        let wakers: Vec<_> = wakers.collect();
        let origin = progress.origin.upgrade();
        drop(progress);

        wakers.into_iter().for_each(Waker::wake);
        if let Some(origin) = origin {
            origin.wake_deliveries();
        }
    }

    /// Notes which messages name their partition.
    pub(super) fn set_named(&self, named: Vec<RangeInclusive<u32>>) {
        self.progress.lock().named = named;
    }

    /// Whether a message names its partition. `index` is that in the batch as it is now.
    pub(super) fn is_named(&self, index: u32) -> bool {
        let progress = self.progress.lock();
        progress.is_named(progress.first_index(index))
    }

    /// Makes a new batch of some messages, from which their deliveries then read their results.
    /// `indexes` are those in the batch as it is now. [`Self::finish_move`] must follow.
    pub(super) fn split_off(self: &Arc<Self>, indexes: &[u32], to: &Arc<Destination>) -> Arc<Self> {
        let mut progress = self.progress.lock();
        let indexes: Vec<_> = indexes.iter().map(|at| progress.first_index(*at)).collect();
        let state = Arc::new(Self {
            destination: Arc::clone(to),
            progress: Mutex::new(BatchProgress {
                origin: Arc::downgrade(self),
                ..progress.take_part(&indexes)
            }),
        });

        let answered = &self.destination.answered;
        answered.fetch_add(indexes.len() as u64, Ordering::Relaxed);
        progress.moved.push((indexes, Arc::clone(&state)));
        state
    }

    /// Reports the messages that have not moved, which are those that the topic had already.
    pub(super) fn finish_move(&self) {
        let mut progress = self.progress.lock();
        let indexes: Vec<_> = progress.known.iter().map(|record| record.index).collect();
        let known = (0..).zip(&progress.known);
        let known = known.map(|(index, record)| KnownRecord { index, ..*record });
        let rest = BatchProgress {
            known: known.collect(),
            known_level: progress.known_level,
            ..progress.take_part(&indexes)
        };
        drop(progress);

        let rest = Arc::new(Self {
            destination: Arc::clone(&self.destination),
            progress: Mutex::new(rest),
        });
        rest.settle(Settled::Known);
    }

    /// Ends the span when its message has a result, whether or not a delivery waits for that.
    #[cold]
    pub(super) fn add_span(&self, index: u32, span: ClientSpan) {
        let mut progress = self.progress.lock();
        match progress.moved_to(index) {
            Some((state, index)) => state.add_span(index, span),
            None => self.end_or_keep(&mut progress, index, span),
        }
    }

    /// Runs under the lock, so that a program which has read a result can export its span and exit.
    fn end_spans(&self, progress: &mut BatchProgress) {
        for (index, span) in std::mem::take(&mut progress.spans) {
            self.end_or_keep(progress, index, span);
        }
    }

    fn end_or_keep(&self, progress: &mut BatchProgress, index: u32, mut span: ClientSpan) {
        match self.receipt(progress, index) {
            Some(result) => span.end(Ending::of(&result)),
            None => progress.spans.push((index, span)),
        }
    }

    /// Whether the batch has a result that is not a failure.
    pub(super) fn is_acked(&self) -> bool {
        let settled = &self.progress.lock().settled;
        matches!(settled, Some(settled) if !matches!(settled, Settled::Failed(_)))
    }

    pub(super) fn destination(&self) -> &Destination {
        &self.destination
    }

    /// The result of one message, if there is one.
    pub(super) fn receipt_of(&self, index: u32) -> Option<Result<Receipt>> {
        self.read(&mut self.progress.lock(), index)
    }

    /// Like [`Self::receipt_of`], but a failure does not count as read.
    pub(super) fn peek(&self, index: u32) -> Option<Result<Receipt>> {
        self.receipt(&self.progress.lock(), index)
    }

    /// The result of one message. Without one, keeps the waker at `slot`, which is assigned at the
    /// first call.
    pub(super) fn poll_receipt(
        &self,
        index: u32,
        slot: &mut Option<usize>,
        waker: &Waker,
    ) -> Poll<Result<Receipt>> {
        let mut progress = self.progress.lock();
        if let Some(receipt) = self.read(&mut progress, index) {
            return Poll::Ready(receipt);
        }
        let at = slot.unwrap_or(progress.wakers.len());
        match progress.wakers.get_mut(at) {
            Some(Some(kept)) => kept.clone_from(waker),
            Some(empty) => *empty = Some(waker.clone()),
            None => progress.wakers.push(Some(waker.clone())),
        }
        *slot = Some(at);
        Poll::Pending
    }

    /// Drops the waker of a delivery that no longer waits.
    pub(super) fn forget_waker(&self, slot: usize) {
        if let Some(waker) = self.progress.lock().wakers.get_mut(slot) {
            *waker = None;
        }
    }

    #[inline]
    fn read(&self, progress: &mut BatchProgress, index: u32) -> Option<Result<Receipt>> {
        if let Some((state, index)) = progress.moved_to(index) {
            return state.receipt_of(index);
        }
        let result = self.receipt(progress, index);
        if matches!(result, Some(Err(_)))
            && index < progress.messages
            && let Some(failure) = &mut progress.failure
        {
            failure.mark_read(index as usize);
        }
        result
    }

    fn receipt(&self, progress: &BatchProgress, index: u32) -> Option<Result<Receipt>> {
        if let Some((state, index)) = progress.moved_to(index) {
            return state.peek(index);
        }
        if index == WHOLE_BATCH && !progress.moved.is_empty() {
            let mut results = progress.moved.iter().map(|(_, state)| state.peek(index));
            let is_acked = |result: &Option<Result<_>>| matches!(result, Some(Ok(_)));
            let first = results.next()?;
            return results.fold(first, |one, next| if is_acked(&one) { next } else { one });
        }

        let known = progress
            .known
            .binary_search_by_key(&index, |record| record.index);
        let blank = || Receipt {
            topic: Arc::clone(&self.destination.topic),
            partition: self.destination.partition,
            offset: None,
            term: None,
            timestamp: None,
            level: AckLevel::None,
            duplicate: false,
        };
        let removed_before = match known {
            Ok(at) => {
                let copy = progress.known.get(at)?;
                return Some(Ok(Receipt {
                    partition: copy.partition.unwrap_or(self.destination.partition),
                    offset: Some(copy.offset),
                    level: progress.known_level?,
                    duplicate: true,
                    ..blank()
                }));
            }
            Err(before) => u64::try_from(before).unwrap_or_default(),
        };
        Some(match progress.settled.as_ref()? {
            Settled::Acked {
                base_offset,
                term,
                append_time,
                level,
                duplicate,
            } => {
                let position = u64::from(index).saturating_sub(removed_before);
                Ok(Receipt {
                    offset: base_offset.and_then(|base| base.checked_add(position)),
                    term: base_offset.map(|_| *term),
                    timestamp: base_offset.map(|_| time_of(append_time.micros())),
                    level: *level,
                    duplicate: *duplicate,
                    ..blank()
                })
            }
            Settled::Sent | Settled::Known => Ok(blank()),
            Settled::Failed(error) => Err(error.clone()),
        })
    }
}
