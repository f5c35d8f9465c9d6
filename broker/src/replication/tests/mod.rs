//! Tests of the real shard, log and recovery, without a network or a clock. The seed decides each
//! run.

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
