//! Counts the live subscriptions of a partition and measures their lag.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use parking_lot::Mutex;
use quorate_protocol::Offset;

use crate::partition::batch_cache::BatchCache;

/// The progress of one subscription, which updates it; metrics read it.
#[derive(Debug)]
struct SubscriptionState {
    /// How many subscribers it serves.
    audience: AtomicU32,
    /// The first offset that was not sent.
    next: AtomicU64,
    /// The records that were not sent were appended after this time, in microseconds since the Unix
    /// epoch.
    caught_up_at: AtomicU64,
}

/// The largest lag of any subscription. A subscription that was sent every committed record has a
/// lag of 0.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Lag {
    /// Committed records that were not sent.
    pub records: u64,
    /// Upper bound of the age of the first of them, in microseconds.
    pub micros: u64,
}

/// The subscriptions of one partition.
#[derive(Debug)]
pub(crate) struct Subscribers {
    /// The last assigned number, and the subscriptions by number.
    subscriptions: Mutex<(u64, BTreeMap<u64, Arc<SubscriptionState>>)>,
    /// The members of work queues, which need no subscription.
    workers: AtomicU64,
    /// Filled while there are subscriptions.
    cache: Arc<BatchCache>,
}

impl Subscribers {
    pub(crate) fn new(cache: Arc<BatchCache>) -> Self {
        Self {
            subscriptions: Mutex::default(),
            workers: AtomicU64::new(0),
            cache,
        }
    }

    pub(crate) fn count(&self) -> u64 {
        let subscribers = self.subscriptions.lock();
        let audience =
            |state: &Arc<SubscriptionState>| u64::from(state.audience.load(Ordering::Relaxed));
        subscribers.1.values().map(audience).sum::<u64>() + self.workers.load(Ordering::Relaxed)
    }

    pub(crate) fn set_workers(&self, workers: u64) {
        self.workers.store(workers, Ordering::Relaxed);
    }

    /// The largest lag in records and the largest in time, which may be of different subscriptions.
    pub(crate) fn lag(&self, high_watermark: Offset, now_micros: u64) -> Lag {
        let subscribers = self.subscriptions.lock();
        let lags = subscribers.1.values().filter_map(|state| {
            let next = Offset::new(state.next.load(Ordering::Relaxed));
            let records = high_watermark.distance_from(next);
            let caught_up_at = state.caught_up_at.load(Ordering::Relaxed);
            let micros = now_micros.saturating_sub(caught_up_at);
            (records > 0).then_some(Lag { records, micros })
        });
        lags.fold(Lag::default(), |most, lag| Lag {
            records: most.records.max(lag.records),
            micros: most.micros.max(lag.micros),
        })
    }

    /// Adds a subscription that starts at `next`.
    pub(crate) fn join(self: &Arc<Self>, next: Offset, now_micros: u64) -> SubscriberGuard {
        let state = Arc::new(SubscriptionState {
            audience: AtomicU32::new(1),
            next: AtomicU64::new(next.get()),
            caught_up_at: AtomicU64::new(now_micros),
        });
        let mut subscribers = self.subscriptions.lock();
        subscribers.0 += 1;
        let number = subscribers.0;
        subscribers.1.insert(number, Arc::clone(&state));
        drop(subscribers);
        self.cache.add_subscriber();
        SubscriberGuard {
            subscribers: Arc::clone(self),
            number,
            state,
        }
    }
}

/// One live subscription, counted until it is dropped.
#[derive(Debug)]
pub struct SubscriberGuard {
    subscribers: Arc<Subscribers>,
    number: u64,
    state: Arc<SubscriptionState>,
}

impl SubscriberGuard {
    /// Sets how many subscribers this subscription serves.
    pub fn set_audience(&self, subscribers: u32) {
        self.state.audience.store(subscribers, Ordering::Relaxed);
    }

    /// How many subscribers get each record. A gateway states an audience of 0 when it reads
    /// history for one subscriber, which another subscription counts.
    pub(crate) fn recipients(&self) -> u64 {
        self.state.audience.load(Ordering::Relaxed).max(1).into()
    }

    /// All records below `next` were sent; the last of them was appended at `appended_micros`.
    pub fn handle_sent(&self, next: Offset, appended_micros: u64) {
        self.state.next.store(next.get(), Ordering::Relaxed);
        self.mark_caught_up(appended_micros);
    }

    /// All records that were committed by now were sent.
    pub fn mark_caught_up(&self, now_micros: u64) {
        self.state.caught_up_at.store(now_micros, Ordering::Relaxed);
    }
}

impl Drop for SubscriberGuard {
    fn drop(&mut self) {
        self.subscribers.subscriptions.lock().1.remove(&self.number);
        self.subscribers.cache.remove_subscriber();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_is_that_of_the_slowest_subscription_and_0_when_caught_up() {
        let subscribers = Arc::new(Subscribers::new(Arc::default()));
        let at = Offset::new;
        let first = subscribers.join(at(5), 1_000);
        let second = subscribers.join(at(9), 1_000);
        let lag = |records, micros| Lag { records, micros };
        assert_eq!(subscribers.lag(at(9), 1_500), lag(4, 500));
        first.handle_sent(at(9), 1_200);
        assert_eq!(subscribers.lag(at(9), 90_000), lag(0, 0));
        second.mark_caught_up(90_000);
        assert_eq!(subscribers.lag(at(10), 90_007), lag(1, 88_807));
        drop(first);
        assert_eq!(subscribers.lag(at(10), 90_007), lag(1, 7));
        assert_eq!(subscribers.count(), 1);
        second.set_audience(1_000);
        assert_eq!(subscribers.count(), 1_000);
    }
}
