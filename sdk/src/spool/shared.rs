//! What the handle and the tasks of one spool share.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use crate::config::SpoolOptions;
use crate::core::Core;
use crate::core::renewal::CertificateRenewer;
use crate::error::{Error, Result};
use crate::spool::directory::Directory;
use crate::spool::ledger::SpoolLedger;
use crate::spool::store::SpoolStore;

/// An open spool.
pub(super) struct SpoolShared {
    pub(super) core: Arc<Core>,
    pub(super) topic: String,
    pub(super) options: SpoolOptions,
    pub(super) directory: Directory,
    pub(super) ledger: Arc<watch::Sender<SpoolLedger>>,
    /// Locked during I/O. `None` once the spool is closed.
    store: Arc<Mutex<Option<SpoolStore>>>,
    /// Ends the wait of a blocked spool for its next attempt.
    pub(super) retry_now: Notify,
    pub(super) renewer: CertificateRenewer,
}

impl SpoolShared {
    pub(super) fn new(core: Arc<Core>, topic: String, store: SpoolStore) -> Self {
        Self {
            renewer: CertificateRenewer::new(&core.pool, core.cluster_clock.clone(), &core.events)
                .early(),
            core,
            topic,
            options: store.options,
            directory: store.directory.clone(),
            ledger: Arc::clone(&store.ledger),
            store: Arc::new(Mutex::new(Some(store))),
            retry_now: Notify::new(),
        }
    }

    /// Runs work on the files, after all other such work. It goes on if the future is dropped.
    pub(super) async fn with_store<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut SpoolStore) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let store = Arc::clone(&self.store);
        let locked = move || {
            work(
                store
                    .lock()
                    .as_mut()
                    .ok_or_else(|| Error::closed("spool"))?,
            )
        };
        self.directory.run(&self.core.executor, locked).await
    }

    /// Flushes, saves and unlocks the directory.
    pub(super) async fn close_store(&self) -> Result<()> {
        let store = Arc::clone(&self.store);
        let close = move || store.lock().take().map_or(Ok(()), SpoolStore::close);
        self.directory.run(&self.core.executor, close).await
    }

    /// Waits until the ledger fulfils a condition. Cancel-safe.
    pub(super) async fn until(&self, holds: impl FnMut(&SpoolLedger) -> bool) {
        // The wait cannot fail: `self` holds the sender of the watch channel.
        let _ = self.ledger.subscribe().wait_for(holds).await;
    }
}

impl fmt::Debug for SpoolShared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Spool")
            .field("directory", &self.directory.path)
            .field("topic", &self.topic)
            .finish_non_exhaustive()
    }
}
