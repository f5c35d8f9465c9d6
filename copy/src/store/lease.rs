//! The file that names the writer of a backup, where the kernel cannot lock a directory.
//!
//! The writer keeps changing the file, and a newcomer takes over only when it stays the same. Each
//! change is conditional on the state that was read, and the file is never deleted.

use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_protocol::internal::hex;
use tokio::time::{Instant, sleep};

use crate::clock;
use crate::error::{Error, Result};
use crate::store::Store;
use crate::store::cipher::random;
use crate::store::files::{LEASE, Stored};

pub(super) const RENEWAL: Duration = Duration::from_secs(4);
const EXPIRY: Duration = Duration::from_secs(12);
/// For this long after a renewal has begun, no newcomer can have taken over.
const TRUSTED: Duration = Duration::from_secs(8);
const POLL: Duration = Duration::from_millis(500);
const RELEASED: &str = "released by ";

/// One writer's claim to a backup.
#[derive(Debug)]
pub(super) struct Lease {
    /// The start of the file's content while this writer holds it.
    holder: String,
    /// When the last renewal began, on both clocks, because the monotonic one stops while a machine
    /// is suspended. `None` once another writer has been seen.
    renewed: Mutex<Option<(Instant, u64)>>,
}

impl Lease {
    pub(super) async fn take(store: &Store) -> Result<Self> {
        let mut seen = store.read(LEASE).await?;
        if let Some(held) = seen.as_ref().filter(|seen| !is_released(seen)) {
            seen = wait_for_expiry(store, &held.bytes).await?;
        }
        let lease = Self {
            holder: format!("writer {}", hex(&random::<8>()?)),
            renewed: Mutex::new(Some((clock::now(), clock::now_us()))),
        };
        if !store.swap(LEASE, seen.as_ref(), lease.content()).await? {
            return Err(Error::second_writer(&store.location));
        }
        if store.put(LEASE, lease.content(), false).await? {
            lease.release(store).await?;
            return Err(Error::refused(
                format!(
                    "{} overwrites a file that was to be created only if it is absent",
                    store.location
                ),
                "use a store that supports conditional writes (If-None-Match)",
            ));
        }
        Ok(lease)
    }

    pub(super) async fn renew(&self, store: &Store) -> Result<()> {
        let began = (clock::now(), clock::now_us());
        let seen = self.confirm(store).await?;
        if store.swap(LEASE, seen.as_ref(), self.content()).await?
            && let Some(renewed) = self.renewed.lock().as_mut()
        {
            *renewed = began;
        }
        Ok(())
    }

    /// Lets the next writer begin at once. A lease that is lost stays with its new holder.
    pub(super) async fn release(&self, store: &Store) -> Result<()> {
        let seen = store.read(LEASE).await?;
        if seen.as_ref().is_some_and(|seen| self.is_holder(seen)) {
            let content = format!("{RELEASED}{}\n", self.holder);
            store.swap(LEASE, seen.as_ref(), content.into()).await?;
        }
        self.renewed.lock().take();
        Ok(())
    }

    /// Fails if another writer has taken over. Asks the store only if that is possible by now.
    pub(super) async fn check(&self, store: &Store) -> Result<()> {
        let renewed = *self.renewed.lock();
        let age = renewed.map(|(at, at_us)| (clock::now() - at).max(clock::age_of(at_us)));
        if age.is_some_and(|age| age < TRUSTED) {
            Ok(())
        } else {
            self.confirm(store).await.map(drop)
        }
    }

    /// Reads the file, and fails if another writer has taken over. A file that the store has lost
    /// names no other writer.
    pub(super) async fn confirm(&self, store: &Store) -> Result<Option<Stored>> {
        let seen = store.read(LEASE).await?;
        let mut renewed = self.renewed.lock();
        if seen.as_ref().is_some_and(|seen| !self.is_holder(seen)) {
            *renewed = None;
        }
        match *renewed {
            Some(_) => Ok(seen),
            None => Err(Error::second_writer(&store.location)),
        }
    }

    fn is_holder(&self, seen: &Stored) -> bool {
        seen.bytes.starts_with(self.holder.as_bytes())
    }

    fn content(&self) -> Bytes {
        let process = std::process::id();
        format!(
            "{}, process {process} at {}\n",
            self.holder,
            clock::now_us()
        )
        .into()
    }
}

fn is_released(seen: &Stored) -> bool {
    seen.bytes.starts_with(RELEASED.as_bytes())
}

/// Returns the last state of the file.
async fn wait_for_expiry(store: &Store, held: &Bytes) -> Result<Option<Stored>> {
    tracing::warn!("waiting up to {EXPIRY:?} to learn whether the last writer still runs");
    let deadline = clock::now() + EXPIRY;
    loop {
        sleep(POLL).await;
        let expired = clock::now() >= deadline;
        match store.read(LEASE).await? {
            Some(seen) if seen.bytes == *held && !expired => {}
            Some(seen) if seen.bytes != *held && !is_released(&seen) => {
                return Err(Error::second_writer(&store.location));
            }
            last => return Ok(last),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    /// A writer that renews its lease only when the test says so.
    async fn writer(directory: &tempfile::TempDir) -> Result<(Store, Arc<Lease>)> {
        let mut store = Store::directory(directory.path());
        let lease = Arc::new(Lease::take(&store).await?);
        store.lease = Some(Arc::clone(&lease));
        Ok((store, lease))
    }

    #[tokio::test(start_paused = true)]
    async fn frozen_writer_changes_nothing_after_a_takeover() {
        let directory = tempfile::tempdir().unwrap();
        let (frozen, lost) = writer(&directory).await.unwrap();
        let began = clock::now();
        let (successor, lease) = writer(&directory).await.unwrap();
        assert!(clock::now() - began >= EXPIRY);
        successor
            .update("head", |_| Ok("new".into()))
            .await
            .unwrap();
        for result in [
            frozen.delete("head").await,
            frozen.create("point", "old".into()).await,
            frozen.update("head", |_| Ok("old".into())).await,
            lost.renew(&frozen).await,
        ] {
            assert!(matches!(result, Err(Error::Refused { .. })), "{result:?}");
        }
        lost.release(&frozen).await.unwrap();
        lease.renew(&successor).await.unwrap();
        assert_eq!(successor.get("head").await.unwrap().unwrap(), "new");
        assert_eq!(successor.get("point").await.unwrap(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn late_file_of_a_predecessor_fails_only_one_round() {
        let directory = tempfile::tempdir().unwrap();
        let (store, _lease) = writer(&directory).await.unwrap();
        std::fs::write(directory.path().join("point"), "old").unwrap();
        let created = store.create("point", "new".into()).await;
        assert!(matches!(created, Err(Error::Store { .. })), "{created:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn lease_outlasts_its_file_and_is_released_at_once() {
        let directory = tempfile::tempdir().unwrap();
        let (store, lease) = writer(&directory).await.unwrap();
        std::fs::remove_file(directory.path().join(LEASE)).unwrap();
        lease.renew(&store).await.unwrap();
        assert!(lease.confirm(&store).await.unwrap().is_some());
        lease.release(&store).await.unwrap();
        let began = clock::now();
        writer(&directory).await.unwrap();
        assert!(clock::now() - began < POLL);
    }
}
