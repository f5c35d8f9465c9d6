//! Network code shared by brokers, clients and gateways: the verification of certificate chains,
//! UDP sends that the kernel accepts, how often packets are acknowledged, congestion control,
//! addresses without their secrets, and trace contexts.
//!
//! No I/O of its own, and no clock: sockets and the time are arguments.
#![forbid(unsafe_code)]

mod acknowledgements;
mod address;
mod capped_socket;
mod chain;
mod congestion;
mod joining_socket;
mod trace_context;

pub use crate::acknowledgements::acknowledgements;
pub use crate::address::without_secrets;
pub use crate::capped_socket::{CappedSocket, payload_bytes_max};
pub use crate::chain::{ChainVerifier, Purpose, certificate_error, refuse_tls12};
pub use crate::congestion::Congestion;
pub use crate::trace_context::TraceContext;

#[cfg(test)]
mod tests;
