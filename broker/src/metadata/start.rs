//! Starts the metadata: opens group 0, registers this broker, and starts the background tasks.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, RwLock};
use quorate_protocol::ClusterId;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::alarms::OwnState;
use crate::clock::Clock;
use crate::metadata::access::trial_requests::end_expired_trials;
use crate::metadata::balancer::task::Balancer;
use crate::metadata::brokers::reload_slot::ReloadSlot;
use crate::metadata::feature_level::raise::{
    publish_level, raise_at_start, raise_to_minimum, raise_without_topics,
};
use crate::metadata::handle::{Metadata, MetadataInner};
use crate::metadata::quorum::bootstrap::{group_spec, register_and_catch_up, start_failure};
use crate::metadata::quorum::cluster_id::assign_cluster_id;
use crate::metadata::quorum::directory::BrokerDirectory;
use crate::metadata::quorum::discovery::publish_members;
use crate::metadata::quorum::first_start::join_or_bootstrap;
use crate::metadata::quorum::propose::Proposer;
use crate::metadata::quorum::voters::{maintain_voters, wait_for_voters};
use crate::metadata::quotas::meter::StorageMeter;
use crate::metadata::reconciler::context::ReconcilerContext;
use crate::metadata::reconciler::controller::Reconciler;
use crate::metadata::reconciler::liveness::Liveness;
use crate::metadata::reconciler::local_replicas::LocalReplicas;
use crate::metadata::reconciler::removal::{removed_before_start, watch_removal};
use crate::metadata::reports::counts::KeptCounts;
use crate::metadata::reports::follower_reads::FollowerReads;
use crate::metadata::reports::leaders::Leaders;
use crate::metadata::reports::peer_requests::{PeerRequestHandler, WeakPeerRequestHandler};
use crate::metadata::reports::send::{ReportHistory, StatusReporter};
use crate::metadata::settings::{Config, Environment, FirstStart, MetadataStartError};
use crate::metadata::staleness::checks::StalenessChecks;
use crate::metadata::staleness::read_index::ReadIndexHandler;
use crate::metadata::state::machine::{AppliedMetadata, MetadataMachine};
use crate::metadata::state::origin::ClusterOrigin;
use crate::metadata::zones::own_zone::OwnZone;
use crate::metadata::zones::status::ZoneWatch;
use crate::metrics::{Metrics, Task};

impl Metadata {
    /// Opens group 0, registers this broker, and opens its partitions. Returns once every partition
    /// that can be opened is open. A broker that is new to its cluster first asks the other brokers
    /// for the members.
    ///
    /// # Errors
    /// The log of group 0 is missing or cannot be opened, this broker is not a member, or it was
    /// stopped.
    pub(crate) async fn start(
        config: Config,
        zone: &str,
        own_state: Arc<OwnState>,
        environment: Environment,
    ) -> Result<Self, MetadataStartError> {
        let stop = environment.stop.clone();
        let started =
            stop.run_until_cancelled(Self::start_now(config, zone, own_state, environment));
        started.await.unwrap_or(Err(MetadataStartError::Stopped))
    }

    async fn start_now(
        config: Config,
        zone: &str,
        own_state: Arc<OwnState>,
        environment: Environment,
    ) -> Result<Self, MetadataStartError> {
        let origin = load_origin(&config, &environment).await?;
        let (first_level, newest_level) = config.feature_levels.clone().into_inner();
        let fence = environment.registry.fence();
        let applied = Arc::new(AppliedMetadata::new(first_level, fence));
        let proposer = open_metadata_group(&config, &environment, origin, &applied).await?;
        let registry = environment.registry.clone();
        let leaders = Leaders::new(config.id, registry.clone(), environment.peers.clone());
        let current = start_status_reports(&environment, &proposer, &leaders, &own_state);
        let handler = handle_peer_requests(&environment, &proposer, &leaders);
        let liveness = Liveness {
            directory: proposer.directory().clone(),
            leaders: leaders.clone(),
        };
        register(&config, zone, &environment, &proposer, &liveness).await?;
        current.store(true, Ordering::Relaxed);
        let storage_meter =
            StorageMeter::start(applied.topology.subscribe(), leaders.clone(), &environment);
        let zones = ZoneWatch::start(&proposer, &environment);
        let Environment {
            local_status,
            clock,
            entropy,
            tracker,
            stop,
            ..
        } = environment;
        let storage = environment.storage;
        let metrics = environment.metrics;
        start_group_tasks(
            &proposer,
            &applied,
            newest_level,
            &clock,
            &metrics,
            &tracker,
            &stop,
        );
        let context = ReconcilerContext {
            proposer: Arc::clone(&proposer),
            applied: Arc::clone(&applied),
            registry: registry.clone(),
            liveness,
            local_status: local_status.clone(),
            own_state,
            removed: Arc::default(),
            transferring: Arc::default(),
            restart: Arc::clone(&handler.restart),
            delayed: Arc::clone(&handler.delayed),
            reload: handler.reload.clone(),
            current,
            preferred_leader: config.preferred_leader,
        };
        let staleness = start_checks(&context, &clock, &metrics, &tracker, &stop);
        let balancer = Balancer::new(
            context.clone(),
            Arc::clone(&clock),
            storage,
            Arc::clone(&metrics),
        );
        let reconciled_epoch = start_controllers(
            &context,
            &balancer,
            &handler,
            &metrics,
            &tracker,
            stop.clone(),
        );
        let metadata = Self::of(MetadataInner {
            limits: RwLock::new(config.limits),
            config,
            proposer,
            leaders,
            local_status,
            clock,
            applied,
            registry,
            entropy,
            counts: KeptCounts::default(),
            id_blocks: Mutex::default(),
            reconciled_epoch,
            context,
            zones,
            follower_reads: Arc::clone(&handler.follower_reads),
            balancer,
            staleness,
            storage_meter,
            peer_requests: handler,
        });
        metadata.start_boundary_tasks(&metrics, &tracker, stop);
        Ok(metadata.with_open_replicas().await)
    }

