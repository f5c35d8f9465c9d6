//! Kills and restarts `quorate serve` processes under load. `tests/cluster` has the other faults.
#![expect(
    clippy::expect_used,
    reason = "a failing test should stop where it fails"
)]

mod disk;
mod groups;
mod rolling;
mod single_broker;
mod three_brokers;

/// How many brokers a test kills: `KILLS`, which CI sets, or enough for a leader and a follower.
fn kills() -> usize {
    let asked = std::env::var("KILLS").ok();
    asked.map_or(2, |asked| asked.parse().expect("KILLS is a number"))
}
