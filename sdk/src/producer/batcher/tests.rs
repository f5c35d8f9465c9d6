//! When batches are closed and sent, and what they reserve.

use proptest::prelude::*;
use quorate_protocol::PartitionId;

use super::*;
use crate::core::budget::MemoryBudget;
use crate::message::Message;
use crate::producer::batch_state::{BatchReport, ReportSink, Settled};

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
    message.with_ref(|message| queue.push(message, options, || exact(now)))
}

fn cost(message: &Message) -> usize {
    message.with_ref(|message| message.cost())
}

fn options(cost: usize, now: Duration) -> PushOptions {
    PushOptions {
        cost,
        prepaid: false,
        overdraft: false,
        caller: CallerId::current(),
        wall_us: exact(now).wall_us,
        timeout: Some(30 * SECOND),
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
    assert_eq!(records(queue.next(SECOND + GATHER_MAX, true)), Some(1));
}

/// A queue in which two messages were in flight, and a third has waited for their answer.
fn gathering_queue() -> BatchQueue {
    let mut queue = queue(4096, Duration::ZERO);
    push_at(&mut queue, &Message::new("a"), SECOND);
    push_at(&mut queue, &Message::new("b"), SECOND);
    assert_eq!(records(queue.next(SECOND, true)), Some(2));
    push_at(&mut queue, &Message::new("c"), SECOND);
    assert!(matches!(queue.next(SECOND, false), NextBatch::Nothing));
    assert!(matches!(queue.next(SECOND, true), NextBatch::At(due) if due == SECOND + GATHER_MAX));
    queue
}

#[test]
fn tasks_that_await_their_receipts_wait_for_no_timer() {
    let mut queue = gathering_queue();
    assert!(!push_at(&mut queue, &Message::new("a"), SECOND).wake);
    assert_eq!(records(queue.next(SECOND, true)), None);
    assert!(push_at(&mut queue, &Message::new("b"), SECOND).wake);
    assert_eq!(records(queue.next(SECOND, true)), Some(3));
}

#[test]
fn gathering_ends_at_its_time_or_a_flush() {
    let mut queue = gathering_queue();
    let due = SECOND + GATHER_MAX;
    assert_eq!(
        records(queue.next(due - Duration::from_nanos(1), true)),
        None
    );
    assert_eq!(records(queue.next(due, true)), Some(1));
    let mut queue = gathering_queue();
    queue.stop_lingering();
    assert_eq!(records(queue.next(SECOND, true)), Some(1));
}

#[test]
fn late_message_ends_the_gathering_of_a_small_batch() {
    let message = Message::new("a");
    let wakes = |position: u32, age: Duration| {
        let mut queue = queue(1 << 20, Duration::ZERO);
        for (count, idle) in [(2, true), (position - 1, false)] {
            for _ in 0..count {
                push_at(&mut queue, &message, SECOND);
            }
            queue.next(SECOND, idle);
        }
        assert!(matches!(queue.next(SECOND, true), NextBatch::At(_)));
        push_at(&mut queue, &message, SECOND + age).wake
    };

    assert!(!wakes(2, GATHER_MAX - Duration::from_nanos(1)));
    assert!(wakes(2, GATHER_MAX));
    assert!(wakes(TIMED_MESSAGES_MAX, GATHER_MAX));
    assert!(!wakes(TIMED_MESSAGES_MAX + 1, GATHER_MAX));
}

#[test]
fn single_message_after_a_burst_does_not_gather() {
    let mut queue = gathering_queue();
    assert_eq!(records(queue.next(2 * SECOND, true)), Some(1));
    push_at(&mut queue, &Message::new("d"), 2 * SECOND);
    assert_eq!(records(queue.next(2 * SECOND, true)), Some(1));
}

#[test]
fn batch_waits_an_eighth_of_a_long_round_trip() {
    let mut queue = queue(4096, Duration::ZERO);
    push_at(&mut queue, &Message::new("in flight"), SECOND);
    assert_eq!(records(queue.next(SECOND, true)), Some(1));
    let opened = SECOND + Duration::from_millis(4);
    push_at(&mut queue, &Message::new("a"), opened);

    queue.set_round_trip(LONG_LINK - Duration::from_micros(1));
    assert!(matches!(queue.next(2 * SECOND, false), NextBatch::Nothing));

    queue.set_round_trip(Duration::from_millis(80));
    let due = SECOND + Duration::from_millis(10);
    assert!(matches!(queue.next(opened, false), NextBatch::At(time) if time == due));
    assert_eq!(records(queue.next(due, false)), Some(1));
    push_at(&mut queue, &Message::new("b"), due);
    assert_eq!(records(queue.next(due, true)), Some(1));
}

#[test]
fn rare_messages_do_not_wait_on_a_long_link() {
    let mut queue = queue(4096, Duration::ZERO);
    queue.set_round_trip(Duration::from_millis(40));

    for now in (0..4).map(|number| SECOND + number * Duration::from_millis(10)) {
        push_at(&mut queue, &Message::new("a"), now);
        assert_eq!(records(queue.next(now, false)), Some(1));
    }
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
    while let NextBatch::Ready(pending) = queue.next(SECOND + GATHER_MAX, idle) {
        let one_alone = pending.builder.record_count() == 1;
        assert!(pending.builder.len() <= 4096 || one_alone);
        given.extend(0..pending.builder.record_count());
    }
}