    fn start_boundary_tasks(
        &self,
        metrics: &Arc<Metrics>,
        tracker: &TaskTracker,
        stop: CancellationToken,
    ) {
        let completing = stop
            .clone()
            .run_until_cancelled_owned(self.clone().complete_growths());
        metrics.start_task(tracker, Task::background("growth of topics"), completing);

        let lowering = stop.run_until_cancelled_owned(self.clone().lower_boundaries());
        metrics.start_task(tracker, Task::background("check of boundaries"), lowering);
    }

    /// Waits until the replicas of the present topology are open.
    async fn with_open_replicas(self) -> Self {
        self.wait_for_local_replicas(self.topology().epoch()).await;
        self.shared.storage_meter.measure_all();
        self
    }
}

/// Starts the task that checks whether this broker's metadata is current.
fn start_checks(
    context: &ReconcilerContext,
    clock: &Arc<dyn Clock>,
    metrics: &Arc<Metrics>,
    tracker: &TaskTracker,
    stop: &CancellationToken,
) -> Arc<StalenessChecks> {
    let staleness = StalenessChecks::new(Arc::clone(clock), Arc::clone(metrics));
    let checks = Arc::clone(&staleness).run(context.clone());
    let checks = stop.clone().run_until_cancelled_owned(checks);
    metrics.start_task(tracker, Task::essential("staleness checks"), checks);
    staleness
}

/// Starts the tasks that open and move replicas, and the one that notices this broker's removal.
/// Returns the epoch that the local replicas have caught up with.
fn start_controllers(
    context: &ReconcilerContext,
    balancer: &Balancer,
    handler: &PeerRequestHandler,
    metrics: &Arc<Metrics>,
    tracker: &TaskTracker,
    stop: CancellationToken,
) -> watch::Receiver<u64> {
    let (local_replicas, reconciled_epoch) = LocalReplicas::new(
        context.own_id(),
        Arc::clone(&context.proposer),
        Arc::clone(&context.applied),
        context.registry.clone(),
    );
    metrics.start_task(
        tracker,
        Task::essential("local replicas"),
        local_replicas.run(stop.clone()),
    );

    handler.balancer.get_or_init(|| Box::new(balancer.clone()));
    let removal = watch_removal(context.clone(), stop.clone());
    metrics.start_task(tracker, Task::background("removal of this broker"), removal);

    let reconciling = Reconciler::new(context.clone()).run(stop.clone());
    metrics.start_task(tracker, Task::background("reconciler"), reconciling);

    let balancing = stop.run_until_cancelled_owned(balancer.clone().run());
    metrics.start_task(tracker, Task::background("balancer"), balancing);
    reconciled_epoch
}

/// Starts the tasks that the leader of group 0 runs for the cluster.
fn start_group_tasks(
    proposer: &Arc<Proposer>,
    applied: &Arc<AppliedMetadata>,
    newest_level: u16,
    clock: &Arc<dyn Clock>,
    metrics: &Arc<Metrics>,
    tracker: &TaskTracker,
    stop: &CancellationToken,
) {
    let voters = maintain_voters(Arc::clone(proposer), Arc::clone(clock), stop.clone());
    metrics.start_task(tracker, Task::background("voters of the metadata"), voters);

    let raising = raise_without_topics(Arc::clone(proposer), newest_level, stop.clone());
    metrics.start_task(tracker, Task::background("feature level"), raising);

    let applied = Arc::clone(applied);
    let clock = Arc::clone(clock);
    let trials = end_expired_trials(Arc::clone(proposer), applied, clock, stop.clone());
    metrics.start_task(tracker, Task::background("access trials"), trials);
}

