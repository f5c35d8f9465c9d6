//! Keeps the backlog in the gateway's producers at about a second.
//!
//! An accepted message cannot be withdrawn, and does not time out while a broker throttles its
//! producer. So requests wait here, where they can be refused or dropped. A principal may have as
//! many bytes in progress for a topic as were finished in the last second. Small requests have a
//! separate window, so they do not wait here for large ones.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, Notify};

use crate::clock::GatewayClock;
use crate::memory::WAIT_MAX;

const BACKLOG_TIME: Duration = Duration::from_secs(1);
/// How long a request waits while earlier ones take longer than [`BACKLOG_TIME`].
const SATURATED_WAIT: Duration = Duration::from_millis(500);
/// What all windows together allow whatever their rates are, and the least for one. Sizes are those
/// of permits, about three times those of bodies.
const INITIAL_BYTES: u64 = 6 << 20;
const WINDOW_BYTES_MIN: u64 = 1 << 20;
const SMALL_BYTES_MAX: u64 = 64 << 10;

/// A principal, a topic, and whether the requests are small.
type WindowKey = (String, String, bool);

#[derive(Debug)]
pub(crate) struct PublishBacklog {
    clock: GatewayClock,
    windows: Mutex<OpenWindows>,
}

#[derive(Debug, Default)]
struct OpenWindows {
    all: BTreeMap<WindowKey, Arc<BacklogWindow>>,
    swept: Duration,
}

#[derive(Debug, Default)]
struct BacklogWindow {
    /// Held by the first request that waits.
    front: AsyncMutex<()>,
    freed: Notify,
    usage: Mutex<WindowUsage>,
}

#[derive(Debug, Default)]
struct WindowUsage {
    in_progress: u64,
    /// The finished bytes at the time `updated`. They decay with [`BACKLOG_TIME`].
    finished: f64,
    updated: Duration,
    is_saturated: bool,
}

impl WindowUsage {
    fn recently_finished(&self, now: Duration) -> f64 {
        let age = now.saturating_sub(self.updated);
        self.finished * (-age.div_duration_f64(BACKLOG_TIME)).exp()
    }

    fn admit(&mut self, now: Duration, bytes: u64, initial: u64) -> bool {
        let has_room =
            self.in_progress < initial || (self.in_progress as f64) < self.recently_finished(now);
        if has_room {
            self.in_progress += bytes;
        }
        has_room
    }
}

/// Counts a request as in progress until it is dropped.
#[derive(Debug)]
pub(crate) struct PublishTurn {
    window: Arc<BacklogWindow>,
    clock: GatewayClock,
    bytes: u64,
    began: Duration,
}

impl Drop for PublishTurn {
    fn drop(&mut self) {
        let now = self.clock.monotonic();
        let mut usage = self.window.usage.lock();
        usage.in_progress -= self.bytes;
        usage.finished = usage.recently_finished(now) + self.bytes as f64;
        usage.updated = now;
        usage.is_saturated = now.saturating_sub(self.began) > BACKLOG_TIME;
        self.window.freed.notify_one();
    }
}

impl PublishBacklog {
    pub(crate) fn new(clock: GatewayClock) -> Self {
        let windows = Mutex::default();
        Self { clock, windows }
    }

    /// Waits for as long as the earlier requests take. Cancel-safe.
    pub(crate) async fn enter(&self, principal: &str, topic: &str, bytes: u64) -> PublishTurn {
        let (window, initial) = self.window(principal, topic, bytes);
        self.wait(&window, bytes, initial).await
    }

    /// Like [`Self::enter`]. `None`: the request is to be refused.
    pub(crate) async fn enter_soon(
        &self,
        principal: &str,
        topic: &str,
        bytes: u64,
    ) -> Option<PublishTurn> {
        let (window, initial) = self.window(principal, topic, bytes);
        let mut waiting = pin!(self.wait(&window, bytes, initial));
        for _ in 0..WAIT_MAX.as_millis() / SATURATED_WAIT.as_millis() {
            let turn = tokio::time::timeout(SATURATED_WAIT, &mut waiting).await;
            if turn.is_ok() || window.usage.lock().is_saturated {
                return turn.ok();
            }
        }
        None
    }

    /// The window of a request, and its share of [`INITIAL_BYTES`].
    fn window(&self, principal: &str, topic: &str, bytes: u64) -> (Arc<BacklogWindow>, u64) {
        let now = self.clock.monotonic();
        let OpenWindows { all, swept } = &mut *self.windows.lock();
        let key = (
            principal.to_owned(),
            topic.to_owned(),
            bytes <= SMALL_BYTES_MAX,
        );
        let window = Arc::clone(all.entry(key).or_default());
        if now > *swept + BACKLOG_TIME {
            all.retain(|_, kept| Arc::strong_count(kept) > 1 || kept.usage.lock().updated > *swept);
            *swept = now;
        }
        (
            window,
            (INITIAL_BYTES / all.len() as u64).max(WINDOW_BYTES_MIN),
        )
    }

    async fn wait(&self, window: &Arc<BacklogWindow>, bytes: u64, initial: u64) -> PublishTurn {
        let _front = window.front.lock().await;
        loop {
            let began = self.clock.monotonic();
            if window.usage.lock().admit(began, bytes, initial) {
                return PublishTurn {
                    window: Arc::clone(window),
                    clock: self.clock,
                    bytes,
                    began,
                };
            }
            window.freed.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LARGE: u64 = SMALL_BYTES_MAX + 1;

    #[tokio::test(start_paused = true)]
    async fn full_window_refuses_only_its_own_requests() {
        let clock = GatewayClock::start();
        let backlog = PublishBacklog::new(clock);
        let _full = backlog.enter("a", "t", INITIAL_BYTES).await;
        assert!(backlog.enter_soon("a", "t", LARGE).await.is_none());
        assert_eq!(clock.monotonic().as_secs(), WAIT_MAX.as_secs());
        for (principal, topic, bytes) in
            [("a", "t", LARGE - 1), ("b", "t", LARGE), ("a", "u", LARGE)]
        {
            assert!(backlog.enter_soon(principal, topic, bytes).await.is_some());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn window_follows_the_rate_of_outcomes() {
        let clock = GatewayClock::start();
        let backlog = PublishBacklog::new(clock);
        drop(backlog.enter("a", "t", 3 * INITIAL_BYTES).await);
        let _stuck = backlog.enter("a", "t", 2 * INITIAL_BYTES).await;
        let slow = backlog.enter_soon("a", "t", LARGE).await.unwrap();
        tokio::time::sleep(2 * BACKLOG_TIME).await;
        drop(slow);
        assert!(backlog.enter_soon("a", "t", LARGE).await.is_none());
        assert!(clock.monotonic() < 2 * BACKLOG_TIME + 2 * SATURATED_WAIT);
    }
}
