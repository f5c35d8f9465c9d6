//! Tests of listing, retrying and finishing single records.

use quorate_protocol::{GroupSettings, JobState};

use super::*;
use crate::consumer_groups::strategy::jobs::{JOBS_AT_ONCE, JobFilter, JobRefusal};

const FIRST: Offset = Offset::ZERO;

fn retry(partition: &mut QueuePartition, offset: Offset) {
    let job = partition.job(offset, START).unwrap();
    partition.retry_job(&job, &GroupSettings::default());
}

/// A new leader of this many delayed records.
fn with_delayed(log: &Cursors, count: u64) -> QueuePartition {
    let to = Offset::new(count);
    let led = Led {
        term: 1,
        since: START,
        ownership: Ownership::of(log.get(GROUP)),
        log_start: Offset::ZERO,
        high_watermark: to,
    };
    let mut partition = QueuePartition::new(&led, log.get(GROUP), START, START);
    let times = (0..count).map(|at| (Offset::new(at), 1 << 40)).collect();
    partition.times_read(START, START, FIRST, TimesRead::Times { to, times });
    partition
}

#[test]
fn lookup_visits_as_few_of_a_million_delayed_records() {
    for count in [1_000, 1_000_000] {
        let partition = with_delayed(&log(), count);
        for start in [0, count / 2, count - 100] {
            let from = Offset::new(start);
            let visited = partition.delayed.first(from, JOBS_AT_ONCE).len();
            assert!(visited <= 2 * JOBS_AT_ONCE, "{visited} of {count}");
            let states = vec![JobState::DELAYED];
            let first = partition.jobs(&JobFilter { from, states }, START);
            let offsets = first.jobs.iter().map(|job| job.offset.get());
            assert!(offsets.eq((start..).take(JOBS_AT_ONCE)));
        }
    }
}

#[test]
fn list_has_a_note_behind_a_long_backlog() {
    let mut partition = with_delayed(&log(), 0);
    let (to, times) = (Offset::new(ENOUGH), Vec::new());
    partition.times_read(START, START, FIRST, TimesRead::Times { to, times });
    let has_note = |partition: &QueuePartition, state| {
        let (from, states) = (FIRST, vec![state]);
        let first = partition.jobs(&JobFilter { from, states }, START);
        assert!(!first.is_loading);
        first.has_unread
    };
    assert!(!has_note(&partition, JobState::DELAYED));
    partition.grow(to.next());
    assert!(has_note(&partition, JobState::DELAYED));
    assert!(!has_note(&partition, JobState::RETRYING));
}

#[test]
fn next_leader_does_not_delay_a_retried_record() {
    let mut log = log();
    let mut partition = with_delayed(&log, BLOCK);
    partition.end_delays(START, START);
    retry(&mut partition, Offset::new(7));
    write(&mut partition, &mut log);
    let counts = with_delayed(&log, BLOCK).counts();
    assert_eq!(
        (counts.first_due, counts.delayed),
        (Some(Offset::new(7)), BLOCK - 1)
    );
}

#[test]
fn next_leader_ignores_the_former_holder() {
    let mut log = log();
    let mut partition = lead(&mut log, START);
    assert_eq!(lease(&mut partition, 3).0, [0, 1, 2]);
    retry(&mut partition, FIRST);
    partition.finish_job(Offset::new(1));
    assert!(!partition.has_work(START), "the retry is not stored yet");
    write(&mut partition, &mut log);
    let next = take_over(&log, START);
    for (offset, counts) in (0..).map(Offset::new).zip([false, false, true]) {
        let receipt = LentRecord { offset, attempt: 1 };
        assert_eq!(next.may_have_had(MEMBER, &first_failure(offset, 0)), counts);
        assert_eq!(next.is_leased_to(MEMBER, &receipt), counts);
        assert_eq!(next.leased_delivery(offset), None);
    }
    let claimed = || [(FIRST, Offset::new(3))].into_iter();
    assert_eq!(next.lost_by(MEMBER, claimed()), [FIRST]);
    assert_eq!(next.job(Offset::new(2), START), Err(JobRefusal::Undecided));

    assert_eq!(lease(&mut partition, 3), (vec![0], vec![(FIRST, 1)]));
    assert!(!partition.may_have_had(MEMBER, &first_failure(FIRST, 0)));
    write(&mut partition, &mut log);
    let lost = take_over(&log, START).lost_by(MEMBER, claimed());
    assert!(lost.is_empty(), "it holds the second attempt");
}

#[test]
fn reopened_record_keeps_the_keys_of_earlier_ones() {
    let mut log = log();
    let mut partition = lead(&mut log, START).in_key_order();
    let keys = || KeysRead::Keys((1..=3).map(NonZeroU64::new).collect());
    partition.keys_read(START, FIRST, &keys());
    let rejected = FailedRecord {
        aside: true,
        ..first_failure(Offset::new(2), 0)
    };
    partition.fail(MEMBER, &rejected, START, RetryDelay::default());
    retry(&mut partition, rejected.offset);
    write(&mut partition, &mut log);
    assert_eq!(partition.take_key_read(START), Some(FIRST));
    partition.keys_read(START, FIRST, &keys());
    assert_eq!(lease(&mut partition, 3).0, [0, 1, 2]);
}
