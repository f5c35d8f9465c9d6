//! The rules of one partition of a group.

use quorate_protocol::{Bounded, ErrorCode, PartitionId, Text, TopicId};

use super::*;

const RULES: RetryRules = RetryRules {
    has_dead_letter: false,
    attempts_max: 3,
    backoff: Duration::from_secs(1),
    order: GroupOrder::Partition,
};
const NOW: Duration = Duration::from_secs(100);

fn at(offset: u64) -> Offset {
    Offset::new(offset)
}

fn assign(next: u64, settled: &[(u32, u32)]) -> Assign {
    Assign {
        assignment: 4,
        topic: TopicId::new(1),
        name: Text::clipped("t"),
        partition: PartitionId::new(0),
        generation: Generation::new(1),
        next: at(next),
        settled: Bounded::clipped(settled.iter().copied()),
        failed: Bounded::empty(),
    }
}

fn retry(offset: u64) -> Answer {
    Answer::Retry {
        record: Box::new(Record::sample(offset)),
        delay: None,
        reason: "no".to_owned(),
    }
}

#[test]
fn records_settled_before_are_not_delivered() {
    let progress = PartitionProgress::new(&assign(5, &[(2, 1)]), GroupOrder::Partition);
    let settled: Vec<u64> = (0..10)
        .filter(|offset| progress.is_settled(at(*offset)))
        .collect();
    assert_eq!(settled, [0, 1, 2, 3, 4, 7]);
}

#[test]
fn failed_record_holds_back_the_next_until_it_is_due() {
    let mut progress = PartitionProgress::new(&assign(0, &[]), GroupOrder::Partition);
    assert_eq!(progress.deliver(at(0), NOW), 1);
    assert!(progress.answer(at(0), retry(0), RULES, NOW));
    assert!(!progress.may_deliver(at(1)));
    let due = NOW + Duration::from_secs(1);
    assert!(matches!(progress.take_retry(NOW), Some(Err(at)) if at == due));
    assert!(matches!(progress.take_retry(due), Some(Ok((_, 2)))));
    assert!(progress.may_deliver(at(1)));
    progress.answer(at(0), retry(0), RULES, due);
    let due = due + Duration::from_secs(2);
    assert!(matches!(progress.take_retry(due), Some(Ok((_, 3)))));
    progress.answer(at(0), retry(0), RULES, due);
    assert!(progress.take_retry(due * 2).is_none(), "parked");
    let settle = progress.next_request(1, false).unwrap();
    let told: Vec<_> = settle
        .failed
        .iter()
        .map(|failed| (failed.attempts, failed.aside))
        .collect();
    assert_eq!(told, [(1, false), (2, false), (3, true)]);
}

#[test]
fn settled_records_are_sent_again_to_the_next_leader() {
    let mut progress = PartitionProgress::new(&assign(0, &[]), GroupOrder::Partition);
    for offset in 0..3 {
        progress.deliver(at(offset), NOW);
        progress.answer(at(offset), Answer::Done, RULES, NOW);
    }
    let mut confirmed = progress.wait_for(at(1));
    let first = progress.next_request(1, false).unwrap();
    assert_eq!(&*first.settled, [(0, 3)]);
    assert!(
        progress.next_request(2, false).is_none(),
        "one request at a time"
    );
    progress.suspend();
    assert!(progress.next_request(3, false).is_none(), "no broker");
    progress.resume(&assign(0, &[]));
    let second = progress.next_request(4, false).unwrap();
    assert_eq!(second.settled, first.settled);
    assert!(
        !progress.answered(1, ErrorCode::OK),
        "the answer to an earlier request"
    );
    assert!(confirmed.try_recv().is_err());
    progress.answered(4, ErrorCode::OK);
    assert!(matches!(confirmed.try_recv(), Ok(Ok(()))));
    assert!(progress.is_confirmed());
}

