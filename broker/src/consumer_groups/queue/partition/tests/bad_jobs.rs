//! Tests of records that keep failing, and of gateways that fail with their leader.

use quorate_protocol::delivery_id;

use super::*;
use crate::partition::cursors::FAILED_MAX;

const HOLD: Duration = Duration::from_secs(60);
const FIRST: Offset = Offset::ZERO;
const OTHER: MemberId = MemberId::new(8);

fn store_lease(
    partition: &mut QueuePartition,
    offset: Offset,
    is_timed: bool,
    has_neighbours: bool,
) {
    let terms = LeaseTerms {
        member: MEMBER,
        length_ms: 60_000,
        is_timed,
        has_neighbours,
        worker: None,
    };
    let delivery = StoredDelivery {
        number: 1,
        terms: terms.into(),
    };
    partition.store_leases(&[(offset, delivery)], START, 0);
}

/// A leader of `records`, whose member is a gateway that holds all of them.
fn with_gateway(log: &mut Cursors, records: u64) -> QueuePartition {
    let mut partition = take_over_records(log, START, records);
    partition.add_member(MEMBER, Duration::from_secs(10));
    partition.note_stored_leases(MEMBER);
    write(&mut partition, log);
    partition.claim(MEMBER, &[], START);
    lease(&mut partition, records);
    partition
}

#[test]
fn retries_with_few_attempts_go_first_and_equal_ones_as_they_are_due() {
    let mut partition = lead(&mut log(), START);
    lease(&mut partition, 3);

    for (offset, attempts, delay_ms) in [(0, 4, 1), (1, 2, 3), (2, 3, 2)] {
        let failed = FailedRecord {
            attempts,
            ..first_failure(Offset::new(offset), delay_ms)
        };
        partition.fail(MEMBER, &failed, DelayKind::Fixed, START, START);
    }
    partition.end_waits(&limited(0), HOLD, START);

    assert_eq!(
        [(); 3].map(|()| lease(&mut partition, 1).0),
        [[2], [1], [0]]
    );
}

#[test]
fn waits_lengthen_no_backoff_at_any_leader() {
    const WAITS: u32 = 7;
    let backoff = Duration::from_secs(1);
    let answer = |attempts| FailedRecord {
        attempts,
        ..first_failure(FIRST, 60_000)
    };
    let mut log = log();
    let mut partition = lead(&mut log, START);
    for attempt in 1..=WAITS {
        partition.fail(MEMBER, &answer(attempt), DelayKind::Wait, START, START);
    }
    write(&mut partition, &mut log);

    for mut leader in [partition, take_over(&log, START)] {
        leader.fail(
            MEMBER,
            &answer(WAITS + 1),
            DelayKind::Backoff(backoff),
            START,
            START,
        );

        assert_eq!(leader.next_change(START, START), Some(backoff));
    }
}

#[test]
fn crash_and_expiry_get_the_backoff_at_each_leader() {
    let settings = GroupSettings::default();
    let due = HOLD + Duration::from_millis(settings.retry_backoff_ms);
    for has_crashed in [true, false] {
        let mut log = log();
        let mut partition = lead(&mut log, START);
        lease(&mut partition, 1);

        if has_crashed {
            partition.count_crash(
                MEMBER,
                LeasedRecord {
                    offset: FIRST,
                    attempt: 1,
                },
                &settings,
                HOLD,
                START,
            );
        } else {
            store_lease(&mut partition, FIRST, true, false);
        }
        partition.forget(MEMBER, START);
        partition.end_waits(&settings, HOLD, START);
        write(&mut partition, &mut log);

        for leader in [partition, take_over(&log, HOLD)] {
            let job = leader.job(FIRST, START).unwrap();
            assert_eq!(
                (job.state, job.attempts, job.due),
                (quorate_protocol::JobState::RETRYING, 1, Some(due))
            );
        }
    }
}

