//! The names and settings of consumer groups. `crate::consumer_groups` runs the groups.

mod apply;
pub(super) mod defaults;
pub(super) mod owner;
pub(super) mod pause;
mod requests;
pub(super) mod state;
