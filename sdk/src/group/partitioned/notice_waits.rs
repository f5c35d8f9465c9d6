//! Starts and stops partition notices, and pauses a partition until its notice is dropped.

use std::task::{Context, Poll};

use crate::group::assigned::Assigned;
use crate::group::owned::{BrokerSession, PartitionKey};
use crate::group::partitioned::notice_queue::{NoticeQueue, QueuedNotice};
use crate::group::state::Ending;

impl Assigned {
    /// Begins with the partitions that the member owns. Returns false for a work queue, and if
    /// notices are read already.
    pub(in crate::group) fn start_notices(&self) -> bool {
        let now = self.core.clock.monotonic();
        let mut state = self.state.lock();
        let state = &mut *state;
        let partitioned = state.order.partitioned_mut();
        let Some(partitioned) = partitioned.filter(|order| order.notices.is_none()) else {
            return false;
        };
        let mut notices = NoticeQueue::new(self.options.session_timeout);
        for (key, owned) in &mut state.partitions {
            notices.update(*key, owned, now);
        }
        partitioned.notices = Some(notices);
        true
    }

    pub(in crate::group) fn stop_notices(&self) {
        let mut state = self.state.lock();
        if let Some(partitioned) = state.order.partitioned_mut() {
            partitioned.notices = None;
        }
        for owned in state.partitions.values_mut() {
            owned.is_noticed = false;
            owned.notice = None;
        }
        state
            .brokers
            .values_mut()
            .for_each(BrokerSession::add_urgent_work);
        drop(state);
        self.signals.wake();
    }

    pub(in crate::group) fn poll_notice(&self, cx: &Context<'_>) -> Poll<Option<QueuedNotice>> {
        let mut state = self.state.lock();
        let has_ended = !matches!(state.ending, Ending::No);
        let Some(notices) = state.order.notices() else {
            return Poll::Ready(None);
        };
        if notices.unread.is_empty() && !has_ended {
            notices.waker = Some(cx.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(notices.unread.pop_front())
    }

    /// The application has dropped a notice.
    pub(in crate::group) fn end_notice(&self, key: PartitionKey, number: u64) {
        let mut state = self.state.lock();
        if let Some(owned) = state.partitions.get_mut(&key)
            && owned
                .notice
                .take_if(|(waited, _)| *waited == number)
                .is_some()
        {
            let broker = owned.broker;
            state.add_urgent_work(broker);
        }
        drop(state);
        self.signals.wake();
    }
}
