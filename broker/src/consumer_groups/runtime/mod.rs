//! Runs the consumer groups of a broker: one dispatcher task per group, and the channels to it.

pub(super) mod dispatcher;
mod last_use;
pub(super) mod membership;
mod older_records;
mod receipts;
mod removed_jobs;
pub(super) mod service;
mod used_topics;
