//! Checks that the answers and records which clients received satisfy the guarantees of the log.
//!
//! Clients record a [`History`] while they work; [`check`] compares it with all records that can be read at the end.
//! It has no access to brokers, processes or clocks, so every test with clients can use it.

#![forbid(unsafe_code)]

mod check;
mod history;
mod verdict;

pub use check::{KeptOffsets, check};
pub use history::{Answer, Attempt, Content, History, NAME_HEADER, ObservedRecord, RecordPosition};
pub use verdict::{Rule, Verdict};
