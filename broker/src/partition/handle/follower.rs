//! Reading from a replica that need not lead its partition.
//!
//! The leader names a barrier after a majority has confirmed its leadership. A replica that has
//! reached it has everything that was acknowledged before, so positions such as "latest" mean the
//! same there as on the leader.

use std::sync::atomic::Ordering;

use quorate_protocol::{AckLevel, Offset, ReadBarrier, Start, StorageMode, Until};

use crate::partition::handle::Partition;
use crate::partition::reads::{PartitionReadError, ReadEnd};

impl Partition {
    /// Whether followers may serve readers, as far as this replica knows: never while it is damaged
    /// or its disk is stalled.
    pub(crate) fn followers_may_serve(&self) -> bool {
        self.topic_allows_followers() && self.health().is_good()
    }

    /// A topic that can lose acknowledged records uses their offsets again, and only its leader
    /// knows of that in time.
    fn topic_allows_followers(&self) -> bool {
        let settings = self.shared.settings.get();
        settings.ack == AckLevel::QUORUM
            && settings.flush_interval_us == 0
            && settings.storage != StorageMode::MEMORY
    }

    /// On the leader: a barrier behind everything that was committed before the call. Cancel safe.
    pub(crate) async fn read_barrier(&self) -> Result<ReadBarrier, PartitionReadError> {
        Ok(ReadBarrier {
            high_watermark: self.resolve_start(Start::Latest).await?,
            applied: self.shared.group.status().applied,
        })
    }

    /// Waits until this replica has reached a barrier, then resolves a range in its own log. Cancel
    /// safe.
    pub(crate) async fn resolve_after(
        &self,
        barrier: ReadBarrier,
        from: Start,
        until: Until,
    ) -> Result<(Offset, ReadEnd), PartitionReadError> {
        let (mut status, mut high_watermark) = (self.shared.group.watch(), self.high_watermark());
        let has_reached = status
            .wait_for(|now| now.applied >= barrier.applied)
            .await
            .is_ok()
            && high_watermark
                .wait_for(|now| *now >= barrier.high_watermark)
                .await
                .is_ok();
        if !has_reached {
            return Err(PartitionReadError::Closed);
        }
        let reads = &self.shared.reads;
        Ok((
            reads.resolve_start(from).await?,
            reads.resolve_end(until).await?,
        ))
    }

    /// On the leader: the end of what any replica may have delivered. Two followers can commit
    /// records that its own disk lacks.
    pub(crate) fn deliverable_end(&self) -> Offset {
        let progress = &self.shared.progress;
        let (_, high_watermark) = progress.range();
        let elsewhere = Offset::new(progress.committed_elsewhere.load(Ordering::Relaxed));
        if self.topic_allows_followers() {
            high_watermark.max(elsewhere)
        } else {
            high_watermark
        }
    }

    /// Whether this replica, while it leads, tells its followers of each commit without waiting for
    /// the next heartbeat.
    pub(crate) fn send_commits_at_once(&self, at_once: bool) {
        self.shared
            .progress
            .followers_have_readers
            .store(at_once, Ordering::Relaxed);
    }
}
