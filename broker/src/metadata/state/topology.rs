//! The cluster's brokers, topics and replicas: one immutable snapshot per epoch.
//!
//! Leaders are not part of it.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use quorate_protocol::{
    BrokerId, ByteSize, ClusterId, ConsumerGroupId, GroupId, GroupTag, GrownTopic, Growths,
    PartitionId, PauseTimes, ReplicaId, StorageId, TopicId, TopicName, TopicSettings,
    matches_pattern,
};

use crate::auth::{AccessRules, Revocations};
use crate::metadata::balancer::state::Balancing;
use crate::metadata::consumer_groups::pause::{GroupPause, GroupPauses};
use crate::metadata::consumer_groups::state::ConsumerGroup;
use crate::metadata::gateway_tokens::state::GatewayTokens;
use crate::metadata::state::limits::{REPLICAS_DEFAULT, to_u32, to_usize};
use crate::metadata::state::shared_map::SharedMap;
use crate::partition::{Members, PartitionSpec, TopicCopies};
use crate::quotas::{QuotaTable, TopicQuotaTable};

/// All brokers and topics at one epoch.
// Each change clones it, so whatever can be large is shared between the clones.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Topology {
    pub(in crate::metadata) epoch: u64,
    pub(in crate::metadata) cluster_id: Option<ClusterId>,
    pub(in crate::metadata) brokers: BTreeMap<BrokerId, BrokerRecord>,
    /// The brokers that have a zone. Feature level 3.
    pub(in crate::metadata) zones: BTreeMap<BrokerId, String>,
    pub(in crate::metadata) topics: SharedMap<TopicId, Arc<Topic>>,
    pub(in crate::metadata) names: SharedMap<TopicName, TopicId>,
    /// The topic of each partition, by its Raft group.
    pub(in crate::metadata) partitions: SharedMap<GroupId, TopicId>,
    /// The topics that should have the default number of replicas, because none was set explicitly.
    /// Feature level 3.
    pub(in crate::metadata) default_replicas: SharedMap<TopicId, ()>,
    /// The topics that have boundaries, or wait for them. Feature level 10.
    pub(in crate::metadata) grown: SharedMap<TopicId, ()>,
    /// The topics that were created as copies. Feature level 3.
    pub(in crate::metadata) copies: Arc<TopicCopies>,
    /// Another cluster takes over, so clients may change nothing. Feature level 4.
    pub(in crate::metadata) fenced: bool,
    pub(in crate::metadata) consumer_groups: SharedMap<String, Arc<ConsumerGroup>>,
    /// The same groups by their ids.
    pub(in crate::metadata) consumer_group_ids: SharedMap<ConsumerGroupId, Arc<ConsumerGroup>>,
    /// Feature level 7.
    pub(in crate::metadata) group_pauses: GroupPauses,
    pub(in crate::metadata) balancing: Arc<Balancing>,
    pub(in crate::metadata) access_rules: Arc<AccessRules>,
    pub(in crate::metadata) revocations: Arc<Revocations>,
    pub(in crate::metadata) gateway_tokens: Arc<GatewayTokens>,
    pub(in crate::metadata) quotas: Arc<QuotaTable>,
    /// Feature level 4.
    pub(in crate::metadata) topic_quotas: Arc<TopicQuotaTable>,
}

/// A member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerRecord {
    /// The name in the broker's certificate.
    pub name: String,
    /// The address for clients. Empty until the broker has registered.
    pub client_address: String,
    /// The address for other brokers.
    pub peer_address: String,
    /// The broker's replica of group 0.
    pub replica: ReplicaId,
    /// The id of the broker's data directory. Recorded at its first registration; only a
    /// replacement changes it.
    pub storage: Option<StorageId>,
    /// The broker must give up its leaderships.
    pub draining: bool,
    /// The broker is being removed; its partitions are moving to others.
    pub leaving: bool,
}

/// What a broker registers about itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Registration {
    /// The name in the broker's certificate.
    pub name: String,
    /// The address for clients.
    pub client_address: String,
    /// The address for other brokers.
    pub peer_address: String,
    /// The id of the broker's data directory.
    pub storage: StorageId,
}

