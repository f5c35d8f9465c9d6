//! Wakes the call that waits for a member's next batch when the batch before it is freed.

use std::sync::Arc;
use std::task::Waker;

use parking_lot::Mutex;

/// The turns of one member.
#[derive(Debug, Default)]
pub(crate) struct MemberTurns(Arc<Mutex<TurnState>>);

#[derive(Debug, Default)]
struct TurnState {
    waiting: Option<Waker>,
    notice_is_open: bool,
}

/// Belongs to a batch that holds back another one. Dropping it wakes the call that waits.
#[derive(Debug)]
pub(crate) struct Turn {
    state: Arc<Mutex<TurnState>>,
    of_notice: bool,
}

impl MemberTurns {
    /// `waker` is woken when the next turn ends.
    pub(crate) fn register(&self, waker: &Waker) {
        self.0.lock().waiting = Some(waker.clone());
    }

    /// The program gets one notice at a time, so that its threads see them in order.
    pub(crate) fn notice_is_open(&self) -> bool {
        self.0.lock().notice_is_open
    }

    pub(crate) fn begin(&self, of_notice: bool) -> Turn {
        self.0.lock().notice_is_open |= of_notice;
        let state = Arc::clone(&self.0);
        Turn { state, of_notice }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut state = self.state.lock();
        state.notice_is_open &= !self.of_notice;
        if let Some(waiting) = state.waiting.take() {
            drop(state);
            waiting.wake();
        }
    }
}
