//! The account of a broker's memory, which its gateway shares. No I/O, no clock.
//!
//! Whatever grows with traffic takes a [`MemoryPermit`] before it allocates, and keeps it for as
//! long as the buffer. `purpose` divides the account, `pool` shares one part between clients, and
//! `party` limits the slow ones.
//!
//! A task must not wait for memory of a purpose while it holds some of the same purpose that only
//! its own progress would free.
//!
//! The account has two thirds of the container or the machine. The rest is for the program, the
//! metadata, sockets, and memory that the allocator has not returned. The account counts buffers
//! that exist, and not *credit*, the bytes that flow control allows a client to send. The test
//! `tests/company` compares it with the real memory of the process.
//!
//! `docs/operations/automatic-actions.md` lists the pools, and the replicated state that the
//! account does not bound. It does not cover these either:
//!
//! - quinn keeps a send buffer of ten datagrams for each connection that has once sent several at a
//!   time. With jumbo frames that is about 100 kB, and on loopback more.
//! - A client that violates the protocol, by sending on streams that expect nothing, can fill the
//!   QUIC window of its connection.
//! - A group member in the gateway may have a decompressed batch of each partition, while only one
//!   for each broker is counted.
//!
//! Open files have an account of their own, in `storage/src/file/open_files.rs`. The simulator runs
//! without that one, so its results do not depend on the machine's limit.
//!
//! glibc keeps memory that it has not returned in an arena for each thread, which is why a small
//! container runs fewer threads than its host has cores.

mod party;
mod pool;
mod purpose;

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

pub use crate::memory::party::{Party, REVIEW_INTERVAL};
pub use crate::memory::pool::Holder;
use crate::memory::pool::{PurposePool, QueuePlace};
pub use crate::memory::purpose::Purpose;

/// The use of all purposes.
struct Balances {
    total: u64,
    pools: [PurposePool; Purpose::ALL.len()],
    /// The use of the purposes that do not give way.
    of_work: u64,
    of_all: u64,
    /// One bit for each purpose that has waiting requests.
    awaited: u16,
    last_party: u64,
    /// Notified when a review has recalled memory.
    recalls: Arc<Notify>,
}

#[expect(clippy::indexing_slicing, reason = "each purpose has a pool")]
impl Balances {
    const fn pool(&self, purpose: Purpose) -> &PurposePool {
        &self.pools[purpose as usize]
    }

    /// Changes a pool, and keeps the sums over all pools true.
    fn update<T>(&mut self, purpose: Purpose, change: impl FnOnce(&mut PurposePool) -> T) -> T {
        let pool = &mut self.pools[purpose as usize];
        let before = pool.used;
        let result = change(pool);
        self.of_all = self.of_all + pool.used - before;
        if !purpose.gives_way() {
            self.of_work = self.of_work + pool.used - before;
        }
        self.awaited &= !(1 << purpose as u16);
        self.awaited |= u16::from(pool.is_awaited()) << purpose as u16;
        result
    }

    fn limit(&self, purpose: Purpose) -> u64 {
        let pool = self.pool(purpose);
        let counted = if purpose.gives_way() {
            self.of_all
        } else {
            self.of_work
        };
        let limit = purpose.limit(self.total, counted - pool.used);
        limit.min(pool.bytes_max.unwrap_or(u64::MAX)).max(2)
    }

    /// Memory that one purpose frees raises the limits of all others.
    fn grant(&mut self) -> Vec<Waker> {
        let mut wakers = Vec::new();
        for purpose in Purpose::ALL {
            if self.pool(purpose).is_awaited() {
                let limit = self.limit(purpose);
                self.update(purpose, |pool| pool.grant(limit, &mut wakers));
            }
        }
        wakers
    }
}

/// The memory of one broker. Clones refer to the same account. The default one has no limit.
#[derive(Clone)]
pub struct MemoryAccount(Arc<Mutex<Balances>>);

impl Default for MemoryAccount {
    fn default() -> Self {
        Self::new(1 << 60)
    }
}

impl fmt::Debug for MemoryAccount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryAccount").finish_non_exhaustive()
    }
}

impl MemoryAccount {
    /// An account of `total` bytes.
    #[must_use]
    pub fn new(total: u64) -> Self {
        Self(Arc::new(Mutex::new(Balances {
            total,
            pools: Default::default(),
            of_work: 0,
            of_all: 0,
            awaited: 0,
            last_party: 0,
            recalls: Arc::default(),
        })))
    }