impl Registration {
    /// Whether the metadata has exactly these values.
    pub(in crate::metadata) fn is_of(&self, broker: &BrokerRecord) -> bool {
        broker.storage == Some(self.storage)
            && broker.name == self.name
            && broker.client_address == self.client_address
            && broker.peer_address == self.peer_address
    }
}

/// A topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Topic {
    /// The topic's id. A topic that is deleted and created again gets another one.
    pub id: TopicId,
    /// The topic's name.
    pub name: TopicName,
    /// The epoch of the topic's last change.
    pub epoch: u64,
    /// The topic's settings.
    pub settings: TopicSettings,
    /// The size at which a segment is closed, unless the topic retains less. Recorded here because
    /// it must be the same on all brokers: otherwise their segments would differ.
    pub segment_bytes: ByteSize,
    /// The topic's partitions, by number.
    pub partitions: Vec<Assignment>,
    /// The boundaries of its earlier numbers of partitions.
    pub growths: Arc<Growths>,
    /// The number of partitions that clients see until the boundaries of the last change are stored.
    pub growing_from: Option<u32>,
}

/// The replicas of one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assignment {
    /// The partition's Raft group.
    pub group: GroupId,
    /// The incarnation of the group.
    pub tag: GroupTag,
    /// The first voters of the group. The log does not contain them.
    pub initial_voters: Vec<ReplicaId>,
    /// The current replicas, the preferred leader first.
    pub replicas: Vec<AssignedReplica>,
    /// The planned replicas, while the partition is moving.
    pub moving: Option<PlannedMove>,
}

/// A move of a partition that is not complete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedMove {
    /// The replicas after the move, the preferred leader first.
    pub to: Vec<AssignedReplica>,
}

/// Identifies a partition together with its group, so that a reference to a deleted partition never
/// matches another one.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PartitionRef {
    pub(crate) topic: TopicId,
    pub(crate) id: PartitionId,
    pub(crate) group: GroupId,
}

impl fmt::Display for PartitionRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "partition {} of group {}", self.id, self.group)
    }
}

/// One replica of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AssignedReplica {
    /// The broker that has the replica.
    pub broker: BrokerId,
    /// The replica's id.
    pub replica: ReplicaId,
    /// Whether the broker has reported the replica as created. If its files are missing after that,
    /// it is never created again.
    pub created: bool,
}

impl BrokerRecord {
    /// Whether the broker has ever registered. True also while it is being replaced and has no
    /// storage recorded.
    pub(in crate::metadata) const fn has_registered(&self) -> bool {
        self.storage.is_some() || !self.client_address.is_empty()
    }

    /// Whether the broker may be made a leader.
    #[must_use]
    pub const fn may_lead(&self) -> bool {
        !self.draining && !self.leaving && self.storage.is_some()
    }
}

impl Assignment {
    /// The replicas after the current move, or the current ones if there is no move.
    #[must_use]
    pub fn planned(&self) -> &[AssignedReplica] {
        self.moving
            .as_ref()
            .map_or(&self.replicas, |moving| &moving.to)
    }

    /// Whether a broker has a current replica.
    #[must_use]
    pub fn holds(&self, broker: BrokerId) -> bool {
        self.replicas.iter().any(|held| held.broker == broker)
    }

    /// The planned replicas that still have to be filled.
    pub(in crate::metadata) fn arriving(&self) -> impl Iterator<Item = &AssignedReplica> {
        let is_settled = |held: &AssignedReplica| {
            self.replicas
                .iter()
                .any(|other| other.replica == held.replica)
        };
        self.planned().iter().filter(move |held| !is_settled(held))
    }

    /// The broker of the planned replica, if there is only one.
    pub(in crate::metadata) fn only_holder(&self) -> Option<BrokerId> {
        match self.planned() {
            [only] => Some(only.broker),
            _ => None,
        }
    }

    /// Whether a replica is lost or damaged, and its broker is rebuilding it under a new id.
    pub(in crate::metadata) fn is_being_replaced(&self, held: &AssignedReplica) -> bool {
        let other = |planned: &AssignedReplica| planned.replica != held.replica;
        let mut planned = self.planned().iter();
        planned.any(|planned| planned.broker == held.broker && other(planned))
    }

