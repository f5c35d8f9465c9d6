//! The events of a client thread that wait for their subscribers, and the thread that writes them.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};
use tracing::Level;

use crate::runtime::log_relay::event::CopiedEvent;

/// A few megabytes. Further events are dropped and counted.
pub(super) const EVENTS_MAX: usize = 10_000;
/// How long a client thread waits for its subscribers in one [`PERIOD`]. A member with the
/// shortest session timeout, 2 s, keeps its session through that.
pub(super) const WAIT_MAX: Duration = Duration::from_millis(250);
const PERIOD: Duration = Duration::from_secs(10);
/// The writer ends after this time without an event.
const IDLE_TIME_MAX: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(super) struct RelayQueue {
    state: Mutex<RelayState>,
    /// An event was queued or written.
    changed: Condvar,
}

#[derive(Debug, Default)]
struct RelayState {
    events: VecDeque<CopiedEvent>,
    /// The queued events, and the one that is being written.
    unwritten: usize,
    has_writer: bool,
    period_end: Option<Instant>,
    wait_left: Duration,
}

impl RelayQueue {
    /// Waits a limited time until the event is written, unless it is only for debugging. A program
    /// that exits right after a failed call would otherwise lose the warning.
    #[expect(clippy::disallowed_methods, reason = "a subscriber takes real time")]
    pub(super) fn push(self: &Arc<Self>, event: CopiedEvent) {
        let is_awaited = event.level() <= Level::INFO;
        let now = Instant::now();
        let mut state = self.state.lock();
        // A subscriber that stays blocked is waited for only once.
        if state.unwritten == 0 && state.period_end.is_none_or(|end| end <= now) {
            state.period_end = Some(now + PERIOD);
            state.wait_left = WAIT_MAX;
        }

        if let Some(last) = state.events.get_mut(EVENTS_MAX - 1) {
            last.dropped_after += 1;
        } else {
            state.events.push_back(event);
            state.unwritten += 1;
        }

        if !state.has_writer {
            let queue = Arc::clone(self);
            let writer = thread::Builder::new().name("quorate-log".to_owned());
            // At the limit of threads, the next event tries again.
            state.has_writer = writer.spawn(move || queue.write_until_idle()).is_ok();
        }
        self.changed.notify_all();

        if is_awaited {
            let limit = state.wait_left;
            let is_behind = |state: &mut RelayState| state.unwritten > 0;
            self.changed.wait_while_for(&mut state, is_behind, limit);
            state.wait_left = state.wait_left.saturating_sub(now.elapsed());
        }
    }

    fn write_until_idle(&self) {
        let mut state = self.state.lock();
        while let Some(event) = state.events.pop_front() {
            // The panic hook has reported a subscriber's panic, and later events may succeed.
            let write = || drop(catch_unwind(AssertUnwindSafe(|| event.write())));
            MutexGuard::unlocked(&mut state, write);
            state.unwritten -= 1;
            self.changed.notify_all();

            let is_idle = |state: &mut RelayState| state.events.is_empty();
            self.changed
                .wait_while_for(&mut state, is_idle, IDLE_TIME_MAX);
        }
        state.has_writer = false;
    }
}
