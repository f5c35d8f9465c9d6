//! Starts the components of a broker in order: data directory, Raft groups, metadata, sessions,
//! listener.

mod watchers;

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_net::memory::MemoryAccount;
use quorate_protocol::{ByteSize, HybridTime, StorageId};
use quorate_storage::{DataDir, KnownStarts, StateLogLocation, Storage};
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::alarms::OwnState;
use crate::audit::Audit;
use crate::auth::CertificateAuthority;
use crate::certificates::renewal::advertised_host;
use crate::clock::{CheckedClock, Clock};
use crate::config::Config;
use crate::consumer_groups::{ConsumerGroups, GroupParts};
use crate::environment::Environment;
use crate::lifecycle::broker::Broker;
use crate::lifecycle::crash_loop::{Crashes, RunningFile};
use crate::lifecycle::data_dir::{
    InitMode, STATE_LOGS, StartingPoint, close_to_others, open_data, starting_point,
};
use crate::lifecycle::error::StartError;
use crate::lifecycle::membership_file::MembershipFile;
use crate::lifecycle::quic_threads;
use crate::lifecycle::raft_config::replication_config;
use crate::lifecycle::recovery_log::log_recovery;
use crate::lifecycle::reload::Reloader;
use crate::lifecycle::sockets::{CLIENTS, PEERS, bind};
use crate::lifecycle::tls::load_certificates;
use crate::metadata::{ClusterOrigin, LocalStatus, Metadata, members_from_seeds};
use crate::metrics::{Metrics, Task, Tracer};
use crate::monitor::Monitor;
use crate::monitor::components::Components;
use crate::monitor::disk::Disk;
use crate::monitor::failures::FailureWatch;
use crate::monitor::raft_groups::{RaftGroups, storage_failed};
use crate::partition::Registry;
use crate::partition::phase::BrokerPhase;
use crate::peers::{Channel, Peers};
use crate::replication::{Poison, Replication, ReplicationConfig};
use crate::session::Service;
use crate::transport::{BrokerTls, Listener, PeerEndpoint, Plane, Socket};
use crate::{config, metadata, partition, peers, replication, session, transport};

/// Time between two runs of retention.
const RETENTION_INTERVAL: Duration = Duration::from_secs(5);
/// The part of the memory that the account has. The rest is for the program, stacks, sockets, the
/// metadata, and what the allocator has not returned.
const ACCOUNTED_THIRDS: u64 = 2;

impl Broker {
    /// Opens the data directory, recovers every partition, then accepts clients.
    ///
    /// Must be called within a tokio runtime.
    ///
    /// # Errors
    /// What failed, where, and what to do about it.
    // An `async fn` and the tasks that it spawns are compiled in the caller's crate, with that
    // crate's optimization level. Behind `dyn` they are compiled here.
    #[inline(never)]
    pub fn start(
        config: Config,
        mode: InitMode,
        environment: Environment,
    ) -> Pin<Box<dyn Future<Output = Result<Self, StartError>> + Send>> {
        Box::pin(start(config, mode, environment))
    }
}

