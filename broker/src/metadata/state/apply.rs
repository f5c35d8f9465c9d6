//! The state that the commands of group 0 produce.
//!
//! Invariants: the state depends only on the applied commands and their order; the ids of Raft
//! groups and replicas are never reused.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_protocol::quantity::counted;
use quorate_protocol::{
    BrokerId, ByteSize, ClusterId, ErrorCode, FEATURE_LEVELS, GroupId, GroupTag, ProducerEpoch,
    ProducerId, ReplicaId, TopicId, TopicName, TopicSettings,
};

use crate::auth::PrincipalKey;
use crate::config::PeerSeed;
use crate::metadata::access::trial::AccessTrial;
use crate::metadata::error::MetadataError;
use crate::metadata::history::state::History;
use crate::metadata::join_tokens::state::JoinTokens;
use crate::metadata::placement::choice::Placement;
use crate::metadata::placement::conditions::BrokerConditions;
use crate::metadata::placement::replica_counts::ReplicaCounts;
use crate::metadata::producers::state::{IdsExhausted, NamedProducer, ProducerIds, RANGES_LEVEL};
use crate::metadata::state::command::{Command, LoggedCommand};
use crate::metadata::state::effect::Effect;
use crate::metadata::state::encoding::clipped;
use crate::metadata::state::limits::{
    DELETED_MAX, PARTITIONS_TOTAL_MAX, PROPOSERS_MAX, REPLICAS_DEFAULT, TOPICS_MAX, to_usize,
};
use crate::metadata::state::topology::{
    AssignedReplica, Assignment, BrokerRecord, Registration, Topic, Topology,
};

/// The first replica id to allocate. Lower ids are reserved for the replicas of group 0 on the
/// bootstrap brokers, which use their broker ids.
const FIRST_REPLICA: u64 = 1 << 16;

/// The feature level from which brokers know [`Command::Placed`].
pub(crate) const PLACEMENT_LEVEL: u16 = 3;

/// A deleted Raft group of which some brokers still have files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DeletedGroup {
    pub(crate) tag: GroupTag,
    pub(crate) holders: BTreeMap<BrokerId, ReplicaId>,
}

/// The newest command of a broker, and its outcome.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LastCommand {
    pub(crate) incarnation: u64,
    pub(crate) sequence: u64,
    pub(crate) outcome: Result<Effect, MetadataError>,
}

/// The replicated state of group 0.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct State {
    /// The cluster's feature level. It never falls.
    pub(crate) feature_level: u16,
    pub(crate) topology: Arc<Topology>,
    /// Id of the newest consumer group.
    pub(crate) last_consumer_group: u32,
    pub(crate) join_tokens: JoinTokens,
    /// The newest time that a broker has put into the certificate of a client, as Unix time in microseconds.
    pub(crate) last_issued_us: u64,
    pub(crate) access_trial: Option<AccessTrial>,
    pub(crate) history: History,
    /// The first voters of group 0.
    pub(crate) initial_voters: Vec<ReplicaId>,
    pub(crate) next_group: u32,
    pub(crate) next_replica: u64,
    pub(crate) deleted: BTreeMap<GroupId, DeletedGroup>,
    pub(crate) producers: ProducerIds,
    pub(crate) proposers: BTreeMap<BrokerId, LastCommand>,
    pub(crate) replica_counts: ReplicaCounts,
}

impl Default for State {
    fn default() -> Self {
        Self {
            feature_level: *FEATURE_LEVELS.start(),
            topology: Arc::default(),
            last_consumer_group: 0,
            join_tokens: JoinTokens::default(),
            last_issued_us: 0,
            access_trial: None,
            history: History::default(),
            initial_voters: Vec::new(),
            next_group: 1,
            next_replica: FIRST_REPLICA,
            deleted: BTreeMap::new(),
            producers: ProducerIds::default(),
            proposers: BTreeMap::new(),
            replica_counts: ReplicaCounts::default(),
        }
    }
}

