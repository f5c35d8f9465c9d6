//! The client with a real broker, tested through its public interface.

#![cfg(unix)]
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a failed step fails the test"
)]

mod admin;
mod atomic;
mod blocked_logger;
mod compression;
mod dialling;
mod dropping;
mod executors;
mod failover;
mod fake;
mod faults;
mod fencing;
mod filter;
mod first_receipt;
mod flush;
mod hosting;
mod identity;
mod members;
mod nested_executor;
mod prefetch;
mod publish;
mod reading;
mod recovery;
mod refusal;
mod requests;
mod scheduling;
mod send_futures;
mod setup;
mod subscribe;
mod tombstones;
mod topic_details;
mod warnings;
mod whole_calls;