    /// Whether a broker has a current or planned replica.
    pub(in crate::metadata) fn involves(&self, broker: BrokerId) -> bool {
        self.replica_on(broker).is_some()
    }

    /// The replica that a broker should have open: the planned one, if it has two.
    pub(in crate::metadata) fn replica_on(&self, broker: BrokerId) -> Option<&AssignedReplica> {
        let mut all = self.planned().iter().chain(&self.replicas);
        all.find(|held| held.broker == broker)
    }

    /// All current and planned replicas, the preferred leader first.
    fn members(&self) -> Members {
        let planned = self.planned().iter();
        let leaving = self.replicas.iter().filter(|held| {
            let stays = |other: &AssignedReplica| other.replica == held.replica;
            !self.planned().iter().any(stays)
        });
        let all = planned.chain(leaving);
        Members::new(all.map(|held| (held.broker, held.replica)).collect())
    }
}

impl Topology {
    /// The id of the cluster. It has one from feature level 3 on, and it never changes.
    #[must_use]
    pub const fn cluster_id(&self) -> Option<ClusterId> {
        self.cluster_id
    }

    /// The rules about which principals may do what.
    #[must_use]
    pub fn access_rules(&self) -> &Arc<AccessRules> {
        &self.access_rules
    }

    /// The credentials that are no longer accepted.
    #[must_use]
    pub fn revocations(&self) -> &Arc<Revocations> {
        &self.revocations
    }

    /// The limits of principals on each broker.
    #[must_use]
    pub fn quotas(&self) -> &Arc<QuotaTable> {
        &self.quotas
    }

    /// The consumer groups, in the order of their names.
    pub fn consumer_groups(&self) -> impl Iterator<Item = &Arc<ConsumerGroup>> {
        self.consumer_groups.values()
    }

    /// The consumer group of this name.
    #[must_use]
    pub fn consumer_group(&self, name: &str) -> Option<&Arc<ConsumerGroup>> {
        self.consumer_groups.get(name)
    }

    /// Whether there is a consumer group with this id.
    #[must_use]
    pub fn has_consumer_group(&self, id: ConsumerGroupId) -> bool {
        self.consumer_group_ids.contains_key(&id)
    }

    /// The last pause of a group that was not resumed. Its time may be over.
    pub(crate) fn pause_of(&self, id: ConsumerGroupId) -> Option<GroupPause> {
        self.group_pauses.get(&id).copied()
    }

    /// The last pause of a consumer group. Its time may be over.
    #[must_use]
    pub fn pause_times(&self, group: &ConsumerGroup) -> Option<PauseTimes> {
        self.pause_of(group.id).map(PauseTimes::from)
    }

    pub(crate) fn consumer_group_by_id(&self, id: ConsumerGroupId) -> Option<&Arc<ConsumerGroup>> {
        self.consumer_group_ids.get(&id)
    }

    /// Adds a consumer group, or replaces it.
    pub(in crate::metadata) fn put_consumer_group(&mut self, group: Arc<ConsumerGroup>) {
        self.consumer_group_ids.insert(group.id, Arc::clone(&group));
        self.consumer_groups.insert(group.name.clone(), group);
    }

    /// Adds a topic, or replaces it with one that has at least its partitions.
    pub(in crate::metadata) fn put_topic(&mut self, topic: Topic) {
        let known = self
            .topics
            .get(&topic.id)
            .map(|known| known.partitions.len());
        for assignment in topic.partitions.iter().skip(known.unwrap_or(0)) {
            self.partitions.insert(assignment.group, topic.id);
        }
        if known.is_none() {
            self.names.insert(topic.name.clone(), topic.id);
        }
        if topic.has_grown() {
            self.grown.insert(topic.id, ());
        } else if known.is_some() {
            self.grown.remove(&topic.id);
        }
        self.topics.insert(topic.id, Arc::new(topic));
    }

    /// The topics that have boundaries, or wait for them.
    pub(crate) fn grown_topics(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.grown.keys().filter_map(|id| self.topics.get(id))
    }

