//! Tests the C library from C: programs are compiled, linked and run against a real broker.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a failed step fails the test"
)]

mod broker;
#[expect(dead_code, reason = "only the target `tools` links statically")]
mod compilers;
mod cpp_habits;
mod examples;
mod failover;
mod header;
mod identity;
mod programs;
mod standard_error;
mod support;
