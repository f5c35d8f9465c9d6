//! Tests of single rules of a work queue partition, against the cursors of its log.

mod bad_jobs;
mod jobs;
mod receipt_leases;

use std::num::NonZeroU64;

use quorate_protocol::{Bounded, ConsumerGroupId, FailedRecord, GroupSettings, Text};

use super::*;
use crate::consumer_groups::queue::member_load::LeaseLimits;
use crate::consumer_groups::queue::partition::free_records::ENOUGH;
use crate::consumer_groups::strategy::events::{Ownership, TimesRead};
use crate::consumer_groups::strategy::members::Members;
use crate::consumer_groups::strategy::retry_policy::DelayKind;
use crate::partition::cursors::{
    BLOCK, Cursors, HOLDERS_MAX, LeaseTerms, RetryDelay, StoredDelivery, encode_changes,
};

const GROUP: ConsumerGroupId = ConsumerGroupId::new(1);
const MEMBER: MemberId = MemberId::new(7);
const START: Duration = Duration::ZERO;

fn log() -> Cursors {
    let mut log = Cursors::default();
    let begin = CursorChange::Begin { next: Offset::ZERO };
    log.apply(&encode_changes(&[(GROUP, begin)])).unwrap();
    log
}

/// A new leader of three records.
fn take_over(log: &Cursors, now: Duration) -> QueuePartition {
    take_over_records(log, now, 3)
}

fn take_over_records(log: &Cursors, now: Duration, records: u64) -> QueuePartition {
    let led = Led {
        term: 1,
        since: now,
        ownership: Ownership::of(log.get(GROUP)),
        log_start: Offset::ZERO,
        high_watermark: Offset::new(records),
    };
    let mut partition = QueuePartition::new(&led, log.get(GROUP), now, START);
    let (to, times) = (led.high_watermark, Vec::new());
    partition.times_read(now, now, Offset::ZERO, TimesRead::Times { to, times });
    partition
}

/// A new leader that knows what its one member has.
fn lead(log: &mut Cursors, now: Duration) -> QueuePartition {
    let mut partition = take_over(log, now);
    partition.add_member(MEMBER, Duration::from_secs(10));
    write(&mut partition, log);
    partition.claim(MEMBER, &[], START);
    partition
}

fn write(partition: &mut QueuePartition, log: &mut Cursors) {
    for change in partition.take_changes().unwrap_or_default() {
        log.apply(&encode_changes(&[(GROUP, change)])).unwrap();
    }
    partition.written();
}

fn first_failure(offset: Offset, delay_ms: u64) -> FailedRecord {
    FailedRecord {
        offset,
        attempts: 1,
        aside: false,
        delay_ms,
        reason: Text::default(),
    }
}

/// Settings with this limit of attempts, and no backoff.
fn limited(attempts_max: u32) -> GroupSettings {
    GroupSettings {
        retry_attempts_max: attempts_max,
        retry_backoff_ms: 0,
        ..GroupSettings::default()
    }
}

/// When every retry of these tests has been due for about the same time.
const LATER: Duration = Duration::from_secs(86_400);

fn limits(capacity: u64) -> LeaseLimits {
    LeaseLimits {
        capacity,
        share: capacity,
        is_trial: false,
        one_per_key: false,
    }
}

/// Leases up to `capacity` records. Returns their offsets, and those that have failed before.
fn lease(partition: &mut QueuePartition, capacity: u64) -> (Vec<u64>, Vec<(Offset, u32)>) {
    let records = partition
        .next_lease(LATER, limits(capacity), u32::MAX)
        .unwrap_or_default();
    let offsets = records.iter().flat_map(|(from, to)| from.get()..to.get());
    (
        offsets.collect(),
        partition.lease_to_member(MEMBER, &records),
    )
}

