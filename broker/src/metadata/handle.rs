//! The handle through which the rest of the broker reads and changes the metadata.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use quorate_protocol::quantity::counted;
use quorate_protocol::{
    BrokerId, ClusterStatus, ClusterStatusRequest, CreateTopic, DeleteTopic, ErrorCode, GroupId,
    InitProducer, ProducerEpoch, ProducerGranted, ProducerId, Term, TopicCreated, TopicDeleted,
    TopicId, TopicName,
};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::auth::PrincipalKey;
use crate::clock::Clock;
use crate::metadata::balancer::task::Balancer;
use crate::metadata::error::MetadataError;
use crate::metadata::history::state::HistoryEntry;
use crate::metadata::producers::state::{NamedProducer, ProducerIdBlock};
use crate::metadata::quorum::propose::Proposer;
use crate::metadata::reconciler::context::ReconcilerContext;
use crate::metadata::reconciler::new_replicas::check_only_replicas;
use crate::metadata::reports::cluster_status::StatusBuilder;
use crate::metadata::reports::counts::KeptCounts;
use crate::metadata::reports::follower_reads::FollowerReads;
use crate::metadata::reports::leaders::Leaders;
use crate::metadata::reports::peer_requests::PeerRequestHandler;
use crate::metadata::settings::{Config, Entropy, LocalStatus};
use crate::metadata::state::command::Command;
use crate::metadata::state::effect::Effect;
use crate::metadata::state::limits::REPLICAS_DEFAULT;
use crate::metadata::state::machine::AppliedMetadata;
use crate::metadata::state::topology::{Topic, Topology};
use crate::metadata::topics::validate;
use crate::metadata::topics::validate::Limits;
use crate::metadata::zones::status::ZoneWatch;
use crate::partition::Registry;

