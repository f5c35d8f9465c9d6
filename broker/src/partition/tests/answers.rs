//! Tests of the responses to published batches: receipts, duplicates, refusals.

use quorate_protocol::{
    ErrorCode, Offset, ProducerEpoch, ProducerId, TakeoverParams, Term, TopicSettings,
};

use crate::partition::condition::Condition;
use crate::partition::tests::pair::{
    Answer, Batch, Pair, batch, machine, receipt, refusal, with_ids,
};
use crate::partition::{Proposal, Receipt, Reply};
use crate::replication::{Admission, StateMachine};

#[test]
fn resent_batch_gets_the_receipt_of_its_first_copy() {
    let mut pair = Pair::new(TopicSettings::default());
    let first = receipt(&pair.publish(&batch(1, 0, 0, 3)));
    pair.commit_all();
    pair.micros += 50;
    let again = pair.publish(&batch(1, 0, 0, 3));
    assert_eq!(
        again,
        Answer::Now(Reply::Published(Receipt {
            duplicate: true,
            ..first
        }))
    );
    assert_eq!(pair.log.len(), 1);
}

#[test]
fn duplicate_of_an_uncommitted_batch_waits_for_its_commit() {
    let mut pair = Pair::new(TopicSettings::default());
    pair.publish(&batch(1, 0, 0, 3));
    pair.publish(&batch(1, 0, 3, 1));
    assert!(matches!(
        pair.publish(&batch(1, 0, 0, 3)),
        Answer::AtCommit(1, Reply::Published(_))
    ));
}

#[test]
fn batch_is_accepted_again_when_its_entry_was_not_appended() {
    let mut pair = Pair::new(TopicSettings::default());
    pair.publish(&with_ids(0, &[7, 8]));
    pair.log.pop();
    let again = pair.publish(&with_ids(0, &[7, 8]));
    assert!(matches!(again, Answer::AtCommit(1, _)));
    assert!(!receipt(&again).duplicate);
}

#[test]
fn uncommitted_batch_is_accepted_again_after_a_leader_change() {
    let mut pair = Pair::new(TopicSettings::default());
    pair.publish(&with_ids(0, &[7, 8]));
    pair.lose_leadership();
    assert!(!receipt(&pair.publish(&with_ids(0, &[7, 8]))).duplicate);
}

#[test]
fn batch_with_unexpected_sequence_is_refused_with_its_code() {
    let mut pair = Pair::new(TopicSettings::default());
    let unknown = refusal(&pair.publish(&batch(1, 0, 5, 1)));
    assert_eq!(unknown, Some(ErrorCode::UNKNOWN_PRODUCER));
    pair.publish(&batch(1, 1, 0, 4));
    let other = Batch {
        values: vec![9; 4],
        ..batch(1, 1, 0, 4)
    };
    let misplaced = [
        (batch(1, 0, 0, 4), ErrorCode::PRODUCER_FENCED),
        (batch(1, 1, 9, 1), ErrorCode::OUT_OF_ORDER_SEQUENCE),
        (batch(1, 2, 4, 1), ErrorCode::OUT_OF_ORDER_SEQUENCE),
        (batch(1, 1, 0, 3), ErrorCode::SEQUENCE_REUSED),
        (other, ErrorCode::SEQUENCE_REUSED),
        (batch(1, 1, 2, 1), ErrorCode::SEQUENCE_REUSED),
    ];
    for (batch, code) in misplaced {
        assert_eq!(refusal(&pair.publish(&batch)), Some(code), "{batch:?}");
    }
    assert!(!receipt(&pair.publish(&batch(1, 2, 0, 1))).duplicate);
}

fn takeover(epoch: u32, newest: u32) -> Proposal {
    Proposal::Takeover(TakeoverParams {
        producer: ProducerId::new(1),
        epoch: ProducerEpoch::new(epoch),
        newest: ProducerEpoch::new(newest),
    })
}

