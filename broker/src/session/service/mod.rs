//! The state that all client connections of a broker share.

mod contact;
pub(super) mod diagnostics;
mod leader_changes;
mod leader_watch;
mod log_limits;
pub(super) mod metrics;

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::RwLock;
use quorate_net::memory::{MemoryAccount, Purpose};
use quorate_protocol::{BrokerId, ByteSize, GroupId, PartitionId, ProducerId, SessionId, TopicId};
use tokio::sync::watch;

use crate::audit::Audit;
use crate::auth::{AccessRecorder, Authorizer, CertificateAuthority, PrincipalKey};
use crate::clock::Clock;
use crate::config::LimitsConfig;
use crate::consumer_groups::ConsumerGroups;
use crate::metadata::{Metadata, Topology};
use crate::metrics::{Metrics, Tracer};
use crate::partition::{ChangeCursor, Partition, Registry};
use crate::quotas::{DiskAdmission, Fairness, Quotas};
use crate::session::service::diagnostics::Diagnostics;
use crate::session::service::leader_changes::PartitionLeader;
use crate::session::service::log_limits::LogLimits;
use crate::session::service::metrics::SessionMetrics;

/// The dependencies of a [`Service`].
#[derive(Debug)]
pub struct ServiceParts {
    /// The cluster's name.
    pub cluster: String,
    /// The id of this broker.
    pub broker: BrokerId,
    /// The limits of clients.
    pub limits: LimitsConfig,
    /// The most memory that batches without an outcome may take.
    pub memory: ByteSize,
    /// A random number, chosen at startup. It is the upper half of each session id.
    pub incarnation: u64,
    /// Topics, brokers and producer ids.
    pub metadata: Metadata,
    /// The partitions with a replica on this broker.
    pub partitions: Registry,
    /// The consumer groups.
    pub consumer_groups: ConsumerGroups,
    /// Renews the certificates of clients; `None` if renewal is manual.
    pub authority: Option<Arc<CertificateAuthority>>,
    /// The clock for deadlines and timestamps.
    pub clock: Arc<dyn Clock>,
    /// Where sessions are counted.
    pub metrics: Arc<Metrics>,
    /// Records traces of single batches; `None` if traces are switched off.
    pub tracer: Option<Tracer>,
    /// The audit log.
    pub audit: Audit,
}

/// Serves client connections.
pub struct Service {
    parts: ServiceParts,
    limits: RwLock<Arc<LimitsConfig>>,
    disks: DiskAdmission,
    quotas: Arc<Quotas>,
    fairness: Arc<Fairness>,
    /// How many sessions there have been since the start.
    sessions: AtomicU64,
    drain: watch::Sender<Option<Duration>>,
    refuses_publishing: AtomicBool,
    /// Whether this broker has not been able to confirm its metadata for too long.
    cut_off: watch::Sender<bool>,
    authorizer: Arc<Authorizer>,
    metrics: Arc<SessionMetrics>,
    log_limits: LogLimits,
    gateway_port: OnceLock<u16>,
    diagnostics: OnceLock<Box<dyn Diagnostics>>,
}

impl fmt::Debug for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Service")
            .field("broker", &self.parts.broker)
            .finish_non_exhaustive()
    }
}

impl Service {
    /// A service that accepts clients.
    #[must_use]
    pub fn new(parts: ServiceParts) -> Arc<Self> {
        let authorizer = Authorizer::new(
            parts.metadata.policy(),
            parts.audit.clone(),
            Arc::clone(&parts.metrics),
            Arc::clone(&parts.clock),
        );
        let account = parts.partitions.memory();
        account.set_bytes_max(Purpose::Producers, parts.memory.get());
        Arc::new(Self {
            disks: DiskAdmission::new(Arc::clone(&parts.clock)),
            quotas: Quotas::new(Arc::clone(&parts.clock), Arc::clone(&parts.metrics)),
            fairness: Fairness::new(parts.metrics.fairness_paced.clone()),
            metrics: SessionMetrics::new(Arc::clone(&parts.metrics)),
            log_limits: LogLimits::default(),
            gateway_port: OnceLock::new(),
            diagnostics: OnceLock::new(),
            limits: RwLock::new(Arc::new(parts.limits.clone())),
            parts,
            sessions: AtomicU64::new(0),
            drain: watch::Sender::new(None),
            refuses_publishing: AtomicBool::new(false),
            cut_off: watch::Sender::new(false),
            authorizer: Arc::new(authorizer),
        })
    }

