//! Keeps a second writer away from a backup.
//!
//! A directory is locked by the kernel. Elsewhere the writer keeps changing a file, and a newcomer
//! takes over only when that file stays the same.

use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::clock;
use crate::error::{Error, Result};
use crate::store::files::LEASE;
use crate::store::{Backend, Store};
use crate::task::Task;

const RENEWAL: Duration = Duration::from_secs(4);
const EXPIRY: Duration = Duration::from_secs(12);
const POLL: Duration = Duration::from_millis(500);

/// The right to write to a backup.
#[derive(Debug)]
pub(crate) enum WriteLock {
    Kernel(std::fs::File),
    Lease(oneshot::Sender<()>, Task<()>),
}

impl WriteLock {
    pub(crate) async fn take(store: &Store) -> Result<Self> {
        let locked = match &store.backend {
            Backend::Directory(directory) => directory.lock().await?,
            #[cfg(feature = "s3")]
            Backend::Bucket(_) => None,
        };
        if let Some(file) = locked {
            return Ok(Self::Kernel(file));
        }
        if let Some(seen) = store.get(LEASE).await? {
            wait_for_expiry(store, &seen).await?;
            store.delete(LEASE).await?;
        }
        store.create(LEASE, lease()).await?;
        if store.put(LEASE, lease(), false).await? {
            store.delete(LEASE).await?;
            return Err(Error::refused(
                format!(
                    "{} overwrites a file that was to be created only if it is absent",
                    store.location
                ),
                "use a store that supports conditional writes (If-None-Match)",
            ));
        }
        let (release, released) = oneshot::channel();
        Ok(Self::Lease(
            release,
            Task::spawn(renew(store.clone(), released)),
        ))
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

fn lease() -> Bytes {
    format!("process {} at {}\n", std::process::id(), clock::now_us()).into()
}

async fn wait_for_expiry(store: &Store, seen: &Bytes) -> Result<()> {
    tracing::warn!("waiting up to {EXPIRY:?} to learn whether the last writer still runs");
    let deadline = clock::now() + EXPIRY;
    while clock::now() < deadline {
        sleep(POLL).await;
        match store.get(LEASE).await? {
            None => break,
            Some(now) if now == *seen => {}
            Some(_) => return Err(Error::second_writer(&store.location)),
        }
    }
    Ok(())
}

async fn renew(store: Store, mut released: oneshot::Receiver<()>) -> Result<()> {
    while timeout(RENEWAL, &mut released).await.is_err() {
        // If the lease expires, files that are created only if absent still exclude a second writer.
        if let Err(error) = store.replace(LEASE, lease()).await {
            tracing::debug!(%error, "cannot renew the lease of the backup");
        }
    }
    store.delete(LEASE).await
}