async fn start(
    config: Config,
    mode: InitMode,
    environment: Environment,
) -> Result<Broker, StartError> {
    let began = environment.clock.monotonic();
    let metrics = Arc::<Metrics>::default();
    let device = Arc::clone(&environment.storage);
    let mut environment = environment.timed(&metrics);
    let membership = MembershipFile::new(&config, &environment.storage);
    let clock = Arc::clone(&environment.clock);
    let disk = Disk::new(environment.storage, &config.node.data_dir, clock);
    environment.storage = disk.volume();

    let (data, fresh) = open_data(&config, mode, &environment)?;
    close_to_others(&*device, data.root());
    let client = bind(CLIENTS, config.listeners.client, &environment)?;
    let peer = bind(PEERS, config.listeners.peer, &environment)?;
    let starting_point = starting_point(&config, mode, fresh, &environment)?;

    let stop = CancellationToken::new();
    let transport = TaskTracker::new();
    let certificates = load_certificates(&config, &environment)?;
    let threads = config.node.threads;
    let quic = |plane, socket| {
        quic_threads::start(plane, socket, threads, &transport, &stop, &metrics)
            .map_err(StartError::Threads)
    };
    // Stops the threads and tasks that were already started if a later step fails.
    let unfinished = stop.clone().drop_guard();
    let startup = Startup {
        client_quic: quic(Plane::Client, &client.socket)?,
        peer_quic: quic(Plane::Peer, &peer.socket)?,
        memory: MemoryAccount::new(environment.memory.get() / 3 * ACCOUNTED_THIRDS),
        config,
        tls: Arc::clone(&certificates.tls),
        authority: certificates.authority.clone(),
        reload: Arc::default(),
        clock: Arc::new(CheckedClock::new(Arc::clone(&environment.clock))),
        environment,
        device,
        disk,
        data: Arc::new(data),
        local_status: Arc::default(),
        own_state: Arc::default(),
        metrics,
        tracker: TaskTracker::new(),
        transport,
        cancel_transport: CancellationToken::new(),
        stop,
    };
    let addresses = ListenAddresses {
        client: client.address,
        peer: peer.address,
    };

    startup.watch_certificates(certificates);
    let crashes = startup.count_crashes();
    let peers = startup.start_peers(peer.socket, &starting_point)?;
    startup.watch_clocks(&peers);

    let used = !starting_point.fresh;
    let groups = startup.start_groups(&peers, used)?;
    let registry = startup.registry(&groups);
    let metadata = tokio::select! {
        biased;
        Poison { path, error } = storage_failed(&groups) => {
            return Err(StartError::Storage { path, error });
        }
        task = startup.metrics.essential_task_failed() => return Err(StartError::TaskFailed(task)),
        started = startup.start_metadata(&groups, &registry, &peers, addresses, starting_point) => started?,
    };

    startup.start_until_stopped(
        Task::background("membership file"),
        membership.update(metadata.watch(), used).await?,
    );
    startup.record_running(crashes).await;
    startup.watch_tables(&metadata);
    startup.watch_tasks();
    startup.watch_descriptors();
    let took = startup.since(began);
    log_recovery(&startup.config.node, &metadata, &registry, took);

    let service = Service::new(startup.session_parts(metadata.clone(), registry));
    let listener = Arc::new(startup.listen(client.socket)?);
    let lower = LowerLayers {
        groups,
        peers,
        metadata,
    };
    let broker = startup.accept_clients(service, listener, lower, addresses);
    broker.metadata.registry().set_phase(BrokerPhase::Serving);
    log_ready(&startup, addresses, startup.since(began));
    drop(unfinished.disarm());
    Ok(broker)
}

/// The bound addresses.
#[derive(Clone, Copy)]
struct ListenAddresses {
    client: SocketAddr,
    peer: SocketAddr,
}

/// The parts that the sessions depend on.
struct LowerLayers {
    groups: RaftGroups,
    peers: Peers,
    metadata: Metadata,
}

/// State that several components need during startup.
struct Startup {
    config: Config,
    tls: Arc<BrokerTls>,
    authority: Option<Arc<CertificateAuthority>>,
    /// Triggers a reload of the certificate files.
    reload: Arc<Notify>,
    environment: Environment,
    /// The disk without the layers that measure it and keep its reserve.
    device: Arc<dyn Storage>,
    disk: Disk,
    memory: MemoryAccount,
    /// The cluster time, which timestamps records and everything that is compared with them.
    clock: Arc<CheckedClock>,
    data: Arc<DataDir>,
    local_status: Arc<watch::Sender<LocalStatus>>,
    own_state: Arc<OwnState>,
    metrics: Arc<Metrics>,
    tracker: TaskTracker,
    transport: TaskTracker,
    /// These run the tasks of the two endpoints.
    client_quic: Handle,
    peer_quic: Handle,
    cancel_transport: CancellationToken,
    stop: CancellationToken,
}

impl Startup {
    fn since(&self, began: Duration) -> Duration {
        self.environment.clock.monotonic().saturating_sub(began)
    }

    /// Starts a task that ends by itself when the broker stops.
    fn start_task(&self, task: Task, work: impl Future + Send + 'static) {
        self.metrics.start_task(&self.tracker, task, work);
    }

    fn start_until_stopped(&self, task: Task, work: impl Future + Send + 'static) {
        self.start_task(task, self.stop.clone().run_until_cancelled_owned(work));
    }

    fn count_crashes(&self) -> Crashes {
        let file = RunningFile::new(&self.environment.storage, self.data.root());
        let crashes = file.crashes(Duration::from_micros(self.environment.clock.now_micros()));
        crashes.raise_alarm(&self.own_state);
        crashes
    }