impl State {
    /// Applies a command once, even if it was sent several times. A command older than the newest
    /// one of its broker is refused: that broker has abandoned it.
    pub(crate) fn apply_once(&mut self, logged: LoggedCommand) -> Result<Effect, MetadataError> {
        let LoggedCommand {
            command_id,
            command,
        } = logged;
        let sent = (command_id.incarnation, command_id.sequence);
        if let Some(last) = self.proposers.get(&command_id.broker) {
            let newest = (last.incarnation, last.sequence);
            if sent == newest {
                return last.outcome.clone();
            }
            if sent < newest {
                let detail = format!(
                    "broker {} has already sent a newer command",
                    command_id.broker
                );
                return Err(MetadataError::new(ErrorCode::INCARNATION_FENCED, detail));
            }
        }
        let outcome = self.apply(command).map_err(|mut error| {
            error.detail.truncate(clipped(&error.detail).len());
            error
        });
        let last = LastCommand {
            incarnation: command_id.incarnation,
            sequence: command_id.sequence,
            outcome: outcome.clone(),
        };
        if self.proposers.len() >= PROPOSERS_MAX {
            let members = &self.topology.brokers;
            self.proposers
                .retain(|broker, _| members.contains_key(broker));
        }
        self.proposers.insert(command_id.broker, last);
        outcome
    }

    /// Applies one command. A refused command changes nothing.
    pub(crate) fn apply(&mut self, command: Command) -> Result<Effect, MetadataError> {
        self.apply_with(command, None)
    }

    /// `conditions`: those of the enclosing [`Command::Placed`].
    pub(in crate::metadata) fn apply_with(
        &mut self,
        command: Command,
        conditions: Option<&BrokerConditions>,
    ) -> Result<Effect, MetadataError> {
        match command {
            Command::Placed { .. } if self.feature_level < PLACEMENT_LEVEL => {
                Err(MetadataError::needs_higher_level(self.feature_level))
            }
            Command::Placed {
                conditions,
                command,
            } => self.apply_with(*command, Some(&conditions)),
            Command::InitCluster { voters, seeds } => Ok(self.init_cluster(voters, seeds)),
            Command::SetClusterId(id) => Ok(self.set_cluster_id(id)),
            Command::RegisterBroker { id, registration } => self.register_broker(id, registration),
            Command::CreateTopic {
                id,
                name,
                partitions,
                replicas,
                settings,
                segment_bytes,
            } => {
                let topic = NewTopic {
                    id,
                    name,
                    partitions,
                    replicas,
                    settings,
                    segment_bytes,
                };
                self.create_topic(topic, conditions)
            }
            Command::CreateCopy { source, topic } => self.create_copy(source, *topic, conditions),
            Command::PromoteCopy(id) => self.promote_copy(id),
            Command::DeleteTopic { name } => self.delete_topic(&name),
            Command::ReplicasCreated { broker, replicas } => {
                Ok(self.mark_created(broker, &replicas))
            }
            Command::ReplicasRemoved { broker, replicas } => {
                Ok(self.mark_removed(broker, &replicas))
            }
            Command::Plan(command) => self.apply_plan(command, conditions),
            Command::Balance(command) => self.apply_balance(command),
            Command::RaiseLevel { level } => Ok(self.raise_level(level)),
            Command::Group(command) => self.apply_group(command),
            Command::Access(change) => self.change_access(change),
            Command::AccessTrial(change) => self.change_trial(change),
            Command::Revocation(change) => self.change_revocation(change),
            Command::Gateway(change) => self.change_gateway_tokens(change),
            Command::Credential(change) => self.change_credentials(change),
            Command::Quota(change) => self.change_quota(&change),
            Command::Noted { entry, command } => {
                self.apply(*command).inspect(|_| self.history.add(entry))
            }
            Command::JoinToken(change) => self.change_join_tokens(change),
            Command::AlterTopic { id, change, down } => {
                self.alter_topic(id, &change, &down, conditions)
            }
            Command::AllocateProducerIds { principal } => self.allocate_producer_ids(principal),
            Command::ClaimProducerName {
                principal,
                name,
                candidate,
            } => self.claim_producer_name(principal, &name, candidate),
            Command::ResumeProducer {
                principal,
                name,
                producer,
                epoch,
            } => self.resume_producer(principal, name.as_deref(), producer, epoch),
        }
    }

    fn raise_level(&mut self, level: u16) -> Effect {
        self.enable_balancing(level);
        self.feature_level = self.feature_level.max(level);
        self.upgrade_groups();
        self.unchanged()
    }

