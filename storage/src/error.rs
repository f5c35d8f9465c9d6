//! The errors of a log, one type per operation.

use std::io;
use std::path::{Path, PathBuf};

use quorate_protocol::{LogIndex, Offset};

use crate::file::Fault;

/// Why a log was not created.
#[derive(Debug, thiserror::Error)]
pub enum CreateError {
    /// The directory holds a log or parts of one. Nothing was changed.
    #[error("cannot create a log in {}: it already holds one; open it, or move it aside", path.display())]
    Occupied {
        /// The directory.
        path: PathBuf,
    },
    /// The system is out of disk space, quota or file descriptors. A later call completes the
    /// creation.
    #[error("temporarily unable to create the log: {}: {source}", path.display())]
    Temporary {
        /// The file that could not be written.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The volume must not be used until the broker has restarted.
    #[error("cannot create the log: {}: {source}; restart the broker", path.display())]
    Fatal {
        /// The file or directory concerned.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
}

/// Why a log was not opened. Nothing was removed or repaired.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The directory holds no completely created log.
    #[error("{} holds no log", path.display())]
    Absent {
        /// The directory.
        path: PathBuf,
    },
    /// Durable bytes are wrong or missing.
    #[error("{} is damaged at byte {position}: {why}; restore the replica from its peers", path.display())]
    Damaged {
        /// The damaged file.
        path: PathBuf,
        /// Where the damage begins.
        position: u64,
        /// What is wrong with it.
        why: &'static str,
    },
    /// The system is out of disk space, quota or file descriptors. A later call may succeed.
    #[error("temporarily unable to open the log: {}: {source}", path.display())]
    Temporary {
        /// The file that could not be opened or written.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The operating system reported an error.
    #[error("cannot open the log: {}: {source}", path.display())]
    Io {
        /// The file or directory concerned.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
}

impl OpenError {
    pub(crate) fn io(path: &Path, source: io::Error) -> Self {
        Fault::of(path, source).into()
    }

    /// The error as that of a write which is repeated with a new log in `dir`.
    pub(crate) fn into_temporary(self, dir: &Path) -> Fault {
        let (path, source) = match self {
            Self::Temporary { path, source } | Self::Io { path, source } => (path, source),
            other => (dir.into(), io::Error::other(other)),
        };
        Fault::Temporary { path, source }
    }

    pub(crate) fn damaged(path: &Path, position: u64, why: &'static str) -> Self {
        Self::Damaged {
            path: path.into(),
            position,
            why,
        }
    }
}

/// Why entries were not written.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    /// The system is out of disk space, quota or file descriptors. The log is as before the call,
    /// except that entries which the call was to replace may be removed. It stays usable.
    #[error("temporarily unable to write to {}: {source}", path.display())]
    Temporary {
        /// The file that could not be opened or grow.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The volume must not be used until the broker has restarted. The writer refuses all further
    /// calls.
    #[error("cannot write to {}: {source}; restart the broker, writes that were not flushed may be lost", path.display())]
    Fatal {
        /// The file or directory concerned.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The entries do not fit the log. Nothing was written.
    #[error("entry {index} cannot be written: {why}")]
    Invalid {
        /// The first wrong entry.
        index: LogIndex,
        /// What is wrong with it.
        why: &'static str,
    },
}

/// Why the start of the log was not removed.
#[derive(Debug, thiserror::Error)]
pub enum TrimError {
    /// There is no checkpoint of the state after the last entry to remove. Nothing was removed.
    #[error("cannot remove entries up to {index}: the checkpoint {} is missing", path.display())]
    NoCheckpoint {
        /// The last entry to remove.
        index: LogIndex,
        /// The missing checkpoint.
        path: PathBuf,
    },
    /// The volume must not be used until the broker has restarted. The writer refuses all further
    /// calls.
    #[error("cannot remove old segments: {}: {source}; restart the broker", path.display())]
    Fatal {
        /// The file or directory concerned.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
}

/// Why a read failed.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The offset is not in the log.
    #[error(
        "the offset is not in the log, which has offsets {start} up to but not including {end}"
    )]
    OutOfRange {
        /// First offset in the log.
        start: Offset,
        /// Offset of the next record to be written.
        end: Offset,
    },
    /// The index is not in the log.
    #[error("the entry is not in the log, which has entries {first} to {last}")]
    NoEntry {
        /// First index in the log.
        first: LogIndex,
        /// Last index in the log.
        last: LogIndex,
    },
    /// Stored bytes are damaged.
    #[error("{} is damaged at byte {position}: {why}; restore the replica from its peers", path.display())]
    Damaged {
        /// The damaged file.
        path: PathBuf,
        /// Where the damage begins.
        position: u64,
        /// What is wrong with it.
        why: &'static str,
    },
    /// A record cannot be decoded although its checksum is valid, so no single file is damaged.
    #[error("{} is damaged: a record cannot be decoded; restore the replica from its peers", dir.display())]
    Undecodable {
        /// The directory of the log.
        dir: PathBuf,
    },
    /// The operating system reported an error.
    #[error("cannot read {}: {source}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
}

impl ReadError {
    pub(crate) fn io(path: &Path, source: io::Error) -> Self {
        Self::Io {
            path: path.into(),
            source,
        }
    }

    pub(crate) fn damaged(path: &Path, position: u64, why: &'static str) -> Self {
        Self::Damaged {
            path: path.into(),
            position,
            why,
        }
    }
}

/// Why the check of entries before a write failed.
#[derive(Debug)]
pub(crate) enum CheckError {
    Invalid { index: LogIndex, why: &'static str },
    Fault(Fault),
}

impl From<Fault> for WriteError {
    fn from(fault: Fault) -> Self {
        match fault {
            Fault::Temporary { path, source } => Self::Temporary { path, source },
            Fault::Fatal { path, source } => Self::Fatal { path, source },
        }
    }
}

impl From<Fault> for CreateError {
    fn from(fault: Fault) -> Self {
        match fault {
            Fault::Temporary { path, source } => Self::Temporary { path, source },
            Fault::Fatal { path, source } => Self::Fatal { path, source },
        }
    }
}

impl From<Fault> for OpenError {
    fn from(fault: Fault) -> Self {
        match fault {
            Fault::Temporary { path, source } => Self::Temporary { path, source },
            Fault::Fatal { path, source } => Self::Io { path, source },
        }
    }
}
