//! What the parts of the reconciler share.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use quorate_protocol::BrokerId;
use tokio::sync::watch;

use crate::auth::PrincipalKey;
use crate::metadata::quorum::propose::Proposer;
use crate::metadata::reconciler::liveness::Liveness;
use crate::metadata::reload_slot::ReloadSlot;
use crate::metadata::settings::LocalStatus;
use crate::metadata::state::machine::AppliedMetadata;
use crate::metadata::state::topology::Topology;
use crate::partition::Members;
use crate::partition::Registry;

/// Access to the metadata, the partitions and the other brokers.
#[derive(Debug, Clone)]
pub(crate) struct ReconcilerContext {
    pub(crate) proposer: Arc<Proposer>,
    pub(crate) applied: Arc<AppliedMetadata>,
    pub(crate) registry: Registry,
    pub(crate) liveness: Liveness,
    pub(crate) local_status: watch::Receiver<LocalStatus>,
    /// Whether leadership returns to the first replica of a partition.
    pub(crate) preferred_leader: bool,
    /// Whether this broker's metadata is up to date. Sent in status reports.
    pub(crate) current: Arc<AtomicBool>,
    /// Whether this broker was removed from its cluster.
    pub(crate) removed: Arc<watch::Sender<bool>>,
    /// Whether an administrator has asked this broker to restart.
    pub(crate) restart: Arc<watch::Sender<bool>>,
    /// The principal that another broker has last reported as delayed.
    pub(crate) delayed: Arc<watch::Sender<Option<PrincipalKey>>>,
    pub(crate) reload: ReloadSlot,
}

impl ReconcilerContext {
    pub(crate) fn own_id(&self) -> BrokerId {
        self.proposer.directory().own_id
    }

    pub(crate) fn topology(&self) -> Arc<Topology> {
        Arc::clone(&self.applied.topology.borrow())
    }

    /// The replicas of group 0.
    pub(crate) fn metadata_members(&self) -> Members {
        let topology = self.topology();
        let brokers = topology.brokers.iter();
        Members::new(brokers.map(|(id, broker)| (*id, broker.replica)).collect())
    }
}