#[test]
fn next_record_of_a_key_waits_until_the_log_has_the_ack() {
    let mut log = log();
    let mut partition = lead(&mut log, START).in_key_order();
    let from = partition.take_key_read(START).unwrap();
    partition.keys_read(START, from, &KeysRead::Keys(vec![NonZeroU64::new(9); 3]));
    assert_eq!(lease(&mut partition, 1).0, [0]);
    let ack = Settle {
        request: 1,
        assignment: 1,
        from,
        settled: Bounded::clipped([(0, 1)]),
        failed: Bounded::empty(),
        returned: Bounded::empty(),
        release: false,
    };
    partition.settle(MEMBER, &ack);
    assert!(lease(&mut partition, 1).0.is_empty());
    write(&mut partition, &mut log);
    assert_eq!(lease(&mut partition, 1).0, [1]);
}

#[test]
fn next_leader_knows_which_record_failed_and_when_it_is_due() {
    let (mut log, offset, due) = (log(), Offset::new(1), Duration::from_secs(60));
    let mut partition = lead(&mut log, START);
    assert_eq!(lease(&mut partition, 3).0, [0, 1, 2]);
    let failed = first_failure(offset, 60_000);
    partition.fail(MEMBER, &failed, DelayKind::Fixed, START, START);
    partition.forget(MEMBER, START);
    write(&mut partition, &mut log);

    let mut partition = lead(&mut log, due / 2);
    assert_eq!(lease(&mut partition, 3), (vec![0, 2], vec![]));
    assert_eq!(partition.next_change(due / 2, START), Some(due));
    partition.end_waits(&limited(0), due, START);
    assert_eq!(lease(&mut partition, 3), (vec![1], vec![(offset, 1)]));
}

#[test]
fn session_ends_in_time_when_it_was_too_late_for_a_note() {
    let mut partition = lead(&mut log(), START);
    let (end, none) = (Duration::from_secs(10), Members::default());
    let late = end - Duration::from_millis(500);
    assert_eq!(partition.check_sessions(late, &none).next, Some(end));
    assert_eq!(partition.check_sessions(end, &none).over, [MEMBER]);
}

#[test]
fn member_keeps_a_record_that_still_waits_for_the_next_leader() {
    let (mut log, offset) = (log(), Offset::ZERO);
    let failure = CursorChange::Fail {
        offset,
        attempts: 1,
        parked: false,
        delay: RetryDelay {
            since_us: 0,
            delay_ms: 1_000,
        },
        reason: String::new(),
    };
    log.apply(&encode_changes(&[(GROUP, failure)])).unwrap();
    let mut partition = lead(&mut log, START);
    assert_eq!(
        partition.claim(MEMBER, &[(offset, offset.next())], START),
        1
    );
    partition.end_waits(&limited(0), Duration::from_secs(2), START);
    assert_eq!(lease(&mut partition, 3).0, [1, 2]);
}

/// The last leader has leased a failed record to another member, and has not stored the failure.
#[test]
fn record_leased_again_stays_with_its_second_member() {
    let (second, offset) = (MemberId::new(8), Offset::ZERO);
    let failed = first_failure(offset, 1_000);
    for failure_comes_first in [true, false] {
        let mut log = log();
        let mut last = lead(&mut log, START);
        last.add_member(second, Duration::from_secs(10));
        write(&mut last, &mut log);
        let mut partition = take_over(&log, START);
        let claim = |partition: &mut QueuePartition| {
            assert_eq!(
                partition.claim(second, &[(offset, offset.next())], START),
                1
            );
        };
        if !failure_comes_first {
            claim(&mut partition);
        }
        if partition.may_have_had(MEMBER, &failed) {
            partition.fail(MEMBER, &failed, DelayKind::Fixed, START, START);
        }
        partition.claim(MEMBER, &[], START);
        if failure_comes_first {
            claim(&mut partition);
        }
        partition.end_waits(&limited(0), Duration::from_secs(2), START);
        assert_eq!(lease(&mut partition, 3).0, [1, 2]);
    }
}

