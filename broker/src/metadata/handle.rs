//! The handle through which the rest of the broker reads and changes the metadata.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use quorate_protocol::{
    Bounded, BrokerId, BrokerState, BrokerStatus, ClusterHealth, ClusterStatus,
    ClusterStatusRequest, ErrorCode, GroupId, Term,
};
use tokio::sync::{Mutex as AsyncMutex, watch};
use tokio::time::timeout;

use crate::auth::PrincipalKey;
use crate::clock::Clock;
use crate::metadata::balancer::task::Balancer;
use crate::metadata::error::MetadataError;
use crate::metadata::history::state::HistoryEntry;
use crate::metadata::producers::state::ProducerIdBlock;
use crate::metadata::quorum::propose::Proposer;
use crate::metadata::quotas::meter::StorageMeter;
use crate::metadata::reconciler::context::ReconcilerContext;
use crate::metadata::reports::cluster_status::StatusBuilder;
use crate::metadata::reports::counts::KeptCounts;
use crate::metadata::reports::follower_reads::FollowerReads;
use crate::metadata::reports::leaders::Leaders;
use crate::metadata::reports::peer_requests::PeerRequestHandler;
use crate::metadata::settings::{Config, Entropy, LocalStatus};
use crate::metadata::staleness::checks::StalenessChecks;
use crate::metadata::state::command::Command;
use crate::metadata::state::effect::Effect;
use crate::metadata::state::machine::AppliedMetadata;
use crate::metadata::state::topology::Topology;
use crate::metadata::topics::validate::Limits;
use crate::metadata::topics::watchers::Watchers;
use crate::metadata::zones::status::ZoneWatch;
use crate::partition::Registry;

/// The state of the metadata on this broker, for health checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MetadataHealth {
    /// The leader of group 0, if known.
    pub leader: Option<BrokerId>,
    /// Entries of group 0 that are committed but not applied on this broker.
    pub behind: u64,
    /// Whether the broker is shutting down.
    pub draining: bool,
}

/// A handle to the cluster's metadata. Clones share the same state.
#[derive(Clone)]
pub struct Metadata {
    pub(super) shared: Arc<MetadataInner>,
    /// What the history says about changes through this handle.
    pub(super) entry: Option<Arc<HistoryEntry>>,
}

pub(super) struct MetadataInner {
    pub(super) config: Config,
    /// Limits for new topics.
    pub(super) limits: RwLock<Limits>,
    pub(super) proposer: Arc<Proposer>,
    pub(super) leaders: Leaders,
    pub(super) counts: KeptCounts,
    pub(super) local_status: watch::Receiver<LocalStatus>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) applied: Arc<AppliedMetadata>,
    pub(super) registry: Registry,
    pub(super) entropy: Entropy,
    /// Each is locked while it is refilled, so that instances which start together share a block.
    pub(super) id_blocks: Mutex<BTreeMap<PrincipalKey, Arc<AsyncMutex<Option<ProducerIdBlock>>>>>,
    pub(super) reconciled_epoch: watch::Receiver<u64>,
    pub(super) context: ReconcilerContext,
    pub(super) zones: Arc<ZoneWatch>,
    pub(super) follower_reads: Arc<FollowerReads>,
    pub(super) balancer: Balancer,
    pub(super) staleness: Arc<StalenessChecks>,
    pub(super) storage_meter: Arc<StorageMeter>,
    /// Answers requests of other brokers for as long as this handle lives.
    pub(super) peer_requests: Arc<PeerRequestHandler>,
}

impl MetadataInner {
    pub(super) fn limits(&self) -> Limits {
        *self.limits.read()
    }
}

impl fmt::Debug for Metadata {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Metadata")
            .field("epoch", &self.topology().epoch())
            .finish_non_exhaustive()
    }
}

impl Metadata {
    pub(super) fn of(shared: MetadataInner) -> Self {
        let shared = Arc::new(shared);
        let entry = None;
        Self { shared, entry }
    }

