//! Why a cluster of a test cannot be used.

use std::io;

use quorate_broker::StartError;
use quorate_broker::config::ConfigError;
use quorate_certs::InitError;

fn list(errors: &[ConfigError]) -> String {
    let errors: Vec<_> = errors.iter().map(ToString::to_string).collect();
    errors.join("; ")
}

/// Why a cluster cannot be started, or a broker cannot be stopped or restarted.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The number of brokers.
    #[error("a cluster has 1 to 9 brokers, not {0}")]
    Size(u16),
    /// The temporary directory, or the ports.
    #[error("cannot prepare the cluster: {0}")]
    Prepare(#[from] io::Error),
    /// The certificates.
    #[error("cannot create the certificates: {0}")]
    Certificates(#[from] InitError),
    /// The settings of the brokers.
    #[error("wrong settings: {}", list(.0))]
    Settings(Vec<ConfigError>),
    /// A broker does not start.
    #[error("broker {id} does not start: {reason}")]
    Start {
        /// Its id.
        id: u16,
        /// The reason.
        reason: Box<StartError>,
    },
    /// A broker exited during startup.
    #[error("broker {0} has ended while it started")]
    Ended(u16),
    /// There is no broker with this id.
    #[error("there is no broker {0}: the ids are those of `Cluster::ids`")]
    UnknownBroker(u16),
    /// The broker runs already.
    #[error("broker {0} is running: call `kill` or `stop` before `restart`")]
    Running(u16),
}