#[test]
fn next_leader_takes_a_failure_that_the_last_did_not_store() {
    let (mut log, offset, due) = (log(), Offset::ZERO, Duration::from_secs(60));
    lead(&mut log, START);
    let mut partition = take_over(&log, START);
    let failed = first_failure(offset, 60_000);
    assert!(partition.may_have_had(MEMBER, &failed));
    partition.fail(MEMBER, &failed, DelayKind::Fixed, START, START);
    partition.claim(MEMBER, &[], START);
    assert_eq!(lease(&mut partition, 3), (vec![1, 2], vec![]));
    partition.end_waits(&limited(0), due, START);
    assert_eq!(lease(&mut partition, 3), (vec![0], vec![(offset, 1)]));
}

#[test]
fn delayed_records_with_close_times_become_free_together() {
    let mut partition = lead(&mut log(), START);
    let at = |ms: u64| Duration::from_secs(60) + Duration::from_millis(ms);
    let times = [0, 1, 19, 500].into_iter().zip(0..);
    let times = times.map(|(ms, offset)| (Offset::new(offset), 60_000_000 + ms * 1_000));
    let read = TimesRead::Times {
        to: Offset::new(4),
        times: times.collect(),
    };
    partition.times_read(START, START, Offset::ZERO, read);

    let mut releases = Vec::new();
    while let Some(now) = partition.next_change(START, START) {
        partition.end_delays(now, now);
        releases.push((now, partition.counts().delayed));
    }

    assert_eq!(releases, [(at(0), 3), (at(20), 1), (at(500), 0)]);
}

#[test]
fn next_leader_reads_a_block_of_delayed_records_when_due() {
    let (mut log, due, end) = (log(), Duration::from_secs(60), 2 * BLOCK + 1);
    let delayed = |from: u64, to: u64| TimesRead::Times {
        to: Offset::new(to),
        times: (from..to.min(end - 1))
            .map(|at| (Offset::new(at), 60_000_000 + at * 1_000))
            .collect(),
    };
    let mut partition = lead(&mut log, START);
    partition.times_read(START, START, Offset::ZERO, delayed(0, end));
    partition.end_delays(START, START);
    partition.forget(MEMBER, START);
    write(&mut partition, &mut log);

    let led = Led {
        term: 2,
        since: START,
        ownership: Ownership::of(log.get(GROUP)),
        log_start: Offset::ZERO,
        high_watermark: Offset::new(end),
    };
    let mut partition = QueuePartition::new(&led, log.get(GROUP), START, START);
    partition.add_member(MEMBER, Duration::from_secs(10));
    let from = partition.take_times_read(START).unwrap();
    assert_eq!(from.get(), end - 1);
    partition.times_read(START, START, from, delayed(end - 1, end));
    assert_eq!(lease(&mut partition, 9).0, [end - 1]);
    assert_eq!(partition.counts().delayed, end - 1);
    assert_eq!(
        (
            partition.take_times_read(START),
            partition.next_change(START, START)
        ),
        (None, Some(due))
    );
    partition.end_delays(due, due);
    assert_eq!(partition.take_times_read(due), Some(Offset::ZERO));
    partition.times_read(due, due, Offset::ZERO, delayed(0, end));
    assert_eq!(
        (lease(&mut partition, 9).0, partition.counts().delayed),
        (vec![0], end - 2)
    );
}

