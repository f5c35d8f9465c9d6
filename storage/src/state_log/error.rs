//! Why a state log was not opened.

use std::io;
use std::path::PathBuf;

use crate::file::Fault;

/// Why a state log was not opened.
#[derive(Debug, thiserror::Error)]
pub enum StateLogError {
    /// Durable records are damaged. Votes may be lost, so the broker must not start with this file.
    #[error("{} is damaged at byte {position}: {why}; replace this broker's storage", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// Where the damage begins.
        position: u64,
        /// What is wrong with the file.
        why: &'static str,
    },
    /// The file is missing, and with it the votes of the replicas in this data directory.
    #[error("{} is missing, and with it the votes of this broker; restore the whole data directory, or replace this broker's storage", path.display())]
    Missing {
        /// The file.
        path: PathBuf,
    },
    /// The file is an older copy or belongs to another data directory, so votes may be missing from
    /// it.
    #[error("{}: {why}; restore the whole data directory, or replace this broker's storage", path.display())]
    Foreign {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        why: &'static str,
    },
    /// The operating system reported an error.
    #[error("cannot use the state log {}: {source}", path.display())]
    Io {
        /// The file concerned.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
}

impl From<Fault> for StateLogError {
    fn from(fault: Fault) -> Self {
        match fault {
            Fault::Temporary { path, source } | Fault::Fatal { path, source } => {
                Self::Io { path, source }
            }
        }
    }
}
