//! Collects messages into batches: one open batch that grows, and the full ones before it.
//!
//! Pure: time is an argument. Without a linger, the open batch is sent at once if no batch is in flight;
//! otherwise it grows until it is full or the batches in flight are answered. With a linger, it waits for
//! that time.

use std::collections::HashSet;
use std::collections::VecDeque;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::BatchBuilder;
use quorate_protocol::BatchError;
use quorate_protocol::ErrorCode;
use quorate_protocol::MessageId;
use quorate_protocol::RECORDS_PER_BATCH_MAX;
use quorate_protocol::RECORDS_WITH_IDS_MAX;
use quorate_protocol::RecordDraft;

use crate::budget::ProducerBudget;
use crate::error::Error;
use crate::message::Condition;
use crate::message::MessageRef;
use crate::producer::batch_state::BatchState;
use crate::producer::batch_state::Destination;

/// A batch takes no more messages after this time, because all its messages share one deadline.
const OPEN_US_MAX: u64 = 100_000;
/// The most bytes that a batch reserves at once, beyond what it needs.
const RESERVE_BYTES_MAX: usize = 64 << 10;
/// The capacity of the first batch, whose size cannot be estimated yet.
const CAPACITY_MIN: usize = 1 << 10;

/// When a batch is full, and how long it waits for more messages.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    pub(super) bytes_max: usize,
    pub(super) linger: Duration,
}

/// A batch that has not been sent.
#[derive(Debug)]
pub(super) struct PendingBatch {
    pub(super) builder: BatchBuilder,
    pub(super) state: Arc<BatchState>,
    /// Bytes reserved in the producer's budget, sometimes more than `used`.
    pub(super) reserved: usize,
    /// The cost of its messages.
    used: usize,
    pub(super) deadline: Duration,
    /// Counts the batches of the partition.
    pub(super) number: u64,
    opened: Duration,
    opened_us: u64,
    timeout: Duration,
    /// The message ids in the batch. An id must not occur twice in one batch.
    ids: HashSet<MessageId>,
    has_ids: bool,
    /// The tags of the messages, up to the last message with a tag.
    tags: Vec<Option<NonZeroU64>>,
    /// Estimate of how many messages the batch will hold.
    expected: usize,
    /// What its message expects.
    pub(super) condition: Option<Condition>,
}

/// What the queue needs to know about a message besides its content.
#[derive(Debug, Clone, Copy)]
pub(super) struct PushOptions {
    /// Bytes that the message takes of the producer's budget.
    pub(super) cost: usize,
    /// The caller has reserved the cost.
    pub(super) prepaid: bool,
    /// The wall clock, at most some milliseconds late.
    pub(super) wall_us: u64,
    pub(super) timeout: Duration,
    /// The caller's tag.
    pub(super) tag: Option<NonZeroU64>,
    /// What the message expects. Such a message is a batch of its own.
    pub(super) condition: Option<Condition>,
}

/// The exact time, read once per batch.
#[derive(Debug, Clone, Copy)]
pub(super) struct Now {
    pub(super) monotonic: Duration,
    pub(super) wall_us: u64,
}

/// The place of an accepted message.
#[derive(Debug)]
pub(super) struct Pushed {
    pub(super) state: Arc<BatchState>,
    pub(super) index: u32,
    /// Whether the sender must be woken.
    pub(super) wake: bool,
    /// Whether a batch became full.
    pub(super) filled: bool,
}

/// Why a message was not accepted.
#[derive(Debug)]
pub(super) enum PushError {
    /// The producer is closed.
    Closed(Error),
    /// This message can never be sent.
    Invalid(Error),
    /// This message does not fit into any batch.
    Batch(BatchError),
    /// The budget has not enough bytes now.
    Full,
}

/// What the sender can send now.
#[derive(Debug)]
pub(super) enum NextBatch {
    /// This batch.
    Ready(Box<PendingBatch>),
    /// Nothing before this time, unless the sender is woken.
    At(Duration),
    /// Nothing until the sender is woken.
    Nothing,
}

