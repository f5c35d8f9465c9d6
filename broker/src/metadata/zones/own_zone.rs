//! Records this broker's `node.zone` in the metadata.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use crate::clock::Clock;
use crate::metadata::brokers::command::PlanCommand;
use crate::metadata::error::MetadataError;
use crate::metadata::history::state::HistoryEntry;
use crate::metadata::quorum::propose::Proposer;
use crate::metadata::state::command::Command;
use crate::metadata::state::topology::Topology;

/// Backoff between attempts.
const PAUSE: Duration = Duration::from_millis(200);
/// How long a new broker delays its registration to record its zone first.
const EARLY_TIME_MAX: Duration = Duration::from_secs(5);

/// The zone in this broker's configuration.
pub(crate) struct OwnZone {
    pub(crate) proposer: Arc<Proposer>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) broker_name: String,
    /// Empty if it has none.
    pub(crate) zone: String,
}

impl OwnZone {
    /// Records the zone of a broker that joins, before it registers: from then on it gets replicas.
    /// Cancel safe.
    pub(crate) async fn record_early(&self) {
        let directory = self.proposer.directory();
        if self.zone.is_empty() || directory.origin.is_initial_member {
            return;
        }
        let mut topology = directory.applied.topology.subscribe();
        let recorded = async {
            let is_member = |topology: &Arc<Topology>| {
                let own = topology.brokers().get(&directory.own_id);
                own.is_some_and(|own| own.replica == directory.origin.replica)
            };
            if topology.wait_for(is_member).await.is_ok() {
                self.record().await;
            }
        };
        // Otherwise it is recorded after the registration.
        drop(timeout(EARLY_TIME_MAX, recorded).await);
    }

    /// Returns when this broker has applied its zone. Cancel safe.
    pub(crate) async fn record(&self) {
        let directory = self.proposer.directory();
        let mut topology = directory.applied.topology.subscribe();
        while !self.is_recorded(&topology.borrow_and_update()) && !self.proposer.has_ended() {
            if let Err(error) = self.propose().await {
                tracing::debug!(%error, "could not record this broker's zone; will retry");
            }
            drop(timeout(PAUSE, topology.wait_for(|now| self.is_recorded(now))).await);
        }
    }

    fn is_recorded(&self, topology: &Topology) -> bool {
        let id = self.proposer.directory().own_id;
        topology.zone_of(id) == self.zone || !topology.brokers().contains_key(&id)
    }

    async fn propose(&self) -> Result<(), MetadataError> {
        // With metadata that is behind, the history would get a change that has not happened.
        self.proposer.catch_up().await?;
        let directory = self.proposer.directory();
        let id = directory.own_id;
        let topology = Arc::clone(&directory.applied.topology.borrow());
        if self.is_recorded(&topology) {
            return Ok(());
        }
        let zone = self.zone.clone();
        let entry = HistoryEntry {
            time_us: self.clock.now_micros(),
            principal: format!("broker/{}", self.broker_name),
            action: "cluster.zone".to_owned(),
            on: format!("broker/{id}"),
            detail: match (topology.zone_of(id), zone.as_str()) {
                ("", now) => format!("zone {now}"),
                (before, "") => format!("no zone instead of {before}"),
                (before, now) => format!("zone {now} instead of {before}"),
            },
        };
        let command =
            Command::Plan(PlanCommand::SetZone { id, zone }).noted(Some(&entry.clipped()));
        self.proposer.propose(&command).await.map(drop)
    }
}