    async fn record_running(&self, crashes: Crashes) {
        let file = RunningFile::new(&self.environment.storage, self.data.root());
        let now = Duration::from_micros(self.environment.clock.now_micros());
        file.create(crashes, now).await;
        self.start_until_stopped(
            Task::background("alarm for crashes"),
            crashes.end_alarm(Arc::clone(&self.own_state)),
        );
    }

    /// Accepts clients, and starts the tasks that watch for failures.
    fn accept_clients(
        &self,
        service: Arc<Service>,
        listener: Arc<Listener>,
        lower: LowerLayers,
        addresses: ListenAddresses,
    ) -> Broker {
        let monitor = self.monitor(&service, &lower, addresses);
        let LowerLayers {
            groups,
            peers,
            metadata,
        } = lower;

        let sessions = TaskTracker::new();
        let (report, exit) = watch::channel(None);
        let stop = self.stop.clone();
        let data = Arc::clone(&self.data);
        let watch = FailureWatch {
            report,
            stop: stop.clone(),
            _data: Arc::clone(&data),
        };
        self.start_task(
            Task::essential("client connections"),
            watch.clone().accept(
                Arc::clone(&listener),
                Arc::clone(&service),
                sessions.clone(),
                Arc::clone(&self.metrics),
            ),
        );
        self.start_task(
            Task::essential("peer endpoint"),
            watch.clone().watch_peers(peers.clone()),
        );
        let faults = self.disk_faults(&metadata);
        self.start_task(
            Task::essential("state of the replicas"),
            watch.watch_state(groups.clone(), metadata.clone(), faults),
        );
        self.watch_service(&service);

        Broker {
            reloader: self.reloader(&service, &listener, &metadata),
            address: addresses.client,
            peer_address: addresses.peer,
            revocation_lists: self.tls.revocation_lists().clone(),
            peers,
            metadata,
            local_status: Arc::clone(&self.local_status),
            own_state: Arc::clone(&self.own_state),
            service,
            listener,
            sessions,
            tracker: self.tracker.clone(),
            transport: self.transport.clone(),
            cancel_transport: self.cancel_transport.clone(),
            stop,
            exit,
            groups,
            environment: self.environment.clone(),
            deleted_files: self.disk.deleted_files(),
            monitor,
            reload: Arc::clone(&self.reload),
            data,
        }
    }

    /// Creates the reloader, and registers it with the metadata.
    fn reloader(
        &self,
        service: &Arc<Service>,
        listener: &Arc<Listener>,
        metadata: &Metadata,
    ) -> Arc<Reloader> {
        let reloader = Arc::new(Reloader {
            source: self.environment.configuration.clone(),
            config: Mutex::new(self.config.clone()),
            service: Arc::clone(service),
            listener: Arc::clone(listener),
            metadata: metadata.clone(),
            tls: Arc::clone(&self.tls),
            certificates: Arc::clone(&self.reload),
        });
        let reload: Weak<Reloader> = Arc::downgrade(&reloader);
        metadata.set_reload(reload);
        reloader
    }

    /// Creates the monitor and starts its heartbeat.
    fn monitor(
        &self,
        service: &Arc<Service>,
        lower: &LowerLayers,
        bound: ListenAddresses,
    ) -> Monitor {
        let version = env!("CARGO_PKG_VERSION");
        self.metrics.build_info.of("version", version).set(1.0);
        let components = Components {
            own_id: self.config.node.id,
            metadata: lower.metadata.clone(),
            peers: lower.peers.clone(),
            service: Arc::clone(service),
            tls: Arc::clone(&self.tls),
            client: bound.client,
            peer: bound.peer,
        };
        let enabled = self.config.metrics.enabled;
        let monitor = Monitor::new(Arc::clone(&self.metrics), enabled, self.clock(), components);
        let heartbeats = monitor
            .clone()
            .send_heartbeats(lower.groups.clone(), self.stop.clone());
        self.start_task(Task::essential("heartbeats"), heartbeats);
        monitor
    }

