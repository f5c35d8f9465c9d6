//! Topics that are read-only copies of other topics.

pub(super) mod apply;
pub(super) mod requests;
