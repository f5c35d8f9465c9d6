//! Tests the C++ classes. Compiling their programs takes longer than all tests of C, so they have a
//! target of their own.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a failed step fails the test"
)]

use std::path::{Path, PathBuf};

use crate::compilers::{CXX, program_file};

#[path = "../library/broker.rs"]
mod broker;
#[expect(dead_code, reason = "the target `library` uses the rest")]
#[path = "../library/compilers.rs"]
mod compilers;
mod cpp_habits;
mod header;
mod programs;
#[expect(dead_code, reason = "the target `library` uses the rest")]
#[path = "../library/support.rs"]
mod support;

/// The options of a program under the sanitisers. Optimising it would take four times as long.
fn sanitized(name: &str) -> Vec<&'static str> {
    [CXX.sanitizers(name), &["-O0"]].concat()
}

/// The programs stand beside those of C, where `tests/last-release` finds the released ones.
fn build(name: &str, options: &[&str], into: &Path) -> PathBuf {
    let source = program_file(&format!("ffi/tests/library/programs/{name}.cpp"));
    CXX.build(&source, options, into)
}
