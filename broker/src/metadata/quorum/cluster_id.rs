//! Assigns the cluster id.
//!
//! Each broker proposes a random id, and the first in the log counts.

use std::time::Duration;

use quorate_protocol::ClusterId;

use crate::metadata::quorum::propose::Proposer;
use crate::metadata::state::command::Command;

/// Backoff between attempts.
const PAUSE: Duration = Duration::from_millis(200);

/// Returns when this broker has applied an id, which need not be `candidate`. Cancel safe.
pub(crate) async fn assign_cluster_id(proposer: &Proposer, candidate: ClusterId) {
    let mut topology = proposer.directory().applied.topology.subscribe();
    while topology.borrow_and_update().cluster_id().is_none() && !proposer.has_ended() {
        if let Err(error) = proposer.propose(&Command::SetClusterId(candidate)).await {
            tracing::debug!(%error, "could not assign the cluster id; will retry");
        }
        let assigned = topology.wait_for(|topology| topology.cluster_id().is_some());
        drop(tokio::time::timeout(PAUSE, assigned).await);
    }
}