    fn allocate_producer_ids(&mut self, principal: PrincipalKey) -> Result<Effect, MetadataError> {
        let block = match self.feature_level >= RANGES_LEVEL {
            true => self.producers.allocate_in_range(principal),
            false => self.producers.allocate_block(principal),
        };
        block.map(Effect::ProducerIds).map_err(exhausted_error)
    }

    fn claim_producer_name(
        &mut self,
        principal: PrincipalKey,
        name: &str,
        candidate: ProducerId,
    ) -> Result<Effect, MetadataError> {
        let claimed = self.producers.claim(principal, name, candidate);
        claimed.map(Effect::Producer).map_err(exhausted_error)
    }

    /// Returns the number of replicas for a new topic, or why it cannot be created.
    pub(crate) fn check_create(
        &self,
        name: &TopicName,
        partitions: u32,
        replicas: u32,
    ) -> Result<usize, MetadataError> {
        if self.topology.names.contains_key(name) {
            let detail = format!("topic {name} already exists");
            return Err(MetadataError::new(ErrorCode::ALREADY_EXISTS, detail));
        }
        if self.topology.topics.len() >= TOPICS_MAX {
            let detail = format!("the cluster has {TOPICS_MAX} topics: delete one first");
            return Err(MetadataError::new(ErrorCode::QUOTA_EXCEEDED, detail));
        }
        let partitions = usize::try_from(partitions).unwrap_or(usize::MAX);
        let held = self.topology.partition_count();
        if held.saturating_add(partitions) > PARTITIONS_TOTAL_MAX {
            let detail = format!(
                "topic {name} asks for {}, but the cluster already has {held} of at most {PARTITIONS_TOTAL_MAX}",
                counted(partitions, "partition")
            );
            return Err(MetadataError::new(ErrorCode::QUOTA_EXCEEDED, detail));
        }
        let brokers = self.brokers_for_new_replicas().len();
        let wanted = match usize::try_from(replicas) {
            Ok(0) => to_usize(REPLICAS_DEFAULT).min(brokers),
            Ok(wanted) => wanted,
            Err(_) => usize::MAX,
        };
        if wanted > brokers || wanted == 0 {
            let detail = format!(
                "topic {name} asks for {wanted} replicas, but the cluster has {brokers} broker(s)"
            );
            return Err(MetadataError::new(ErrorCode::INVALID_ARGUMENT, detail));
        }
        Ok(wanted)
    }

    fn init_cluster(&mut self, voters: Vec<ReplicaId>, seeds: Vec<PeerSeed>) -> Effect {
        if !self.initial_voters.is_empty() {
            return self.unchanged();
        }
        self.initial_voters = voters;
        let epoch = self.update_topology(|topology| {
            for PeerSeed { id, name, address } in seeds {
                let broker = BrokerRecord {
                    name,
                    client_address: String::new(),
                    peer_address: address,
                    replica: initial_replica(id),
                    storage: None,
                    draining: false,
                    leaving: false,
                };
                topology.brokers.insert(id, broker);
            }
        });
        Effect::Applied { epoch }
    }

    fn set_cluster_id(&mut self, id: ClusterId) -> Effect {
        if self.topology.cluster_id.is_none() {
            self.update_topology(|topology| topology.cluster_id = Some(id));
        }
        self.unchanged()
    }

    fn register_broker(
        &mut self,
        id: BrokerId,
        registration: Registration,
    ) -> Result<Effect, MetadataError> {
        let Some(known) = self.topology.brokers.get(&id) else {
            return Err(not_member(id));
        };
        if known
            .storage
            .is_some_and(|known| known != registration.storage)
        {
            let detail = format!(
                "broker {id} has a different data directory than before: bring back the old one, or \
                 run `quorate cluster replace {id}` and start it with --replace"
            );
            return Err(MetadataError::new(ErrorCode::NOT_MEMBER, detail));
        }
        let Registration {
            name,
            client_address,
            peer_address,
            storage,
        } = registration;
        let broker = BrokerRecord {
            name,
            client_address,
            peer_address,
            storage: Some(storage),
            ..known.clone()
        };
        if *known == broker {
            return Ok(self.unchanged());
        }
        let epoch = self.update_topology(|topology| {
            topology.brokers.insert(id, broker);
        });
        Ok(Effect::Applied { epoch })
    }