    /// How many topics, partitions and groups were read from this topology and its predecessors. 0
    /// without debug assertions.
    pub(in crate::metadata) fn visits(&self) -> u64 {
        self.topics.visits()
            + self.names.visits()
            + self.partitions.visits()
            + self.default_replicas.visits()
            + self.consumer_groups.visits()
            + self.consumer_group_ids.visits()
    }

    /// Increases with each change.
    #[must_use]
    pub const fn epoch(&self) -> u64 {
        self.epoch
    }

    /// All members of the cluster.
    #[must_use]
    pub const fn brokers(&self) -> &BTreeMap<BrokerId, BrokerRecord> {
        &self.brokers
    }

    /// The topic with this id.
    #[must_use]
    pub fn topic(&self, id: TopicId) -> Option<&Arc<Topic>> {
        self.topics.get(&id)
    }

    /// The topic with this name.
    #[must_use]
    pub fn topic_named(&self, name: &TopicName) -> Option<&Arc<Topic>> {
        self.topics.get(self.names.get(name)?)
    }

    /// All topics in the order of their names.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.names.values().filter_map(|id| self.topics.get(id))
    }

    /// The topics that were created or changed since an earlier snapshot, and the ids of the
    /// deleted ones.
    #[must_use]
    pub fn changes_since(&self, earlier: &Self) -> (Vec<Arc<Topic>>, Vec<TopicId>) {
        let mut changed = Vec::new();
        let mut gone = Vec::new();
        for difference in self.topics.differences(&earlier.topics) {
            match difference.now {
                Some(topic) if topic.epoch > earlier.epoch => changed.push(Arc::clone(topic)),
                Some(_) => {}
                None => gone.extend(difference.earlier.map(|topic| topic.id)),
            }
        }
        changed.sort_by(|left, right| left.name.cmp(&right.name));
        (changed, gone)
    }

    /// The topics that one of these names or patterns matches, in the order of their names. A
    /// pattern visits only the topics that begin with what precedes its first `*`.
    pub(crate) fn topics_matching<'a>(
        &self,
        texts: impl IntoIterator<Item = &'a str>,
    ) -> Vec<&Arc<Topic>> {
        let mut found = BTreeMap::new();
        for text in texts {
            let start = text.split_once('*').map(|(start, _)| start);
            let first = start.unwrap_or(text);
            let names = self.names.iter_from(|name| name.as_str() < first);
            let names = names.take_while(|(name, _)| match start {
                Some(start) => name.as_str().starts_with(start),
                None => name.as_str() == text,
            });
            for (name, id) in names.filter(|(name, _)| matches_pattern(text, name.as_str())) {
                found.insert(name.as_str(), *id);
            }
        }
        let ids = found.into_values();
        ids.filter_map(|id| self.topics.get(&id)).collect()
    }

    /// The partitions of the topics that may differ from those of an earlier snapshot.
    pub(in crate::metadata) fn changed_assignments<'a>(
        &'a self,
        earlier: &'a Self,
    ) -> impl Iterator<Item = (PartitionRef, &'a Assignment)> {
        let differences = self.topics.differences(&earlier.topics).into_iter();
        let topics = differences.filter_map(|difference| difference.now);
        topics.flat_map(|topic| topic.assignments())
    }

    pub(in crate::metadata) const fn partition_count(&self) -> usize {
        self.partitions.len()
    }

    /// The default number of replicas with the brokers that have started so far.
    pub(in crate::metadata) fn default_replica_count(&self) -> usize {
        let brokers = self.brokers.values();
        let started = brokers.filter(|broker| broker.has_registered() && !broker.leaving);
        started.count().min(to_usize(REPLICAS_DEFAULT))
    }

    /// The number of partition replicas on a broker.
    pub(in crate::metadata) fn replicas_of(&self, broker: BrokerId) -> usize {
        let assignments = self.topics.values().flat_map(|topic| &topic.partitions);
        assignments
            .flat_map(|assignment| &assignment.replicas)
            .filter(|held| held.broker == broker)
            .count()
    }

    /// All partitions.
    pub(in crate::metadata) fn assignments(
        &self,
    ) -> impl Iterator<Item = (PartitionRef, &Assignment)> {
        self.topics.values().flat_map(|topic| topic.assignments())
    }

    /// Whether a broker is being removed.
    pub(in crate::metadata) fn is_leaving(&self, broker: BrokerId) -> bool {
        self.brokers
            .get(&broker)
            .is_some_and(|record| record.leaving)
    }

    /// Whether a broker that is being removed has no current or planned replica left.
    pub(in crate::metadata) fn has_left_all_partitions(&self, broker: BrokerId) -> bool {
        self.is_leaving(broker)
            && !self
                .assignments()
                .any(|(_, assignment)| assignment.involves(broker))
    }

    /// The replicas of a partition, unless it was deleted.
    pub(in crate::metadata) fn assignment(&self, partition: PartitionRef) -> Option<&Assignment> {
        let number = to_usize(partition.id.get());
        let found = self.topics.get(&partition.topic)?.partitions.get(number)?;
        (found.group == partition.group).then_some(found)
    }

    /// The partition as `topic/number`.
    pub(in crate::metadata) fn label(&self, partition: PartitionRef) -> String {
        match self.topics.get(&partition.topic) {
            Some(topic) => format!("{}/{}", topic.name, partition.id),
            None => partition.to_string(),
        }
    }

    /// A partition that the command being applied has found.
    pub(in crate::metadata) fn assignment_mut(
        &mut self,
        partition: PartitionRef,
    ) -> &mut Assignment {
        let topic = self.topic_mut(partition.topic);
        topic
            .partitions
            .get_mut(to_usize(partition.id.get()))
            .expect("the command has found the partition")
    }

    /// A topic that the command being applied has found.
    pub(in crate::metadata) fn topic_mut(&mut self, id: TopicId) -> &mut Topic {
        Arc::make_mut(
            self.topics
                .get_mut(&id)
                .expect("the command has found the topic"),
        )
    }
}

