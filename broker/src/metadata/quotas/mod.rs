//! The quotas of principals and of topics. `crate::quotas` enforces rates, connections and bytes.

mod apply;
pub(super) mod meter;
pub(super) mod requests;
pub(super) mod state;
pub(super) mod topic_state;
