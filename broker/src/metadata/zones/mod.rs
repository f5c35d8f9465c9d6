//! The zones of brokers: the rule for replicas, and what the loss of a zone would stop.

mod apply;
pub(super) mod own_zone;
mod requests;
pub(super) mod state;
pub(super) mod status;