    fn start_peers(
        &self,
        socket: Socket,
        starting_point: &StartingPoint,
    ) -> Result<Peers, StartError> {
        let config = transport::PeerConfig {
            tls: Arc::clone(&self.tls),
            limits: transport::Limits {
                datagram_bytes_max: self.config.limits.datagram_bytes_max,
                ..transport::Limits::of_peers()
            },
            timings: transport::Timings::of_peers(),
        };
        let endpoint = self.bind_endpoint(Plane::Peer, socket, |parts| {
            let sockets = Arc::clone(&self.environment.sockets);
            PeerEndpoint::bind(config, self.links(), sockets, parts)
        });
        let endpoint = endpoint.map_err(StartError::PeerListen)?;
        let node = &self.config.node;
        let identity = self.data.identity();
        let known = starting_point.origin.as_ref().map(ClusterOrigin::seeds);
        let config = peers::Config {
            cluster: node.cluster.clone(),
            me: node.id,
            name: node.name.clone(),
            storage: StorageId::new(identity.storage_id),
            starts: identity.starts.clone(),
            feature_levels: starting_point.feature_levels.clone(),
            oldest_level: starting_point.oldest_level,
            members: members_from_seeds(known.unwrap_or(&starting_point.seeds)),
            addresses: self.config.peer_addresses(),
            timings: peers::Timings::default(),
        };
        let environment = peers::Environment {
            clock: Arc::clone(&self.environment.clock),
            now: self.now(),
            known: Arc::new(KnownStarts::load(
                &self.environment.storage,
                self.data.root(),
            )),
            entropy: Arc::clone(&self.environment.entropy),
            tracker: self.tracker.clone(),
            stop: self.stop.clone(),
        };
        let peers = Peers::start(config, endpoint, environment);
        // Until the metadata is open, the list lacks the brokers that have joined later. They must
        // not conclude from a refusal that they were removed.
        peers.set_members_current(false);
        Ok(peers)
    }

    /// `used`: the data directory holds replicas, and with them their votes.
    fn start_groups(&self, peers: &Peers, used: bool) -> Result<RaftGroups, StartError> {
        let config = replication_config(&self.config.raft, self.environment.memory);
        let [metadata, partitions] = STATE_LOGS.map(|name| self.data.state_log(name, used));
        let metadata = self.replication(metadata, peers, Channel::METADATA);
        // The metadata is outside of the account, so that traffic never delays it.
        let metadata = Replication::start(metadata, config.clone(), &MemoryAccount::default())?;
        let partitions = self.replication(partitions, peers, Channel::PARTITIONS);
        let config = ReplicationConfig {
            shares_heartbeats: true,
            ..config
        };
        let partitions = Replication::start(partitions, config, &self.memory)?;
        self.data.confirm(&self.environment.storage)?;
        Ok(RaftGroups {
            metadata,
            partitions,
        })
    }

    fn clock(&self) -> Arc<dyn Clock> {
        self.clock.clone()
    }

    /// A source of the cluster time.
    fn now(&self) -> Arc<dyn Fn() -> HybridTime + Send + Sync> {
        let clock = Arc::clone(&self.clock);
        Arc::new(move || HybridTime::from_parts(clock.now_micros(), 0))
    }

    fn replication(
        &self,
        state_log: StateLogLocation,
        peers: &Peers,
        channel: Channel,
    ) -> replication::Environment {
        replication::Environment {
            storage: Arc::clone(&self.environment.storage),
            now: self.now(),
            peers: Some((peers.clone(), channel)),
            tracker: self.tracker.clone(),
            state_log,
            metrics: Arc::clone(&self.metrics),
        }
    }

    fn registry(&self, groups: &RaftGroups) -> Registry {
        let config = partition::Config {
            data_dir: self.data.root().to_owned(),
            segment_bytes: self.config.storage.segment_bytes,
            batch_bytes_max: self.config.limits.batch_bytes_max,
            retention_interval: self.clock.interval(RETENTION_INTERVAL),
            memory_records_max: self.config.limits.memory_topic_records_max,
        };
        let environment = partition::Environment {
            replication: groups.partitions.clone(),
            storage: Arc::clone(&self.environment.storage),
            clock: self.clock(),
            tracker: self.tracker.clone(),
            stop: self.stop.clone(),
            metrics: Arc::clone(&self.metrics),
        };
        let registry = Registry::new(config, environment);
        registry.set_phase(BrokerPhase::Starting);
        registry.set_scrub_rate(self.config.storage.scrub_bytes_per_second);
        registry.set_table_ids(self.config.storage.dedup_table_ids);
        registry
    }