#[test]
fn takeover_fences_lower_epochs_and_takes_no_sequence() {
    let fenced = Some(ErrorCode::PRODUCER_FENCED);
    let check = |pair: &mut Pair| {
        assert_eq!(refusal(&pair.publish(&batch(1, 0, 0, 1))), fenced);
        let stored = receipt(&pair.publish(&batch(1, 1, 0, 2)));
        let retried = receipt(&pair.publish(&batch(1, 1, 0, 2)));
        assert_eq!(stored.base_offset, Some(Offset::ZERO));
        assert_eq!(
            (retried.base_offset, retried.duplicate),
            (stored.base_offset, true)
        );
    };
    let mut pair = Pair::new(TopicSettings::default());

    pair.propose(takeover(1, 1));
    check(&mut pair);

    pair.commit(1);
    pair.restart(1);
    check(&mut pair);

    pair.commit_all();
    pair.lose_leadership();
    check(&mut pair);
}

#[test]
fn takeover_is_stored_once_and_refused_after_a_successor() {
    let mut pair = Pair::new(TopicSettings::default());
    assert_eq!(pair.propose(takeover(0, 0)), Answer::Now(Reply::Noted));
    pair.propose(takeover(2, 2));

    assert_eq!(
        pair.propose(takeover(2, 2)),
        Answer::AtCommit(1, Reply::Noted)
    );
    pair.commit_all();

    assert_eq!(pair.propose(takeover(0, 2)), Answer::Now(Reply::Noted));
    assert_eq!(
        refusal(&pair.propose(takeover(1, 1))),
        Some(ErrorCode::PRODUCER_FENCED)
    );
    assert_eq!(pair.log.len(), 1);
}

#[test]
fn duplicate_is_acked_without_offset_when_not_remembered() {
    let sent_again = |pair: &mut Pair| {
        let mut answer = |base| receipt(&pair.publish(&batch(1, 0, base, 1)));
        assert_eq!(answer(3), Receipt::forgotten(1));
        assert_eq!(answer(4).base_offset, Some(Offset::new(4)));
    };
    let mut pair = Pair::new(TopicSettings::default());
    for base in 0..20 {
        pair.publish(&batch(1, 0, base, 1));
    }
    pair.commit_all();
    sent_again(&mut pair);
    pair.restart(18);
    sent_again(&mut pair);
}

#[test]
fn batch_of_known_messages_is_acked_with_their_first_offsets() {
    let mut pair = Pair::new(TopicSettings::default());
    pair.publish(&batch(9, 0, 0, 5));
    let first = receipt(&pair.publish(&with_ids(0, &[1, 2, 3])));
    let again = pair.publish(&Batch {
        producer: 2,
        ..with_ids(0, &[2, 3])
    });
    let Answer::AtCommit(3, Reply::Published(again)) = again else {
        panic!("{again:?}")
    };
    assert_eq!(again.base_offset, Some(Offset::new(6)));
    assert_eq!(
        (again.term, again.append_time),
        (first.term, first.append_time)
    );
    assert!(again.duplicate);
    let next = pair.publish(&Batch {
        producer: 2,
        ..with_ids(2, &[4])
    });
    assert_eq!(
        receipt(&next).base_offset,
        Some(Offset::new(8)),
        "the sequence continues"
    );
    pair.commit_all();
    let resent = pair.publish(&Batch {
        producer: 2,
        ..with_ids(0, &[2, 3])
    });
    assert_eq!(resent, Answer::Now(Reply::Published(again)));
}

#[test]
fn known_messages_of_two_terms_are_listed_one_by_one() {
    let mut pair = Pair::new(TopicSettings::default());
    pair.publish(&with_ids(0, &[1, 2]));
    pair.publish(&with_ids(2, &[3]));
    pair.commit_all();
    pair.lose_leadership();
    pair.publish(&with_ids(3, &[4]));
    pair.commit_all();
    let other = |ids: &[u128]| Batch {
        producer: 2,
        ..with_ids(0, ids)
    };
    let both = pair.publish(&other(&[2, 3, 4]));
    let Answer::Now(Reply::Refused(refusal)) = both else {
        panic!("{both:?}")
    };
    assert_eq!(refusal.code, ErrorCode::PARTIAL_DUPLICATE);
    let known = [
        (0, Offset::new(1)),
        (1, Offset::new(2)),
        (2, Offset::new(3)),
    ];
    assert_eq!(refusal.duplicates, known);
    let of_one = receipt(&pair.publish(&other(&[2, 3])));
    assert_eq!(
        (of_one.base_offset, of_one.term),
        (Some(Offset::new(1)), Term::new(1))
    );
}

