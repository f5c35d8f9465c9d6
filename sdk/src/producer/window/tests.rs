//! Acknowledgement, rejection, expiry and resending of batches in flight.

use quorate_protocol::{
    AckLevel as WireLevel, BatchBuilder, Bounded, DraftBatch, HybridTime, MessageId, Outcome,
    PartitionId, RecordDraft, Term, Text,
};

use super::*;
use crate::producer::batch_state::Destination;

const WAIT: Duration = RETRY_MIN;

fn window() -> Window {
    let producer = ProducerGranted {
        producer: ProducerId::new(7),
        epoch: ProducerEpoch::new(1),
    };
    let mut window = Window::new(producer, 9, AckLevel::Quorum);
    window.reopen(Credit::new(1 << 20));
    window
}

fn send(window: &mut Window, count: u32) -> Arc<BatchState> {
    let mut builder = BatchBuilder::new(0);
    for n in 0..count {
        let id = u128::from(window.next.get()) * 1000 + u128::from(n);
        builder
            .push(&RecordDraft {
                key: None,
                value: Some(b"v"),
                headers: &[],
                timestamp_us: 1,
                id: Some(MessageId::new(id)),
            })
            .unwrap();
    }
    let orders = Destination::new(Arc::from("t"), PartitionId::new(0), None);
    let state = BatchState::new(&orders);
    let identity = window.next_identity();
    window.push(SentBatch {
        base: identity.base_sequence,
        count,
        bytes: builder.finish(identity).into_bytes(),
        state: Arc::clone(&state),
        reserved: 1,
        timeout: Some(Duration::ZERO),
        partitions: 1,
        deadline: Duration::from_secs(30),
        number: 0,
        condition: None,
        atomic: false,
        doubt: Doubt::LastAttempt,
        settled: false,
        damaged: false,
        refused: None,
    });
    state
}

fn send_all(window: &mut Window, counts: [u32; 3]) -> [Arc<BatchState>; 3] {
    counts.map(|count| send(window, count))
}

fn ack(base: u64, count: u32) -> Ack {
    Ack {
        base_sequence: Sequence::new(base),
        count,
        base_offset: Some(Offset::new(100 + base)),
        term: Term::new(1),
        append_time: HybridTime::ZERO,
        level: WireLevel::QUORUM,
        duplicate: false,
    }
}

fn nack(from: u64, unproposed: u64, code: ErrorCode) -> Nack {
    Nack {
        from_sequence: Sequence::new(from),
        unproposed_sequence: Sequence::new(unproposed),
        code,
        detail: Text::default(),
        leader: None,
        retry_after_ms: 0,
        duplicates: Bounded::empty(),
    }
}

fn bases(window: &Window) -> Vec<u64> {
    window
        .batches
        .iter()
        .map(|batch| batch.base.get())
        .collect()
}

/// Checks that the bytes agree with the window's fields.
fn check_bytes(window: &Window) {
    let mut next = None;
    for batch in &window.batches {
        let bytes = bytes::BytesMut::from(batch.bytes.as_ref());
        let draft = DraftBatch::parse(bytes).unwrap();
        assert_eq!(draft.base_sequence(), batch.base);
        assert_eq!(draft.record_count(), batch.count);
        assert!(next.is_none_or(|next| next == batch.base));
        next = Some(batch.next());
    }
    assert!(next.is_none_or(|next| next == window.next));
    window.check().unwrap();
}

fn resent(window: &mut Window) -> usize {
    std::iter::from_fn(|| window.resend()).count()
}

fn unsent() -> Error {
    Error::new(ErrorCode::TIMEOUT, "not sent")
}

#[test]
fn refusal_keeps_the_doubt_about_earlier_attempts() {
    let mut window = window();
    send_all(&mut window, [1, 1, 1]);
    window.reopen(Credit::new(1 << 20));
    while window.resend().is_some() {}
    send(&mut window, 1);
    window.nack(&nack(0, 0, ErrorCode::DISK_FULL), Duration::ZERO);
    let doubts: Vec<_> = window.batches.iter().map(SentBatch::is_doubtful).collect();
    assert_eq!(doubts, [true, true, true, false]);
    while window.resend().is_some() {}
    window.nack(&nack(0, 4, ErrorCode::AMBIGUOUS_COMMIT), Duration::ZERO);
    while window.resend().is_some() {}
    window.nack(&nack(0, 0, ErrorCode::DISK_FULL), Duration::ZERO);
    assert!(window.batches.iter().all(SentBatch::is_doubtful));
}

