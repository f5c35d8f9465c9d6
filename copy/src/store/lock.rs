//! Keeps a second writer away from a backup: by a lock of the kernel, or else by a lease.

use std::sync::Arc;

use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::error::Result;
use crate::store::lease::{Lease, RENEWAL};
use crate::store::{Backend, Store};
use crate::task::Task;

/// The right to write to a backup.
#[derive(Debug)]
pub(crate) enum WriteLock {
    Kernel(std::fs::File),
    Lease(oneshot::Sender<()>, Task<()>),
}

impl WriteLock {
    /// From here on, `store` and its new clones refuse to write once the right is lost.
    pub(crate) async fn take(store: &mut Store) -> Result<Self> {
        let locked = match &mut store.backend {
            Backend::Directory(directory) => directory.lock().await?,
            #[cfg(feature = "s3")]
            Backend::Bucket(_) => None,
        };
        if let Some(file) = locked {
            return Ok(Self::Kernel(file));
        }
        let lease = Arc::new(Lease::take(store).await?);
        store.lease = Some(Arc::clone(&lease));
        let (release, released) = oneshot::channel();
        let renewals = Task::spawn(renew(lease, store.clone(), released));
        Ok(Self::Lease(release, renewals))
    }

    pub(crate) async fn release(self) -> Result<()> {
        match self {
            Self::Kernel(file) => {
                drop(file);
                Ok(())
            }
            Self::Lease(release, renewals) => {
                drop(release);
                renewals.join().await
            }
        }
    }
}

async fn renew(lease: Arc<Lease>, store: Store, mut released: oneshot::Receiver<()>) -> Result<()> {
    while timeout(RENEWAL, &mut released).await.is_err() {
        // Without a renewal, the next write asks the store who holds the lease, and reports the
        // error.
        if let Err(error) = lease.renew(&store).await {
            tracing::debug!(%error, "cannot renew the lease of the backup");
        }
    }
    lease.release(&store).await
}
