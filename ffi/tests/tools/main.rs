//! Tests the C library with other tools: its install script, pkg-config, CMake and Valgrind.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a failed step fails the test"
)]

#[path = "../library/broker.rs"]
mod broker;
#[expect(dead_code, reason = "the target `library` uses the rest")]
#[path = "../library/compilers.rs"]
mod compilers;
mod packaging;
#[path = "../library/support.rs"]
mod support;
mod valgrind;
