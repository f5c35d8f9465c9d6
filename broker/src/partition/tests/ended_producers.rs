//! Producers that write no more cost little memory, and are still recognised.

use std::ops::Range;
use std::sync::Arc;

use quorate_net::memory::{MemoryAccount, Purpose};
use quorate_protocol::{ErrorCode, HybridTime, Offset, TopicSettings};

use crate::partition::codec::Writer;
use crate::partition::dedup::WindowSizes;
use crate::partition::tests::pair::{Pair, batch, machine, receipt, refusal};
use crate::partition::{Proposal, Receipt};
use crate::replication::StateMachine;

const SECOND: u64 = 1_000_000;
const MINUTE: u64 = 60 * SECOND;
const HOUR: u64 = 60 * MINUTE;
/// A real date, whose encoding is longer than that of a small one.
const START: u64 = 1_800_000_000 * SECOND;
/// What the manual gives for a replica and 10,000 idle producers.
const PARTITION_BYTES_MAX: u64 = 180 << 10;

/// Two replicas, and the account of the first leader.
fn counted_pair() -> (Pair, MemoryAccount) {
    let account = MemoryAccount::default();
    let mut pair = Pair::new(TopicSettings::default());
    pair.machine = pair.machine.within(&Arc::new(WindowSizes::new(&account)));
    pair.micros = START;
    (pair, account)
}

/// Each of these producers publishes one record.
fn run_jobs(pair: &mut Pair, producers: Range<u64>) {
    for producer in producers {
        assert!(!receipt(&pair.publish(&batch(producer, 0, 0, 1))).duplicate);
        pair.commit_all();
    }
}

/// The offset in the receipt for a retry of a job's record.
fn retry(pair: &mut Pair, producer: u64) -> Option<Offset> {
    let again = receipt(&pair.publish(&batch(producer, 0, 0, 1)));
    assert!(again.duplicate, "the record of {producer} is stored twice");
    again.base_offset
}

/// Lets the time of the log pass, with an entry that no producer writes.
fn wait(pair: &mut Pair, micros: u64) {
    pair.micros += micros;
    pair.propose(Proposal::Roll);
    pair.commit_all();
}

/// The table is full after a week. `QUORATE_FULL_SIZE=1` runs the job for a year.
#[test]
fn job_of_every_minute_leaves_a_bounded_amount() {
    let days: u64 = std::env::var_os("QUORATE_FULL_SIZE").map_or(9, |_| 365);
    let (mut pair, account) = counted_pair();
    for run in 0..days * 24 * 60 {
        pair.micros += MINUTE;
        run_jobs(&mut pair, run..run + 1);
        assert!(retry(&mut pair, run.saturating_sub(60)).is_some());
        retry(&mut pair, run.saturating_sub(9_999));

        let used = account.used(Purpose::Partitions);
        assert!(used < PARTITION_BYTES_MAX, "{used} bytes after {run} runs");
    }
    pair.lose_leadership();
}

#[test]
fn burst_of_jobs_shrinks_without_another_batch() {
    let (mut pair, account) = counted_pair();
    run_jobs(&mut pair, 0..10_000);
    let used = account.used(Purpose::Partitions);
    assert!((PARTITION_BYTES_MAX..400_000).contains(&used), "{used}");
    assert_eq!(retry(&mut pair, 0), Some(Offset::ZERO));

    wait(&mut pair, 2 * HOUR);
    assert!(account.used(Purpose::Partitions) < PARTITION_BYTES_MAX);
}

#[test]
fn receipt_expires_after_an_hour_and_32_other_producers() {
    let (mut pair, _) = counted_pair();
    run_jobs(&mut pair, 0..33);
    wait(&mut pair, HOUR);
    assert_eq!(retry(&mut pair, 0), Some(Offset::ZERO));

    wait(&mut pair, 1);
    for checkpoint_at in [0, 20, 33, 34, 35] {
        pair.restart(checkpoint_at);
        assert_eq!(retry(&mut pair, 0), None);
        assert_eq!(retry(&mut pair, 1), Some(Offset::new(1)));
    }
}

#[test]
fn producer_without_receipts_continues_and_still_fences() {
    let (mut pair, _) = counted_pair();
    let first = batch(100, 5, 0, 3);
    pair.publish(&first);
    wait(&mut pair, 7 * 24 * HOUR);
    run_jobs(&mut pair, 0..32);
    pair.restart(usize::MAX);

    for (wrong, code) in [
        (batch(100, 4, 0, 1), ErrorCode::PRODUCER_FENCED),
        (batch(100, 5, 4, 1), ErrorCode::OUT_OF_ORDER_SEQUENCE),
        (batch(100, 5, 0, 4), ErrorCode::SEQUENCE_REUSED),
    ] {
        assert_eq!(refusal(&pair.publish(&wrong)), Some(code), "{wrong:?}");
    }

    let second = batch(100, 5, 3, 1);
    for is_retry in [false, true] {
        let answer = receipt(&pair.publish(&second));
        assert_eq!(answer.base_offset, Some(Offset::new(35)));
        assert_eq!(answer.duplicate, is_retry);
        assert_eq!(receipt(&pair.publish(&first)), Receipt::forgotten(3));
        pair.commit_all();
    }
}

/// A checkpoint as release 0.6 writes it. Each of these pairs of id and log index is a producer
/// with one record at offset 7, a minute after the one before.
fn released_checkpoint(producers: &[(u64, u64)]) -> Vec<u8> {
    let empty = machine(&TopicSettings::default()).checkpoint();
    let mut writer = Writer::default();
    writer.u16(1);
    writer.count(producers.len());
    for (minute, (id, index)) in (0..).zip(producers) {
        let time = HybridTime::from_parts(START + minute * MINUTE, 0).get();
        writer.u64(*id);
        writer.u32(0);
        writer.u64(1);
        writer.u64(*index);
        writer.u64(time);
        writer.varints([1, 1]);
        writer.u32(batch(*id, 0, 0, 1).draft().body_crc());
        writer.varints([2 * 7, 2, time << 1]);
    }
    writer.raw(&empty[3..]);
    writer.into_bytes()
}

#[test]
fn checkpoint_of_0_6_shrinks_when_it_is_opened() {
    let producers = Vec::from_iter((0..10_000).map(|id| (id, 5 + 3 * id)));
    let state = released_checkpoint(&producers);
    let (mut pair, account) = counted_pair();
    pair.machine.restore(&state).unwrap();
    pair.follower.restore(&state).unwrap();
    pair.lose_leadership();

    let used = account.used(Purpose::Partitions);
    assert!((80_000..PARTITION_BYTES_MAX).contains(&used), "{used}");
    assert_eq!(retry(&mut pair, 0), None);
    assert_eq!(retry(&mut pair, 9_939), Some(Offset::new(7)));
}

#[test]
fn checkpoint_keeps_the_format_of_0_6() {
    let producers = Vec::from_iter((1..50).map(|index| (100 - index, index)));
    let state = released_checkpoint(&producers);
    let mut machine = machine(&TopicSettings::default());
    machine.restore(&state).unwrap();
    assert_eq!(machine.checkpoint(), state);

    for wrong in [[(1, 1), (1, 2)], [(1, 1), (2, 1)]] {
        assert!(machine.restore(&released_checkpoint(&wrong)).is_err());
    }
}
