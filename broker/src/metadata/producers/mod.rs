//! Producer ids, their owners, and the epochs of named producers.

mod apply;
pub(super) mod names;
mod requests;
pub(super) mod state;
