//! Wakes the task of one connection; may be notified from any thread.

use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;

/// Set when there may be new events. Several notifications before the task polls count as one.
#[derive(Debug, Default)]
pub(crate) struct Notifier {
    notified: AtomicBool,
    waker: Mutex<Option<Waker>>,
}

impl Notifier {
    pub(crate) fn notify(&self) {
        if self.notified.swap(true, Ordering::AcqRel) {
            return;
        }
        if let Some(waker) = self.waker.lock().take() {
            waker.wake();
        }
    }

    /// Ready if `notify` was called since the last poll.
    pub(crate) fn poll_notified(&self, cx: &Context<'_>) -> Poll<()> {
        {
            let mut kept = self.waker.lock();
            match kept.as_mut() {
                Some(kept) => kept.clone_from(cx.waker()),
                None => *kept = Some(cx.waker().clone()),
            }
        }
        if self.notified.swap(false, Ordering::AcqRel) {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notifications_are_merged_and_never_lost() {
        let notifier = Notifier::default();
        let cx = Context::from_waker(Waker::noop());
        assert!(notifier.poll_notified(&cx).is_pending());
        notifier.notify();
        notifier.notify();
        assert!(notifier.poll_notified(&cx).is_ready());
        assert!(notifier.poll_notified(&cx).is_pending());
    }
}