#[test]
fn expiry_beside_neighbours_uses_no_last_attempt() {
    let mut log = log();
    let mut partition = with_gateway(&mut log, 3);
    store_lease(&mut partition, FIRST, true, true);
    write(&mut partition, &mut log);

    let mut next = take_over(&log, START);
    next.end_waits(&limited(1), HOLD, START);
    write(&mut next, &mut log);

    assert!(next.crashes.alone().contains(FIRST));
    assert_eq!(log.get(GROUP).unwrap().failure(FIRST).unwrap().attempts, 0);
}

#[test]
fn full_list_of_failures_costs_no_lease_and_no_turn() {
    let [unrecorded, leased, done, untried] =
        [0, 1, 2, 3].map(|at| Offset::new(FAILED_MAX as u64 + at));
    let mut log = log();
    let mut partition = with_gateway(&mut log, untried.get());
    for offset in 0..=unrecorded.get() {
        partition.fail(
            MEMBER,
            &first_failure(Offset::new(offset), 3_600_000),
            DelayKind::Fixed,
            START,
            START,
        );
    }
    store_lease(&mut partition, leased, true, false);
    partition.finish_job(done);
    write(&mut partition, &mut log);

    let mut next = take_over_records(&log, START, untried.get() + 1);

    assert!(next.is_current(
        MEMBER,
        delivery_id(MEMBER, 1),
        &LeasedRecord {
            offset: leased,
            attempt: 3
        }
    ));
    let first = next.next_lease(START, limits(1), 1).unwrap();
    assert_eq!(first.first(), Some(untried));
    assert_eq!(lease(&mut next, 9).0, [unrecorded.get(), untried.get()]);
}

#[test]
fn pile_of_due_retries_hides_no_new_record() {
    let mut partition = with_gateway(&mut log(), ENOUGH);
    for offset in 0..ENOUGH {
        partition.fail(
            MEMBER,
            &first_failure(Offset::new(offset), 0),
            DelayKind::Fixed,
            START,
            START,
        );
    }
    partition.end_waits(&limited(0), START, START);

    assert_eq!(partition.next_lease(START, limits(1), 0), None);

    assert_eq!(partition.take_await(), Some(Offset::new(ENOUGH)));
    assert_eq!(lease(&mut partition, ENOUGH).1.len(), 1_024);
}

#[test]
fn only_the_stored_leases_of_a_lost_gateway_wait() {
    let mut log = log();
    let mut partition = with_gateway(&mut log, 3);
    store_lease(&mut partition, FIRST, false, false);
    write(&mut partition, &mut log);

    partition.free_unsent(MEMBER);

    for mut leader in [partition, take_over(&log, START)] {
        assert_eq!(lease(&mut leader, 3).0, [1, 2]);
    }
}

#[test]
fn record_whose_lease_has_ended_without_an_attempt_is_not_retrying() {
    let mut partition = with_gateway(&mut log(), 1);
    store_lease(&mut partition, FIRST, false, false);
    partition.forget(MEMBER, START);

    partition.end_waits(&limited(0), HOLD, START);

    let job = partition.job(FIRST, START).unwrap();
    assert_eq!(job.state, quorate_protocol::JobState::WAITING);
}

#[test]
fn late_claim_of_a_gateway_ends_no_lease_of_another() {
    let mut log = log();
    let mut partition = with_gateway(&mut log, 3);
    partition.add_member(OTHER, HOLD);
    partition.note_stored_leases(OTHER);
    store_lease(&mut partition, FIRST, true, false);
    write(&mut partition, &mut log);

    let mut next = take_over(&log, START);

    assert_eq!(next.claim(OTHER, &[(FIRST, Offset::new(2))], START), 1);
    assert!(next.leased_delivery(FIRST).is_some());
}

#[test]
fn gateway_is_waited_for_if_a_lease_found_no_room() {
    for (leases, waits) in [(10_000, false), (10_001, true)] {
        let mut log = log();
        let mut partition = with_gateway(&mut log, leases);
        (0..leases)
            .for_each(|offset| store_lease(&mut partition, Offset::new(offset), false, false));
        write(&mut partition, &mut log);

        let mut next = take_over_records(&log, START, leases + 1);

        assert_eq!(lease(&mut next, 1).0.is_empty(), waits);
    }
}
