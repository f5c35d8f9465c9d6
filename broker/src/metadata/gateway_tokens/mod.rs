//! The bearer tokens, login links and logouts of the HTTP gateways.

mod apply;
mod requests;
pub(super) mod state;
