//! Producer ids, their owners, and the epochs of named producers.

mod apply;
mod requests;
pub(super) mod state;