    /// Its size in bytes.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.0.lock().total
    }

    /// Gives a purpose an upper limit.
    pub fn set_bytes_max(&self, purpose: Purpose, bytes: u64) {
        self.change(purpose, |pool, _| pool.bytes_max = Some(bytes));
    }

    /// The bytes that a purpose may use now. The limit falls as other purposes use more.
    #[must_use]
    pub fn limit(&self, purpose: Purpose) -> u64 {
        self.0.lock().limit(purpose)
    }

    /// The bytes that a purpose uses.
    #[must_use]
    pub fn used(&self, purpose: Purpose) -> u64 {
        self.0.lock().pool(purpose).used
    }

    /// How far a purpose is below its limit.
    #[must_use]
    pub fn room(&self, purpose: Purpose) -> u64 {
        let balances = self.0.lock();
        let used = balances.pool(purpose).used;
        balances.limit(purpose).saturating_sub(used)
    }

    /// Whether a holder may write output of an unknown size, which it counts afterwards. If not,
    /// a request for `usual_bytes` waits.
    #[must_use]
    pub fn has_room_for(&self, purpose: Purpose, holder: Holder, usual_bytes: u64) -> bool {
        let balances = self.0.lock();
        let pool = balances.pool(purpose);
        let limit = balances.limit(purpose);
        pool.used < limit && pool.pace_allows(limit, holder, usual_bytes)
    }

    /// A party of which nothing is known yet.
    #[must_use]
    pub fn new_party(&self) -> Party {
        let mut balances = self.0.lock();
        balances.last_party += 1;
        Party(balances.last_party)
    }

    /// Finds the slow parties. The owner of the account calls it every [`REVIEW_INTERVAL`].
    pub fn review(&self) {
        let recalled = Purpose::ALL.map(|purpose| self.change(purpose, PurposePool::review));
        if recalled.contains(&true) {
            self.recalls().notify_waiters();
        }
    }

    fn recalls(&self) -> Arc<Notify> {
        Arc::clone(&self.0.lock().recalls)
    }

    /// Whether a party has to give up its memory. That is true once for each review that asks it.
    #[must_use]
    pub fn take_recall(&self, purpose: Purpose, party: Party) -> bool {
        self.0
            .lock()
            .update(purpose, |pool| pool.parties.take_recall(party))
    }

    /// Resolves when a party has to give up its memory. Cancel-safe.
    pub async fn recalled(&self, purpose: Purpose, party: Party) {
        let recalls = self.recalls();
        loop {
            let next = recalls.notified();
            if self.take_recall(purpose, party) {
                return;
            }
            next.await;
        }
    }

    /// How long the oldest request for a purpose has waited, in whole intervals.
    #[must_use]
    pub fn longest_wait(&self, purpose: Purpose) -> Duration {
        REVIEW_INTERVAL * self.0.lock().pool(purpose).longest_wait()
    }

    /// Whether a request waits for memory of a purpose.
    #[must_use]
    pub fn is_awaited(&self, purpose: Purpose) -> bool {
        self.0.lock().pool(purpose).is_awaited()
    }

    /// Counts that a client got an error for lack of memory.
    pub fn count_refusal(&self, purpose: Purpose) {
        self.0.lock().update(purpose, |pool| pool.refusals += 1);
    }

    /// How many refusals were counted.
    #[must_use]
    pub fn refusals(&self, purpose: Purpose) -> u64 {
        self.0.lock().pool(purpose).refusals
    }

    /// Counts memory whatever the limits are: for work that must not wait, and for an owner that
    /// follows [`Self::limit`] by itself.
    pub fn charge(&self, purpose: Purpose, bytes: u64) -> MemoryPermit {
        let mut permit = self.permit(purpose, None, 0);
        permit.resize(bytes);
        permit
    }

    /// As [`Self::charge`], and counts the bytes for a holder.
    pub fn charge_to(&self, purpose: Purpose, holder: Holder, bytes: u64) -> MemoryPermit {
        let mut permit = self.permit(purpose, Some(holder), 0);
        permit.resize(bytes);
        permit
    }

    /// Takes memory if that needs no wait.
    #[must_use]
    pub fn try_take(&self, purpose: Purpose, holder: Holder, bytes: u64) -> Option<MemoryPermit> {
        self.take(purpose, holder, bytes).now().ok()
    }

    /// Queues a request at once; the future resolves when it is granted.
    ///
    /// An identity leaves an eighth of the limit to others, and slow parties leave half.
    /// A request of any size is granted in the end.
    pub fn take(&self, purpose: Purpose, holder: Holder, bytes: u64) -> PendingPermit {
        PendingPermit {
            place: self.change(purpose, |pool, limit| pool.request(limit, holder, bytes)),
            permit: Some(self.permit(purpose, Some(holder), bytes)),
        }
    }

    fn permit(&self, purpose: Purpose, holder: Option<Holder>, bytes: u64) -> MemoryPermit {
        MemoryPermit {
            account: self.clone(),
            purpose,
            holder,
            bytes,
        }
    }

    /// Changes a pool, whose limit is the second argument, and then grants what fits.
    fn change<T>(&self, purpose: Purpose, change: impl FnOnce(&mut PurposePool, u64) -> T) -> T {
        let mut balances = self.0.lock();
        let limit = balances.limit(purpose);
        let result = balances.update(purpose, |pool| change(pool, limit));
        if balances.awaited != 0 {
            let wakers = balances.grant();
            // A waker may drop its task, and with it a permit.
            drop(balances);
            wakers.into_iter().for_each(Waker::wake);
        }
        result
    }
}