#[test]
fn recalled_partition_is_released_after_the_last_answer() {
    let mut progress = PartitionProgress::new(&assign(0, &[]), GroupOrder::Partition);
    progress.deliver(at(0), NOW);
    progress.recalled = true;
    assert!(!progress.may_deliver(at(1)));
    assert!(progress.next_request(1, true).is_none());
    progress.answer(at(0), Answer::Done, RULES, NOW);
    assert!(progress.next_request(2, true).unwrap().release);
    assert!(progress.answered(2, ErrorCode::OK));
}

#[test]
fn overdue_record_counts_as_failed_once() {
    let mut progress = PartitionProgress::new(&assign(0, &[]), GroupOrder::None);
    progress.take_claim();
    let seconds = Duration::from_secs;
    progress.deliver(at(0), NOW);
    progress.deliver(at(1), NOW);
    assert!(progress.extend(at(1), NOW + seconds(5)));
    assert_eq!(progress.delivered_before(NOW + seconds(4)), [(at(0), 1)]);
    assert!(progress.answer(at(0), Answer::Overdue, RULES, NOW + seconds(4)));
    assert!(!progress.answer(at(0), Answer::Done, RULES, NOW + seconds(9)));
    assert!(!progress.extend(at(0), NOW));
    let settle = progress.next_request(1, false).unwrap();
    assert_eq!(settle.failed[0].attempts, 1);
    assert!(settle.settled.is_empty());
}

#[test]
fn claim_gives_back_all_records_that_it_does_not_name() {
    let mut progress = PartitionProgress::new(&assign(0, &[]), GroupOrder::None);
    progress.take_claim();
    progress.add_leases(&[(at(0), at(4))], &[]);
    progress.deliver(at(0), NOW);
    progress.resume(&assign(0, &[]));
    progress.return_prefetched();
    let claim = progress.take_claim().unwrap();
    let held: Vec<_> = offset_ranges(claim.from, &claim.held).collect();
    assert_eq!(held, [(at(0), at(1))]);
    // The broker may have leased them again when a request that gives them back arrives.
    assert!(progress.next_request(1, false).is_none());
}

#[test]
fn commit_waits_for_an_earlier_record_that_was_done_later() {
    let mut progress = PartitionProgress::new(&assign(0, &[]), GroupOrder::Partition);
    for offset in [0, 1] {
        progress.deliver(at(offset), NOW);
    }
    progress.answer(at(1), Answer::Done, RULES, NOW);
    assert!(progress.next_request(1, false).is_some());
    progress.answer(at(0), Answer::Done, RULES, NOW);
    for last in progress.last_answers() {
        drop(progress.wait_for(last));
    }
    progress.answered(1, ErrorCode::OK);
    assert!(progress.is_waited_for());
    assert!(progress.next_request(2, false).is_some());
    progress.answered(2, ErrorCode::OK);
    assert!(!progress.is_waited_for());
}

/// A member of a work queue that has three records. The failure of the first one is sent and not
/// confirmed.
fn with_unconfirmed_failure() -> PartitionProgress {
    let mut progress = PartitionProgress::new(&assign(0, &[]), GroupOrder::None);
    progress.take_claim();
    progress.add_leases(&[(at(0), at(3))], &[]);
    progress.deliver(at(0), NOW);
    progress.answer(at(0), retry(0), RULES, NOW);
    assert!(progress.next_request(1, false).is_some());
    progress
}

fn claimed(progress: &mut PartitionProgress) -> Option<Vec<(Offset, Offset)>> {
    let claim = progress.take_claim()?;
    Some(offset_ranges(claim.from, &claim.held).collect())
}

#[test]
fn next_leader_gets_a_failure_before_a_claim_without_it() {
    let mut progress = with_unconfirmed_failure();
    progress.resume(&assign(0, &[]));
    assert_eq!(claimed(&mut progress), None);
    let request = progress.next_request(2, false).unwrap();
    assert_eq!(request.failed.len(), 1);
    assert_eq!(claimed(&mut progress), Some(vec![(at(1), at(3))]));
}

