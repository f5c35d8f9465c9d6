//! Reads one partition from an offset, for a group member that owns it.

use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::{
    Compaction, EndPosition, Offset, PartitionId, Start as WireStart, StartPosition, Text, TopicId,
    Until,
};
use tokio::sync::oneshot;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::config::{OnTruncated, WhenSlow};
use crate::consumer::feed::{BacklogWatch, Feed};
use crate::consumer::feed_progress::FeedProgress;
use crate::consumer::partition_reader::{NextRecord, PartitionReader};
use crate::consumer::prefetch::Prefetch;
use crate::consumer::queue::{PartitionQueue, SubscriptionSignals};
use crate::consumer::tombstones::ExpiredTombstones;
use crate::core::Core;

/// The partition to follow.
#[derive(Debug, Clone)]
pub(crate) struct FollowedPartition {
    pub(crate) topic: Arc<str>,
    pub(crate) topic_id: TopicId,
    pub(crate) partition: PartitionId,
    /// The name of the member's group.
    pub(crate) group: Text<128>,
}

/// Follows one partition until it is dropped.
#[derive(Debug)]
pub(crate) struct PartitionFeed {
    reader: PartitionReader,
    next: Offset,
    /// What compaction had removed when the group began.
    pub(crate) compaction: Compaction,
    _cancel: DropGuard,
}

impl PartitionFeed {
    /// Starts at `next`, and buffers within `prefetch`. Wakes the task that is registered with
    /// `signals` when something arrives. Records that retention has removed are reported as a gap.
    pub(crate) fn start(
        core: &Arc<Core>,
        followed: FollowedPartition,
        next: Offset,
        compaction: Compaction,
        signals: &Arc<SubscriptionSignals>,
        prefetch: &Prefetch,
    ) -> Self {
        let FollowedPartition {
            topic,
            topic_id,
            partition,
            group,
        } = followed;
        let queue = Arc::new(PartitionQueue::new(partition, signals, prefetch));
        let feed = Feed {
            core: Arc::clone(core),
            topic: Arc::clone(&topic),
            topic_id,
            queue: Arc::clone(&queue),
            start: StartPosition::from(WireStart::Offset(next)),
            until: EndPosition::from(Until::Never),
            filter: None,
            on_truncated: OnTruncated::Earliest,
            when_slow: WhenSlow::Pause,
            counted_for: None,
            marks_within: Duration::ZERO,
            group: Some(Box::new(group)),
            progress: FeedProgress::default(),
            backlog: BacklogWatch::default(),
            tombstones: ExpiredTombstones::resumed(next, compaction.values_end),
        };
        let cancel = CancellationToken::new();
        // A failure is the last item of the queue.
        let (started, _) = oneshot::channel();
        core.spawn(feed.run(cancel.clone(), started));
        Self {
            reader: PartitionReader::new(queue, topic, topic_id),
            next,
            compaction,
            _cancel: cancel.drop_guard(),
        }
    }

    /// The next record or error, if there is one.
    pub(crate) fn take(&mut self) -> NextRecord {
        self.reader.take()
    }

    /// See [`PartitionReader::is_oversized`].
    pub(crate) const fn is_oversized(&self) -> bool {
        self.reader.is_oversized()
    }

    /// See [`PartitionReader::block`].
    pub(crate) fn block(&mut self) {
        self.reader.block();
    }

    /// The offset of the next record.
    pub(crate) fn position(&self) -> Offset {
        self.reader.position().unwrap_or(self.next)
    }

    /// Committed records that were not taken yet, as far as the broker has reported.
    pub(crate) fn lag(&self) -> u64 {
        self.reader.lag().unwrap_or_default()
    }
}
