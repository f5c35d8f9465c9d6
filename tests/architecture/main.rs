//! Rules about the source itself: layers, imports, libraries, names, wording, sizes, pages, dependencies.
#![expect(
    clippy::expect_used,
    reason = "a failing test should stop where it fails"
)]

mod dependencies;
mod fuzzed;
mod imports;
mod layers;
mod libraries;
mod map;
mod names;
mod pages;
mod promises;
mod sdk_futures;
mod sizes;
mod source;
mod words;
