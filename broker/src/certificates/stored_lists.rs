//! The copy of the revocation lists in `node.state_dir`, with which they outlast a restart.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use quorate_storage::{IoPool, Storage, read_file, write_file};

use crate::auth::KnownCas;
use crate::config::Config;
use crate::transport::{TlsConfigError, decode_lists};

/// Room for the lists of ten files of the largest size.
const BYTES_MAX: usize = 64 << 20;

/// The file of one broker.
pub(crate) struct StoredLists {
    path: PathBuf,
    storage: Arc<dyn Storage>,
    /// The lists that are still to be written.
    pending: Mutex<Option<Vec<u8>>>,
    /// What the file has. Locked during a write, so that writes keep their order.
    content: Mutex<Vec<u8>>,
    has_failed: AtomicBool,
}

impl StoredLists {
    pub(crate) fn new(config: &Config, storage: &Arc<dyn Storage>) -> Self {
        let node = &config.node;
        let name = format!("{}-{}.revoked.der", node.cluster, node.id);
        Self {
            path: node.state_dir.join(name),
            storage: Arc::clone(storage),
            pending: Mutex::default(),
            content: Mutex::default(),
            has_failed: AtomicBool::new(false),
        }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Whether the last write has failed.
    pub(super) fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    /// The encoded lists; none if there is no file. Blocks.
    pub(super) fn read(&self) -> Result<Vec<u8>, TlsConfigError> {
        let unusable = |cause: String| TlsConfigError::RevocationList {
            reason: format!(
                "the copy of its earlier lists, {}, {cause}; delete the copy once `tls.crl_file` has the list of every CA",
                self.path.display()
            ),
        };
        let read = read_file(self.storage.as_ref(), &self.path, BYTES_MAX);
        let read = read.map_err(|error| unusable(format!("cannot be read: {error}")))?;
        let content = read.unwrap_or_default();
        let decoded = decode_lists(&content, &KnownCas::parse([]));
        decoded.map_err(|_| unusable("is damaged".to_owned()))?;
        self.content.lock().clone_from(&content);
        Ok(content)
    }

    /// Writes in the background, because a disk that hangs must not delay a revocation.
    pub(super) fn write(self: &Arc<Self>, lists: Vec<u8>) {
        if self.pending.lock().replace(lists).is_none() {
            let stored = Arc::clone(self);
            self.storage
                .submit(IoPool::Background, Box::new(move || stored.write_pending()));
        }
    }

    /// A failure is only logged, because the directory may be read-only by design.
    fn write_pending(&self) {
        let mut content = self.content.lock();
        let Some(lists) = self.pending.lock().take() else {
            unreachable!("a write is submitted once for each time that lists become pending");
        };
        let written = if lists == *content {
            Ok(())
        } else if lists.len() > BYTES_MAX {
            Err(io::ErrorKind::FileTooLarge.into())
        } else {
            write_file(self.storage.as_ref(), &self.path, &lists)
        };
        self.has_failed.store(written.is_err(), Ordering::Relaxed);
        match written {
            Ok(()) => *content = lists,
            Err(error) => tracing::warn!(
                file = %self.path.display(),
                %error,
                "cannot store the revocation lists for the next start; set node.state_dir to a directory that this broker may write"
            ),
        }
    }
}
