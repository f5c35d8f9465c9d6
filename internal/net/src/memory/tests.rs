//! Who gets memory, and in which order.

use std::collections::VecDeque;
use std::iter::from_fn;

use proptest::prelude::*;

use super::Purpose::{Caches, Connections, MemoryTopics, Producers, Readers, Replication};
use super::party::{FREE_BYTES, RECALL_REVIEWS, SLOW_REVIEWS_MAX, STOPPED_REVIEWS};
use super::*;

fn identity(identity: u64) -> Holder {
    Holder::of(identity)
}

fn limited(bytes: u64) -> MemoryAccount {
    let account = MemoryAccount::default();
    account.set_bytes_max(Readers, bytes);
    account
}

/// Takes permits of 100 bytes until one is refused.
fn fill(account: &MemoryAccount, purpose: Purpose, holder: Holder) -> VecDeque<MemoryPermit> {
    from_fn(|| account.try_take(purpose, holder, 100)).collect()
}

/// Removes the granted requests, and returns their permits.
fn granted(requests: &mut Vec<PendingPermit>) -> Vec<MemoryPermit> {
    let results = std::mem::take(requests).into_iter().map(PendingPermit::now);
    let permits = results.filter_map(|result| result.map_err(|waits| requests.push(waits)).ok());
    permits.collect()
}

#[test]
fn identity_leaves_an_eighth_to_the_others() {
    let account = limited(8_000);
    let _greedy = fill(&account, Readers, identity(1));
    assert_eq!(account.used(Readers), 7_000);
    let _waits = account.take(Readers, identity(1), 100).now().unwrap_err();
    assert!(account.try_take(Readers, identity(2), 1_001).is_none());
    assert!(account.try_take(Readers, identity(2), 1_000).is_some());
}

#[test]
fn section_leaves_half_to_its_identity() {
    let account = limited(8_000);
    let [stuck, other] = [1, 2].map(|section| Holder {
        section: Some(section),
        ..identity(1)
    });
    let _held = fill(&account, Readers, stuck);
    assert_eq!(account.used(Readers), 4_100);
    let _waits = account.take(Readers, stuck, 1).now().unwrap_err();
    assert!(account.try_take(Readers, other, 1_000).is_some());
}

#[test]
fn traffic_leaves_memory_for_new_connections() {
    let account = MemoryAccount::new(320_000);
    let traffic = [Producers, Readers, Purpose::HttpBodies, Purpose::HttpPages];
    let all = |purpose| (1..9).map(move |number| (purpose, identity(number)));
    let _held: Vec<_> = (traffic.into_iter().flat_map(all))
        .map(|(purpose, holder)| fill(&account, purpose, holder))
        .collect();
    assert!(account.room(Connections) > 320_000 / 6);
}

#[test]
fn caches_give_way_and_delay_no_work() {
    let account = MemoryAccount::new(320_000);
    let _cached = account.charge(Caches, account.limit(Caches));
    assert_eq!(account.limit(Producers), 160_000);
    let _work = account.charge(Producers, 160_000);
    assert_eq!(account.limit(Caches), account.used(Caches) / 2);
}

#[test]
fn full_account_keeps_its_reserves() {
    let account = MemoryAccount::new(320_000);
    let topics = account.charge(MemoryTopics, 320_001);
    assert_eq!(account.limit(Replication), 40_000);
    let held = fill(&account, Producers, identity(1));
    assert_eq!(held.len(), 87);
    let waits = account.take(Producers, identity(1), 100).now().unwrap_err();
    drop(topics);
    assert!(waits.now().is_ok());
}

#[test]
fn request_above_the_limit_is_served_alone() {
    let account = limited(1_000);
    let first = account.try_take(Readers, identity(1), 1_001).unwrap();
    let second = account.take(Readers, identity(2), 1_001).now().unwrap_err();
    drop(first);
    assert!(second.now().is_ok());
}

#[test]
fn small_request_overtakes_those_of_its_identity() {
    let account = limited(800_000);
    let request = |bytes| account.take(Readers, identity(1), bytes);
    let mut large: Vec<_> = (0..300).map(|_| request(100_000)).collect();
    let mut held = granted(&mut large);
    for _ in 0..100 {
        let small = request(10);
        held.truncate(held.len() - 2);
        assert!(small.now().is_ok());
        held.extend(granted(&mut large));
    }
}

#[test]
fn large_request_is_not_starved_by_small_ones() {
    let account = limited(8_000);
    let mut held = fill(&account, Readers, identity(1));
    let mut waiting = vec![account.take(Readers, identity(1), 3_000)];
    let is_served = (0..100).any(|_| {
        waiting.push(account.take(Readers, identity(1), 100));
        held.pop_front();
        held.extend(granted(&mut waiting));
        held.iter().any(|permit| permit.bytes() == 3_000)
    });
    assert!(is_served);
}

#[test]
fn more_requests_give_an_identity_no_larger_share() {
    let account = limited(800);
    let request = |holder| account.take(Readers, holder, 100);
    let holders = (0..200).map(|number| identity(u64::from(number % 10 == 0)));
    let mut waiting: Vec<_> = holders.map(request).collect();
    let (mut held, mut of_smaller) = (VecDeque::new(), 0);
    for _ in 0..2_000 {
        held.extend(granted(&mut waiting));
        let holder = held.pop_front().unwrap().holder.unwrap();
        of_smaller += holder.identity;
        waiting.push(request(holder));
    }
    assert!((900..1_100).contains(&of_smaller), "{of_smaller}");
}

#[test]
fn attached_permit_lives_as_long_as_the_buffer() {
    let account = MemoryAccount::default();
    let slice = account.charge(Readers, 4).attach("page".into()).slice(1..);
    assert_eq!((&slice[..], account.used(Readers)), (&b"age"[..], 4));
    drop(slice);
    assert_eq!(account.used(Readers), 0);
}

