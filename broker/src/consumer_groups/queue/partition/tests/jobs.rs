//! Tests of listing, retrying and finishing single records.

use quorate_protocol::{GroupSettings, JobState};

use super::*;
use crate::consumer_groups::strategy::jobs::{JOBS_AT_ONCE, JobFilter, JobRefusal};

const FIRST: Offset = Offset::ZERO;
const RETRIED: Offset = Offset::ZERO;
const FINISHED: Offset = Offset::new(1);
const UNTOUCHED: Offset = Offset::new(2);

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

/// A leader that has leased three records to `MEMBER`. An operator has then retried the first and
/// finished the second, and the log has neither change yet.
fn with_changed_jobs(log: &mut Cursors) -> QueuePartition {
    let mut partition = lead(log, START);
    assert_eq!(lease(&mut partition, 3).0, [0, 1, 2]);

    retry(&mut partition, RETRIED);
    partition.finish_job(FINISHED);
    partition
}

/// The records that a next leader takes from `MEMBER` if it claims all three.
fn lost_claims(log: &Cursors) -> Vec<Offset> {
    let claimed = [(RETRIED, UNTOUCHED.next())];
    take_over(log, START).lost_by(MEMBER, claimed.into_iter())
}

#[test]
fn retried_job_is_leased_again_once_the_retry_is_stored() {
    let mut log = log();
    let mut partition = with_changed_jobs(&mut log);
    assert!(!partition.has_work(START));

    write(&mut partition, &mut log);

    let (leased, failed_attempts) = lease(&mut partition, 3);
    assert_eq!(leased, [RETRIED.get()]);
    assert_eq!(failed_attempts, [(RETRIED, 1)]);
    assert!(!partition.may_have_had(MEMBER, &first_failure(RETRIED, 0)));
}

#[test]
fn next_leader_accepts_answers_only_for_the_untouched_job() {
    let mut log = log();
    write(&mut with_changed_jobs(&mut log), &mut log);

    let next = take_over(&log, START);

    for (offset, is_accepted) in [(RETRIED, false), (FINISHED, false), (UNTOUCHED, true)] {
        let failure = first_failure(offset, 0);
        let receipt = LeasedRecord { offset, attempt: 1 };
        assert_eq!(next.may_have_had(MEMBER, &failure), is_accepted, "{offset}");
        assert_eq!(next.is_leased_to(MEMBER, &receipt), is_accepted, "{offset}");
        assert_eq!(next.leased_delivery(offset), None, "{offset}");
    }
    assert_eq!(next.job(UNTOUCHED, START), Err(JobRefusal::Undecided));
}

#[test]
fn claim_of_a_retried_job_holds_only_for_its_new_attempt() {
    let mut log = log();
    let mut partition = with_changed_jobs(&mut log);
    write(&mut partition, &mut log);
    assert_eq!(lost_claims(&log), [RETRIED]);

    assert_eq!(lease(&mut partition, 3).0, [RETRIED.get()]);
    write(&mut partition, &mut log);

    assert!(lost_claims(&log).is_empty());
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
    partition.fail(MEMBER, &rejected, DelayKind::Fixed, START, START);
    retry(&mut partition, rejected.offset);
    write(&mut partition, &mut log);
    assert_eq!(partition.take_key_read(START), Some(FIRST));
    partition.keys_read(START, FIRST, &keys());
    assert_eq!(lease(&mut partition, 3).0, [2]);
    assert_eq!(lease(&mut partition, 3).0, [0, 1]);
}
