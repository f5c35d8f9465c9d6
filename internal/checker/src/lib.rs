//! A part of Quorate that is not meant for applications, which use the crate `quorate`.
//!
//! Checks that the answers and records which clients received satisfy the guarantees of the log.
//!
//! Clients record a [`History`] while they work; [`check`] compares it with all records that can be
//! read at the end. `DeliveryCounter` counts losses, duplicates and reorderings without a history,
//! for high rates. `GroupChecker` checks the guarantees of consumer groups, and `check_jobs`
//! applies them to the runs of jobs. `CallChecker` checks failed calls and waits.
//! `KeyOrderChecker` follows keys across the partitions of a topic that grows.
//!
//! This crate has no access to brokers, processes or clocks, so every test with clients can use it.

#![forbid(unsafe_code)]

mod calls;
mod check;
mod deliveries;
mod group;
mod history;
mod jobs;
mod key_order;
mod number_set;
mod verdict;

pub use calls::{CallChecker, CallCounts, CallFailure, CallPromises};
pub use check::{KeptOffsets, check};
pub use deliveries::DeliveryCounter;
pub use group::{Acknowledged, GroupChecker, GroupPromises, MemberRecord, RecordId, RecordLease};
pub use history::{Answer, Attempt, Content, History, NAME_HEADER, ObservedRecord, RecordPosition};
pub use jobs::{JobRun, JobVerdict, check_jobs};
pub use key_order::KeyOrderChecker;
pub use number_set::NumberSet;
pub use verdict::{Rule, Verdict};
