//! Passes each kind of cluster change to the part that makes it.

use quorate_protocol::{ClusterChange, ClusterChangeKind, ClusterChanged};

use crate::metadata::error::MetadataError;
use crate::metadata::handle::Metadata;
use crate::metadata::reconciler::new_replicas::DiskRooms;

impl Metadata {
    /// Changes the cluster's brokers, a partition's replicas or its preferred leader. Refuses a
    /// change that would leave a Raft group without a majority, or a disk without space. The
    /// leaders of the affected groups carry the change out afterwards.
    ///
    /// # Errors
    /// The change is refused, with the reason, or it was not committed.
    pub async fn change_cluster(
        &self,
        change: &ClusterChange,
    ) -> Result<ClusterChanged, MetadataError> {
        if change.kind == ClusterChangeKind::FINALIZE {
            return self.finalize(change.dry_run).await;
        }
        if change.kind == ClusterChangeKind::RESTART {
            return self.restart(change.broker, change.dry_run).await;
        }
        if change.kind == ClusterChangeKind::CHECK_START {
            return self.check_start(change.broker).await;
        }
        if change.kind == ClusterChangeKind::RELOAD {
            return self.reload(change.broker, change.dry_run).await;
        }
        if let ClusterChangeKind::FENCE | ClusterChangeKind::LIFT_FENCE = change.kind {
            let fenced = change.kind == ClusterChangeKind::FENCE;
            return self.change_fence(fenced, change.dry_run).await;
        }
        if let Some(changed) = self.steer_balancer(change).await? {
            return Ok(changed);
        }
        let is_leaving = self.topology().is_leaving(change.broker);
        // The removal may have been started or cancelled through another broker a moment ago.
        if change.kind == ClusterChangeKind::CANCEL_REMOVAL
            || (change.kind == ClusterChangeKind::REMOVE && is_leaving)
        {
            self.shared.proposer.catch_up().await?;
        }
        // A replaced broker gets a disk that is not known yet, and its repair is never refused for
        // space.
        let rooms = match change.kind {
            ClusterChangeKind::REMOVE
            | ClusterChangeKind::MOVE
            | ClusterChangeKind::FORCED_MOVE => self.shared.balancer.disk_rooms().await?,
            _ => DiskRooms::new(),
        };
        let entry = self.entry.as_deref();
        self.shared
            .context
            .change_cluster(change, &rooms, entry)
            .await
    }
}
