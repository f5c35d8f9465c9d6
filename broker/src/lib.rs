//! A part of Quorate that is not meant for applications, which use the crate `quorate`.
//!
//! The Quorate broker as a library.
//!
//! [`Broker::start`] starts a broker in the current tokio runtime; [`Broker::drain`] shuts it down.

#![forbid(unsafe_code)]

pub mod alarms;
pub mod audit;
pub mod auth;
mod certificates;
pub mod clock;
pub mod config;
pub mod consumer_groups;
mod environment;
mod lifecycle;
pub mod metadata;
pub mod metrics;
mod monitor;
pub mod partition;
pub mod peers;
mod platform;
pub mod quotas;
pub mod replication;
pub mod salvage;
pub mod session;
pub mod transport;

pub use crate::certificates::gateway::check_gateway_certificate;
pub use crate::certificates::renewal::{
    RenewalError, host_without_certificate, prepare_certificate,
};
pub use crate::environment::Environment;
pub use crate::lifecycle::broker::Broker;
pub use crate::lifecycle::checks::{TlsWarning, check_data_dir, check_listeners, check_tls};
pub use crate::lifecycle::data_dir::{InitMode, format};
pub use crate::lifecycle::error::StartError;
pub use crate::lifecycle::membership_file::{knows_peers, membership_file};
pub use crate::lifecycle::tls::{identify_certificate, load_identity_rules};
pub use crate::monitor::failures::Exit;
pub use crate::monitor::{Health, Monitor};

#[cfg(test)]
mod tests;
