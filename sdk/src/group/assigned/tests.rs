//! Which records a member still owns, and when it gets the next one.

use quorate_protocol::{Bounded, Generation, Text, TopicId};

use super::*;
use crate::group::assigned::unanswered::{HELD_TIME_MAX, HELD_WARNING_INTERVAL};
use crate::group::circuit_breaker::FAILURES_MAX;
use crate::group::owned::{BrokerSession, Delivered, Taking};
use crate::group::progress::Answer;
use crate::record::Record;

const BROKER: BrokerId = BrokerId::new(1);
const PARTITION: PartitionKey = (TopicId::new(1), PartitionId::new(0));

fn state_in(order: GroupOrder) -> AssignedState {
    let mut state = AssignedState::new(TopicPatterns::default(), Duration::ZERO);
    state.set_rules(
        RetryRules {
            order,
            ..state.rules
        },
        Duration::ZERO,
    );
    state
}

/// The member gets the partition. Returns the period.
fn own(state: &mut AssignedState) -> u64 {
    let topic = Arc::<str>::from("t");
    let assign = Assign {
        assignment: 1,
        topic: PARTITION.0,
        name: Text::clipped(&topic),
        partition: PARTITION.1,
        generation: Generation::new(1),
        next: Offset::ZERO,
        settled: Bounded::empty(),
        failed: Bounded::empty(),
    };
    let leases = LeasedRecords::new(&topic, assign.partition, &Arc::default(), &Prefetch::new(0));
    state.add(
        BROKER,
        Term::new(5),
        &assign,
        topic,
        PartitionSource::Leased(leases),
    );
    state.periods
}

#[test]
fn member_looks_for_new_brokers_once_when_a_leader_is_lost() {
    let mut state = state_in(GroupOrder::Partition);
    own(&mut state);
    let mut lost_leaders = state.leader_lost.subscribe();
    for is_first in [true, false] {
        state.suspend(PARTITION);
        assert_eq!(lost_leaders.borrow_and_update().has_changed(), is_first);
    }
}

#[test]
fn late_assignment_of_an_earlier_leader_is_refused() {
    let mut state = state_in(GroupOrder::Partition);
    own(&mut state);
    let check = |state: &AssignedState, term| state.check_term(PARTITION, Term::new(term));
    assert!(check(&state, 5).is_ok() && check(&state, 6).is_ok());
    state.suspend(PARTITION);
    assert_eq!(check(&state, 4).unwrap_err().code(), ErrorCode::NOT_LEADER);
    state.remove(PARTITION);
    assert!(check(&state, 4).is_ok());
}

/// Nothing else looks at the session while the member connects to all of its brokers.
#[test]
fn work_queue_does_not_continue_after_its_session() {
    let end = Duration::from_secs(10);
    for (order, now, continues) in [
        (GroupOrder::None, end / 2, true),
        (GroupOrder::None, end, false),
        (GroupOrder::Partition, end, true),
    ] {
        let mut state = state_in(order);
        state.brokers.entry(BROKER).or_default().valid_until = end;
        own(&mut state);
        state.suspend(PARTITION);
        state.brokers.entry(BROKER).or_default().valid_until = end * 2;
        state.remove_if_lapsed(PARTITION, now);
        assert_eq!(state.partitions.contains_key(&PARTITION), continues);
    }
}

#[test]
fn records_from_before_a_loss_are_not_owned_again() {
    let now = Duration::from_secs(1);
    let mut state = state_in(GroupOrder::Partition);
    state.brokers.entry(BROKER).or_default().valid_until = now * 2;
    let delivered = |period| Delivered {
        record: Record::sample(0),
        attempt: 1,
        partition: PARTITION,
        period,
        serial: 1,
    };
    let before = delivered(own(&mut state));
    assert!(state.owned(&before, now).is_some());
    // An answer counts although the session has lapsed: the broker may still confirm it.
    assert!(state.owned(&before, now * 3).is_none());
    assert!(state.kept(&before).is_some());
    state.remove(PARTITION);
    let after = delivered(own(&mut state));
    assert!(state.kept(&before).is_none());
    assert!(state.owned(&after, now).is_some());
}