#[test]
fn failure_is_not_sent_again_once_its_record_is_back() {
    let mut progress = with_unconfirmed_failure();
    progress.add_leases(&[(at(0), at(1))], &[(at(0), 1)]);
    progress.resume(&assign(0, &[]));
    assert_eq!(claimed(&mut progress), Some(vec![(at(0), at(3))]));
    assert!(progress.next_request(2, false).is_none());
}

#[test]
fn rejected_records_are_never_sent_as_done() {
    let mut progress = PartitionProgress::new(&assign(0, &[]), GroupOrder::Partition);
    let count = UNSENT_MAX as u64;
    for offset in (0..count).map(at) {
        assert!(progress.may_deliver(offset));
        progress.deliver(offset, NOW);
        let reason = String::new();
        progress.answer(offset, Answer::Reject { reason }, RULES, NOW);
    }
    assert!(!progress.may_deliver(at(count)));
    assert_eq!(progress.next_open(), at(count));
    let last = progress.last_answers();
    let _confirmed = progress.wait_for(last[0]);
    let mut parked = 0;
    while progress.is_waited_for() {
        let request = progress.next_request(1, false).unwrap();
        assert!(request.settled.is_empty());
        parked += request.failed.len();
        progress.answered(1, ErrorCode::OK);
    }
    assert_eq!(parked, UNSENT_MAX);
}

#[test]
fn scattered_answers_take_several_requests() {
    let mut progress = PartitionProgress::new(&assign(0, &[]), GroupOrder::Partition);
    (0..5_000).for_each(|number| progress.skip(at(number * 2), at(number * 2 + 1)));
    let mut sizes = Vec::new();
    while let Some(request) = progress.next_request(1, false) {
        sizes.push(request.settled.len());
        progress.answered(1, ErrorCode::OK);
    }
    assert_eq!(sizes, [2_048, 2_048, 904]);
    assert!(progress.is_settled(at(9_998)) && !progress.is_settled(at(9_997)));
}

#[test]
fn program_is_not_far_ahead_of_its_first_open_record() {
    let mut progress = PartitionProgress::new(&assign(0, &[]), GroupOrder::Partition);
    progress.deliver(at(0), NOW);
    assert!(progress.may_deliver(at(SPAN_MAX - 1)) && !progress.may_deliver(at(SPAN_MAX)));
}

#[test]
fn log_that_lacks_confirmed_answers_is_another_one() {
    let progress = PartitionProgress::new(&assign(5, &[(2, 1)]), GroupOrder::Partition);
    assert!(
        progress.is_ahead_of(&assign(0, &[]), &[]) && progress.is_ahead_of(&assign(7, &[]), &[])
    );
    assert!(
        !progress.is_ahead_of(&assign(8, &[]), &[])
            && !progress.is_ahead_of(&assign(0, &[(7, 1)]), &[])
    );
}

#[test]
fn returned_records_of_a_key_come_back_in_order() {
    let record = |offset| Record {
        key: Some("k".into()),
        ..Record::sample(offset)
    };
    let next_waiting = |progress: &mut PartitionProgress| {
        let waited = progress.keys()?.take()?;
        progress
            .admit_leased(waited.unwrap())
            .map(|next| next.offset)
    };
    let mut progress = PartitionProgress::new(&assign(1, &[]), GroupOrder::Key);
    progress.add_leases(&[(at(1), at(4))], &[]);
    let held = [1, 2, 3].map(|offset| progress.admit_leased(record(offset)).is_some());
    assert_eq!(held, [true, false, false]);
    progress.deliver(at(1), NOW);
    progress.return_prefetched();
    progress.answer(at(1), Answer::Done, RULES, NOW);
    // The application gets a record of another key after this step, and meanwhile the broker leases
    // both again.
    assert_eq!(next_waiting(&mut progress), None);
    progress.add_leases(&[(at(2), at(4))], &[]);
    assert_eq!(next_waiting(&mut progress), None);
    assert!(progress.admit_leased(record(2)).is_some());
}