/// The unsent batches of one partition.
#[derive(Debug)]
pub(super) struct BatchQueue {
    limits: Limits,
    destination: Arc<Destination>,
    budget: ProducerBudget,
    open: Option<Box<PendingBatch>>,
    full: VecDeque<Box<PendingBatch>>,
    closed: Option<Error>,
    next_number: u64,
    /// Batches with a lower number are sent without lingering.
    flush_below: u64,
    capacity: usize,
    /// The number of messages in the previous batch.
    expected: usize,
    /// How many messages were accepted.
    accepted: u64,
}

impl BatchQueue {
    pub(super) fn new(
        limits: Limits,
        destination: Arc<Destination>,
        budget: ProducerBudget,
    ) -> Self {
        Self {
            limits,
            destination,
            budget,
            open: None,
            full: VecDeque::new(),
            closed: None,
            next_number: 0,
            flush_below: 0,
            capacity: CAPACITY_MIN,
            expected: 0,
            accepted: 0,
        }
    }

    /// Appends a message. `now` is called only when a batch is opened.
    #[inline]
    pub(super) fn push(
        &mut self,
        message: &MessageRef<'_>,
        options: PushOptions,
        now: impl FnOnce() -> Now,
    ) -> Result<Pushed, PushError> {
        if let Some(closed) = &self.closed {
            return Err(PushError::Closed(closed.clone()));
        }
        let mut filled = false;
        if let Some(open) = &self.open
            && !self.fits(open, message, options)
        {
            filled = true;
            self.seal();
        }
        let opened = self.open.is_none();
        if opened {
            self.open = Some(self.new_batch(message, options, now()));
        }
        let Some(open) = self.open.as_mut() else {
            return Err(PushError::Closed(Error::closed("producer")));
        };
        let index = open.builder.record_count();
        let added = match open.reserve(options, &self.budget) {
            true => open.append(message, options).map_err(PushError::Batch),
            false => Err(PushError::Full),
        };
        if let Err(refused) = added {
            if options.prepaid {
                // The caller gives its reservation back itself.
                open.reserved -= options.cost;
            }
            if index == 0 {
                self.discard_open();
            }
            return Err(refused);
        }
        self.accepted += 1;
        let state = Arc::clone(&open.state);
        if open.builder.len() >= self.limits.bytes_max || options.condition.is_some() {
            filled = true;
            self.seal();
        }
        Ok(Pushed {
            state,
            index,
            wake: opened || filled,
            filled,
        })
    }

    #[inline]
    fn fits(&self, open: &PendingBatch, message: &MessageRef<'_>, options: PushOptions) -> bool {
        let records_max = if open.has_ids {
            RECORDS_WITH_IDS_MAX
        } else {
            RECORDS_PER_BATCH_MAX
        };
        open.builder.len() + options.cost <= self.limits.bytes_max
            && open.builder.record_count() < records_max
            && open.has_ids == message.id.is_some()
            && message.id.is_none_or(|id| !open.ids.contains(&id))
            && open.timeout == options.timeout
            && options.condition.is_none()
            && options.wall_us.abs_diff(open.opened_us) <= self.open_us_max()
    }

    fn open_us_max(&self) -> u64 {
        let linger = u64::try_from(self.limits.linger.as_micros()).unwrap_or(u64::MAX);
        OPEN_US_MAX.max(linger)
    }

    fn new_batch(
        &mut self,
        message: &MessageRef<'_>,
        options: PushOptions,
        now: Now,
    ) -> Box<PendingBatch> {
        let number = self.next_number;
        self.next_number += 1;
        Box::new(PendingBatch {
            builder: BatchBuilder::new(self.capacity.max(options.cost)),
            state: BatchState::new(&self.destination),
            reserved: 0,
            used: 0,
            deadline: now.monotonic.saturating_add(options.timeout),
            number,
            opened: now.monotonic,
            opened_us: now.wall_us,
            timeout: options.timeout,
            ids: HashSet::new(),
            has_ids: message.id.is_some(),
            tags: Vec::new(),
            expected: self.expected,
            condition: options.condition,
        })
    }

