//! A part of Quorate that is not meant for applications, which use the crate `quorate`.
//!
//! Network code shared by brokers, clients and gateways: the verification of certificate chains,
//! UDP sends that the kernel accepts, how often packets are acknowledged, congestion control,
//! addresses without their secrets, trace contexts, the account of memory, and cheap polls.
//!
//! It also has the rules of dialling. Sockets and the time are arguments; it opens a socket only to
//! explain a silent address, or to read the MTU of a route.
#![forbid(unsafe_code)]

mod acknowledgements;
mod address;
mod capped_socket;
mod chain;
mod chain_causes;
pub mod clients;
mod congestion;
pub mod connecting;
mod handshake;
mod joining_socket;
mod jumbo;
mod machine_socket;
pub mod memory;
pub mod narrow_link;
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod packet_keys;
mod path_mtu;
pub mod platform;
mod revocation_lists;
mod routes;
mod sources;
mod tls_preferences;
mod trace_context;
pub mod tunnel;
mod unreached;
pub mod waits;
pub mod wake_gate;

pub use crate::acknowledgements::{acknowledgements, client_acknowledgements};
pub use crate::address::without_secrets;
pub use crate::capped_socket::{CappedSocket, payload_bytes_max};
pub use crate::chain::{ChainVerifier, Purpose, certificate_error, refuse_tls12};
pub use crate::chain_causes::{ChainCause, WRONG_ORDER, chain_cause, has_wrong_order};
pub use crate::congestion::{Congestion, initial_window};
pub use crate::handshake::{ChainPolicy, HandshakeVerifier};
pub use crate::machine_socket::machine_socket;
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
pub use crate::packet_keys::with_fast_packets;
pub use crate::path_mtu::{MTU_FLOOR, MTU_JUMBO, MTU_NETWORK, PathLimit, mtu_discovery};
pub use crate::revocation_lists::{ListSet, RevocationLists};
pub use crate::routes::{DialFailure, Lookup, NameDialer, Resolver, SourcePort, system_lookup};
pub use crate::sources::{RecentSources, SourceKey};
pub use crate::tls_preferences::{KEY_EXCHANGES, with_preferences};
pub use crate::trace_context::TraceContext;
pub use crate::unreached::{Cause, Unreached, any_source};

/// On other systems, the provider's own packet encryption is used.
#[cfg(not(all(target_os = "linux", target_arch = "x86_64")))]
pub use std::convert::identity as with_fast_packets;

#[cfg(test)]
mod tests;
