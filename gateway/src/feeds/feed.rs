//! The live feed of one topic, which all its followers share: a ring of events, and the followers'
//! notifiers.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use quorate::{Error, TopicId};
use tokio::sync::Notify;
use tokio::time::{MissedTickBehavior, interval};

use crate::feeds::notifier::Notifier;
use crate::feeds::ring::EventRing;

/// Listeners are notified in batches of at least this size, one batch per `BATCH_INTERVAL`.
const BATCH_MIN: usize = 32;
const BATCH_INTERVAL: Duration = Duration::from_millis(1);
/// Batches grow with the number of listeners, so that a round never has more batches than this.
const BATCHES_MAX: usize = 24;

/// A followed topic.
#[derive(Debug)]
pub(super) struct TopicFeed {
    pub(super) topic: Arc<str>,
    /// Identifies the topic: a topic that is created under the same name later has another id.
    pub(super) id: TopicId,
    pub(super) is_compacted: bool,
    /// A listener was added or removed.
    pub(super) listeners_changed: Notify,
    /// The ring has new entries.
    pub(super) grown: Notify,
    state: Mutex<FeedState>,
}

/// The mutable part of a [`TopicFeed`].
#[derive(Debug)]
pub(super) struct FeedState {
    pub(super) ring: EventRing,
    /// Set once no more entries will be added to the ring.
    pub(super) ended: Option<FeedEnd>,
    notifiers: BTreeMap<u64, Arc<Notifier>>,
    /// How many notifiers were ever registered; numbers the next one.
    registered: u64,
    /// Since when the feed has had no listeners.
    unused_since: Option<Duration>,
}

/// Why a feed has ended.
#[derive(Debug, Clone)]
pub(crate) enum FeedEnd {
    /// The feed had no listeners. The next listener opens a new feed.
    Unused,
    /// The gateway is shutting down.
    Stopped,
    /// The topic cannot be read any further.
    Failed(Error),
}

impl TopicFeed {
    pub(super) fn new(topic: Arc<str>, id: TopicId, is_compacted: bool, ring: EventRing) -> Self {
        Self {
            topic,
            id,
            is_compacted,
            listeners_changed: Notify::new(),
            grown: Notify::new(),
            state: Mutex::new(FeedState {
                ring,
                ended: None,
                notifiers: BTreeMap::new(),
                registered: 0,
                unused_since: None,
            }),
        }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, FeedState> {
        self.state.lock()
    }

    /// Notifies `notifier` of new events until the returned listener is dropped. `None` if the feed
    /// has ended.
    pub(super) fn listen(self: &Arc<Self>, notifier: &Arc<Notifier>) -> Option<FeedListener> {
        let mut state = self.state();
        if state.ended.is_some() {
            return None;
        }
        state.registered += 1;
        let number = state.registered;
        state.notifiers.insert(number, Arc::clone(notifier));
        state.unused_since = None;
        self.listeners_changed.notify_one();
        Some(FeedListener {
            feed: Arc::clone(self),
            number,
        })
    }

    /// The number of listeners.
    pub(super) fn listeners(&self) -> u32 {
        u32::try_from(self.state().notifiers.len()).unwrap_or(u32::MAX)
    }

    /// Notifies all listeners whenever the ring has grown, in batches.
    ///
    /// A listener does not wait for all others, and the events that arrive during a round are sent
    /// with the wake-ups, writes and TLS records of the next round.
    pub(super) async fn notify_listeners(&self) -> Infallible {
        let mut pace = interval(BATCH_INTERVAL);
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            self.grown.notified().await;
            let mut last_notified = Some(0);
            while let Some(last) = last_notified {
                pace.tick().await;
                last_notified = self.notify_batch(last);
            }
        }
    }

    /// Notifies the batch of listeners after number `last_notified`. Returns the number of the last
    /// one, or `None` if no listeners are left.
    fn notify_batch(&self, last_notified: u64) -> Option<u64> {
        let state = self.state();
        let size = BATCH_MIN.max(state.notifiers.len().div_ceil(BATCHES_MAX));
        let mut last = None;
        for (number, notifier) in state.notifiers.range(last_notified + 1..).take(size) {
            notifier.notify();
            last = Some(*number);
        }
        last.filter(|last| state.notifiers.range(last + 1..).next().is_some())
    }

    /// Ends the feed and notifies all listeners.
    pub(super) fn end(&self, reason: FeedEnd) {
        let mut state = self.state();
        state.ended.get_or_insert(reason);
        for notifier in state.notifiers.values() {
            notifier.notify();
        }
    }

    /// Ends the feed if it has had no listeners for `idle_timeout`; returns whether it has ended.
    pub(super) fn end_if_unused(&self, now: Duration, idle_timeout: Duration) -> bool {
        let mut state = self.state();
        if state.notifiers.is_empty() {
            let since = *state.unused_since.get_or_insert(now);
            if now.saturating_sub(since) >= idle_timeout {
                state.ended.get_or_insert(FeedEnd::Unused);
            }
        }
        state.ended.is_some()
    }
}

/// The registration of a notifier with a feed; ends when dropped.
#[derive(Debug)]
pub(super) struct FeedListener {
    pub(super) feed: Arc<TopicFeed>,
    number: u64,
}

impl Drop for FeedListener {
    fn drop(&mut self) {
        self.feed.state().notifiers.remove(&self.number);
        self.feed.listeners_changed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};

    use super::*;

    const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn feed_ends_after_idle_timeout_without_listeners() {
        let ring = EventRing::new("0:0".parse().unwrap());
        let feed = Arc::new(TopicFeed::new(
            Arc::from("orders"),
            TopicId::new(1),
            false,
            ring,
        ));
        let notifier = Arc::new(Notifier::default());
        let first = feed.listen(&notifier).unwrap();
        assert!(!feed.end_if_unused(at(100), IDLE_TIMEOUT));
        drop(first);
        assert!(!feed.end_if_unused(at(101), IDLE_TIMEOUT));
        let second = feed.listen(&notifier).unwrap();
        assert_eq!(feed.notify_batch(0), None);
        assert!(
            notifier
                .poll_notified(&Context::from_waker(Waker::noop()))
                .is_ready()
        );
        assert_eq!(feed.listeners(), 1);
        drop(second);
        assert!(
            !feed.end_if_unused(at(107), IDLE_TIMEOUT),
            "the second listener restarted the timeout"
        );
        assert!(feed.end_if_unused(at(112), IDLE_TIMEOUT));
        assert!(feed.listen(&notifier).is_none());
    }

    #[test]
    fn listeners_are_notified_in_groups_without_omission() {
        let ring = EventRing::new("0:0".parse().unwrap());
        let feed = Arc::new(TopicFeed::new(
            Arc::from("orders"),
            TopicId::new(1),
            false,
            ring,
        ));
        let notifiers: Vec<_> = std::iter::repeat_with(Arc::<Notifier>::default)
            .take(BATCH_MIN * 3)
            .collect();
        let listeners: Vec<_> = notifiers
            .iter()
            .map(|notifier| feed.listen(notifier))
            .collect();
        let count_notified = || {
            let cx = Context::from_waker(Waker::noop());
            let notified = notifiers
                .iter()
                .filter(|notifier| notifier.poll_notified(&cx).is_ready());
            notified.count()
        };
        let mut last_notified = Some(0);
        for _ in 0..3 {
            last_notified = feed.notify_batch(last_notified.unwrap());
            assert_eq!(count_notified(), BATCH_MIN);
        }
        assert_eq!(last_notified, None);
        drop(listeners);
    }
}