    async fn start_metadata(
        &self,
        groups: &RaftGroups,
        registry: &Registry,
        peers: &Peers,
        bound: ListenAddresses,
        starting_point: StartingPoint,
    ) -> Result<Metadata, StartError> {
        let node = &self.config.node;
        let listeners = &self.config.listeners;
        let client = listeners.advertise_client.clone();
        let peer = listeners.advertise_peer.clone();
        let config = metadata::Config {
            cluster: node.cluster.clone(),
            data_dir: self.data.root().to_owned(),
            id: node.id,
            registration: metadata::Registration {
                name: node.name.clone(),
                client_address: client.unwrap_or_else(|| bound.client.to_string()),
                peer_address: peer.unwrap_or_else(|| bound.peer.to_string()),
                storage: StorageId::new(self.data.identity().storage_id),
            },
            starts: self.data.identity().starts.current().number,
            feature_levels: starting_point.feature_levels,
            oldest_level: starting_point.oldest_level,
            origin: starting_point.origin,
            seeds: starting_point.seeds,
            first_start: starting_point.first_start,
            fresh: starting_point.fresh,
            bootstraps_closed: node.bootstraps_closed,
            preferred_leader: self.config.raft.preferred_leader,
            limits: metadata::Limits::from(&self.config.limits),
        };
        let environment = metadata::Environment {
            replication: groups.metadata.clone(),
            registry: registry.clone(),
            peers: Some(peers.clone()),
            local_status: self.local_status.subscribe(),
            clock: self.clock(),
            storage: Arc::clone(&self.environment.storage),
            entropy: Arc::clone(&self.environment.entropy),
            metrics: Arc::clone(&self.metrics),
            tracker: self.tracker.clone(),
            stop: self.stop.clone(),
        };
        let own_state = Arc::clone(&self.own_state);
        Ok(Metadata::start(config, &node.zone, own_state, environment).await?)
    }

    fn session_parts(&self, metadata: Metadata, partitions: Registry) -> session::ServiceParts {
        let percent = u64::from(self.config.limits.memory_percent);
        let consumer_groups = ConsumerGroups::start(GroupParts {
            metadata: metadata.clone(),
            partitions: partitions.clone(),
            clock: self.clock(),
            election_max: self.config.raft.election_max,
            metrics: Arc::clone(&self.metrics),
            tracker: self.tracker.clone(),
            stop: self.stop.clone(),
        });
        session::ServiceParts {
            cluster: self.config.node.cluster.clone(),
            broker: self.config.node.id,
            limits: self.config.limits.clone(),
            memory: ByteSize::new(self.environment.memory.get() / 100 * percent),
            incarnation: self.environment.random_u64(),
            metadata,
            partitions,
            consumer_groups,
            authority: self.authority.clone(),
            clock: self.clock(),
            metrics: Arc::clone(&self.metrics),
            tracer: self
                .environment
                .spans
                .as_ref()
                .map(|spans| Tracer::new(Arc::clone(spans), Arc::clone(&self.environment.entropy)))
                .map(|tracer| tracer.with_host(advertised_host(&self.config))),
            audit: Audit {
                log: self.environment.audit.clone(),
                access: self.config.audit.access,
            },
        }
    }

    fn listen(&self, socket: Socket) -> Result<Listener, StartError> {
        let config = transport::ListenerConfig {
            tls: Arc::clone(&self.tls),
            limits: transport::Limits::of_clients(&self.config),
            timings: transport::Timings::default(),
        };
        Ok(self.bind_endpoint(Plane::Client, socket, |parts| {
            Listener::bind(config, self.links(), parts)
        })?)
    }

    fn links(&self) -> transport::LinkSettings {
        transport::LinkSettings::from(&self.config)
    }

    /// An endpoint runs its tasks on the runtime in which it was bound.
    fn bind_endpoint<T>(
        &self,
        plane: Plane,
        socket: Socket,
        bind: impl FnOnce(transport::EndpointParts) -> T,
    ) -> T {
        let _runtime = match plane {
            Plane::Client => self.client_quic.enter(),
            Plane::Peer => self.peer_quic.enter(),
        };
        bind(transport::EndpointParts {
            socket,
            clock: Arc::clone(&self.environment.clock),
            tracker: self.transport.clone(),
            cancel: self.cancel_transport.clone(),
            metrics: Arc::clone(&self.metrics),
        })
    }
}

fn log_ready(startup: &Startup, addresses: ListenAddresses, took: Duration) {
    startup.metrics.recovery_seconds.set(took.as_secs_f64());
    let ListenAddresses { client, peer } = addresses;
    let config::NodeConfig {
        id,
        name,
        cluster,
        threads,
        ..
    } = &startup.config.node;
    tracing::info!(broker = %id, name, cluster, %client, %peer, threads, ?took, "broker is ready");
}