#[test]
fn lease_outlasts_member_and_leader_and_ends_as_an_attempt() {
    let (mut log, hold) = (log(), Duration::from_secs(60));
    let mut partition = lead(&mut log, START);
    assert_eq!(lease(&mut partition, 1).0, [0]);
    let record = LeasedRecord {
        offset: Offset::ZERO,
        attempt: 1,
    };
    let terms = LeaseTerms {
        member: MEMBER,
        length_ms: 60_000,
        is_timed: true,
        has_neighbours: false,
        worker: None,
    };
    let delivery = StoredDelivery {
        number: 0,
        terms: terms.into(),
    };
    partition.store_leases(&[(record.offset, delivery)], START, 0);
    partition.forget(MEMBER, START);
    write(&mut partition, &mut log);
    for (attempts_max, again) in [(2, vec![0]), (1, vec![])] {
        let mut log = log.clone();
        let mut partition = lead(&mut log, hold / 2);
        assert!(partition.is_current(MEMBER, MEMBER, &record));
        assert!(!partition.is_current(MemberId::new(8), MemberId::new(8), &record));
        assert_eq!(
            (partition.counts().running, partition.counts().delayed),
            (1, 0)
        );
        assert_eq!(lease(&mut partition, 3).0, [1, 2]);
        partition.end_waits(&limited(attempts_max), hold, START);
        assert!(!partition.is_current(MEMBER, MEMBER, &record));
        // Another leader may have extended the lease, unless this one can still write.
        assert!(lease(&mut partition, 3).0.is_empty());
        write(&mut partition, &mut log);
        assert_eq!(log.get(GROUP).unwrap().lessee(record.offset), None);
        assert_eq!(lease(&mut partition, 3).0, again);
        assert_eq!(partition.parked.len(), u64::from(again.is_empty()));
    }
}

#[test]
fn records_of_a_removed_member_wait_for_the_write() {
    let removed = MemberId::new(8);
    for has_claimed in [true, false] {
        let mut log = log();
        let mut partition = lead(&mut log, START);
        partition.add_member(removed, Duration::from_secs(10));
        write(&mut partition, &mut log);
        let mut partition = lead(&mut log, START);
        if has_claimed {
            partition.claim(removed, &[(Offset::ZERO, Offset::new(3))], START);
        }
        // A write that began before the removal does not count.
        partition.requests.push((0, 1));
        partition.take_changes().unwrap();
        partition.forget(removed, START);
        partition.written();
        assert!(lease(&mut partition, 3).0.is_empty());
        partition.take_changes().unwrap();
        assert!(lease(&mut partition, 3).0.is_empty());
        assert!(partition.is_preparing_for(MEMBER, START));
        partition.written();
        assert_eq!(lease(&mut partition, 3).0, [0, 1, 2]);
    }
}

#[test]
fn scattered_removed_records_take_several_changes() {
    let mut log = log();
    let mut partition = lead(&mut log, START);
    let times = (0..70_000)
        .map(|at| (Offset::new(at * 2), u64::MAX))
        .collect();
    let to = Offset::new(140_000);
    partition.times_read(START, START, Offset::ZERO, TimesRead::Times { to, times });
    while !lease(&mut partition, 4_096).0.is_empty() {}
    partition.miss(to);
    partition.settle_missed();
    write(&mut partition, &mut log);
    assert_eq!(log.get(GROUP).unwrap().lag(to), 70_000);
}

#[test]
fn partition_takes_no_more_members_than_its_log() {
    let mut partition = take_over(&log(), START);
    let added =
        (0..=HOLDERS_MAX as u128).filter(|id| partition.add_member(MemberId::new(*id), START));
    assert_eq!(added.count(), HOLDERS_MAX);
    assert!(partition.is_full());
}

#[test]
fn times_are_read_again_once_the_backlog_is_short() {
    let mut partition = lead(&mut log(), START);
    let to = Offset::new(ENOUGH);
    partition.committed(to.next());
    partition.times_read(
        START,
        START,
        Offset::ZERO,
        TimesRead::Times {
            to,
            times: Vec::new(),
        },
    );
    assert_eq!(partition.take_times_read(START), None);
    lease(&mut partition, 1);
    assert_eq!(partition.take_times_read(START), Some(to));
}

#[test]
fn member_that_asks_during_the_first_write_leaves_no_trace() {
    let mut first = take_over(&Cursors::default(), START);
    first.create_position();
    first.take_changes().unwrap();
    first.add_member(MEMBER, Duration::from_secs(600));
    let mut log = log();

    let mut loaded = take_over(&log, START).continue_from(Some(first));
    loaded.forget(MEMBER, START);
    write(&mut loaded, &mut log);

    assert_eq!(log.get(GROUP).unwrap().holders().count(), 0);
}
