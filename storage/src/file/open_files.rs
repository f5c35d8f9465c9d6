//! Shares the limit of open files between replicas, cached segments and connections.
//!
//! The account counts what is open, so each user may have what the others leave. As use grows,
//! cached segments are closed first; then new connections and replicas are refused. A replica that
//! is open is never refused a file.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use rustix::process::{Resource, getrlimit};

/// With a sixteenth of the limit, the reserve for what is not counted (sockets of QUIC, runtimes,
/// certificates, directories) and for the next files of open logs. An idle broker has about 25.
const RESERVE_MIN: u64 = 48;
/// The part of the rest that new topics may fill with partitions, each of which needs one file.
const PARTITION_SIXTEENTHS: u64 = 12;
/// Above this use, cached segments are closed.
const CACHE_SIXTEENTHS: u64 = 13;
/// No replica is opened once files take so much, so that connections still find room.
const REPLICA_SIXTEENTHS: u64 = 14;
/// No connection is accepted at this use, so that replicas still find room.
const CONNECTION_SIXTEENTHS: u64 = 15;
/// Caches that are never closed, so that each thread that reads can use what it has just opened.
const CACHES_MIN: usize = 4;

/// Open files that can be closed at any time, and are opened again when needed.
pub(crate) trait FileCache: Send + Sync {
    fn close_cached(&self);
}

/// The account of a process's file descriptors.
pub struct OpenFiles {
    limit: Box<dyn Fn() -> u64 + Send + Sync>,
    files: Arc<AtomicU64>,
    sockets: Arc<AtomicU64>,
    shortages: AtomicU64,
    /// Least recently filled first.
    caches: Mutex<BTreeMap<u64, Weak<dyn FileCache>>>,
    next_cache: AtomicU64,
}

impl fmt::Debug for OpenFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OpenFiles")
            .field("files", &self.files)
            .field("sockets", &self.sockets)
            .finish_non_exhaustive()
    }
}

/// Counts one descriptor until it is dropped.
#[derive(Debug)]
pub struct CountedDescriptor(Arc<AtomicU64>);

impl CountedDescriptor {
    fn new(count: &Arc<AtomicU64>) -> Self {
        count.fetch_add(1, Relaxed);
        Self(Arc::clone(count))
    }
}

impl Drop for CountedDescriptor {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

/// Keeps a [`FileCache`] listed until it is dropped.
#[derive(Debug)]
pub(crate) struct ListedCache {
    account: Arc<OpenFiles>,
    number: u64,
}

impl Drop for ListedCache {
    fn drop(&mut self) {
        self.account.caches.lock().remove(&self.number);
    }
}

impl OpenFiles {
    /// Follows `RLIMIT_NOFILE`, also if it is changed while the process runs.
    #[must_use]
    pub fn of_process() -> Arc<Self> {
        Self::within(|| getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX))
    }

    /// Follows the limit that a function returns.
    pub fn within(limit: impl Fn() -> u64 + Send + Sync + 'static) -> Arc<Self> {
        Arc::new(Self {
            limit: Box::new(limit),
            files: Arc::default(),
            sockets: Arc::default(),
            shortages: AtomicU64::new(0),
            caches: Mutex::default(),
            next_cache: AtomicU64::new(0),
        })
    }

    /// The limit of the process.
    pub fn limit(&self) -> u64 {
        (self.limit)()
    }

    /// The open files of the volume.
    pub fn files(&self) -> u64 {
        self.files.load(Relaxed)
    }

    /// The sockets of connections and tunnels.
    pub fn sockets(&self) -> u64 {
        self.sockets.load(Relaxed)
    }

    /// How often something has got no descriptor.
    pub fn shortages(&self) -> u64 {
        self.shortages.load(Relaxed)
    }

    /// Counts a refusal, by this account or by the system.
    pub fn note_shortage(&self) {
        self.shortages.fetch_add(1, Relaxed);
    }

    /// The partitions up to which topics may be created.
    pub fn partitions_max(&self) -> u64 {
        let beside_sockets = self.share(16).saturating_sub(self.sockets());
        self.share(PARTITION_SIXTEENTHS).min(beside_sockets)
    }