    /// Asks all present and future clients to go to another broker. Streams may finish what they
    /// have begun within `deadline`; then their connections end by themselves.
    pub fn drain(&self, deadline: Duration) {
        self.drain.send_replace(Some(deadline));
    }

    /// Sets whether batches are refused. They are while the disk is full.
    pub fn refuse_publishing(&self, refuse: bool) {
        self.refuses_publishing.store(refuse, Ordering::Relaxed);
    }

    /// The quotas, with their use of this broker.
    #[must_use]
    pub fn quotas(&self) -> &Arc<Quotas> {
        &self.quotas
    }

    /// The quotas, updated with every change that this broker's metadata has applied.
    pub(super) fn newest_quotas(&self) -> &Arc<Quotas> {
        self.quotas.update(self.topology().quotas());
        &self.quotas
    }

    /// The identities that publish to this broker.
    pub(super) fn fairness(&self) -> &Arc<Fairness> {
        &self.fairness
    }

    /// What clients have done since the start of the broker.
    #[must_use]
    pub fn used_access(&self) -> &AccessRecorder {
        self.authorizer.used()
    }

    /// Decides what clients may do.
    pub(crate) const fn authorizer(&self) -> &Arc<Authorizer> {
        &self.authorizer
    }

    pub(crate) fn set_diagnostics(&self, diagnostics: Box<dyn Diagnostics>) {
        self.diagnostics.get_or_init(|| diagnostics);
    }

    pub(super) fn diagnostics(&self) -> Option<&dyn Diagnostics> {
        self.diagnostics.get().map(Box::as_ref)
    }

    pub(crate) fn set_gateway_port(&self, port: u16) {
        self.gateway_port.get_or_init(|| port);
    }

    pub(super) fn gateway_port(&self) -> Option<u16> {
        self.gateway_port.get().copied()
    }

    pub(super) fn set_cut_off(&self, cut_off: bool) {
        self.cut_off.send_replace(cut_off);
    }

    /// Whether clients are refused because this broker is cut off from the metadata.
    pub(crate) fn is_cut_off(&self) -> bool {
        *self.cut_off.borrow()
    }

    /// Resolves when clients are not served any more because this broker is cut off from the
    /// metadata.
    pub(super) async fn cut_off(&self) {
        let mut cut_off = self.cut_off.subscribe();
        // The sender lives as long as `self`, so the wait cannot fail.
        drop(cut_off.wait_for(|cut_off| *cut_off).await);
    }

    /// Sets the limits of clients. Open connections keep the earlier ones.
    pub(crate) fn set_limits(&self, limits: &LimitsConfig) {
        *self.limits.write() = Arc::new(limits.clone());
    }

    /// Records traces of single batches; `None` if traces are switched off.
    pub(super) fn tracer(&self) -> Option<&Tracer> {
        self.parts.tracer.as_ref()
    }

    /// Limits on log messages that clients can cause.
    pub(super) fn log_limits(&self) -> &LogLimits {
        &self.log_limits
    }

    /// The metrics of all sessions.
    pub(super) fn metrics(&self) -> &Arc<SessionMetrics> {
        &self.metrics
    }

    /// Whether batches are refused because the disk is full.
    pub(super) fn refuses_publishing(&self) -> bool {
        self.refuses_publishing.load(Ordering::Relaxed)
    }