#[test]
fn failures_in_a_row_end_with_one_record_at_a_time() {
    let now = Duration::from_secs(1);
    let mut state = state_in(GroupOrder::Partition);
    let failure = |delay| Answer::Retry {
        record: Box::new(Record::sample(0)),
        delay,
        reason: String::new(),
    };
    let record = |offset: u32| Delivered {
        record: Record::sample(offset.into()),
        attempt: 1,
        partition: PARTITION,
        period: 1,
        serial: 1,
    };
    for offset in 1..FAILURES_MAX {
        state.note_outcome(&record(offset), &failure(None), now);
        // The application has chosen the time: it is able to work.
        state.note_outcome(&record(offset + 100), &failure(Some(now)), now);
        // Only the application that had this record may have ended.
        state.note_outcome(&record(offset + 200), &Answer::Overdue, now);
    }
    assert!(!state.breaker.is_open());
    state.note_outcome(&record(0), &failure(None), now);
    assert!(state.breaker.is_open());
    let reason = String::new();
    state.note_outcome(&record(0), &Answer::Reject { reason }, now);
    assert!(!state.breaker.is_open());
}

#[test]
fn member_with_a_slow_clock_gives_up_before_its_broker() {
    let session_time = Duration::from_secs(10);
    let mut session = BrokerSession::default();
    session.confirm(Duration::ZERO, session_time);
    assert!(session.valid_until > session_time / 2);
    assert!(session.valid_until.mul_f64(1.1) < session_time);
}

#[test]
fn waiting_program_wakes_a_stream_that_has_planned_to_send() {
    let mut state = state_in(GroupOrder::None);
    state.add_work(BROKER);
    let work = state.brokers[&BROKER].work.subscribe();
    state.add_work(BROKER);
    assert!(!work.has_changed().unwrap());
    let queue = state.order.queue_mut().unwrap();
    queue.note_waiting(&mut state.brokers, Duration::ZERO, false);
    assert!(work.has_changed().unwrap());
}

#[test]
fn program_that_collects_records_gets_some_in_advance() {
    let now = Duration::from_secs(1);
    let mut state = state_in(GroupOrder::None);
    let mut take = |records| {
        for _ in 0..records {
            state.in_flight += 1;
            state.note_delivery(now, Taking::Single);
        }
        state.order.queue_mut().unwrap().speed(now)
    };
    assert_eq!(take(16), 0, "these may be slow jobs that run in parallel");
    assert!(take(500) > 400);
    assert_eq!(state.order.queue_mut().unwrap().speed(now * 2), 0);
}

#[test]
fn lost_session_is_a_warning_and_fails_the_next_commit() {
    let end = Duration::from_secs(10);
    for (now, warns) in [(end / 2, false), (end, true)] {
        let mut state = state_in(GroupOrder::Partition);
        state.brokers.entry(BROKER).or_default().valid_until = end;
        own(&mut state);
        let progress = &mut state.partitions.get_mut(&PARTITION).unwrap().progress;
        progress.deliver(Offset::ZERO, now);
        progress.finish_delivered();
        state.lose(PARTITION, now);
        assert_eq!(state.warnings.session.admit(now).is_none(), warns);
        let caller = crate::caller::CallerId::current();
        assert!(state.lost.check(caller).is_err());
    }
}

#[test]
fn held_record_is_reported_only_while_a_loop_waits() {
    let mut state = state_in(GroupOrder::Partition);
    own(&mut state);
    let step = Duration::from_millis(1);
    let owned = state.partitions.get_mut(&PARTITION).unwrap();
    owned.progress.deliver(Offset::ZERO, step);
    let first = step + HELD_TIME_MAX;
    assert_eq!(state.take_held_warning(first), None);

    state.warnings.is_loop_waiting = true;
    for due in [first, first + HELD_WARNING_INTERVAL] {
        assert_eq!(state.take_held_warning(due - step), None);
        assert_eq!(state.take_held_warning(due).unwrap(), "t/0@0");
    }
}
