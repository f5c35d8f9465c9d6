//! Revocations of credentials, and their order against the certificates that brokers issue.

mod apply;
pub(super) mod credentials;
mod expiry;
pub(super) mod issuers;
mod issuing;
mod requests;
pub(super) mod state;
