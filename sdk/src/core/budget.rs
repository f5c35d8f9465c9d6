//! Limits on the memory of messages that are accepted and not yet answered.

use std::sync::{Arc, OnceLock};

use quorate_net::memory::MemoryPermit;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::error::{Error, Result};
use crate::runtime::any_executor::on_any_executor;

/// See [`Client::admit_pages_with`](crate::Client::admit_pages_with).
type AdmitPage = dyn Fn(Option<&str>, bool, u64) -> Option<MemoryPermit> + Send + Sync;
/// Empty in every client but that of a gateway.
pub(crate) type PageAdmission = Arc<OnceLock<Box<AdmitPage>>>;

/// A limit in bytes, shared by all producers of a client.
#[derive(Debug)]
pub(crate) struct MemoryBudget {
    free: Semaphore,
    total: usize,
}

impl MemoryBudget {
    pub(crate) fn new(total: usize) -> Arc<Self> {
        let total = total.min(Semaphore::MAX_PERMITS);
        Arc::new(Self {
            free: Semaphore::new(total),
            total,
        })
    }

    fn try_take(&self, bytes: usize) -> bool {
        let Ok(bytes) = u32::try_from(bytes) else {
            return false;
        };
        match self.free.try_acquire_many(bytes) {
            Ok(taken) => {
                taken.forget();
                true
            }
            Err(_) => false,
        }
    }

    async fn reserve(&self, bytes: usize) -> Result<SemaphorePermit<'_>> {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        let reserved = on_any_executor(self.free.acquire_many(bytes)).await;
        reserved.map_err(|_| Error::closed("client"))
    }

    fn give_back(&self, bytes: usize) {
        self.free.add_permits(bytes);
    }

    /// Bytes in use.
    pub(crate) fn used(&self) -> usize {
        self.total.saturating_sub(self.free.available_permits())
    }
}

/// The budget of one producer. Each byte counts against the client's budget too.
#[derive(Debug, Clone)]
pub(crate) struct ProducerBudget {
    own: Arc<MemoryBudget>,
    client: Arc<MemoryBudget>,
}

/// Bytes of a [`ProducerBudget`] that are given back on drop, unless they are kept.
#[derive(Debug)]
#[must_use = "dropping a reservation gives its bytes back"]
pub(crate) struct Reservation<'a> {
    own: SemaphorePermit<'a>,
    client: SemaphorePermit<'a>,
}

impl Reservation<'_> {
    /// Leaves the bytes in use: the caller gives them back with [`ProducerBudget::give_back`].
    #[inline]
    pub(crate) fn keep(self) {
        self.own.forget();
        self.client.forget();
    }
}

impl ProducerBudget {
    pub(crate) fn new(own: usize, client: &Arc<MemoryBudget>) -> Self {
        Self {
            own: MemoryBudget::new(own),
            client: Arc::clone(client),
        }
    }

    /// The maximum number of bytes that one message may take.
    pub(crate) fn total(&self) -> usize {
        self.own.total.min(self.client.total)
    }

    /// Takes bytes if both budgets have them now, otherwise none.
    #[inline]
    pub(crate) fn try_take(&self, bytes: usize) -> bool {
        if !self.own.try_take(bytes) {
            return false;
        }
        if self.client.try_take(bytes) {
            return true;
        }
        self.own.give_back(bytes);
        false
    }

    /// Waits until both budgets have `bytes`, first come, first served. Cancel-safe.
    pub(crate) async fn reserve(&self, bytes: usize) -> Result<Reservation<'_>> {
        let own = self.own.reserve(bytes).await?;
        let client = self.client.reserve(bytes).await?;
        Ok(Reservation { own, client })
    }

    /// Gives back bytes that were taken or kept.
    pub(crate) fn give_back(&self, bytes: usize) {
        self.own.give_back(bytes);
        self.client.give_back(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_taken_from_both_budgets_or_neither() {
        let client = MemoryBudget::new(100);
        let budget = ProducerBudget::new(1000, &client);
        assert!(budget.try_take(80));
        assert!(!budget.try_take(30));
        assert_eq!((budget.own.used(), client.used()), (80, 80));
        budget.give_back(80);
        assert_eq!((budget.own.used(), client.used()), (0, 0));
    }

    #[tokio::test]
    async fn cancelled_reservation_takes_no_bytes() {
        let client = MemoryBudget::new(100);
        let budget = ProducerBudget::new(1000, &client);
        assert!(budget.try_take(80));
        {
            let mut waiting = std::pin::pin!(budget.reserve(30));
            let polled = std::future::poll_fn(|cx| {
                std::task::Poll::Ready(waiting.as_mut().poll(cx).is_pending())
            });
            assert!(polled.await);
        }
        assert_eq!((budget.own.used(), client.used()), (80, 80));
    }

    #[tokio::test]
    async fn reservation_returns_its_bytes_unless_kept() {
        let client = MemoryBudget::new(100);
        let budget = ProducerBudget::new(1000, &client);
        drop(budget.reserve(30).await.unwrap());
        assert_eq!((budget.own.used(), client.used()), (0, 0));
        budget.reserve(30).await.unwrap().keep();
        assert_eq!((budget.own.used(), client.used()), (30, 30));
    }
}