    /// A handle whose changes are recorded in the cluster's history.
    #[must_use]
    pub fn noting(&self, entry: HistoryEntry) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            entry: Some(Arc::new(entry.clipped())),
        }
    }

    /// The latest topology that this broker has applied.
    #[must_use]
    pub fn topology(&self) -> Arc<Topology> {
        Arc::clone(&self.shared.applied.topology.borrow())
    }

    /// Notifies of each new topology.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<Arc<Topology>> {
        self.shared.applied.topology.subscribe()
    }

    /// Notifies control streams of the topics that their clients use.
    pub(crate) fn client_watchers(&self) -> &Watchers {
        &self.shared.applied.clients
    }

    /// Notifies the dispatchers of consumer groups of their topics and settings.
    pub(crate) fn dispatcher_watchers(&self) -> &Watchers {
        &self.shared.applied.dispatchers
    }

    /// The topics, partitions and groups that were visited so far, and the tasks that their changes
    /// have woken.
    pub(crate) fn visits(&self) -> u64 {
        self.topology().visits() + self.shared.registry.visits() + self.shared.applied.notices()
    }

    /// The leaders of all partitions.
    #[must_use]
    pub fn leaders(&self) -> &Leaders {
        &self.shared.leaders
    }

    /// The broker that leads a Raft group, and its term.
    #[must_use]
    pub fn leader_of(&self, group: GroupId) -> Option<(BrokerId, Term)> {
        self.shared.leaders.leader_of(group)
    }

    /// The cluster's status as this broker sees it.
    #[must_use]
    pub fn cluster_status(&self, request: &ClusterStatusRequest) -> ClusterStatus {
        let shared = &self.shared;
        let builder = StatusBuilder {
            cluster: &shared.config.cluster,
            proposer: &shared.proposer,
            leaders: &shared.leaders,
            counts: &shared.counts,
            topology: self.topology(),
            local_status: *shared.local_status.borrow(),
            own_state: &shared.context.own_state,
            zones: &shared.zones,
            clock: shared.clock.as_ref(),
        };
        let mut status = builder.status(request);
        // The others learn this from the broker's reports. Its own report can be from its start.
        if !shared.context.current.load(Ordering::Relaxed) {
            let mut brokers = status.brokers.into_vec();
            let is_own = |broker: &&mut BrokerStatus| broker.id == shared.config.id;
            if let Some(own) = brokers.iter_mut().find(is_own)
                && own.state == BrokerState::UP
            {
                own.state = BrokerState::CATCHING_UP;
            }
            status.brokers = Bounded::clipped(brokers);
            if status.health == ClusterHealth::OK {
                status.health = ClusterHealth::DEGRADED;
            }
        }
        status
    }

    /// Whether the metadata is usable on this broker.
    #[must_use]
    pub fn health(&self) -> MetadataHealth {
        let group = self.shared.proposer.group().status();
        MetadataHealth {
            leader: self.shared.proposer.leader(),
            behind: group.commit.get().saturating_sub(group.applied.get()),
            draining: self.shared.local_status.borrow().draining,
        }
    }

    /// For each other broker, the largest lag in entries among its replicas of partitions that this
    /// broker leads.
    #[must_use]
    pub fn follower_lags(&self) -> BTreeMap<BrokerId, u64> {
        let mut lags = BTreeMap::new();
        for partition in self.shared.registry.led() {
            let report = self.shared.leaders.report(partition.spec().group);
            for follower in report.followers {
                let lag: &mut u64 = lags.entry(follower.broker).or_default();
                *lag = follower.lag.max(*lag);
            }
        }
        lags
    }

    /// Transfers every leadership that another broker can take, including that of group 0, until
    /// the deadline. Cancel safe.
    pub async fn transfer_leaderships(&self, deadline: Duration) {
        let transferred = timeout(deadline, self.shared.context.transfer_leaderships()).await;
        if transferred != Ok(true) {
            let led = self.shared.registry.led().into_iter();
            let kept = led.filter(|partition| partition.members().brokers().nth(1).is_some());
            match kept.count() {
                0 => {}
                led => tracing::info!(led, "could not transfer all leaderships"),
            }
        }
    }

    pub(super) async fn propose(&self, command: Command) -> Result<Effect, MetadataError> {
        let command = command.noted(self.entry.as_deref());
        self.shared.proposer.propose(&command).await
    }

    /// Resolves when this broker's replica of group 0 has failed. No metadata can be changed here
    /// after that. Cancel safe.
    pub async fn halted(&self) {
        let mut status = self.shared.proposer.group().watch();
        // The channel also closes after an orderly shutdown.
        drop(status.wait_for(|status| status.poisoned).await);
    }

    /// Resolves when this broker has been removed from its cluster. Cancel safe.
    pub async fn removed(&self) {
        let mut removed = self.shared.context.removed.subscribe();
        // The sender lives as long as `self`, so the wait cannot fail.
        drop(removed.wait_for(|removed| *removed).await);
    }

    /// The partitions of this broker.
    #[must_use]
    pub fn registry(&self) -> &Registry {
        &self.shared.registry
    }
}

pub(super) fn unexpected_effect() -> MetadataError {
    MetadataError::new(
        ErrorCode::INTERNAL,
        "unexpected effect of a metadata command".to_owned(),
    )
}