#[test]
fn one_ack_answers_several_batches_in_order() {
    let mut window = window();
    send_all(&mut window, [3, 2, 4]);
    let answered = window.ack(&ack(0, 5)).unwrap();
    let offsets: Vec<_> = answered
        .iter()
        .map(|(_, offset)| offset.unwrap().get())
        .collect();
    assert_eq!(offsets, [100, 103]);
    assert_eq!(bases(&window), [5]);
}

#[test]
fn ack_that_matches_no_batch_is_an_error() {
    let mut window = window();
    send(&mut window, 3);
    assert!(window.ack(&ack(0, 2)).is_err());
    assert!(window.ack(&ack(1, 2)).is_err());
    send(&mut window, 2);
    assert!(window.ack(&ack(0, 4)).is_err());
    assert_eq!(window.ack(&ack(0, 5)).unwrap().len(), 2);
}

#[test]
fn new_stream_resends_batches_in_flight_first() {
    let mut window = window();
    send_all(&mut window, [3, 2, 4]);
    window.ack(&ack(0, 3)).unwrap();
    let before: Vec<_> = window
        .batches
        .iter()
        .map(|batch| batch.bytes.clone())
        .collect();
    window.reopen(Credit::new(1 << 20));
    assert!(!window.can_send_new());
    let again: Vec<_> = std::iter::from_fn(|| window.resend()).collect();
    assert_eq!(again, before);
    assert!(window.can_send_new());
}

#[test]
fn sending_stops_without_credit_or_with_a_full_window() {
    let mut window = window();
    window.reopen(Credit::new(1));
    assert!(window.can_send_new());
    send(&mut window, 1);
    assert!(!window.can_send_new());
    window.grant(Credit::new(1 << 20));
    for _ in 1..BATCHES_IN_FLIGHT_MAX {
        assert!(window.can_send_new());
        send(&mut window, 1);
    }
    assert!(!window.can_send_new());
    window.ack(&ack(0, 1)).unwrap();
    assert!(window.can_send_new());
}

#[test]
fn transient_refusal_resends_the_same_batches() {
    let mut window = window();
    send_all(&mut window, [3, 2, 4]);
    let effect = window.nack(&nack(3, 5, ErrorCode::AMBIGUOUS_COMMIT), WAIT);
    assert!(matches!(effect, NackEffect::Continue(failed) if failed.is_empty()));
    assert_eq!(window.take_rewind(), Some(Sequence::new(3)));
    assert_eq!(window.paused_until(), WAIT * 2);
    assert_eq!(bases(&window), [0, 3, 5]);
    assert_eq!(resent(&mut window), 2);
    check_bytes(&window);
}

#[test]
fn wait_doubles_until_an_ack_comes() {
    let mut window = window();
    send_all(&mut window, [1, 1, 1]);
    let mut pause = || {
        let refusal = nack(1, 1, ErrorCode::NOT_ENOUGH_REPLICAS);
        let effect = window.nack(&refusal, Duration::ZERO);
        assert!(matches!(effect, NackEffect::Continue(_)));
        window.paused_until()
    };
    assert_eq!([pause(), pause(), pause()], [WAIT, 2 * WAIT, 4 * WAIT]);
    window.ack(&ack(0, 1)).unwrap();
    let refusal = nack(1, 1, ErrorCode::NOT_ENOUGH_REPLICAS);
    window.nack(&refusal, Duration::ZERO);
    assert_eq!(window.paused_until(), WAIT);
}