    /// Whether clients are asked to go to another broker.
    pub(super) fn is_draining(&self) -> bool {
        self.drain.borrow().is_some()
    }

    /// Resolves when the drain begins, with the time that clients have to finish.
    pub(super) async fn drained(&self) -> Duration {
        let mut drain = self.drain.subscribe();
        let asked = drain
            .wait_for(Option::is_some)
            .await
            .map(|deadline| *deadline);
        asked.ok().flatten().unwrap_or_default()
    }

    /// An id for one more session, unique across all starts of all brokers.
    pub(super) fn next_session(&self) -> SessionId {
        let number = self.sessions.fetch_add(1, Ordering::Relaxed);
        SessionId::new(u128::from(self.parts.incarnation) << 64 | u128::from(number))
    }

    /// The partition, if a replica of it is open on this broker.
    pub(super) fn partition(&self, topic: TopicId, partition: PartitionId) -> Option<Partition> {
        self.parts.partitions.get(topic, partition)
    }

    /// The last known leader of a Raft group, and its term.
    pub(super) fn leader_of(&self, group: GroupId) -> Option<PartitionLeader> {
        self.parts.metadata.leader_of(group)
    }

    /// A number that increases whenever a partition gets another leader.
    pub(super) fn leaders_version(&self) -> watch::Receiver<u64> {
        self.parts.metadata.leaders().changed()
    }

    /// The Raft groups whose leader may have changed after the cursor, which moves to the end.
    pub(super) fn changed_groups(&self, cursor: &mut ChangeCursor) -> Vec<GroupId> {
        self.parts.metadata.leaders().changed_since(cursor)
    }

    /// The other brokers that clients may connect to, in the order of their ids.
    pub(super) fn successors(&self) -> Vec<BrokerId> {
        let topology = self.topology();
        let others = topology.brokers().iter().filter(|(id, broker)| {
            **id != self.parts.broker && broker.may_lead() && !broker.client_address.is_empty()
        });
        others.map(|(id, _)| *id).collect()
    }

    /// The principal that a producer id was assigned to.
    pub(super) fn owner_of(&self, producer: ProducerId) -> Option<PrincipalKey> {
        self.parts.metadata.owner_of(producer)
    }

    /// The topics and brokers at this moment.
    pub(super) fn topology(&self) -> Arc<Topology> {
        self.parts.metadata.topology()
    }

    /// Topics, brokers and producer ids.
    pub(crate) fn metadata(&self) -> &Metadata {
        &self.parts.metadata
    }

    pub(crate) fn consumer_groups(&self) -> &ConsumerGroups {
        &self.parts.consumer_groups
    }

    /// Renews the certificates of clients; `None` if renewal is manual.
    pub(super) fn authority(&self) -> Option<&CertificateAuthority> {
        self.parts.authority.as_deref()
    }

    /// The limits of clients.
    pub(super) fn limits(&self) -> Arc<LimitsConfig> {
        Arc::clone(&self.limits.read())
    }

    /// The broker's account of memory.
    pub(crate) fn memory(&self) -> &MemoryAccount {
        self.parts.partitions.memory()
    }

    /// Admits batches to the disks.
    pub(super) const fn disks(&self) -> &DiskAdmission {
        &self.disks
    }

    /// The clock for deadlines and timestamps.
    pub(super) fn clock(&self) -> &Arc<dyn Clock> {
        &self.parts.clock
    }

    /// The cluster's name.
    pub(super) fn cluster(&self) -> &str {
        &self.parts.cluster
    }

    /// The id of this broker.
    pub(super) fn broker(&self) -> BrokerId {
        self.parts.broker
    }

    /// The largest batch a client may publish, in bytes.
    pub(super) fn batch_bytes_max(&self) -> u32 {
        u32::try_from(self.parts.limits.batch_bytes_max.get()).unwrap_or(u32::MAX)
    }
}
