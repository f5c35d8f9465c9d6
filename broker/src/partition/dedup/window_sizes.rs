//! The sizes of all windows of message ids on a broker. Beyond half of their limit, the largest are
//! asked to write their ids to a table. The other half is for the time that this takes.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use quorate_net::memory::{MemoryAccount, Purpose};

use crate::partition::rounded_permit::RoundedPermit;

/// A smaller window is not asked: each table costs two flushes and a file.
pub(super) const WINDOW_BYTES_MIN: usize = 32 << 10;

/// The owner of a window.
pub(super) trait WindowOwner: Debug + Send + Sync {
    /// Asks for a table. Must not block.
    fn request_table(&self);
}

#[derive(Debug, Default)]
pub(crate) struct WindowSizes {
    account: MemoryAccount,
    numbers: AtomicU64,
    unasked: Mutex<UnaskedWindows>,
}

#[derive(Debug, Default)]
struct UnaskedWindows {
    /// By bytes, then by number.
    owners: BTreeMap<(u64, u64), Arc<dyn WindowOwner>>,
    bytes: u64,
}

impl UnaskedWindows {
    fn insert(&mut self, key: (u64, u64), owner: Arc<dyn WindowOwner>) {
        self.bytes += key.0;
        self.owners.insert(key, owner);
    }

    fn remove(&mut self, key: (u64, u64)) -> Option<Arc<dyn WindowOwner>> {
        let owner = self.owners.remove(&key)?;
        self.bytes -= key.0;
        Some(owner)
    }

    fn take_largest(&mut self, bytes_max: u64) -> Option<Arc<dyn WindowOwner>> {
        let key = *self.owners.last_key_value()?.0;
        if self.bytes <= bytes_max || key.0 < WINDOW_BYTES_MIN as u64 {
            return None;
        }
        self.remove(key)
    }
}

impl WindowSizes {
    pub(crate) fn new(account: &MemoryAccount) -> Self {
        Self {
            account: account.clone(),
            ..Self::default()
        }
    }

    pub(crate) const fn account(&self) -> &MemoryAccount {
        &self.account
    }

    /// Asks the largest windows for a table until the others fit.
    pub(crate) fn request_tables(&self) {
        let bytes_max = self.account.limit(Purpose::MessageIds) / 2;
        let take_largest = || self.unasked.lock().take_largest(bytes_max);
        while let Some(owner) = take_largest() {
            owner.request_table();
        }
    }
}

/// The memory of one window.
#[derive(Debug)]
pub(super) struct WindowPermit {
    sizes: Arc<WindowSizes>,
    owner: Arc<dyn WindowOwner>,
    /// Its bytes and its number, under which it is listed until it is asked.
    key: (u64, u64),
    permit: RoundedPermit,
}

impl WindowPermit {
    pub(super) fn new(sizes: Arc<WindowSizes>, owner: Arc<dyn WindowOwner>) -> Self {
        let key = (0, sizes.numbers.fetch_add(1, Ordering::Relaxed));
        sizes.unasked.lock().insert(key, Arc::clone(&owner));
        let permit = RoundedPermit::new(&sizes.account, Purpose::MessageIds);
        Self {
            sizes,
            owner,
            key,
            permit,
        }
    }

    /// Whether the windows together have reached their limit.
    pub(super) fn is_full(&self) -> bool {
        self.sizes.account.room(Purpose::MessageIds) == 0
    }

    pub(super) fn set(&mut self, bytes: usize) {
        if self.permit.set(bytes) {
            self.list(false);
        }
    }

    /// As [`Self::set`], for a window that has done what it was asked for, and may be asked again.
    pub(super) fn complete_request(&mut self, bytes: usize) {
        self.permit.set(bytes);
        self.list(true);
    }

    fn list(&mut self, again: bool) {
        let mut unasked = self.sizes.unasked.lock();
        if unasked.remove(self.key).is_some() || again {
            self.key.0 = self.permit.bytes();
            unasked.insert(self.key, Arc::clone(&self.owner));
        }
        drop(unasked);
        self.sizes.request_tables();
    }
}

impl Drop for WindowPermit {
    fn drop(&mut self) {
        self.sizes.unasked.lock().remove(self.key);
    }
}
