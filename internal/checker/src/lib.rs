//! Checks that the answers and records which clients received satisfy the guarantees of the log.
//!
//! Clients record a [`History`] while they work; [`check`] compares it with all records that can be read at the end.
//! It has no access to brokers, processes or clocks, so every test with clients can use it.

#![forbid(unsafe_code)]

mod check;
mod history;
mod verdict;

pub use check::KeptOffsets;
pub use check::check;
pub use history::Answer;
pub use history::Attempt;
pub use history::Content;
pub use history::History;
pub use history::NAME_HEADER;
pub use history::ObservedRecord;
pub use history::RecordPosition;
pub use verdict::Rule;
pub use verdict::Verdict;
