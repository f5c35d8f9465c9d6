//! The reconciler: moves replicas and leaderships towards the desired state in the metadata.
//!
//! Group 0 holds the plan (the target replica set) of each partition. The leader of a partition
//! carries out its plan step by step; after an election the new leader continues from the current
//! membership.

mod catch_up;
pub(super) mod change;
mod confirm;
pub(super) mod context;
pub(super) mod controller;
pub(super) mod copy_check;
mod first_elections;
pub(super) mod liveness;
pub(super) mod local_replicas;
pub(super) mod new_replicas;
pub(super) mod pending_moves;
pub(super) mod removal;
mod repair;
pub(super) mod safety;
mod slow_disks;
pub(super) mod step;
mod transfer;
