//! Tests of receipt leases across changes of the leader.

use quorate_protocol::{DeliveryNumbers, RemoteWorker, delivery_id};

use super::*;

const LENGTH: Duration = Duration::from_secs(10);
const FIRST: LeasedRecord = LeasedRecord {
    offset: Offset::ZERO,
    attempt: 1,
};
const CLAIM: [(Offset, Offset); 1] = [(Offset::ZERO, Offset::new(1))];
const NUMBER: u64 = 5;

/// A leader that has stored a lease of the first record, which its member still holds.
fn with_lease(log: &mut Cursors, is_timed: bool) -> QueuePartition {
    let mut partition = lead(log, START);
    assert_eq!(lease(&mut partition, 1).0, [0]);

    let worker = RemoteWorker {
        name: Text::clipped("mailer"),
        address: Text::default(),
    };
    let terms = LeaseTerms {
        member: MEMBER,
        length_ms: 10_000,
        is_timed,
        has_neighbours: false,
        worker: Some((Text::default(), worker)),
    };
    let delivery = StoredDelivery {
        number: NUMBER,
        terms: terms.into(),
    };
    partition.store_leases(&[(FIRST.offset, delivery)], START, 0);
    write(&mut partition, log);
    partition
}

/// The numbers with which a receipt of the first attempt is valid.
fn valid_numbers(partition: &QueuePartition) -> Vec<u64> {
    (1..=NUMBER + 1)
        .filter(|number| partition.is_current(MEMBER, delivery_id(MEMBER, *number), &FIRST))
        .collect()
}

#[test]
fn lease_outlives_a_claim_and_the_end_of_its_member() {
    for is_timed in [true, false] {
        let mut log = log();
        with_lease(&mut log, is_timed);

        let mut next = take_over(&log, START);
        assert_eq!(next.claim(MEMBER, &CLAIM, START), u64::from(!is_timed));
        assert_eq!(
            next.take_missed_notices(MEMBER, &CLAIM).len(),
            usize::from(is_timed)
        );
        next.forget(MEMBER, START);
        write(&mut next, &mut log);

        assert_eq!(valid_numbers(&next), [NUMBER]);
        assert!(!next.free.all().contains(FIRST.offset));
        let holder = next.job(FIRST.offset, START).unwrap().holder.unwrap();
        assert_eq!(holder.process.unwrap().1.name.as_str(), "mailer");
    }
}

#[test]
fn kept_lease_counts_an_attempt_only_after_its_crash() {
    for has_crashed in [false, true] {
        let mut log = log();
        let mut partition = with_lease(&mut log, false);
        let member_end = 100 * LENGTH;
        partition.end_waits(&limited(1), member_end, START);
        if has_crashed {
            partition.count_crash(MEMBER, FIRST, &limited(1), START, START);
        }
        partition.forget(MEMBER, member_end);

        partition.end_waits(
            &limited(1),
            member_end + LENGTH - Duration::from_millis(1),
            START,
        );
        assert_eq!(valid_numbers(&partition), [NUMBER]);

        partition.end_waits(&limited(1), member_end + LENGTH, START);
        write(&mut partition, &mut log);
        assert!(valid_numbers(&take_over(&log, START)).is_empty());
        assert_eq!(log.get(GROUP).unwrap().parked(), u64::from(has_crashed));
    }
}

#[test]
fn returned_record_has_no_lease_and_no_attempt() {
    for is_timed in [true, false] {
        let mut log = log();
        let mut partition = with_lease(&mut log, is_timed);
        assert_eq!(
            partition.take_back(MEMBER, FIRST.offset, FIRST.offset.next()),
            1
        );
        write(&mut partition, &mut log);

        let mut next = lead(&mut log, START);
        assert_eq!(lease(&mut next, 1).0, [0]);
        assert_eq!(next.failed.attempts(FIRST.offset), 0);
    }
}

#[test]
fn failure_of_an_earlier_holder_ends_no_lease() {
    let other = MemberId::new(8);
    for is_timed in [true, false] {
        let mut log = log();
        let mut partition = with_lease(&mut log, is_timed);
        partition.add_member(other, LENGTH);
        write(&mut partition, &mut log);

        assert!(!take_over(&log, START).may_have_had(other, &first_failure(FIRST.offset, 0)));
    }
}

#[test]
fn reported_number_is_valid_for_one_delivery() {
    let mut partition = lead(&mut log(), START);
    lease(&mut partition, 1);
    let report = DeliveryNumbers {
        assignment: 1,
        records: Bounded::clipped([(FIRST.offset, NUMBER)]),
        last: NUMBER,
    };
    partition.add_numbers(MEMBER, &report);
    assert_eq!(valid_numbers(&partition), [NUMBER]);

    partition.take_back(MEMBER, FIRST.offset, FIRST.offset.next());
    assert_eq!(lease(&mut partition, 1).0, [0]);
    assert_eq!(valid_numbers(&partition), [NUMBER + 1]);
}
