//! The Quorate broker as a library.
//!
//! [`Broker::start`] starts a broker in the current tokio runtime; [`Broker::drain`] shuts it down.

#![forbid(unsafe_code)]

pub mod audit;
pub mod auth;
mod broker;
mod certificate;
mod certificate_files;
mod certificate_renewal;
pub mod clock;
mod clocks;
pub mod config;
pub mod consumer_groups;
mod environment;
mod error;
mod folder;
mod groups;
mod membership_file;
mod memory_limit;
pub mod metadata;
pub mod metrics;
mod monitor;
mod monitor_compatibility;
pub mod partition;
pub mod peers;
pub mod quotas;
mod recovery_log;
mod reload;
pub mod replication;
pub mod session;
mod start;
pub mod transport;
mod watch;

pub use crate::broker::Broker;
pub use crate::certificate_renewal::RenewalError;
pub use crate::certificate_renewal::host_without_certificate;
pub use crate::certificate_renewal::prepare_certificate;
pub use crate::environment::Environment;
pub use crate::environment::Sockets;
pub use crate::error::StartError;
pub use crate::folder::InitMode;
pub use crate::folder::format;
pub use crate::membership_file::knows_peers;
pub use crate::membership_file::membership_file;
pub use crate::monitor::Health;
pub use crate::monitor::Monitor;
pub use crate::watch::Exit;
