//! Producer ids, their owners, and the epochs of named producers.

pub(super) mod state;
