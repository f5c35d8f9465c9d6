//! Answers a client's request for the status, unless this broker's view is not that of the cluster.

use std::time::Duration;

use quorate_protocol::{
    Bounded, ClusterHealth, ClusterStatus, ClusterStatusRequest, ErrorCode, StartingBrokers,
    StatusNotes,
};

use crate::metadata::error::MetadataError;
use crate::metadata::handle::Metadata;
use crate::metadata::reconciler::liveness::MembershipDenial;

/// How long a request waits for the reports of new leaders before it counts again. A leadership
/// transfer takes less.
const REPORT_WAIT: Duration = Duration::from_millis(100);
/// How often it does so.
const RECOUNTS_MAX: u32 = 3;

impl Metadata {
    /// The status for a client. Cancel safe.
    ///
    /// # Errors
    /// This broker is leaving the cluster, whose other brokers stop talking to it before it knows
    /// that it is removed.
    pub(crate) async fn status_for_client(
        &self,
        request: &ClusterStatusRequest,
    ) -> Result<ClusterStatus, MetadataError> {
        let mut status = self.cluster_status(request);
        for _ in 0..RECOUNTS_MAX {
            // Later pages repeat the counts of the first one.
            if request.after.is_some() || !self.awaits_reports() {
                break;
            }
            tokio::time::sleep(REPORT_WAIT).await;
            status = self.cluster_status(request);
        }
        if self.is_outside(status.health) {
            let id = self.shared.config.id;
            let detail = format!("broker {id} is leaving the cluster: ask another broker");
            return Err(MetadataError::new(ErrorCode::DRAINING, detail));
        }
        Ok(status)
    }

    /// Whether the last count may have met partitions between two leaders, and no broker has
    /// failed.
    fn awaits_reports(&self) -> bool {
        self.shared.counts.may_be_transfers() && self.shared.context.brokers_down().is_empty()
    }

    fn is_outside(&self, health: ClusterHealth) -> bool {
        let topology = self.topology();
        let id = self.shared.config.id;
        let liveness = &self.shared.context.liveness;
        let Some(own) = topology.brokers().get(&id) else {
            return true;
        };
        own.leaving
            && (topology.has_left_all_partitions(id)
                || liveness.denial() != MembershipDenial::None
                // A broker that is alone still reports a real outage.
                || (health == ClusterHealth::DOWN && liveness.up().len() > 1))
    }

    /// The brokers whose last report was from their start; `None` if there are none.
    pub(crate) fn starting_brokers(&self) -> Option<StartingBrokers> {
        let mut starting = StartingBrokers::default();
        starting.opened_replicas = Bounded::clipped(self.shared.leaders.starting());
        (!starting.opened_replicas.is_empty()).then_some(starting)
    }

    /// What operators have changed, and the body of a status does not show.
    pub(crate) fn status_notes(&self) -> StatusNotes {
        let topology = self.topology();
        let leaving = topology
            .brokers()
            .iter()
            .filter(|(_, broker)| broker.leaving);
        StatusNotes {
            leaving: Bounded::clipped(leaving.map(|(id, _)| *id)),
            cordoned: Bounded::clipped(topology.balancing.cordoned.iter().copied()),
            balancer_paused: topology.balancing.settings.paused,
        }
    }
}