    pub(crate) fn unchanged(&self) -> Effect {
        Effect::Applied {
            epoch: self.topology.epoch,
        }
    }

    fn create_topic(
        &mut self,
        topic: NewTopic,
        conditions: Option<&BrokerConditions>,
    ) -> Result<Effect, MetadataError> {
        let NewTopic {
            id,
            name,
            partitions,
            replicas,
            settings,
            segment_bytes,
        } = topic;
        let has_default = replicas == 0 && conditions.is_some();
        let replicas = self.check_create(&name, partitions, replicas)?;
        let enough = self.next_group.checked_add(partitions).is_some();
        if !enough || self.topology.topics.contains_key(&id) {
            let detail = "no numbers are left for new groups or topics".to_owned();
            return Err(MetadataError::new(ErrorCode::INTERNAL, detail));
        }
        let mut placement = self.placement(self.brokers_for_new_replicas(), conditions);
        let partitions = self.new_assignments(id, to_usize(partitions), replicas, &mut placement);
        let epoch = self.topology.epoch + 1;
        let topic = Arc::new(Topic {
            id,
            name: name.clone(),
            epoch,
            settings,
            segment_bytes,
            partitions,
        });
        let epoch = self.update_topology(|topology| {
            topology.names.insert(name, id);
            topology.topics.insert(id, topic);
            topology.default_replicas.extend(has_default.then_some(id));
        });
        Ok(Effect::TopicCreated { id, epoch })
    }

    /// A placement on `brokers`. Without `conditions`, the rule of feature levels 1 and 2 applies.
    pub(in crate::metadata) fn placement(
        &mut self,
        brokers: BTreeSet<BrokerId>,
        conditions: Option<&BrokerConditions>,
    ) -> Placement {
        self.replica_counts.update(&self.topology);
        Placement::new(&self.topology, &self.replica_counts, brokers, conditions)
    }

    /// Places new partitions. The caller has checked that there are enough brokers.
    pub(in crate::metadata) fn new_assignments(
        &mut self,
        topic: TopicId,
        partitions: usize,
        replicas: usize,
        placement: &mut Placement,
    ) -> Vec<Assignment> {
        let (slots, excluded) = (vec![None; replicas], BTreeSet::new());
        let assignments = (0..partitions).map_while(|_| {
            let brokers = placement.place(GroupId::new(self.next_group), &[], &slots, &excluded)?;
            Some(self.new_assignment(topic, brokers))
        });
        assignments.collect()
    }

    fn new_assignment(&mut self, topic: TopicId, brokers: Vec<BrokerId>) -> Assignment {
        let group = GroupId::new(self.next_group);
        self.next_group += 1;
        let replicas = brokers.into_iter().map(|broker| {
            let replica = ReplicaId::new(self.next_replica);
            self.next_replica += 1;
            AssignedReplica {
                broker,
                replica,
                created: false,
            }
        });
        let replicas: Vec<_> = replicas.collect();
        Assignment {
            group,
            tag: tag_of(topic),
            initial_voters: replicas.iter().map(|held| held.replica).collect(),
            replicas,
            moving: None,
        }
    }

    fn delete_topic(&mut self, name: &TopicName) -> Result<Effect, MetadataError> {
        let Some(topic) = self.topology.topic_named(name).cloned() else {
            return Err(MetadataError::unknown_topic(name.as_str()));
        };
        if self.deleted.len().saturating_add(topic.partitions.len()) > DELETED_MAX {
            let detail = "too many deleted partitions still have files on brokers: check whether \
             a broker is down";
            return Err(MetadataError::new(
                ErrorCode::QUOTA_EXCEEDED,
                detail.to_owned(),
            ));
        }
        for assignment in &topic.partitions {
            let all = assignment.replicas.iter().chain(assignment.planned());
            let holders = all.map(|held| (held.broker, held.replica));
            let deleted = self
                .deleted
                .entry(assignment.group)
                .or_insert(DeletedGroup {
                    tag: assignment.tag,
                    holders: BTreeMap::new(),
                });
            deleted.holders.extend(holders);
        }
        self.forget_partitions(&topic.partitions);
        let epoch = self.update_topology(|topology| {
            topology.names.remove(name);
            topology.topics.remove(&topic.id);
            topology.default_replicas.remove(&topic.id);
            Arc::make_mut(&mut topology.copies).remove(&topic.id);
        });
        Ok(Effect::TopicDeleted {
            id: topic.id,
            epoch,
        })
    }