/// Registers this broker, unless that can never succeed on its data directory. The cluster then
/// gets the feature level that this version needs, or the newest if it is new, and its id.
async fn register(
    config: &Config,
    zone: &str,
    environment: &Environment,
    proposer: &Arc<Proposer>,
    liveness: &Liveness,
) -> Result<(), MetadataStartError> {
    let candidate = ClusterId::new((environment.entropy)());
    let own_zone = OwnZone {
        proposer: Arc::clone(proposer),
        clock: Arc::clone(&environment.clock),
        broker_name: config.registration.name.clone(),
        zone: zone.to_owned(),
    };

    let registering = async {
        own_zone.record_early().await;
        register_and_catch_up(config, proposer).await?;
        raise_to_minimum(proposer, config.oldest_level)
            .await
            .map_err(MetadataStartError::Register)?;
        raise_at_start(proposer, *config.feature_levels.end()).await;
        own_zone.record().await;
        assign_cluster_id(proposer, candidate).await;
        if config.fresh {
            wait_for_voters(proposer).await;
        }
        Ok::<_, MetadataStartError>(())
    };
    tokio::select! {
        biased;
        failure = start_failure(environment) => Err(failure),
        () = removed_before_start(liveness), if !config.fresh => Err(MetadataStartError::Removed),
        registered = registering => registered,
    }
}

/// Opens this broker's replica of group 0, and starts the tasks that pass on the members and the
/// feature level.
async fn open_metadata_group(
    config: &Config,
    environment: &Environment,
    origin: ClusterOrigin,
    applied: &Arc<AppliedMetadata>,
) -> Result<Arc<Proposer>, MetadataStartError> {
    let machine = MetadataMachine::new(Arc::clone(applied));
    let replication = environment.replication.clone();
    let has_voted = replication.remembers(origin.replica);
    let spec = group_spec(config, &origin, &environment.storage, has_voted)?;
    let group = replication.open(spec, machine).await?;
    let directory = BrokerDirectory {
        own_id: config.id,
        peers: environment.peers.clone(),
        applied: Arc::clone(applied),
        origin: Arc::new(origin),
        received: Arc::default(),
    };
    let publishing = publish_members(directory.clone(), replication, group.clone());
    let storage = Arc::clone(&environment.storage);
    let level = *config.feature_levels.start();
    let data_dir = config.data_dir.clone();
    let levels = publish_level(level, directory.clone(), storage, data_dir);
    environment.start_task(Task::essential("list of brokers"), async {
        tokio::join!(publishing, levels)
    });
    Ok(Arc::new(Proposer::new(config.starts, group, directory)))
}

/// Starts to send status reports to the other brokers. The returned flag says in them whether this
/// broker's metadata is up to date.
fn start_status_reports(
    environment: &Environment,
    proposer: &Arc<Proposer>,
    leaders: &Leaders,
    own_state: &Arc<OwnState>,
) -> Arc<AtomicBool> {
    let current = Arc::new(AtomicBool::new(false));
    let reporter = StatusReporter {
        proposer: Arc::clone(proposer),
        leaders: leaders.clone(),
        local_status: environment.local_status.clone(),
        own_state: Arc::clone(own_state),
        clock: Arc::clone(&environment.clock),
        began: environment.clock.monotonic(),
        current: Arc::clone(&current),
        tracker: environment.tracker.clone(),
        metrics: Arc::clone(&environment.metrics),
        history: ReportHistory::default(),
    };
    let reports = reporter.run(environment.stop.clone());
    environment.metrics.start_task(
        &environment.tracker,
        Task::essential("status reports"),
        reports,
    );
    current
}

/// The cluster's first members: from the data directory, or from a member of the cluster.
async fn load_origin(
    config: &Config,
    environment: &Environment,
) -> Result<ClusterOrigin, MetadataStartError> {
    if let Some(origin) = &config.origin {
        return Ok(origin.clone());
    }
    let others = config.seeds.iter().any(|seed| seed.id != config.id);
    let peers = environment.peers.as_ref().filter(|_| others);
    let origin = match (peers, &config.first_start) {
        (Some(peers), _) => join_or_bootstrap(config, peers).await?,
        (None, FirstStart::Rejoin(file)) => return Err(MetadataStartError::AllEmpty(file.clone())),
        (None, _) => return Err(MetadataStartError::NoPeers),
    };
    origin.save(&environment.storage, &config.data_dir)?;
    if !origin.is_initial_member {
        tracing::info!(broker = %config.id, "received the list of members");
    }
    Ok(origin)
}

/// Answers requests of other brokers for as long as the returned handler lives.
fn handle_peer_requests(
    environment: &Environment,
    proposer: &Arc<Proposer>,
    leaders: &Leaders,
) -> Arc<PeerRequestHandler> {
    let handler = Arc::new(PeerRequestHandler {
        proposer: Arc::clone(proposer),
        leaders: leaders.clone(),
        metrics: Arc::clone(&environment.metrics),
        clock: Arc::clone(&environment.clock),
        restart: Arc::default(),
        delayed: Arc::default(),
        reload: ReloadSlot::default(),
        follower_reads: FollowerReads::new(leaders.clone(), Arc::clone(&environment.clock)),
        balancer: OnceLock::new(),
        groups: OnceLock::new(),
    });

    let checks = Arc::clone(&handler.follower_reads).run();
    environment.start_task(Task::essential("follower reads"), checks);

    if let Some(peers) = &proposer.directory().peers {
        peers.set_request_handler(Arc::new(ReadIndexHandler {
            proposer: Arc::downgrade(proposer),
            others: WeakPeerRequestHandler(Arc::downgrade(&handler)),
        }));
    }
    handler
}
