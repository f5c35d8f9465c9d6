//! The history of recent changes of the cluster.

mod requests;
pub(super) mod state;
