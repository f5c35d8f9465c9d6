//! Rules about the source itself: layers, imports, libraries, pages, dependencies.
#![expect(
    clippy::expect_used,
    reason = "a failing test should stop where it fails"
)]

#[path = "../src/build_directory.rs"]
mod build_directory;
mod builds;
mod dependencies;
mod fuzzed;
mod imports;
mod layers;
mod libraries;
mod log_fields;
mod map;
mod pages;
mod promises;
mod sdk_futures;
mod source;
mod tasks;
