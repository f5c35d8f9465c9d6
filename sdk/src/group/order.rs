//! The part of a member's state that only one order of groups has.

use std::time::Duration;

use quorate_protocol::GroupOrder;

use crate::group::partitioned::notice_queue::NoticeQueue;
use crate::group::partitioned::state::PartitionedState;
use crate::group::queue::state::QueueState;

#[derive(Debug)]
pub(super) enum Order {
    /// `group.order = partition`. A member has this order until a broker has told it the settings.
    Partitioned(Box<PartitionedState>),
    /// `group.order = none` or `key`.
    Queue(Box<QueueState>),
}

impl Order {
    pub(super) fn new(order: GroupOrder, now: Duration) -> Self {
        match order {
            GroupOrder::Partition => Self::Partitioned(Box::new(PartitionedState::new(now))),
            _ => Self::Queue(Box::default()),
        }
    }

    pub(super) fn queue(&self) -> Option<&QueueState> {
        match self {
            Self::Queue(queue) => Some(queue),
            Self::Partitioned(_) => None,
        }
    }

    pub(super) fn queue_mut(&mut self) -> Option<&mut QueueState> {
        match self {
            Self::Queue(queue) => Some(queue),
            Self::Partitioned(_) => None,
        }
    }

    pub(super) fn partitioned_mut(&mut self) -> Option<&mut PartitionedState> {
        match self {
            Self::Partitioned(partitioned) => Some(partitioned),
            Self::Queue(_) => None,
        }
    }

    /// `None` unless the application reads the notices of partitions.
    pub(super) fn notices(&mut self) -> Option<&mut NoticeQueue> {
        self.partitioned_mut()?.notices.as_mut()
    }

    /// The application has answered this many records. `has_succeeded`: it has finished them.
    pub(super) fn note_answers(&mut self, now: Duration, records: usize, has_succeeded: bool) {
        match self {
            Self::Queue(queue) => queue.rate.add_many(now, records),
            Self::Partitioned(partitioned) => {
                partitioned.answered_at = now;
                if has_succeeded {
                    partitioned.retry_budget.note_success();
                }
            }
        }
    }
}