#[tokio::test(start_paused = true)]
async fn release_wakes_the_task_that_waits() {
    let account = limited(100);
    let held = account.charge(Readers, 100);
    let task = tokio::spawn(account.take(Readers, identity(1), 50));
    tokio::task::yield_now().await;
    assert!(!task.is_finished());
    drop(held);
    let woken = tokio::time::timeout(Duration::from_secs(1), task);
    assert_eq!(woken.await.unwrap().unwrap().bytes(), 50);
}

const BATCH: u64 = 1 << 20;

/// A batch for a party, if it gets one at once. All parties have the same identity.
fn batch_for(account: &MemoryAccount, party: u64) -> Result<MemoryPermit, PendingPermit> {
    account
        .take(Readers, identity(1).paced_by(Party(party)), BATCH)
        .now()
}

fn batches_for(account: &MemoryAccount, parties: std::ops::Range<u64>) -> Vec<MemoryPermit> {
    parties
        .filter_map(|party| batch_for(account, party).ok())
        .collect()
}

/// Lets reviews pass, and returns the parties that the last one has recalled.
fn recalled_after(account: &MemoryAccount, reviews: u32) -> Vec<u64> {
    (0..reviews).for_each(|_| account.review());
    (0..100)
        .filter(|party| account.take_recall(Readers, Party(*party)))
        .collect()
}

#[test]
fn one_slow_party_gets_half_of_a_pool() {
    let account = limited(16 * BATCH);

    let held: Vec<_> = from_fn(|| batch_for(&account, 1).ok()).collect();
    let _waits = batch_for(&account, 1).unwrap_err();

    assert_eq!(held.len(), 8);
    assert!(batch_for(&account, 2).is_ok());
    assert!(recalled_after(&account, STOPPED_REVIEWS).is_empty());
    assert_eq!(
        account.longest_wait(Readers),
        REVIEW_INTERVAL * STOPPED_REVIEWS
    );
    assert_eq!(recalled_after(&account, 1), [1]);
}

#[test]
fn proven_party_passes_any_number_of_new_ones() {
    let account = limited(16 * BATCH);
    let fast = 0;
    drop(batch_for(&account, fast));

    let _crowd: Vec<_> = (1..1_000).map(|party| batch_for(&account, party)).collect();

    assert_eq!(account.used(Readers), 12 * BATCH);
    for _ in 0..10 {
        assert!(batch_for(&account, fast).is_ok());
        account.review();
    }
    account.review();
    assert!(batch_for(&account, fast).is_err(), "its proof has lapsed");
}

#[test]
fn small_request_needs_no_proof() {
    let account = limited(16 * BATCH);
    let _slow = account.charge_to(Readers, identity(1).paced_by(Party(1)), 13 * BATCH);
    let take = |bytes| account.try_take(Readers, identity(1).paced_by(Party(2)), bytes);

    assert!(take(FREE_BYTES + 1).is_none());
    assert!(take(FREE_BYTES).is_some());
}

#[test]
fn unused_reservation_proves_nothing() {
    let account = limited(16 * BATCH);
    batch_for(&account, 0).unwrap().resize(0);

    let _crowd = batches_for(&account, 1..20);

    assert!(batch_for(&account, 0).is_err());
}

#[test]
fn newest_slow_parties_beyond_half_are_recalled() {
    let account = limited(16 * BATCH);
    let _first = batches_for(&account, 10..18);
    account.review();
    let later = batches_for(&account, 0..4);
    let newcomer = batch_for(&account, 50).unwrap_err();

    assert!(recalled_after(&account, RECALL_REVIEWS).is_empty());
    assert_eq!(recalled_after(&account, 1), [0, 1, 2, 3]);
    drop(later);
    assert!(newcomer.now().is_ok());

    let again = batch_for(&account, 0).unwrap_err();
    assert!(recalled_after(&account, SLOW_REVIEWS_MAX - 1).is_empty());
    let again = again.now().unwrap_err();
    account.review();
    assert!(again.now().is_ok());
}

#[test]
fn nothing_is_recalled_while_none_waits_or_the_queue_moves() {
    let account = limited(16 * BATCH);
    let mut held = batches_for(&account, 0..12);
    assert!(recalled_after(&account, 10).is_empty());

    let _crowd: Vec<_> = (20..30).map(|party| batch_for(&account, party)).collect();
    held.truncate(10);
    assert!(recalled_after(&account, 1).is_empty());

    held.truncate(9);
    assert_eq!(recalled_after(&account, 1), [8]);
}

proptest! {
    #[test]
    fn every_request_is_served_and_all_memory_returns(
        steps in prop::collection::vec((0..6_u8, 0..4_usize, 0..3_u64, 0..3_u64, 0..90_000_u64), 1..200),
    ) {
        let account = MemoryAccount::new(400_000);
        let (mut waiting, mut held) = (Vec::new(), VecDeque::new());
        for (step, purpose, identity, party, bytes) in steps {
            let holder = Holder { identity, section: Some(party), party: Some(Party(party)) };
            match step {
                0 => drop(held.pop_front()),
                1 => drop(waiting.pop()),
                2 => held.extend(granted(&mut waiting)),
                3 => account.review(),
                _ => waiting.push(account.take(Purpose::ALL[purpose], holder, bytes)),
            }
        }
        drop(held);
        while !waiting.is_empty() {
            prop_assert!(!granted(&mut waiting).is_empty());
        }
        prop_assert_eq!(Purpose::ALL.map(|purpose| account.used(purpose)), [0; 11]);
    }
}
