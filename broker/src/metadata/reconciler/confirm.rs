//! Keeps a cancelled move and its cancellation apart.
//!
//! Both plans contain replicas that are open, so a leader with an old view could complete one while
//! another leader completes the other. The group would then have a voter that its broker deletes.
//!
//! Two checks prevent that. Before a change of the replicas, a leader confirms with group 0 that
//! its plan is the newest. Before it reports a cancelled move as complete, it confirms that it
//! still leads and has applied its whole log.

use std::time::Duration;

use quorate_protocol::MoveReason;

use crate::metadata::reconciler::context::ReconcilerContext;
use crate::metadata::reconciler::pending_moves::PendingMove;
use crate::partition::Partition;
use crate::replication::Inspection;

/// How long a confirmation may take. The step is tried again later.
const CONFIRM_TIME_MAX: Duration = Duration::from_secs(2);
/// Interval between checks whether the log is applied.
const INTERVAL: Duration = Duration::from_millis(10);

impl ReconcilerContext {
    /// Returns whether this broker's metadata has every plan and cancellation from before the call.
    pub(super) async fn confirm_plans(&self) -> bool {
        let caught_up = tokio::time::timeout(CONFIRM_TIME_MAX, self.proposer.catch_up());
        matches!(caught_up.await, Ok(Ok(())))
    }

    /// Whether the metadata still has this plan.
    pub(super) fn is_planned(&self, pending: &PendingMove) -> bool {
        let topology = self.topology();
        let assignment = topology.assignment(pending.partition);
        let moving = assignment.and_then(|assignment| assignment.moving.as_ref());
        moving.is_some_and(|moving| moving.to.iter().map(|held| &held.replica).eq(&pending.to))
    }

    /// Whether a move may be reported as complete. A cancelled one looks complete before it has
    /// begun, so this replica must still lead, and no change of the members may be waiting in its
    /// log.
    pub(super) async fn confirm_done(&self, partition: &Partition, seen: &Inspection) -> bool {
        let reason = self.topology().move_reason(partition.spec().group);
        if reason != Some(MoveReason::CANCELLED) {
            return true;
        }
        let confirming = async {
            loop {
                partition.confirm_leadership().await.ok()?;
                let inspection = partition.inspect().await?;
                if inspection.applied >= seen.last {
                    return Some(
                        inspection.term == seen.term && inspection.membership == seen.membership,
                    );
                }
                tokio::time::sleep(INTERVAL).await;
            }
        };
        tokio::time::timeout(CONFIRM_TIME_MAX, confirming).await == Ok(Some(true))
    }
}
