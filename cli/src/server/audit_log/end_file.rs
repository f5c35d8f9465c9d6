//! The file `.NAME.end` next to an audit log stores the sequence number and hash of its last line,
//! so that the chain continues after a restart even if that line was rotated away. The name does
//! not match `audit.log*`.

use std::ffi::OsString;
use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use crate::server::audit_log::chain::ChainEnd;

/// The content is padded to this length, so that one write replaces it.
const BYTES: usize = 128;

/// Keeps the end of a log's chain.
#[derive(Debug)]
pub(super) struct EndFile {
    path: PathBuf,
    /// The last attempt to write it has failed.
    failed: bool,
}

impl EndFile {
    pub(super) fn beside(log: &Path) -> Self {
        let mut name = OsString::from(".");
        name.push(log.file_name().unwrap_or_default());
        name.push(".end");
        Self {
            path: log.with_file_name(name),
            failed: false,
        }
    }

    /// `None` if the file does not exist or cannot be used.
    pub(super) fn load(&self) -> Option<ChainEnd> {
        match quorate_pem::read_file(&self.path)
            .and_then(|bytes| Ok(serde_json::from_slice(&bytes)?))
        {
            Ok(end) => Some(end),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => {
                let path = self.path.display();
                tracing::warn!(%path, %error, "cannot read where the audit log ended; using its last line");
                None
            }
        }
    }

    /// A failure is only logged: the log itself may be writable although its directory is not.
    pub(super) fn save(&mut self, end: &ChainEnd) {
        let saved = self.write(end);
        if let (Err(error), false) = (&saved, self.failed) {
            let path = self.path.display();
            tracing::warn!(%path, %error, "cannot record where the audit log ends; a restart after a rotation may begin a new chain");
        }
        self.failed = saved.is_err();
    }

    fn write(&self, end: &ChainEnd) -> io::Result<()> {
        let text = format!("{:BYTES$}", serde_json::to_string(end)?);
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(false).mode(0o600);
        options.open(&self.path)?.write_all_at(text.as_bytes(), 0)
    }
}