    /// Does not change the epoch, since clients do not see this.
    fn mark_created(&mut self, broker: BrokerId, replicas: &[(GroupId, ReplicaId)]) -> Effect {
        let reported: BTreeMap<_, _> = replicas.iter().copied().collect();
        let topology = Arc::make_mut(&mut self.topology);
        for topic in topology.topics.values_mut() {
            let mut all = topic.partitions.iter();
            if !all.any(|assignment| reported.contains_key(&assignment.group)) {
                continue;
            }
            for assignment in &mut Arc::make_mut(topic).partitions {
                let created = reported.get(&assignment.group).copied();
                let planned = assignment
                    .moving
                    .iter_mut()
                    .flat_map(|moving| &mut moving.to);
                for held in assignment.replicas.iter_mut().chain(planned) {
                    held.created |= held.broker == broker && Some(held.replica) == created;
                }
            }
        }
        Effect::Applied {
            epoch: topology.epoch,
        }
    }

    fn mark_removed(&mut self, broker: BrokerId, replicas: &[(GroupId, ReplicaId)]) -> Effect {
        for (group, replica) in replicas {
            let Some(deleted) = self.deleted.get_mut(group) else {
                continue;
            };
            if deleted.holders.get(&broker) == Some(replica) {
                deleted.holders.remove(&broker);
            }
            if deleted.holders.is_empty() {
                self.deleted.remove(group);
            }
        }
        self.unchanged()
    }

    pub(crate) fn update_topology(&mut self, edit: impl FnOnce(&mut Topology)) -> u64 {
        let topology = Arc::make_mut(&mut self.topology);
        topology.epoch += 1;
        edit(topology);
        topology.epoch
    }

    /// Checks that a producer may continue with its id and epoch.
    fn resume_producer(
        &self,
        principal: PrincipalKey,
        name: Option<&str>,
        producer: ProducerId,
        epoch: ProducerEpoch,
    ) -> Result<Effect, MetadataError> {
        if self.producers.owner_of(producer) != Some(principal) {
            let detail = format!("producer {producer} belongs to another principal");
            return Err(MetadataError::new(ErrorCode::AUTHORIZATION_FAILED, detail));
        }
        let current = match name {
            Some(name) => self.producers.named(principal, name),
            None if self.producers.is_named(principal, producer) => None,
            None => Some(NamedProducer {
                producer,
                epoch: ProducerEpoch::new(0),
            }),
        };
        if current == Some(NamedProducer { producer, epoch }) {
            return Ok(Effect::Producer(NamedProducer { producer, epoch }));
        }
        let detail = format!("producer {producer} with epoch {epoch} is fenced by a newer one");
        Err(MetadataError::new(ErrorCode::PRODUCER_FENCED, detail))
    }
}

struct NewTopic {
    id: TopicId,
    name: TopicName,
    partitions: u32,
    /// 0: the default.
    replicas: u32,
    settings: TopicSettings,
    segment_bytes: ByteSize,
}

/// The incarnation of a topic's Raft groups. Half of the random topic id is enough to tell topics
/// apart.
fn tag_of(topic: TopicId) -> GroupTag {
    GroupTag::new(u64::try_from(topic.get() & u128::from(u64::MAX)).unwrap_or(0))
}

/// The replica of group 0 on one of the bootstrap brokers.
pub(crate) fn initial_replica(broker: BrokerId) -> ReplicaId {
    ReplicaId::new(u64::from(broker.get()))
}

pub(crate) fn not_member(broker: BrokerId) -> MetadataError {
    let detail = format!(
        "broker {broker} is not a member of the cluster: add it with `quorate cluster add \
         {broker}`"
    );
    MetadataError::new(ErrorCode::NOT_MEMBER, detail)
}

fn exhausted_error(reason: IdsExhausted) -> MetadataError {
    let detail = match reason {
        IdsExhausted::Names => "too many named producers: use fewer names, or none",
        IdsExhausted::Blocks => {
            "no producer ids are left: finish the upgrade with `quorate cluster finalize`"
        }
    };
    MetadataError::new(ErrorCode::QUOTA_EXCEEDED, detail.to_owned())
}
