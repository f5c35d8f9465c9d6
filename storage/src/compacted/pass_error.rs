//! Errors of compaction and of the key index.

use std::io;
use std::path::PathBuf;

use crate::error::ReadError;
use crate::file::Fault;

/// Why a pass ended early. Everything that it had completed is valid.
#[derive(Debug, thiserror::Error)]
pub enum PassError {
    /// The system is out of disk space, quota or file descriptors. A later pass resumes.
    #[error("temporarily unable to compact: {}: {source}", path.display())]
    Temporary {
        /// The file that could not be written.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The volume must not be used until the broker has restarted.
    #[error("cannot compact: {}: {source}; restart the broker", path.display())]
    Fatal {
        /// The file or directory concerned.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The records cannot be read.
    #[error(transparent)]
    Unreadable(#[from] ReadError),
}

impl From<Fault> for PassError {
    fn from(fault: Fault) -> Self {
        match fault {
            Fault::Temporary { path, source } => Self::Temporary { path, source },
            Fault::Fatal { path, source } => Self::Fatal { path, source },
        }
    }
}
