//! Revocations of credentials, and their order against the certificates that brokers issue.

mod apply;
pub(super) mod credentials;
mod issuing;
mod requests;
pub(super) mod state;
