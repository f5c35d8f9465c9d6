//! Kills `quorate serve` processes under load. `tests/cluster` has the other faults.
#![expect(
    clippy::expect_used,
    reason = "a failing test should stop where it fails"
)]

mod single_broker;
mod three_brokers;
