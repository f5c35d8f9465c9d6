//! Replica placement: which brokers get new replicas.

mod apply;
pub(super) mod choice;
pub(super) mod conditions;
pub(super) mod replica_counts;
