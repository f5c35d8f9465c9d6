//! What only a member in partition order keeps. No I/O, no clock.

use std::time::Duration;

use quorate_protocol::internal::RetryBudget;

use crate::group::partitioned::notice_queue::NoticeQueue;

#[derive(Debug)]
pub(crate) struct PartitionedState {
    /// The time for retries.
    pub(crate) retry_budget: RetryBudget,
    /// When the partitions are next searched for a due retry.
    pub(crate) retry_search_at: Duration,
    /// When the application has last answered a record.
    pub(crate) answered_at: Duration,
    /// When a handle timeout expired, unless the application has asked for a record since.
    pub(crate) overdue_since: Option<Duration>,
    /// `None` unless the application reads notices.
    pub(crate) notices: Option<NoticeQueue>,
}

impl PartitionedState {
    pub(crate) fn new(now: Duration) -> Self {
        Self {
            retry_budget: RetryBudget::new(now),
            retry_search_at: Duration::ZERO,
            answered_at: Duration::ZERO,
            overdue_since: None,
            notices: None,
        }
    }
}
