//! Join tokens, with which a new broker or client gets its first certificate.

mod apply;
mod requests;
pub(super) mod state;
