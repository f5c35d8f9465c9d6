//! The batches of spools: each follows the position that the partition has.

use quorate_protocol::{ErrorCode, ProducerEpoch, Sequence, SpoolPosition, TopicSettings};

use crate::partition::tests::pair::{Answer, Batch, Pair, batch, machine, receipt, refusal};
use crate::partition::{Condition, Proposal};
use crate::replication::StateMachine;

const SPOOL: u64 = 1 << 63 | 5;
const REFUSED: Option<ErrorCode> = Some(ErrorCode::OUT_OF_ORDER_SEQUENCE);

/// Sends a batch after the position with this epoch and sequence.
fn send(pair: &mut Pair, (epoch, next): (u32, u64), batch: &Batch) -> Answer {
    let position = SpoolPosition {
        epoch: ProducerEpoch::new(epoch),
        next: Sequence::new(next),
        messages: 0,
    };
    pair.propose(Proposal::Publish {
        route: crate::partition::BatchRoute::default(),
        draft: batch.draft(),
        condition: Some(Condition::End(position.mark())),
        early: false,
    })
}

#[test]
fn batch_of_a_spool_is_appended_only_at_its_position() {
    let mut pair = Pair::new(TopicSettings::default());
    let first = batch(SPOOL, 7, 10, 2);
    assert_eq!(refusal(&pair.publish(&first)), REFUSED);
    assert_eq!(refusal(&send(&mut pair, (0, 0), &first)), None);
    assert_eq!(refusal(&send(&mut pair, (0, 0), &first)), REFUSED);
    assert_eq!(refusal(&send(&mut pair, (7, 12), &first)), REFUSED);
    let second = batch(SPOOL, 3, 40, 1);
    assert_eq!(refusal(&send(&mut pair, (8, 12), &second)), REFUSED);
    assert_eq!(refusal(&send(&mut pair, (7, 12), &second)), None);
    pair.commit(1);
    pair.lose_leadership();
    let third = batch(SPOOL, 3, 41, 1);
    assert_eq!(refusal(&send(&mut pair, (3, 41), &third)), REFUSED);
    assert_eq!(refusal(&send(&mut pair, (7, 12), &second)), None);
}

#[test]
fn position_outlasts_eight_days_and_10001_producers() {
    let mut pair = Pair::new(TopicSettings::default());
    send(&mut pair, (0, 0), &batch(SPOOL, 7, 0, 2));
    pair.micros += 8 * 24 * 3_600 * 1_000_000;
    for producer in 1..=10_001 {
        receipt(&pair.publish(&batch(producer, 0, 0, 1)));
        pair.commit_all();
    }
    pair.restart(5_000);
    pair.lose_leadership();
    let again = send(&mut pair, (0, 0), &batch(SPOOL, 7, 0, 2));
    assert_eq!(refusal(&again), REFUSED);
    receipt(&send(&mut pair, (7, 2), &batch(SPOOL, 7, 2, 1)));
}

#[test]
fn known_message_ids_move_the_position_of_a_spool() {
    let mut pair = Pair::new(TopicSettings::default());
    let with_id = |producer, base| Batch {
        ids: Some(vec![77]),
        ..batch(producer, 7, base, 1)
    };
    receipt(&pair.publish(&with_id(1, 0)));
    assert!(receipt(&send(&mut pair, (0, 0), &with_id(SPOOL, 4))).duplicate);
    pair.commit_all();
    pair.lose_leadership();
    receipt(&send(&mut pair, (7, 5), &batch(SPOOL, 7, 5, 1)));
}

#[test]
fn state_with_a_spool_has_version_5() {
    let mut pair = Pair::new(TopicSettings::default());
    send(&mut pair, (0, 0), &batch(SPOOL, 7, 10, 2));
    pair.commit_all();
    let state = pair.machine.checkpoint();
    let position = [5, 0, 0, 0, 0, 0, 0, 0x80, 7, 0, 0, 0, 12, 2];
    assert!(state.starts_with(&[5, 0]) && state.ends_with(&position));
    let mut restored = machine(&pair.settings);
    assert!(restored.restore(&state[..state.len() - 1]).is_err());
    restored.restore(&state).unwrap();
    assert_eq!(restored.checkpoint(), state);
}
