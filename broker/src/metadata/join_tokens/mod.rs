//! Join tokens, with which a new broker or client gets its first certificate.

mod requests;
pub(super) mod state;
