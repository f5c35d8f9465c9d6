//! Records this broker's `node.zone` in the metadata, as soon as the feature level supports zones.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use crate::metadata::brokers::command::PlanCommand;
use crate::metadata::quorum::propose::Proposer;
use crate::metadata::state::command::Command;
use crate::metadata::state::topology::Topology;
use crate::metadata::zones::state::ZONES_LEVEL;

/// Backoff between attempts.
const PAUSE: Duration = Duration::from_millis(200);
/// How long a new broker delays its registration to record its zone first.
const EARLY_TIME_MAX: Duration = Duration::from_secs(5);

/// Records the zone of a broker that joins, before it registers: from then on it gets replicas. Cancel safe.
pub(crate) async fn record_zone_early(proposer: &Proposer, zone: &str) {
    let directory = proposer.directory();
    if zone.is_empty() || directory.origin.is_initial_member {
        return;
    }
    let mut topology = directory.applied.topology.subscribe();
    let recorded = async {
        // The metadata that has this broker also has the feature level at which it was added.
        let is_member = |topology: &Arc<Topology>| {
            let own = topology.brokers().get(&directory.own_id);
            own.is_some_and(|own| own.replica == directory.origin.replica)
        };
        if topology.wait_for(is_member).await.is_ok() {
            record_zone(proposer, zone).await;
        }
    };
    // Otherwise it is recorded after the registration.
    drop(timeout(EARLY_TIME_MAX, recorded).await);
}

/// Returns when this broker has applied its zone, or at once if the feature level is too low. Cancel safe.
pub(crate) async fn record_zone(proposer: &Proposer, zone: &str) {
    let (applied, id) = (&proposer.directory().applied, proposer.directory().own_id);
    let mut topology = applied.topology.subscribe();
    let is_done = |topology: &Arc<Topology>| {
        topology.zone_of(id) == zone || !topology.brokers().contains_key(&id)
    };
    while applied.feature_level() >= ZONES_LEVEL
        && !is_done(&topology.borrow_and_update())
        && !proposer.has_ended()
    {
        let zone = zone.to_owned();
        let command = Command::Plan(PlanCommand::SetZone { id, zone });
        if let Err(error) = proposer.propose(&command).await {
            tracing::debug!(%error, "could not record this broker's zone; will retry");
        }
        drop(timeout(PAUSE, topology.wait_for(is_done)).await);
    }
}

/// The same for a cluster that reaches the feature level while this broker runs.
pub(crate) async fn record_zone_later(proposer: Arc<Proposer>, zone: String) {
    let applied = &proposer.directory().applied;
    if !zone.is_empty() && applied.feature_level() < ZONES_LEVEL {
        tracing::info!(
            zone,
            "node.zone takes effect at feature level {ZONES_LEVEL}, after `quorate cluster finalize`"
        );
    }
    let mut levels = applied.watch_feature_level();
    if levels.wait_for(|level| *level >= ZONES_LEVEL).await.is_ok() {
        record_zone(&proposer, &zone).await;
    }
}