/// How long a request waits for the partitions of a new topic. A client that sends earlier has to
/// retry.
const WAIT_TIME_MAX: Duration = Duration::from_secs(3);
/// Principals for which unused producer ids are cached.
const ID_BLOCKS_MAX: usize = 4_096;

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
    pub(super) id_blocks: Mutex<BTreeMap<PrincipalKey, ProducerIdBlock>>,
    pub(super) reconciled_epoch: watch::Receiver<u64>,
    pub(super) context: ReconcilerContext,
    pub(super) zones: Arc<ZoneWatch>,
    pub(super) follower_reads: Arc<FollowerReads>,
    pub(super) balancer: Balancer,
    /// Answers requests of other brokers for as long as this handle lives.
    pub(super) _peer_requests: Arc<PeerRequestHandler>,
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

    /// A handle whose changes are recorded in the cluster's history. Feature level 1 has no
    /// history.
    #[must_use]
    pub fn noting(&self, entry: HistoryEntry) -> Self {
        let kept = self.shared.applied.feature_level() > 1;
        Self {
            shared: Arc::clone(&self.shared),
            entry: kept.then(|| Arc::new(entry.clipped())),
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

    /// A counter that increases when the leader of any partition changes.
    #[must_use]
    pub fn leaders_changed(&self) -> watch::Receiver<u64> {
        self.shared.leaders.changed()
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
            zones: &shared.zones,
            clock: shared.clock.as_ref(),
        };
        builder.status(request)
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

    /// The principal that may use a producer id.
    #[must_use]
    pub fn owner_of(&self, producer: ProducerId) -> Option<PrincipalKey> {
        self.shared
            .applied
            .state
            .read()
            .producers
            .owner_of(producer)
    }

    /// Whether a producer id is so old that the metadata has dropped its owner.
    pub(crate) fn has_dropped(&self, producer: ProducerId) -> bool {
        self.shared
            .applied
            .state
            .read()
            .producers
            .is_dropped(producer)
    }

    /// Creates a topic and waits up to 3 s until its partitions have leaders.
    ///
    /// # Errors
    /// The request is not valid, the topic exists, or the change was not committed.
    pub async fn create_topic(&self, request: &CreateTopic) -> Result<TopicCreated, MetadataError> {
        self.create_topic_as(request, |command| command).await
    }

    pub(super) async fn create_topic_as(
        &self,
        request: &CreateTopic,
        wrap: impl FnOnce(Command) -> Command,
    ) -> Result<TopicCreated, MetadataError> {
        let limits = &self.shared.limits();
        let name = validate::topic_name(request.name.as_str())?;
        validate::counts(request.partitions, request.replicas, limits)?;
        let settings = validate::settings(&request.settings, limits)?;
        let settings = self.with_supported_cap(settings).await?;
        if settings.is_compacted() {
            self.require_feature_level(2).await?;
        }
        if let Some(found) = self.topology().topic_named(&name)
            && request.if_not_exists
        {
            return Ok(created(found, false));
        }
        validate::new_name(name.as_str())?;
        self.check_limits(&name, request)?;
        self.check_brokers_up(&name, request.replicas)?;
        let command = Command::CreateTopic {
            id: TopicId::new((self.shared.entropy)()),
            name: name.clone(),
            partitions: request.partitions,
            replicas: request.replicas,
            settings,
            segment_bytes: self.shared.registry.segment_bytes(),
        };
        let command = self.shared.context.placed(wrap(command));
        // The proposal reports why a command cannot be applied.
        if self
            .topology()
            .brokers
            .values()
            .any(|broker| broker.draining)
            && let Ok((before, after)) = self.shared.context.simulate(command.clone())
        {
            check_only_replicas(&before, &after)?;
        }
        if request.dry_run {
            let replicas = self.shared.applied.state.read().check_create(
                &name,
                request.partitions,
                request.replicas,
            )?;
            let replicas = u32::try_from(replicas).unwrap_or(u32::MAX);
            let id = TopicId::new(0);
            let partitions = request.partitions;
            return Ok(TopicCreated {
                id,
                partitions,
                replicas,
                created: false,
            });
        }
        match self.propose(command).await {
            Ok(Effect::TopicCreated { id, epoch }) => {
                Ok(self.wait_for_topic_created(id, epoch, request).await)
            }
            Err(error) if error.code == ErrorCode::ALREADY_EXISTS && request.if_not_exists => {
                let found = self.wait_for_topic(&name).await;
                found.map(|topic| created(&topic, false)).ok_or(error)
            }
            Ok(_) => Err(unexpected_effect()),
            Err(error) => Err(error),
        }
    }

    /// Deletes a topic. Its records are removed from the disks afterwards.
    ///
    /// # Errors
    /// There is no such topic, or the change was not committed.
    pub async fn delete_topic(&self, request: &DeleteTopic) -> Result<TopicDeleted, MetadataError> {
        let name = validate::topic_name(request.name.as_str())?;
        if request.dry_run {
            let topology = self.topology();
            let topic = topology
                .topic_named(&name)
                .ok_or_else(|| MetadataError::unknown_topic(name.as_str()))?;
            return Ok(TopicDeleted { id: topic.id });
        }
        match self.propose(Command::DeleteTopic { name }).await? {
            Effect::TopicDeleted { id, epoch } => {
                self.wait_briefly(async {
                    self.wait_for_epoch(epoch).await;
                    self.wait_for_local_replicas(epoch).await;
                })
                .await;
                Ok(TopicDeleted { id })
            }
            _ => Err(unexpected_effect()),
        }
    }

    /// Gives a principal a producer id and epoch, or confirms the ones it has.
    ///
    /// # Errors
    /// The id belongs to another principal or is not current, a limit is reached, or the change was
    /// not committed.
    pub async fn init_producer(
        &self,
        principal: PrincipalKey,
        request: &InitProducer,
    ) -> Result<ProducerGranted, MetadataError> {
        let name = request.name.as_ref().map(|name| name.as_str());
        if let Some((producer, epoch)) = request.resume {
            return self.resume_producer(principal, name, producer, epoch).await;
        }
        let fresh = self.new_producer_id(principal).await?;
        let Some(name) = name else {
            return Ok(ProducerGranted {
                producer: fresh,
                epoch: ProducerEpoch::new(0),
            });
        };
        let command = Command::ClaimProducerName {
            principal,
            name: name.to_owned(),
            candidate: fresh,
        };
        match self.propose(command).await? {
            Effect::Producer(named) => Ok(ProducerGranted {
                producer: named.producer,
                epoch: named.epoch,
            }),
            _ => Err(unexpected_effect()),
        }
    }

    /// Goes through the log: the state that this broker has applied may be out of date.
    async fn resume_producer(
        &self,
        principal: PrincipalKey,
        name: Option<&str>,
        producer: ProducerId,
        epoch: ProducerEpoch,
    ) -> Result<ProducerGranted, MetadataError> {
        let command = Command::ResumeProducer {
            principal,
            name: name.map(str::to_owned),
            producer,
            epoch,
        };
        match self.propose(command).await? {
            Effect::Producer(NamedProducer { producer, epoch }) => {
                Ok(ProducerGranted { producer, epoch })
            }
            _ => Err(unexpected_effect()),
        }
    }

    async fn new_producer_id(&self, principal: PrincipalKey) -> Result<ProducerId, MetadataError> {
        let cached = self
            .shared
            .id_blocks
            .lock()
            .get_mut(&principal)
            .and_then(ProducerIdBlock::take);
        let is_recent = |id: &ProducerId| self.shared.applied.state.read().producers.is_recent(*id);
        if let Some(producer) = cached.filter(is_recent) {
            return Ok(producer);
        }
        let Effect::ProducerIds(mut block) = self
            .propose(Command::AllocateProducerIds { principal })
            .await?
        else {
            return Err(unexpected_effect());
        };
        let producer = block.take().ok_or_else(unexpected_effect)?;
        let mut id_blocks = self.shared.id_blocks.lock();
        // Dropping cached ids only leaves gaps in the numbering.
        if id_blocks.len() >= ID_BLOCKS_MAX {
            id_blocks.clear();
        }
        id_blocks.insert(principal, block);
        Ok(producer)
    }

    pub(super) async fn propose(&self, command: Command) -> Result<Effect, MetadataError> {
        let command = command.noted(self.entry.as_deref());
        self.shared.proposer.propose(&command).await
    }

    /// Checks the limits for topics, and for partitions on this broker.
    fn check_limits(&self, name: &TopicName, request: &CreateTopic) -> Result<(), MetadataError> {
        let limits = &self.shared.limits();
        let topics = u32::try_from(self.topology().topics().count()).unwrap_or(u32::MAX);
        if topics >= limits.topics_max {
            let most = limits.topics_max;
            let detail =
                format!("the cluster has {topics} topics of at most {most} (limits.topics_max)");
            return Err(MetadataError::new(ErrorCode::QUOTA_EXCEEDED, detail));
        }
        self.check_partition_limit(name, request.partitions)
    }

    /// Checks the limit for partitions on this broker before a topic gets more of them.
    pub(super) fn check_partition_limit(
        &self,
        name: &TopicName,
        added: u32,
    ) -> Result<(), MetadataError> {
        let most = self.shared.limits().partitions_max;
        let held = self.topology().replicas_of(self.shared.config.id);
        let held = u32::try_from(held).unwrap_or(u32::MAX);
        if added == 0 || held.saturating_add(added) <= most {
            return Ok(());
        }
        let detail = format!(
            "topic {name} asks for {}, but this broker already has {held} of at most {most} (limits.partitions_max)",
            counted(added, "partition")
        );
        Err(MetadataError::new(ErrorCode::QUOTA_EXCEEDED, detail))
    }

    /// Waits until clients can use the new topic. This broker may apply the creation a moment
    /// later, and the topic may already be deleted again.
    async fn wait_for_topic_created(
        &self,
        id: TopicId,
        epoch: u64,
        request: &CreateTopic,
    ) -> TopicCreated {
        self.wait_for_partitions(id, epoch).await;
        let topology = self.topology();
        let brokers = u32::try_from(topology.brokers().len()).unwrap_or(u32::MAX);
        let asked = || TopicCreated {
            id,
            partitions: request.partitions,
            replicas: match request.replicas {
                0 => REPLICAS_DEFAULT.min(brokers),
                replicas => replicas,
            },
            created: true,
        };
        let topic = topology.topic(id);
        topic.map_or_else(asked, |topic| created(topic, true))
    }

    /// Waits briefly until this broker has applied a change of a topic, and its partitions have leaders.
    pub(super) async fn wait_for_partitions(&self, id: TopicId, epoch: u64) {
        self.wait_briefly(async {
            self.wait_for_epoch(epoch).await;
            if let Some(topic) = self.topology().topic(id) {
                self.wait_for_leaders(topic).await;
            }
            self.wait_for_local_replicas(epoch).await;
        })
        .await;
    }

    /// Waits at most [`WAIT_TIME_MAX`]. A client that sends too early is told to retry.
    async fn wait_briefly(&self, partitions: impl Future<Output = ()>) {
        if timeout(WAIT_TIME_MAX, partitions).await.is_err() {
            tracing::warn!("partitions not ready in time; clients have to retry");
        }
    }

    /// Resolves when this broker's replica of group 0 has failed. No metadata can be changed here
    /// after that. Cancel safe.
    pub async fn halted(&self) {
        let mut status = self.shared.proposer.group().watch();
        // The channel also closes after an orderly shutdown.
        drop(status.wait_for(|status| status.poisoned).await);
    }

    /// Resolves when this broker knows a leader of group 0, or when it knows none. Cancel safe.
    pub async fn leader_known(&self, known: bool) {
        let mut status = self.shared.proposer.group().watch();
        let reached = status.wait_for(|status| status.leader.is_some() == known);
        if reached.await.is_err() {
            // The broker stops.
            std::future::pending().await
        }
    }

    /// Resolves when this broker has been removed from its cluster. Cancel safe.
    pub async fn removed(&self) {
        let mut removed = self.shared.context.removed.subscribe();
        // The sender lives as long as `self`, so the wait cannot fail.
        drop(removed.wait_for(|removed| *removed).await);
    }

    /// Waits until this broker has applied the creation of an existing topic.
    async fn wait_for_topic(&self, name: &TopicName) -> Option<Arc<Topic>> {
        let mut topology = self.watch();
        let known = topology.wait_for(|topology| topology.topic_named(name).is_some());
        drop(timeout(WAIT_TIME_MAX, known).await);
        self.topology().topic_named(name).cloned()
    }

    async fn wait_for_epoch(&self, epoch: u64) {
        let mut topology = self.watch();
        // The sender lives as long as `self`, so the wait cannot fail.
        drop(
            topology
                .wait_for(|topology| topology.epoch() >= epoch)
                .await,
        );
    }

    /// Resolves once each partition has a leader that accepts batches.
    async fn wait_for_leaders(&self, topic: &Topic) {
        let leaders = &self.shared.leaders;
        let mut changed = leaders.changed();
        let mut partitions = topic.partitions.iter();
        while !partitions.all(|assignment| leaders.is_served(assignment.group)) {
            drop(changed.changed().await);
            partitions = topic.partitions.iter();
        }
    }

    pub(super) async fn wait_for_local_replicas(&self, epoch: u64) {
        let mut reconciled_epoch = self.shared.reconciled_epoch.clone();
        // The sender is dropped only when the broker stops; then there is nothing left to wait for.
        drop(reconciled_epoch.wait_for(|reached| *reached >= epoch).await);
    }

    /// The partitions of this broker.
    #[must_use]
    pub fn registry(&self) -> &Registry {
        &self.shared.registry
    }
}

fn created(topic: &Topic, created: bool) -> TopicCreated {
    let count = |length| u32::try_from(length).unwrap_or(u32::MAX);
    TopicCreated {
        id: topic.id,
        partitions: count(topic.partitions.len()),
        replicas: count(topic.replica_count()),
        created,
    }
}

pub(super) fn unexpected_effect() -> MetadataError {
    MetadataError::new(
        ErrorCode::INTERNAL,
        "unexpected effect of a metadata command".to_owned(),
    )
}