    /// Drops a batch that got no message.
    #[cold]
    fn discard_open(&mut self) {
        if let Some(open) = self.open.take() {
            self.budget.give_back(open.reserved);
        }
    }

    fn seal(&mut self) {
        if let Some(mut open) = self.open.take() {
            self.note_size(open.builder.len());
            let messages = open.builder.record_count();
            self.expected = usize::try_from(messages).unwrap_or_default();
            open.state.seal(messages, std::mem::take(&mut open.tags));
            self.full.push_back(open);
        }
    }

    /// Estimates the size of the next batch from the size of this one.
    fn note_size(&mut self, len: usize) {
        let target = len.saturating_add(len / 8).max(CAPACITY_MIN);
        self.capacity = target
            .max(self.capacity - self.capacity / 4)
            .min(self.limits.bytes_max.saturating_add(CAPACITY_MIN));
    }

    /// The next batch to send. `idle`: no delivery waits for a batch in flight.
    pub(super) fn next(&mut self, now: Duration, idle: bool) -> NextBatch {
        if let Some(full) = self.full.pop_front() {
            return NextBatch::Ready(full);
        }
        let Some(open) = &self.open else {
            return NextBatch::Nothing;
        };
        let hurry = open.number < self.flush_below || self.closed.is_some();
        let lingers_until = open.opened.saturating_add(self.limits.linger);
        let due = match self.limits.linger {
            Duration::ZERO => idle,
            _ => now >= lingers_until,
        };
        if !due && !hurry {
            return match self.limits.linger {
                Duration::ZERO => NextBatch::Nothing,
                _ => NextBatch::At(lingers_until),
            };
        }
        self.seal();
        self.full
            .pop_front()
            .map_or(NextBatch::Nothing, NextBatch::Ready)
    }

    /// Sends the batches that are queued now without lingering. Returns a number above all of theirs.
    pub(super) fn stop_lingering(&mut self) -> u64 {
        self.flush_below = self.next_number;
        self.next_number
    }

    /// Refuses new messages. The queued ones are still sent.
    pub(super) fn close(&mut self, error: Error) {
        self.closed.get_or_insert(error);
    }

    pub(super) fn is_closed(&self) -> bool {
        self.closed.is_some()
    }

    /// Whether the program closed or dropped the producer.
    pub(super) fn is_closed_by_program(&self) -> bool {
        let closed = self.closed.as_ref();
        closed.is_some_and(|error| error.code() == ErrorCode::CLOSED)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.open.is_none() && self.full.is_empty()
    }

    /// How many messages were accepted.
    pub(super) fn accepted(&self) -> u64 {
        self.accepted
    }

    /// The number of the next batch to be opened.
    pub(super) fn next_number(&self) -> u64 {
        self.next_number
    }

    /// The number of the oldest batch.
    pub(super) fn oldest_number(&self) -> Option<u64> {
        let oldest = self.full.front().or(self.open.as_ref());
        oldest.map(|pending| pending.number)
    }

    /// When the first batch expires.
    pub(super) fn next_deadline(&self) -> Option<Duration> {
        let all = self.full.iter().chain(&self.open);
        all.map(|pending| pending.deadline).min()
    }

    /// Lets all batches expire later.
    pub(super) fn postpone(&mut self, by: Duration) {
        for pending in self.full.iter_mut().chain(&mut self.open) {
            pending.deadline = pending.deadline.saturating_add(by);
        }
    }

    /// Removes expired batches.
    pub(super) fn expire(&mut self, now: Duration) -> Vec<PendingBatch> {
        let mut expired = Vec::new();
        if self.open.as_ref().is_some_and(|open| open.deadline <= now) {
            self.seal();
        }
        for pending in std::mem::take(&mut self.full) {
            if pending.deadline <= now {
                expired.push(*pending);
            } else {
                self.full.push_back(pending);
            }
        }
        expired
    }

    /// Removes all batches.
    pub(super) fn drain(&mut self) -> Vec<PendingBatch> {
        self.seal();
        self.full.drain(..).map(|pending| *pending).collect()
    }
}

