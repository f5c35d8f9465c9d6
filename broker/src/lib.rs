//! The Quorate broker as a library.
//!
//! [`Broker::start`] starts a broker in the current tokio runtime; [`Broker::drain`] shuts it down.

#![forbid(unsafe_code)]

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
pub mod quotas;
pub mod replication;
pub mod session;
pub mod transport;

pub use crate::certificates::renewal::RenewalError;
pub use crate::certificates::renewal::host_without_certificate;
pub use crate::certificates::renewal::prepare_certificate;
pub use crate::environment::Environment;
pub use crate::environment::Sockets;
pub use crate::lifecycle::broker::Broker;
pub use crate::lifecycle::data_dir::InitMode;
pub use crate::lifecycle::data_dir::format;
pub use crate::lifecycle::error::StartError;
pub use crate::lifecycle::membership_file::knows_peers;
pub use crate::lifecycle::membership_file::membership_file;
pub use crate::monitor::Health;
pub use crate::monitor::Monitor;
pub use crate::monitor::failures::Exit;
