//! The context shared by the parts of the reconciler.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use quorate_protocol::BrokerId;
use tokio::sync::{Mutex, watch};

use crate::alarms::OwnState;
use crate::auth::PrincipalKey;
use crate::metadata::brokers::reload_slot::ReloadSlot;
use crate::metadata::placement::conditions::BrokerConditions;
use crate::metadata::quorum::propose::Proposer;
use crate::metadata::reconciler::liveness::Liveness;
use crate::metadata::settings::LocalStatus;
use crate::metadata::state::command::Command;
use crate::metadata::state::machine::AppliedMetadata;
use crate::metadata::state::topology::Topology;
use crate::partition::{Members, Registry};

/// Access to the metadata, the partitions and the other brokers.
#[derive(Debug, Clone)]
pub(crate) struct ReconcilerContext {
    pub(crate) proposer: Arc<Proposer>,
    pub(crate) applied: Arc<AppliedMetadata>,
    pub(crate) registry: Registry,
    pub(crate) liveness: Liveness,
    pub(crate) local_status: watch::Receiver<LocalStatus>,
    pub(crate) own_state: Arc<OwnState>,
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
    /// Held while partitions are handed over, so that no group is offered to two successors.
    pub(crate) transferring: Arc<Mutex<()>>,
}

impl ReconcilerContext {
    pub(crate) fn own_id(&self) -> BrokerId {
        self.proposer.directory().own_id
    }

    pub(crate) fn topology(&self) -> Arc<Topology> {
        Arc::clone(&self.applied.topology.borrow())
    }

    /// The members that are not connected.
    pub(crate) fn brokers_down(&self) -> Vec<BrokerId> {
        let topology = self.topology();
        let up = self.liveness.up();
        let down = topology.brokers.keys().filter(|id| !up.contains(id));
        down.copied().collect()
    }

    /// Attaches this broker's view of the other brokers' health to a command.
    pub(crate) fn placed(&self, command: Command) -> Command {
        let topology = self.topology();
        let members = || topology.brokers.keys().copied();
        let reports = self.liveness.leaders.broker_reports();
        let unfit = |id: &BrokerId| reports.get(id).is_some_and(|report| report.draining);
        // A broker whose disk hangs cannot create a replica.
        let mut down = self.liveness.stalled();
        down.extend(self.brokers_down());
        // Like a broker with a low disk, a cordoned one gets only the replicas that no other can
        // take.
        let cordoned = &topology.balancing.cordoned;
        let conditions = BrokerConditions {
            down: members().filter(|id| down.contains(id)).collect(),
            low_disk: members()
                .filter(|id| self.registry.space().is_low_on(*id) || cordoned.contains(id))
                .collect(),
            unfit_to_lead: members().filter(unfit).collect(),
        };
        let command = Box::new(command);
        Command::Placed {
            conditions,
            command,
        }
    }

    /// The replicas of group 0.
    pub(crate) fn metadata_members(&self) -> Members {
        let topology = self.topology();
        let brokers = topology.brokers.iter();
        Members::new(brokers.map(|(id, broker)| (*id, broker.replica)).collect())
    }
}
