//! Installing a snapshot: its files replace those of the log.
//!
//! The atomic step is to write the install record. Before it, the old log is valid; after it, the
//! new one is. Opening the log first completes any installation that has a record.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::install_record::write_install_record;
use super::verify::VerifiedSnapshot;
use crate::error::OpenError;
use crate::file::{Fault, Storage};
use crate::log::open::{OpenContext, open_with};
use crate::log::segment_state::Segment;
use crate::log::{LogConfig, LogReader, OpenedLog};

/// Why a snapshot was not installed, or why the log is not open after it.
#[derive(Debug, thiserror::Error)]
pub enum InstallError {
    /// The system is out of disk space, quota or file descriptors. The old log is unchanged.
    #[error("temporarily unable to install a snapshot: {}: {source}", path.display())]
    Temporary {
        /// The file that could not be written.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The volume must not be used until the broker has restarted. The next start finds either the
    /// old log or the new one.
    #[error("cannot install a snapshot: {}: {source}; restart the broker", path.display())]
    Fatal {
        /// The file or directory concerned.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The new log is installed, but cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
}

impl From<Fault> for InstallError {
    fn from(fault: Fault) -> Self {
        match fault {
            Fault::Temporary { path, source } => Self::Temporary { path, source },
            Fault::Fatal { path, source } => Self::Fatal { path, source },
        }
    }
}

/// Replaces a log by a verified snapshot and opens it. The old writer must have been dropped.
/// `reader` and its clones read the new log afterwards; until then they see an empty log that
/// begins where the new one does.
///
/// # Errors
/// See [`InstallError`].
pub fn install_snapshot(
    storage: &Arc<dyn Storage>,
    dir: &Path,
    config: LogConfig,
    snapshot: &VerifiedSnapshot,
    reader: &LogReader,
) -> Result<OpenedLog, InstallError> {
    reader.shared().compaction.lock().replacing = true;
    write_install_record(&**storage, dir, &snapshot.files)?;
    let header = snapshot.start.header;
    let time = snapshot.start.time;
    let blank = Segment::empty(dir, header, time);
    reader.shared().replace_state(Default::default(), blank);
    reopen_log(storage, dir, config, reader).map_err(InstallError::Open)
}

/// Opens a log again and keeps its existing readers valid. The old writer must have been dropped.
///
/// # Errors
/// As [`open_log`](crate::open_log).
pub fn reopen_log(
    storage: &Arc<dyn Storage>,
    dir: &Path,
    config: LogConfig,
    reader: &LogReader,
) -> Result<OpenedLog, OpenError> {
    let known = OpenContext {
        shared: Some(reader.shared()),
        ..OpenContext::default()
    };
    open_with(storage, dir, config, known, None)
}
