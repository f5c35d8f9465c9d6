//! The brokers of the cluster, and the plans that move replicas between them.

mod apply;
pub(super) mod cancel_removal;
pub(super) mod command;
mod membership;
mod moves;
pub(super) mod reload;
pub(super) mod reload_slot;
mod requests;
mod restart;