impl PendingBatch {
    /// Reserves bytes for one more message. A reservation costs as much time as the rest of `push`, so the
    /// reserved pieces grow with the batch; a batch never reserves more than twice what it needs.
    #[inline]
    fn reserve(&mut self, options: PushOptions, budget: &ProducerBudget) -> bool {
        if options.prepaid {
            self.reserved += options.cost;
            return true;
        }
        let needed = (self.used + options.cost).saturating_sub(self.reserved);
        if needed == 0 {
            return true;
        }
        let piece = self.used.clamp(needed, RESERVE_BYTES_MAX.max(needed));
        let taken = match (budget.try_take(piece), piece > needed) {
            (true, _) => piece,
            (false, true) if budget.try_take(needed) => needed,
            (false, _) => return false,
        };
        self.reserved += taken;
        true
    }

    #[inline]
    fn append(&mut self, message: &MessageRef<'_>, options: PushOptions) -> Result<(), BatchError> {
        self.builder.push(&RecordDraft {
            key: message.key,
            value: message.value,
            headers: message.headers,
            timestamp_us: match message.timestamp_us {
                Some(micros) => micros,
                None => options.wall_us.max(self.opened_us),
            },
            id: message.id,
        })?;
        self.used += options.cost;
        if let Some(id) = message.id {
            self.ids.insert(id);
        }
        if options.tag.is_some() {
            self.tag(options.tag);
        }
        Ok(())
    }

