//! The SDK clients, producers and work-queue members through which the gateway acts for callers.

pub(crate) mod caller_clients;
pub(crate) mod producer_cache;
mod producer_owners;
pub(crate) mod publication;
pub(crate) mod publish_backlog;
pub(crate) mod queue_members;
pub(crate) mod totals_cache;
