//! Errors of the load generator.

use thiserror::Error;

/// Why a benchmark failed.
#[derive(Debug, Error)]
pub enum BenchError {
    /// A parameter is out of range, or conflicts with another one.
    #[error("{name}: {problem}")]
    Parameter {
        /// The command-line flag.
        name: &'static str,
        /// The allowed values, or the conflict.
        problem: &'static str,
    },
    /// A broker or the connection to it failed.
    #[error(transparent)]
    Client(#[from] quorate::Error),
    /// A load generator process failed.
    #[error("a load generator process failed: {0}")]
    Process(String),
    /// A system call failed.
    #[error("{what}: {error}")]
    System {
        /// The action that failed.
        what: &'static str,
        /// The system's error.
        error: std::io::Error,
    },
    /// A histogram could not be created, encoded or decoded.
    #[error("cannot process a latency histogram: {0}")]
    Histogram(String),
    /// The cluster did not reach the state that a workload needs.
    #[error("{0}")]
    Cluster(String),
    /// A rival's server or client failed.
    #[error("{0}")]
    Rival(String),
    /// Two reports are not comparable.
    #[error("{0}")]
    Compare(String),
}

impl BenchError {
    /// For `map_err`: `what` failed with a system error.
    pub(crate) fn system(what: &'static str) -> impl Fn(std::io::Error) -> Self {
        move |error| Self::System { what, error }
    }
    /// For `map_err`: a connection or process of the bare path failed.
    pub(crate) fn skeleton(error: impl std::fmt::Display) -> Self {
        Self::Process(format!("the bare path: {error}"))
    }
}
