//! Assigns the cluster id as soon as the feature level supports one.
//!
//! Each broker proposes a random id, and the first in the log counts.

use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::ClusterId;
use quorate_protocol::internal::levels::CLUSTER_ID_LEVEL;

use crate::metadata::quorum::propose::Proposer;
use crate::metadata::state::command::Command;

/// Backoff between attempts.
const PAUSE: Duration = Duration::from_millis(200);

/// Returns when this broker has applied an id, or at once if the feature level is too low. Every
/// broker proposes its own `candidate`; the first one in the log wins. Cancel safe.
pub(crate) async fn assign_cluster_id(proposer: &Proposer, candidate: ClusterId) {
    let applied = &proposer.directory().applied;
    let mut topology = applied.topology.subscribe();
    while applied.feature_level() >= CLUSTER_ID_LEVEL
        && topology.borrow_and_update().cluster_id().is_none()
        && !proposer.has_ended()
    {
        if let Err(error) = proposer.propose(&Command::SetClusterId(candidate)).await {
            tracing::debug!(%error, "could not assign the cluster id; will retry");
        }
        let assigned = topology.wait_for(|topology| topology.cluster_id().is_some());
        drop(tokio::time::timeout(PAUSE, assigned).await);
    }
}

/// Like [`assign_cluster_id`], for a cluster that reaches the feature level while this broker runs.
pub(crate) async fn assign_cluster_id_later(proposer: Arc<Proposer>, candidate: ClusterId) {
    let mut levels = proposer.directory().applied.watch_feature_level();
    if levels
        .wait_for(|level| *level >= CLUSTER_ID_LEVEL)
        .await
        .is_ok()
    {
        assign_cluster_id(&proposer, candidate).await;
    }
}
