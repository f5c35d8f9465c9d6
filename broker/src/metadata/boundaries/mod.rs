//! The boundaries of topics that have grown. `protocol/src/boundaries.rs` has the rule.

mod apply;
pub(super) mod leader;
mod moved_ids;
mod requests;
pub(super) mod state;
mod tasks;
