//! Tests of the real shard, log and recovery, without a network or a clock. The seed decides each
//! run.
//!
//! The simulated volume loses any subset of the blocks that are not flushed, and stops in the
//! middle of a flush. After every step the tests check that each term has one leader, that
//! committed entries are durable on a majority and never differ, that commit hints never exceed
//! what is durable locally, and that a restart loses nothing that was reported durable. At the end
//! all replicas hold the same log, byte by byte, and the same state. Acknowledged proposals are in
//! it once, and refused ones are not.

#![expect(
    clippy::cast_possible_truncation,
    reason = "small numbers, drawn or counted by the tests themselves"
)]

mod chaos;
mod convergence;
mod enrolled;
mod idle;
mod logs;
mod node;
mod reads;
mod replay;
mod rules;
mod schedule;
mod sim;
mod single;
mod slow_disks;
mod slow_link;
mod test_machine;
mod transfers;
mod trio;
#[path = "../../../../storage/tests/log/twice.rs"]
mod twice;
mod weak;

use quorate_protocol::internal::SplitMix;

/// Seeded random choices.
#[derive(Debug)]
struct Rng(SplitMix);

impl Rng {
    fn new(seed: u64) -> Self {
        Self(SplitMix::new(seed))
    }

    fn draw(&mut self) -> u64 {
        self.0.draw()
    }

    fn below(&mut self, n: usize) -> usize {
        (self.draw() % n.max(1) as u64) as usize
    }

    fn one_in(&mut self, n: usize) -> bool {
        self.below(n) == 0
    }
}
