//! Access rules (ACLs), and trials of new rules.

mod apply;
mod requests;
pub(super) mod state;
pub(super) mod trial;
pub(super) mod trial_requests;