#[test]
fn batch_of_known_and_new_messages_is_refused_as_partial() {
    let mut pair = Pair::new(TopicSettings::default());
    pair.publish(&with_ids(0, &[1, 2, 3]));
    let mixed = Batch {
        producer: 2,
        ..with_ids(0, &[9, 3, 1])
    };
    let expected = vec![(1, Offset::new(2)), (2, Offset::ZERO)];
    let in_flight = pair.publish(&mixed);
    let Answer::AtCommit(1, Reply::Refused(refusal)) = in_flight else {
        panic!("{in_flight:?}")
    };
    assert_eq!(refusal.code, ErrorCode::PARTIAL_DUPLICATE);
    assert_eq!(refusal.duplicates, expected);
    pair.commit_all();
    assert!(matches!(pair.publish(&mixed), Answer::Now(Reply::Refused(same)) if same == refusal));
    assert!(
        !receipt(&pair.publish(&Batch {
            producer: 2,
            ..with_ids(0, &[9])
        }))
        .duplicate
    );
}

#[test]
fn batch_with_a_repeated_message_id_is_refused() {
    let mut pair = Pair::new(TopicSettings::default());
    let code = refusal(&pair.publish(&with_ids(0, &[1, 2, 1])));
    assert_eq!(code, Some(ErrorCode::INVALID_ARGUMENT));
    assert!(!receipt(&pair.publish(&with_ids(0, &[1, 2]))).duplicate);
}

#[test]
fn expected_offset_is_ignored_for_a_duplicate() {
    let mut pair = Pair::new(TopicSettings::default());
    let mut publish = |batch: &Batch, offset| {
        let condition = Some(Condition::End(Offset::new(offset)));
        pair.propose(Proposal::Publish {
            route: crate::partition::BatchRoute::default(),
            draft: batch.draft(),
            condition,
            early: false,
        })
    };
    let code = refusal(&publish(&with_ids(0, &[1]), 4));
    assert_eq!(code, Some(ErrorCode::PRECONDITION_FAILED));
    assert!(!receipt(&publish(&with_ids(0, &[1]), 0)).duplicate);
    assert!(receipt(&publish(&with_ids(0, &[1]), 0)).duplicate);
}

fn publish_at(pair: &mut Pair, producer: u64, ids: &[u128], offset: u64) -> Answer {
    let batch = Batch {
        producer,
        ..with_ids(0, ids)
    };
    pair.propose(Proposal::Publish {
        route: crate::partition::BatchRoute::default(),
        draft: batch.draft(),
        condition: Some(Condition::End(Offset::new(offset))),
        early: false,
    })
}

/// The message ids of each entry that has some.
fn stored_ids(pair: &Pair) -> Vec<Vec<u128>> {
    let batches = pair.log.iter().map(|entry| &entry.batch);
    batches
        .filter(|batch| batch.attributes().has_ids)
        .map(|batch| batch.message_ids().map(|id| id.get()).collect())
        .collect()
}

#[test]
fn racing_batches_are_stored_whole_or_not_at_all() {
    let mut pair = Pair::new(TopicSettings::default());
    publish_at(&mut pair, 1, &[1, 2, 3], 0);
    for offset in [0, 1, 2, 4] {
        let late = publish_at(&mut pair, 2, &[4, 5], offset);
        assert_eq!(refusal(&late), Some(ErrorCode::PRECONDITION_FAILED));
    }
    assert_eq!(stored_ids(&pair), [[1, 2, 3]]);
    // The refusals have used up neither sequences nor ids.
    let again = receipt(&publish_at(&mut pair, 2, &[4, 5], 3));
    assert_eq!(again.base_offset, Some(Offset::new(3)));
    assert_eq!(stored_ids(&pair), [vec![1, 2, 3], vec![4, 5]]);
}

