//! Tests the C library from C: programs are compiled, linked and run against a real broker.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a failed step fails the test"
)]

mod broker;
#[expect(dead_code, reason = "the targets `cpp` and `tools` use the rest")]
mod compilers;
mod examples;
mod failover;
mod guarantees;
mod header;
mod identity;
mod programs;
mod standard_error;
mod support;
