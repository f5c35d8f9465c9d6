//! Tests of one broker's metadata together with its partitions.

mod balancing;
mod clocks;
mod commands;
mod credentials;
mod fixture;
mod golden;
mod largest;
mod moves;
mod new_replicas;
mod placement;
mod removals;
mod topic_changes;
mod topic_quotas;
mod topics;
pub(super) mod zones;
