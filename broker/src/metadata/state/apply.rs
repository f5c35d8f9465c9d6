//! The state that the commands of group 0 produce. It passes each command to its subject.
//!
//! Invariants: the state depends only on the applied commands and their order; the ids of Raft
//! groups and replicas are never reused.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_protocol::internal::levels::PLACEMENT_LEVEL;
use quorate_protocol::{BrokerId, ErrorCode, FEATURE_LEVELS, GroupId, GroupTag, ReplicaId};

use crate::metadata::access::trial::AccessTrial;
use crate::metadata::consumer_groups::state::LastUses;
use crate::metadata::copies::marks::Marks;
use crate::metadata::error::MetadataError;
use crate::metadata::history::state::History;
use crate::metadata::join_tokens::state::JoinTokens;
use crate::metadata::placement::conditions::BrokerConditions;
use crate::metadata::placement::replica_counts::ReplicaCounts;
use crate::metadata::producers::state::ProducerIds;
use crate::metadata::revocations::issuers::Issuers;
use crate::metadata::state::command::{Command, LoggedCommand};
use crate::metadata::state::effect::Effect;
use crate::metadata::state::encoding::clipped;
use crate::metadata::state::limits::PROPOSERS_MAX;
use crate::metadata::state::topology::Topology;

/// The first replica id to allocate. Lower ids are reserved for the replicas of group 0 on the
/// bootstrap brokers, which use their broker ids.
const FIRST_REPLICA: u64 = 1 << 16;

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

/// The replicated state of group 0. Requests try their commands on a clone, so the large parts are
/// shared.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct State {
    /// The cluster's feature level. It never falls.
    pub(crate) feature_level: u16,
    pub(crate) topology: Arc<Topology>,
    /// Id of the newest consumer group.
    pub(crate) last_consumer_group: u32,
    pub(crate) group_uses: Arc<LastUses>,
    pub(crate) join_tokens: JoinTokens,
    /// The newest time that a broker has put into the certificate of a client, as Unix time in
    /// microseconds.
    pub(crate) last_issued_us: u64,
    pub(crate) issuers: Issuers,
    pub(crate) access_trial: Option<AccessTrial>,
    pub(crate) history: Arc<History>,
    pub(crate) copy_marks: Marks,
    /// The first voters of group 0.
    pub(crate) initial_voters: Vec<ReplicaId>,
    pub(crate) next_group: u32,
    pub(crate) next_replica: u64,
    pub(crate) deleted: BTreeMap<GroupId, DeletedGroup>,
    pub(crate) producers: Arc<ProducerIds>,
    pub(crate) proposers: BTreeMap<BrokerId, LastCommand>,
    pub(crate) replica_counts: ReplicaCounts,
}

impl Default for State {
    fn default() -> Self {
        Self {
            feature_level: *FEATURE_LEVELS.start(),
            topology: Arc::default(),
            last_consumer_group: 0,
            group_uses: Arc::default(),
            join_tokens: JoinTokens::default(),
            last_issued_us: 0,
            issuers: Issuers::default(),
            access_trial: None,
            history: Arc::default(),
            copy_marks: Marks::new(),
            initial_voters: Vec::new(),
            next_group: 1,
            next_replica: FIRST_REPLICA,
            deleted: BTreeMap::new(),
            producers: Arc::default(),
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
            Command::CreateTopic { .. } => self.create_topic(command, false, conditions),
            Command::CreateCopy { source, topic } => self.create_copy(source, *topic, conditions),
            Command::PromoteCopy(id) => self.promote_copy(id),
            Command::MarkCopies(command) => self.mark_copies(&command),
            Command::SetFence(fenced) => self.set_fence(fenced),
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
            Command::TopicQuota(change) => self.change_topic_quota(&change),
            Command::Noted { entry, command } => self
                .apply(*command)
                .inspect(|_| Arc::make_mut(&mut self.history).add(entry, self.feature_level)),
            Command::JoinToken(change) => self.change_join_tokens(change),
            Command::AlterTopic { id, change, down } => {
                self.alter_topic(id, &change, &down, conditions)
            }
            Command::SetGrowths { id, growths } => self.set_growths(id, growths),
            Command::AllocateProducerIds { principal } => self.allocate_producer_ids(principal),
            Command::ClaimProducerName {
                principal,
                name,
                candidate,
            } => self.claim_producer_name(principal, &name, candidate),
            Command::ProducerName(change) => self.change_producer_names(change),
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
        self.upgrade_topic_quotas();
        self.unchanged()
    }

    pub(crate) fn unchanged(&self) -> Effect {
        Effect::Applied {
            epoch: self.topology.epoch,
        }
    }

    pub(crate) fn update_topology(&mut self, edit: impl FnOnce(&mut Topology)) -> u64 {
        let topology = Arc::make_mut(&mut self.topology);
        topology.epoch += 1;
        edit(topology);
        topology.epoch
    }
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
