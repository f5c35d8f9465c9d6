//! The C library: `include/quorate.h` over the Rust client. No other shipped crate contains unsafe
//! code.
//!
//! Invariant: no panic, enum or pointer to a Rust object crosses the boundary to C. Handles are
//! numbers that are looked up, never dereferenced.

#![expect(unsafe_code, reason = "this crate is the boundary to C")]

pub mod abi;
pub mod admin;
mod admin_call;
pub mod answers;
mod any_subscription;
pub mod atomic_batch;
pub mod batch;
pub mod boundary;
pub mod call;
pub mod caller;
pub mod client;
pub mod completions;
pub mod consumer;
mod delivery_reports;
mod event_fd;
pub mod events;
mod executor;
pub mod exit;
pub mod failure;
pub mod fork;
pub mod group;
pub mod group_admin;
pub mod group_jobs;
pub mod group_moves;
pub mod group_parked;
mod group_reader;
mod handle;
pub mod health;
pub mod log;
mod log_limit;
mod message;
pub mod message_id;
pub mod notices;
mod pending_notice;
mod pending_records;
mod permit;
pub mod producer;
pub mod requester;
pub mod settings;
pub mod spool;
mod standard_error;
pub mod stats;
pub mod status;
pub mod strings;
pub mod table;
mod threads;
mod topic_reader;
pub mod warning;
