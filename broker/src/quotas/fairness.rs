//! Automatic fair sharing of a broker between identities: while a low-traffic identity is delayed,
//! the heavy ones are paced.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::auth::PrincipalKey;
use crate::metrics::Counter;
use crate::quotas::base_latency::{BaseLatency, KnownBase};
use crate::quotas::contention::IdentityLoad;
use crate::quotas::pacer::{Pacer, QueueNumber};

/// Burst size, as time at the full rate. A burst would fill the queues that the pacing keeps short.
const BURST: Duration = Duration::from_millis(5);

/// The identities that publish to one broker.
#[derive(Debug)]
pub(crate) struct Fairness {
    identities: Mutex<BTreeMap<PrincipalKey, Weak<IdentityShare>>>,
    /// The identity that was last found to be delayed on this broker.
    delayed: watch::Sender<Option<PrincipalKey>>,
    known_base: Mutex<KnownBase>,
    /// Counts batches that waited.
    paced: Counter,
}

/// What all producer streams of one identity share.
#[derive(Debug)]
struct IdentityShare {
    fairness: Arc<Fairness>,
    identity: PrincipalKey,
    load: Mutex<IdentityLoad>,
    /// Whether the pacer has a rate, which streams read without its lock.
    is_paced: AtomicBool,
    pacer: Mutex<Pacer>,
}

impl Fairness {
    pub(crate) fn new(paced: Counter) -> Arc<Self> {
        Arc::new(Self {
            identities: Mutex::default(),
            delayed: watch::Sender::new(None),
            known_base: Mutex::default(),
            paced,
        })
    }

    /// Adds a producer stream of an identity.
    pub(crate) fn join(self: &Arc<Self>, identity: PrincipalKey, now: Duration) -> StreamShare {
        let mut identities = self.identities.lock();
        let known = identities.get(&identity).and_then(Weak::upgrade);
        let share = known.unwrap_or_else(|| {
            Arc::new(IdentityShare {
                fairness: Arc::clone(self),
                identity,
                load: Mutex::new(IdentityLoad::new(now)),
                is_paced: AtomicBool::new(false),
                pacer: Mutex::new(Pacer::new(BURST)),
            })
        });
        identities.insert(identity, Arc::downgrade(&share));
        StreamShare {
            share,
            base: BaseLatency::default(),
            queued: None,
        }
    }

    /// Notifies when an identity is delayed on this broker.
    pub(crate) fn watch_delayed(&self) -> watch::Receiver<Option<PrincipalKey>> {
        self.delayed.subscribe()
    }

    /// An identity is delayed, on this broker or another one. It is never paced for its own sake.
    pub(crate) fn protect(&self, delayed: PrincipalKey) {
        // Dropping the last reference to a share takes the lock.
        let shares: Vec<_> = self
            .identities
            .lock()
            .values()
            .filter_map(Weak::upgrade)
            .collect();
        for share in shares.iter().filter(|share| share.identity != delayed) {
            share.load.lock().note_other_delayed();
        }
    }
}

impl Drop for IdentityShare {
    fn drop(&mut self) {
        let mut identities = self.fairness.identities.lock();
        // A new stream may have replaced the entry already.
        if identities
            .get(&self.identity)
            .is_some_and(|share| share.strong_count() == 0)
        {
            identities.remove(&self.identity);
        }
    }
}

/// One producer stream of an identity.
#[derive(Debug)]
pub(crate) struct StreamShare {
    share: Arc<IdentityShare>,
    base: BaseLatency,
    queued: Option<QueueNumber>,
}

impl StreamShare {
    /// Notes a batch that was acknowledged `took` after it was handed to its partition.
    pub(super) fn note_ack(&mut self, now: Duration, bytes: u64, took: Duration) {
        let share = &self.share;
        let mut load = share.load.lock();
        let is_slow = if load.is_light() {
            self.base
                .is_slow(now, bytes, took, &share.fairness.known_base)
        } else {
            None
        };
        let Some(verdict) = load.add(now, bytes, took, is_slow) else {
            return;
        };
        drop(load);
        share.pacer.lock().set_rate(now, verdict.limit);
        share.is_paced.store(verdict.limit > 0, Ordering::Relaxed);
        if verdict.is_delayed {
            share.fairness.delayed.send_replace(Some(share.identity));
        }
    }

    pub(super) const fn is_queued(&self) -> bool {
        self.queued.is_some()
    }

    /// Whether batches must go through the pacer.
    #[inline]
    pub(super) fn is_paced(&self) -> bool {
        self.queued.is_some() || self.share.is_paced.load(Ordering::Relaxed)
    }

    /// How long a batch still waits, and at which rate; `None`: it may pass.
    pub(super) fn wait(&mut self, now: Duration, bytes: u64) -> Option<(Duration, u64)> {
        let mut pacer = self.share.pacer.lock();
        let wait = pacer.take_turn(now, bytes, &mut self.queued, &self.share.fairness.paced)?;
        Some((wait, pacer.rate()))
    }

    pub(super) fn cancel(&mut self) {
        if let Some(number) = self.queued.take() {
            self.share.pacer.lock().cancel(number);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::quotas::contention::INTERVAL;

    #[test]
    fn only_other_identities_are_paced_and_all_their_streams() {
        let fairness = Fairness::new(Counter::default());
        let one = PrincipalKey::new(1);
        let other = PrincipalKey::new(2);
        let mut streams = [one, other, other].map(|key| fairness.join(key, Duration::ZERO));
        fairness.protect(one);
        for stream in &mut streams[..2] {
            stream.note_ack(INTERVAL, 100 << 20, INTERVAL);
        }
        assert_eq!(
            streams.each_ref().map(StreamShare::is_paced),
            [false, true, true]
        );
        drop(streams);
        assert!(fairness.identities.lock().is_empty());
    }
}