#[test]
fn wait_stops_doubling_at_the_seventh_refusal() {
    let mut window = window();
    send(&mut window, 1);
    let pauses = [(); 9].map(|()| {
        let refusal = nack(0, 0, ErrorCode::NOT_ENOUGH_REPLICAS);
        window.nack(&refusal, Duration::ZERO);
        window.paused_until()
    });
    assert_eq!(
        pauses,
        [1, 2, 4, 8, 16, 32, 64, 64, 64].map(|factor| WAIT * factor)
    );
}

#[test]
#[cfg_attr(debug_assertions, should_panic(expected = "are contiguous"))]
fn gap_between_batches_to_resend_is_a_defect() {
    let mut window = window();
    send_all(&mut window, [3, 2, 4]);
    window.batches.remove(1);
    window.reopen(Credit::new(1 << 20));
    assert_eq!(window.check().unwrap_err().code(), ErrorCode::INTERNAL);
}

#[test]
fn later_batches_move_up_when_one_is_refused() {
    let mut window = window();
    send_all(&mut window, [3, 2, 4]);
    let effect = window.nack(&nack(3, 3, ErrorCode::BATCH_TOO_LARGE), WAIT);
    let NackEffect::Continue(failed) = effect else {
        panic!("{effect:?}");
    };
    assert_eq!(failed.len(), 1);
    assert_eq!(bases(&window), [0, 3]);
    assert_eq!(window.next, Sequence::new(7));
    assert_eq!(window.take_rewind(), Some(Sequence::new(3)));
    assert_eq!(resent(&mut window), 1);
    check_bytes(&window);
}

#[test]
fn known_records_are_removed_and_the_rest_renumbered() {
    let mut window = window();
    let [_, state, _] = send_all(&mut window, [3, 3, 4]);
    let mut refusal = nack(3, 3, ErrorCode::PARTIAL_DUPLICATE);
    refusal.duplicates = Bounded::clipped([(1, Offset::new(42))]);
    let effect = window.nack(&refusal, WAIT);
    assert!(matches!(effect, NackEffect::Continue(failed) if failed.is_empty()));
    assert_eq!(bases(&window), [0, 3, 5]);
    check_bytes(&window);
    state.settle(Settled::Sent);
    let known = crate::producer::delivery::Delivery::new(state, 1);
    assert_eq!(
        known.try_receipt().unwrap().unwrap().offset,
        Some(Offset::new(42))
    );
}

#[test]
fn sequence_is_reused_when_the_whole_batch_is_known() {
    let mut window = window();
    let [_, state, _] = send_all(&mut window, [3, 2, 4]);
    let mut refusal = nack(3, 3, ErrorCode::PARTIAL_DUPLICATE);
    refusal.duplicates = Bounded::clipped([(0, Offset::new(9)), (1, Offset::new(4))]);
    let NackEffect::Continue(answered) = window.nack(&refusal, WAIT) else {
        panic!("the stream goes on");
    };
    assert!(matches!(answered.as_slice(), [(_, Settled::Known)]));
    state.settle(Settled::Known);
    let known = crate::producer::delivery::Delivery::new(state, 1);
    let receipt = known.try_receipt().unwrap().unwrap();
    assert_eq!(
        (receipt.offset, receipt.duplicate),
        (Some(Offset::new(4)), true)
    );
    assert_eq!(bases(&window), [0, 3]);
    check_bytes(&window);
}

#[test]
fn damaged_batch_fails_after_one_more_attempt() {
    let mut window = window();
    send(&mut window, 1);
    let refusal = nack(0, 0, ErrorCode::CORRUPT_BATCH);
    assert!(matches!(window.nack(&refusal, WAIT), NackEffect::Continue(f) if f.is_empty()));
    assert_eq!(resent(&mut window), 1);
    assert!(matches!(window.nack(&refusal, WAIT), NackEffect::Continue(f) if f.len() == 1));
    assert!(window.is_empty());
    assert!(window.is_fresh());
}

#[test]
fn batches_stay_when_fencing_or_rerouting_ends_the_stream() {
    for code in [ErrorCode::PRODUCER_FENCED, ErrorCode::NOT_LEADER] {
        let mut window = window();
        send(&mut window, 1);
        let effect = window.nack(&nack(0, 0, code), WAIT);
        assert!(matches!(effect, NackEffect::End(_)), "{code}");
        assert_eq!(bases(&window), [0]);
    }
}