    /// How many more replicas may be opened now.
    pub fn room_for_replicas(&self) -> u64 {
        self.close_caches();
        let beside_sockets = self.share(16).saturating_sub(self.sockets());
        let most = self.share(REPLICA_SIXTEENTHS).min(beside_sockets);
        most.saturating_sub(self.files())
    }

    /// Counts the socket of a connection or a tunnel; `None` if it must be refused.
    pub fn admit_socket(&self) -> Option<CountedDescriptor> {
        self.close_caches();
        // Health checks and metrics need some, however many files the open replicas have.
        if self.used() < self.share(CONNECTION_SIXTEENTHS) || self.sockets() < self.share(1) {
            return Some(CountedDescriptor::new(&self.sockets));
        }
        self.note_shortage();
        None
    }

    /// Closes cached files while descriptors are scarce. The caller must hold no lock of a log.
    pub fn close_caches(&self) {
        while self.is_scarce() {
            let mut caches = self.caches.lock();
            if caches.len() <= CACHES_MIN {
                return;
            }
            let oldest = caches.pop_first();
            drop(caches);
            if let Some(cache) = oldest.and_then(|(_, cache)| cache.upgrade()) {
                cache.close_cached();
            }
        }
    }

    pub(crate) fn is_scarce(&self) -> bool {
        self.used() > self.share(CACHE_SIXTEENTHS)
    }

    pub(super) fn count_file(&self) -> CountedDescriptor {
        CountedDescriptor::new(&self.files)
    }

    /// Lists a cache as the last one to be closed.
    pub(crate) fn list_cache(self: &Arc<Self>, cache: Weak<dyn FileCache>) -> ListedCache {
        let number = self.next_cache.fetch_add(1, Relaxed);
        self.caches.lock().insert(number, cache);
        let account = Arc::clone(self);
        ListedCache { account, number }
    }

    fn used(&self) -> u64 {
        self.files() + self.sockets()
    }

    /// A part of the limit without the reserve.
    fn share(&self, sixteenths: u64) -> u64 {
        let limit = self.limit();
        let usable = limit.saturating_sub(RESERVE_MIN + limit / 16);
        usable.saturating_mul(sixteenths) / 16
    }
}

#[cfg(test)]
mod tests {
    use std::iter;

    use super::*;

    impl FileCache for Mutex<Option<CountedDescriptor>> {
        fn close_cached(&self) {
            *self.lock() = None;
        }
    }

    fn sockets(account: &OpenFiles) -> Vec<CountedDescriptor> {
        iter::from_fn(|| account.admit_socket()).collect()
    }

    fn replicas(account: &OpenFiles) -> Vec<CountedDescriptor> {
        iter::from_fn(|| (account.room_for_replicas() > 0).then(|| account.count_file())).collect()
    }

    #[test]
    fn partitions_follow_the_limit() {
        let most = |limit| OpenFiles::within(move || limit).partitions_max();
        assert_eq!([0, 256, 1_024, 20_000].map(most), [0, 144, 684, 14_026]);
        assert!(most(u64::MAX) > 1 << 32);
    }

    #[test]
    fn replicas_and_sockets_leave_room_for_each_other() {
        let account = OpenFiles::within(|| 256);
        let first = replicas(&account);
        assert_eq!((first.len(), sockets(&account).len()), (168, 12));
        drop(first);
        let first = sockets(&account);
        assert_eq!((first.len(), replicas(&account).len()), (180, 12));
        assert_eq!((account.partitions_max(), account.shortages()), (12, 2));
        drop(first);
        let _files = [(); 200].map(|()| account.count_file());
        assert_eq!(sockets(&account).len(), 12);
    }

    #[test]
    fn oldest_caches_are_closed_when_files_are_scarce() {
        let account = OpenFiles::within(|| 256);
        let caches = [(); 157].map(|()| Arc::new(Mutex::new(Some(account.count_file()))));
        let listed = caches
            .each_ref()
            .map(|cache| account.list_cache(Arc::downgrade(cache) as _));
        account.close_caches();
        assert!(caches[0].lock().is_none() && caches[1].lock().is_some());
        assert_eq!(replicas(&account).len(), 168 - CACHES_MIN);
        drop(listed);
        assert!(account.caches.lock().is_empty());
    }
}