/// Memory that is counted until this is dropped.
#[derive(Debug)]
#[must_use = "dropping a permit returns its memory"]
pub struct MemoryPermit {
    account: MemoryAccount,
    purpose: Purpose,
    holder: Option<Holder>,
    bytes: u64,
}

impl MemoryPermit {
    /// Its size.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Corrects its size to that of the buffer, whatever the limits are.
    pub fn resize(&mut self, bytes: u64) {
        self.replace(bytes, false);
    }

    /// Returns all bytes because they have been passed on, as dropping the permit does. Unlike a
    /// correction of the size, that shows the pace of the party.
    pub fn release(&mut self) {
        self.replace(0, true);
    }

    fn replace(&mut self, bytes: u64, is_used: bool) {
        let old = std::mem::replace(&mut self.bytes, bytes);
        if old != bytes {
            self.account.change(self.purpose, |pool, _| {
                pool.replace(self.holder, old, bytes, is_used)
            });
        }
    }

    /// Counts more memory for the same purpose and holder, whatever the limits are.
    pub fn charge_beside(&self, bytes: u64) -> Self {
        // The broker's own work frees it, which shows nothing about the party.
        let holder = self.holder.map(|holder| Holder {
            party: None,
            ..holder
        });
        let mut permit = self.account.permit(self.purpose, holder, 0);
        permit.resize(bytes);
        permit
    }

    /// The same bytes, which keep this permit until their last clone or slice is dropped.
    #[must_use]
    pub fn attach(self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(CountedBytes {
            bytes,
            _permit: self,
        })
    }
}

impl Drop for MemoryPermit {
    fn drop(&mut self) {
        self.release();
    }
}

struct CountedBytes {
    bytes: Bytes,
    _permit: MemoryPermit,
}

impl AsRef<[u8]> for CountedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// A request for memory. Dropping it gives up its place in the queue.
#[derive(Debug)]
#[must_use = "dropping a request withdraws it"]
pub struct PendingPermit {
    /// `None` once the request is known to be granted.
    place: Option<QueuePlace>,
    /// Its bytes are counted only when the request has left the queue.
    permit: Option<MemoryPermit>,
}

impl PendingPermit {
    /// The permit, if it has been granted.
    ///
    /// # Errors
    /// The request itself, which keeps its place.
    pub fn now(mut self) -> Result<MemoryPermit, Self> {
        match Pin::new(&mut self).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(permit) => Ok(permit),
            Poll::Pending => Err(self),
        }
    }
}

impl Future for PendingPermit {
    type Output = MemoryPermit;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<MemoryPermit> {
        if let Some((place, permit)) = self.place.zip(self.permit.as_ref()) {
            let mut balances = permit.account.0.lock();
            ready!(balances.update(permit.purpose, |pool| pool.poll(place, context.waker())));
        }
        self.place = None;
        let Some(permit) = self.permit.take() else {
            unreachable!("a request is not polled after it has resolved");
        };
        Poll::Ready(permit)
    }
}

impl Drop for PendingPermit {
    fn drop(&mut self) {
        if let Some((place, permit)) = self.place.zip(self.permit.as_mut()) {
            let account = &permit.account;
            if account.change(permit.purpose, |pool, _| pool.withdraw(place)) {
                permit.bytes = 0;
            }
        }
    }
}

#[cfg(test)]
mod tests;