#[test]
fn batch_with_a_known_id_stores_nothing_at_any_offset() {
    // The condition fails at 0, and holds at 4.
    for offset in [0, 4] {
        let mut pair = Pair::new(TopicSettings::default());
        pair.publish(&with_ids(0, &[1, 2]));
        pair.publish(&with_ids(2, &[3, 4]));
        pair.commit_all();
        let adjacent = receipt(&publish_at(&mut pair, 2, &[2, 3], offset));
        assert!(adjacent.duplicate);
        assert_eq!(adjacent.base_offset, Some(Offset::new(1)));
        let at = Offset::new;
        for (ids, known) in [
            ([1, 4], vec![(0, at(0)), (1, at(3))]),
            ([2, 1], vec![(0, at(1)), (1, at(0))]),
            ([9, 4], vec![(1, at(3))]),
        ] {
            let answer = publish_at(&mut pair, 3, &ids, offset);
            let Answer::Now(Reply::Refused(refusal)) = answer else {
                panic!("{answer:?}")
            };
            assert_eq!(refusal.code, ErrorCode::PARTIAL_DUPLICATE);
            assert_eq!(refusal.duplicates, known);
        }
        assert_eq!(stored_ids(&pair), [[1, 2], [3, 4]]);
    }
}

#[test]
fn producer_with_the_oldest_batch_is_evicted_first() {
    let mut pair = Pair::new(TopicSettings::default());
    for producer in 0..10_001 {
        pair.publish(&batch(producer, 0, 0, 1));
        pair.commit_all();
    }
    assert_eq!(
        refusal(&pair.publish(&batch(0, 0, 1, 1))),
        Some(ErrorCode::UNKNOWN_PRODUCER)
    );
    assert!(receipt(&pair.publish(&batch(1, 0, 0, 1))).duplicate);
    pair.restart(5_000);
    assert!(receipt(&pair.publish(&batch(10_000, 0, 0, 1))).duplicate);
}

#[test]
fn producer_is_forgotten_after_a_week_of_log_time() {
    let mut pair = Pair::new(TopicSettings::default());
    pair.publish(&batch(1, 0, 0, 1));
    pair.publish(&batch(2, 0, 0, 1));
    pair.commit_all();
    pair.micros += 8 * 24 * 3_600 * 1_000_000;
    assert!(!receipt(&pair.publish(&batch(2, 0, 1, 1))).duplicate);
    pair.commit_all();
    assert_eq!(
        refusal(&pair.publish(&batch(1, 0, 1, 1))),
        Some(ErrorCode::UNKNOWN_PRODUCER)
    );
    assert!(!receipt(&pair.publish(&batch(2, 0, 2, 1))).duplicate);
}

#[test]
fn truncated_or_extended_checkpoint_is_refused() {
    let mut pair = Pair::new(TopicSettings::default());
    pair.publish(&with_ids(0, &[1, 2, 3]));
    pair.publish(&with_ids(3, &[4]));
    pair.commit_all();
    let state = pair.machine.checkpoint();
    for length in 1..state.len() {
        assert!(
            machine(&pair.settings).restore(&state[..length]).is_err(),
            "cut at {length}"
        );
    }
    let longer = [&state[..], &[0]].concat();
    assert!(machine(&pair.settings).restore(&longer).is_err());
}

#[test]
fn deletion_is_not_answered_before_it_is_applied() {
    let mut pair = Pair::new(TopicSettings::default());
    pair.publish(&batch(1, 0, 0, 3));
    pair.commit_all();
    let deletion = Proposal::DeleteBelow(Offset::new(2));
    let admission = pair.machine.admit(deletion, pair.slot());
    assert!(matches!(admission, Admission::Append { reply: None, .. }));
}