    /// Notes the tag of the message appended last. Messages before it may have none.
    #[inline]
    fn tag(&mut self, tag: Option<NonZeroU64>) {
        let count = usize::try_from(self.builder.record_count()).unwrap_or_default();
        if self.tags.is_empty() {
            self.tags.reserve(self.expected.max(count));
        }
        self.tags.resize(count.saturating_sub(1), None);
        self.tags.push(tag);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quorate_protocol::PartitionId;

    use super::*;
    use crate::budget::MemoryBudget;
    use crate::message::Message;
    use crate::producer::batch_state::BatchReport;
    use crate::producer::batch_state::ReportSink;
    use crate::producer::batch_state::Settled;

    const SECOND: Duration = Duration::from_secs(1);

    fn queue(bytes_max: usize, linger: Duration) -> BatchQueue {
        queue_within(&MemoryBudget::new(1 << 30), bytes_max, linger)
    }

    fn queue_within(budget: &Arc<MemoryBudget>, bytes_max: usize, linger: Duration) -> BatchQueue {
        let destination = Destination::new(Arc::from("t"), PartitionId::new(0), None);
        let budget = ProducerBudget::new(1 << 30, budget);
        BatchQueue::new(Limits { bytes_max, linger }, destination, budget)
    }

    fn push_at(queue: &mut BatchQueue, message: &Message, now: Duration) -> Pushed {
        push(queue, message, options(cost(message), now), now).unwrap()
    }

    fn push(
        queue: &mut BatchQueue,
        message: &Message,
        options: PushOptions,
        now: Duration,
    ) -> Result<Pushed, PushError> {
        message.lend(|message| queue.push(message, options, || exact(now)))
    }

    fn cost(message: &Message) -> usize {
        message.lend(|message| message.cost())
    }

    fn options(cost: usize, now: Duration) -> PushOptions {
        PushOptions {
            cost,
            prepaid: false,
            wall_us: exact(now).wall_us,
            timeout: 30 * SECOND,
            tag: None,
            condition: None,
        }
    }

    fn exact(monotonic: Duration) -> Now {
        Now {
            monotonic,
            wall_us: u64::try_from(monotonic.as_micros()).unwrap(),
        }
    }

    fn records(next: NextBatch) -> Option<u32> {
        match next {
            NextBatch::Ready(pending) => Some(pending.builder.record_count()),
            NextBatch::At(_) | NextBatch::Nothing => None,
        }
    }

    #[test]
    fn message_is_sent_at_once_when_nothing_is_in_flight() {
        let mut queue = queue(1 << 20, Duration::ZERO);
        assert!(push_at(&mut queue, &Message::new("a"), SECOND).wake);
        assert_eq!(records(queue.next(SECOND, true)), Some(1));
        assert!(queue.is_empty());
    }

    #[test]
    fn batch_grows_while_others_are_in_flight() {
        let mut queue = queue(4096, Duration::ZERO);
        let message = Message::new(vec![0; 1000]);
        assert!(push_at(&mut queue, &message, SECOND).wake);
        assert!(!push_at(&mut queue, &message, SECOND).wake);
        assert!(records(queue.next(SECOND, false)).is_none());
        let filled = (0..3).any(|_| push_at(&mut queue, &message, SECOND).filled);
        assert!(filled);
        assert_eq!(records(queue.next(SECOND, false)), Some(3));
        assert!(records(queue.next(SECOND, false)).is_none());
        assert_eq!(records(queue.next(SECOND, true)), Some(1));
    }

    #[test]
    fn lingering_batch_waits_for_its_time_or_a_flush() {
        let linger = Duration::from_millis(5);
        let mut queue = queue(4096, linger);
        push_at(&mut queue, &Message::new("a"), SECOND);
        assert!(matches!(queue.next(SECOND, true), NextBatch::At(time) if time == SECOND + linger));
        assert_eq!(records(queue.next(SECOND + linger, false)), Some(1));
        push_at(&mut queue, &Message::new("b"), SECOND);
        queue.stop_lingering();
        assert_eq!(records(queue.next(SECOND, false)), Some(1));
    }

    #[test]
    fn batch_holds_distinct_ids_or_none() {
        let mut queue = queue(1 << 20, Duration::ZERO);
        let with = |id| Message::new("a").id(MessageId::new(id));
        for message in [
            Message::new("a"),
            with(1),
            with(2),
            with(1),
            Message::new("b"),
        ] {
            push_at(&mut queue, &message, SECOND);
        }
        let counts: Vec<_> = std::iter::from_fn(|| records(queue.next(SECOND, true))).collect();
        assert_eq!(counts, [1, 2, 1, 1]);
    }

    #[test]
    fn batch_expires_at_its_deadline() {
        let mut queue = queue(1 << 20, Duration::ZERO);
        push_at(&mut queue, &Message::new("a"), SECOND);
        push_at(&mut queue, &Message::new("b"), 5 * SECOND);
        assert_eq!(queue.next_deadline(), Some(31 * SECOND));
        assert!(queue.expire(30 * SECOND).is_empty());
        assert_eq!(queue.expire(31 * SECOND).len(), 1);
        assert_eq!(queue.expire(35 * SECOND).len(), 1);
        assert!(queue.is_empty());
    }

    #[test]
    fn closed_queue_refuses_messages_and_returns_its_batches() {
        let mut queue = queue(1 << 20, SECOND);
        let message = Message::new("a");
        push_at(&mut queue, &message, SECOND);
        queue.close(Error::closed("producer"));
        let refused = push(&mut queue, &message, options(1, SECOND), SECOND);
        assert!(matches!(refused, Err(PushError::Closed(_))));
        assert_eq!(records(queue.next(SECOND, false)), Some(1));
    }

    #[test]
    fn refused_message_leaves_no_batch_and_no_reservation() {
        let budget = MemoryBudget::new(1 << 30);
        let mut queue = queue_within(&budget, 1 << 20, Duration::ZERO);
        let message = Message::new(vec![0; 9 << 20]);
        let refused = push(&mut queue, &message, options(9 << 20, SECOND), SECOND);
        assert!(matches!(refused, Err(PushError::Batch(_))));
        assert!(queue.is_empty());
        assert_eq!(budget.used(), 0);
    }

    #[test]
    fn batch_reserves_at_most_twice_its_cost() {
        let budget = MemoryBudget::new(1 << 30);
        let mut queue = queue_within(&budget, 1 << 20, Duration::ZERO);
        let message = Message::new(vec![0; 100]);
        for count in 1..=2000 {
            push_at(&mut queue, &message, SECOND);
            let needed = count * cost(&message);
            let taken = budget.used();
            assert!(
                (needed..=2 * needed).contains(&taken),
                "{taken} for {needed}"
            );
        }
        let NextBatch::Ready(pending) = queue.next(SECOND, true) else {
            panic!("a batch is there");
        };
        assert_eq!(pending.reserved, budget.used());
    }

    #[test]
    fn prepaid_message_is_accepted_when_the_budget_is_used_up() {
        let budget = MemoryBudget::new(500);
        let mut queue = queue_within(&budget, 1 << 20, Duration::ZERO);
        let message = Message::new(vec![0; 100]);
        while push(&mut queue, &message, options(164, SECOND), SECOND).is_ok() {}
        assert_eq!(budget.used(), 3 * 164);
        let prepaid = PushOptions {
            prepaid: true,
            ..options(164, SECOND)
        };
        let pushed = push(&mut queue, &message, prepaid, SECOND).unwrap();
        assert_eq!(pushed.index, 3);
    }

    #[derive(Debug, Default)]
    struct StoredReports(parking_lot::Mutex<Vec<(usize, Vec<Option<u64>>)>>);

    impl ReportSink for StoredReports {
        fn batch_ended(&self, report: BatchReport) {
            let tags = (0..report.len()).map(|index| report.tag(index).map(NonZeroU64::get));
            let failed = (0..report.len()).filter(|index| report.receipt(*index).is_err());
            self.0.lock().push((failed.count(), tags.collect()));
        }
    }

    #[test]
    fn batch_is_reported_once_if_it_has_tags() {
        let reports = Arc::new(StoredReports::default());
        let sink: Arc<dyn ReportSink> = Arc::<StoredReports>::clone(&reports);
        let destination = Destination::new(Arc::from("t"), PartitionId::new(0), Some(&sink));
        let limits = Limits {
            bytes_max: 4096,
            linger: Duration::ZERO,
        };
        let budget = ProducerBudget::new(1 << 30, &MemoryBudget::new(1 << 30));
        let mut queue = BatchQueue::new(limits, Arc::clone(&destination), budget);
        let message = Message::new("a");
        let tagged = |tag| PushOptions {
            tag: NonZeroU64::new(tag),
            ..options(cost(&message), SECOND)
        };
        for tags in [&[0, 7, 0, 8, 0][..], &[0, 0]] {
            for tag in tags {
                push(&mut queue, &message, tagged(*tag), SECOND).unwrap();
            }
            let NextBatch::Ready(pending) = queue.next(SECOND, true) else {
                panic!("a batch is there");
            };
            let failed = || Settled::Failed(Error::closed("producer"));
            pending.state.settle(failed());
            pending.state.settle(failed());
        }
        let tags = vec![None, Some(7), None, Some(8)];
        assert_eq!(*reports.0.lock(), [(4, tags)]);
        assert_eq!((queue.accepted(), destination.answered()), (7, 7));
    }

    proptest! {
        #[test]
        fn each_message_leaves_once_in_order_within_the_batch_limit(
            sizes in proptest::collection::vec((0usize..3000, any::<bool>(), any::<bool>()), 1..200)
        ) {
            let mut queue = queue(4096, Duration::ZERO);
            let mut sent = Vec::new();
            let mut given = Vec::new();
            let mut id = 0;
            for (size, has_id, take) in sizes {
                let mut message = Message::new(vec![0; size]);
                if has_id {
                    id += 1;
                    message = message.id(MessageId::new(id));
                }
                let pushed = push_at(&mut queue, &message, SECOND);
                sent.push(pushed.index);
                if take {
                    drain(&mut queue, false, &mut given);
                }
            }
            drain(&mut queue, true, &mut given);
            prop_assert_eq!(sent.len(), given.len());
            prop_assert!(queue.is_empty());

            prop_assert_eq!(sent, given);
        }
    }

    /// Collects the index of each record in its batch, in order.
    fn drain(queue: &mut BatchQueue, idle: bool, given: &mut Vec<u32>) {
        while let NextBatch::Ready(pending) = queue.next(SECOND, idle) {
            let one_alone = pending.builder.record_count() == 1;
            assert!(pending.builder.len() <= 4096 || one_alone);
            given.extend(0..pending.builder.record_count());
        }
    }
}
