//! The cluster's feature level, which says what brokers may store and send.

pub(super) mod file;
pub(super) mod raise;
mod requests;