impl Topic {
    /// The number of partitions that clients see and use.
    #[must_use]
    pub fn shown_partitions(&self) -> u32 {
        self.growing_from.unwrap_or_else(|| self.partition_count())
    }

    /// Whether it has boundaries, or waits for them.
    pub(crate) fn has_grown(&self) -> bool {
        self.growing_from.is_some() || !self.growths.is_empty()
    }

    pub(crate) fn with_growths(&self) -> GrownTopic {
        GrownTopic {
            name: self.name.to_text(),
            id: self.id,
            growths: Growths::clone(&self.growths),
        }
    }

    pub(crate) fn partition_count(&self) -> u32 {
        to_u32(self.partitions.len())
    }

    /// The number of replicas of each partition.
    #[must_use]
    pub fn replica_count(&self) -> usize {
        self.partitions
            .first()
            .map_or(0, |first| first.replicas.len())
    }

    /// The number of replicas of each partition after the current moves.
    pub(in crate::metadata) fn planned_replica_count(&self) -> usize {
        self.partitions
            .first()
            .map_or(0, |first| first.planned().len())
    }

    /// The topic's partitions.
    pub(in crate::metadata) fn assignments(
        &self,
    ) -> impl Iterator<Item = (PartitionRef, &Assignment)> {
        (0u32..).zip(&self.partitions).map(|(number, assignment)| {
            let partition = PartitionRef {
                topic: self.id,
                id: PartitionId::new(number),
                group: assignment.group,
            };
            (partition, assignment)
        })
    }

    /// The replicas of this topic that a broker holds or will hold.
    pub(in crate::metadata) fn specs_of(
        &self,
        broker: BrokerId,
    ) -> impl Iterator<Item = PartitionSpec> {
        self.assignments()
            .filter_map(move |(partition, assignment)| {
                let own = assignment.replica_on(broker)?;
                Some(PartitionSpec {
                    topic: self.id,
                    name: self.name.clone(),
                    partition: partition.id,
                    partitions: self.partition_count(),
                    group: assignment.group,
                    tag: assignment.tag,
                    replica: own.replica,
                    birth: assignment.initial_voters.clone(),
                    members: assignment.members(),
                    settings: self.settings,
                    segment_bytes: self.segment_bytes,
                    made: own.created,
                })
            })
    }
}