#[test]
fn batch_refused_until_it_expires_is_not_applied() {
    let mut window = window();
    send_all(&mut window, [3, 2, 4]);
    window.nack(&nack(3, 3, ErrorCode::DISK_FULL), WAIT);
    window.batches[2].deadline = Duration::from_secs(60);
    let late = Duration::from_secs(31);
    let answered = window.take_refused(late, &unsent());
    let [(sent, Settled::Failed(error))] = answered.as_slice() else {
        panic!("{answered:?}");
    };
    assert_eq!((sent.count, error.code()), (2, ErrorCode::DISK_FULL));
    assert_eq!(error.outcome(), Outcome::NotApplied);
    assert_eq!(bases(&window), [0, 3]);
    check_bytes(&window);
    assert_eq!(window.take_rewind(), Some(Sequence::new(3)));
    // After the batch is sent again, its outcome is unknown.
    assert_eq!(resent(&mut window), 1);
    assert!(
        window
            .take_refused(Duration::from_secs(61), &unsent())
            .is_empty()
    );
}

#[test]
fn batch_refused_by_a_draining_broker_is_not_applied() {
    let mut window = window();
    send_all(&mut window, [3, 2, 4]);
    let effect = window.nack(&nack(3, 5, ErrorCode::DRAINING), WAIT);
    assert!(matches!(effect, NackEffect::End(_)));
    let late = Duration::from_secs(31);
    assert_eq!(window.take_refused(late, &unsent()).len(), 1);
    assert_eq!((bases(&window), window.expire(late).len()), (vec![0, 3], 2));
}

#[test]
fn refusal_after_an_unanswered_attempt_stays_unknown() {
    let mut window = window();
    send(&mut window, 1);
    window.reopen(Credit::new(1 << 20));
    resent(&mut window);
    window.nack(&nack(0, 0, ErrorCode::DISK_FULL), WAIT);
    let late = Duration::from_secs(31);
    assert!(window.take_refused(late, &unsent()).is_empty());
    assert_eq!(window.expire(late).len(), 1);
}

#[test]
fn new_identity_renumbers_batches_in_flight_in_order() {
    let mut window = window();
    send_all(&mut window, [3, 2, 4]);
    window.ack(&ack(0, 3)).unwrap();
    let effect = window.nack(&nack(3, 3, ErrorCode::OUT_OF_ORDER_SEQUENCE), WAIT);
    assert!(matches!(effect, NackEffect::End(_)));
    let granted = ProducerGranted {
        producer: ProducerId::new(8),
        epoch: ProducerEpoch::new(0),
    };
    window.renew(granted).unwrap();
    assert_eq!(bases(&window), [0, 2]);
    assert_eq!(window.next, Sequence::new(6));
    window.reopen(Credit::new(1 << 20));
    assert_eq!(resent(&mut window), 2);
    check_bytes(&window);
    for batch in &window.batches {
        let bytes = bytes::BytesMut::from(batch.bytes.as_ref());
        assert_eq!(DraftBatch::parse(bytes).unwrap().producer_id().get(), 8);
    }
}

#[test]
fn expired_batch_is_settled_once_and_stays_in_the_window() {
    let mut window = window();
    send(&mut window, 1);
    let late = Duration::from_secs(31);
    assert_eq!(window.expire(late).len(), 1);
    assert_eq!(window.expire(late).len(), 0);
    assert_eq!(bases(&window), [0]);
    assert_eq!(window.oldest_number(), None);
}

#[test]
fn final_refusal_of_a_maybe_applied_batch_ends_the_stream() {
    let mut window = window();
    send_all(&mut window, [1, 1, 1]);
    window.reopen(Credit::new(1 << 20));
    resent(&mut window);
    let refused = nack(0, 0, ErrorCode::BATCH_TOO_LARGE);
    let effect = window.nack(&refused, Duration::ZERO);
    assert!(matches!(effect, NackEffect::End(_)));
    assert!(window.drain().iter().all(SentBatch::is_doubtful));
}
