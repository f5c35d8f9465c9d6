//! Which partitions get credit, and which pages are admitted.

use super::*;

const MIB: usize = 1 << 20;

impl PrefetchShare {
    pub(in crate::consumer) fn buffered(&self) -> usize {
        self.state.lock().partition(self.id).buffered
    }
}

fn open(
    prefetch: &Prefetch,
    count: usize,
    broker: BrokerId,
    is_behind: bool,
) -> Vec<PrefetchShare> {
    let shares: Vec<_> = (0..count).map(|_| prefetch.share()).collect();
    for share in &shares {
        share.open(broker, 0, is_behind);
    }
    shares
}

/// A broker sends a batch if it has credit. Returns whether one was queued.
fn send(share: &PrefetchShare, batch: usize) -> bool {
    let is_queued = share.credit() > 0 && share.admit(batch);
    if is_queued {
        share.hold(batch);
        share.spend(batch);
    }
    is_queued
}

fn send_all(shares: &[PrefetchShare]) -> usize {
    shares.iter().filter(|share| send(share, MIB)).count()
}

#[test]
fn partitions_with_a_backlog_take_turns_in_order() {
    let shares = open(&Prefetch::new(4 * MIB), 240, BrokerId::new(1), true);
    assert_eq!(send_all(&shares), 4 + TURN_BATCHES);
    for share in shares.iter().cycle().take(500) {
        assert!(shares.iter().all(|share| share.credit() == 0));
        assert_eq!(share.buffered(), MIB);
        share.release(MIB);
        assert_eq!(send_all(&shares), 1);
    }
}

#[test]
fn pages_beyond_the_spare_batches_are_refused() {
    let shares = open(&Prefetch::new(4 * MIB), 240, BrokerId::new(1), false);
    assert!(shares.iter().all(|share| share.credit() == WINDOW_MIN));
    let admitted = shares.iter().filter(|share| share.admit(MIB));
    assert_eq!(admitted.count(), 4 + SPARE_BATCHES);
    assert_eq!(send_all(&shares), 4 + SPARE_BATCHES);
}

#[test]
fn caught_up_partition_does_not_wait_for_a_backlog() {
    let prefetch = Prefetch::new(4 * MIB);
    let behind = open(&prefetch, 240, BrokerId::new(1), true);
    let live = open(&prefetch, 1, BrokerId::new(1), false);
    send_all(&behind);
    for _ in 0..100 {
        assert!(send(&live[0], 10_000));
        live[0].release(10_000);
    }
}

#[test]
fn caught_up_partition_gets_credit_in_steps() {
    let shares = open(&Prefetch::new(4 * MIB), 1, BrokerId::new(1), false);
    let credit_after = |batch| {
        assert!(send(&shares[0], batch));
        shares[0].release(batch);
        shares[0].credit()
    };

    let below_step = 4 * MIB / STEPS - 1;
    assert_eq!(credit_after(below_step), 4 * MIB - below_step);
    assert_eq!(credit_after(1), 4 * MIB);
}

#[test]
fn only_partition_with_a_backlog_gets_the_whole_prefetch() {
    let shares = open(&Prefetch::new(4 * MIB), 48, BrokerId::new(1), false);
    shares[7].set_behind(true);
    // Credit grows in steps.
    assert!((4 * MIB - 4 * MIB / STEPS..=4 * MIB).contains(&shares[7].credit()));
}

#[test]
fn blocked_closed_and_dropped_partitions_pass_their_turn_on() {
    let mut shares = open(&Prefetch::new(4 * MIB), 240, BrokerId::new(1), true);
    let next = send_all(&shares);
    shares[0].block();
    assert!(shares[0].credit() == 0 && shares[next].credit() > 0);
    shares[next].close();
    assert!(send(&shares[next + 1], MIB));
    shares.remove(1);
    assert_eq!(send_all(&shares), 1);
}

#[test]
fn silent_broker_does_not_stop_the_others() {
    let prefetch = Prefetch::new(4 * MIB);
    let silent = open(&prefetch, 100, BrokerId::new(1), true);
    assert!(!silent.iter().all(|share| share.admit(MIB)));
    for share in &open(&prefetch, 100, BrokerId::new(2), true) {
        assert!(send(share, MIB));
        share.release(MIB);
    }
}

#[test]
fn only_a_few_partitions_open_with_credit_for_a_backlog() {
    let prefetch = Prefetch::new(4 * MIB);
    let shares: Vec<_> = (0..TURN_BATCHES).map(|_| prefetch.share()).collect();
    assert_eq!(shares[0].first_credit(None), MIB);
    let further = prefetch.share();
    assert_eq!(further.first_credit(None), 0);
    assert!(further.first_credit(Some(false)) > 0);
}
