//! Applies the commands that change the cluster's brokers and plan moves.
//!
//! Invariants: a Raft group has at most one plan; replica ids are never reused; a partition keeps
//! its number of replicas, unless too few brokers remain; an old replica stays in the metadata
//! until the group's leader has reported the new members.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_protocol::quantity::counted;
use quorate_protocol::{BrokerId, ErrorCode, MoveReason, ReplicaId};

use crate::metadata::brokers::cancel_removal::CANCEL_REMOVAL_LEVEL;
use crate::metadata::brokers::command::PlanCommand;
use crate::metadata::error::MetadataError;
use crate::metadata::placement::choice::Placement;
use crate::metadata::placement::conditions::BrokerConditions;
use crate::metadata::state::apply::{DeletedGroup, State, initial_replica, not_member};
use crate::metadata::state::effect::Effect;
use crate::metadata::state::limits::BROKERS_MAX;
use crate::metadata::state::topology::{
    AssignedReplica, Assignment, BrokerRecord, PartitionRef, PlannedMove,
};

type Applied = Result<Effect, MetadataError>;

impl State {
    /// Applies one command. A refused command changes nothing.
    pub(crate) fn apply_plan(
        &mut self,
        command: PlanCommand,
        conditions: Option<&BrokerConditions>,
    ) -> Applied {
        let next_replica = self.next_replica;
        let applied = self.apply_change(command, conditions);
        if applied.is_err() {
            self.next_replica = next_replica;
        }
        applied
    }

    fn apply_change(
        &mut self,
        command: PlanCommand,
        conditions: Option<&BrokerConditions>,
    ) -> Applied {
        match command {
            PlanCommand::AddBroker { id, name, address } => self.add_broker(id, name, address),
            PlanCommand::RemoveBroker { id } => self.remove_broker(id, conditions),
            PlanCommand::CancelRemoval { id } => self.cancel_removal(id),
            PlanCommand::ReplaceBroker { id } => self.replace_broker(id),
            PlanCommand::DrainBroker { id, draining } => self.drain_broker(id, draining),
            PlanCommand::MovePartition { partition, to } => self
                .move_partition(partition, &to)
                .inspect(|_| self.pin(partition.group)),
            PlanCommand::PreferLeader { partition, broker } => {
                let unchanged = self.unchanged();
                let effect = self.prefer_leader(partition, broker)?;
                if effect != unchanged {
                    self.pin(partition.group);
                }
                Ok(effect)
            }
            PlanCommand::RebuildReplica { partition, replica } => {
                self.rebuild_replica(partition, replica)
            }
            PlanCommand::CompleteMove { partition, to } => self.complete_move(partition, &to),
            PlanCommand::ForgetBroker { id } => self.forget_broker(id),
            PlanCommand::SetZone { id, zone } => self.set_zone(id, zone),
        }
    }

    pub(crate) fn next_replica_id(&mut self) -> ReplicaId {
        let replica = ReplicaId::new(self.next_replica);
        self.next_replica += 1;
        replica
    }

    fn add_broker(&mut self, id: BrokerId, name: String, address: String) -> Applied {
        let brokers = &self.topology.brokers;
        if let Some(known) = brokers.get(&id) {
            if known.name == name && known.peer_address == address && !known.leaving {
                return Ok(self.unchanged());
            }
            let detail = format!(
                "broker {id} is already a member: {} at {}",
                known.name, known.peer_address
            );
            return Err(MetadataError::new(ErrorCode::ALREADY_EXISTS, detail));
        }
        if name.is_empty() || brokers.values().any(|known| known.name == name) {
            let detail = format!("the name {name:?} is empty or belongs to another broker");
            return Err(MetadataError::new(ErrorCode::ALREADY_EXISTS, detail));
        }
        if brokers.len() >= BROKERS_MAX {
            let detail = format!("the cluster has {BROKERS_MAX} brokers: remove one first");
            return Err(MetadataError::new(ErrorCode::QUOTA_EXCEEDED, detail));
        }
        let broker = BrokerRecord {
            name,
            client_address: String::new(),
            peer_address: address,
            replica: self.next_replica_id(),
            storage: None,
            draining: false,
            leaving: false,
        };
        self.proposers.remove(&id);
        let epoch = self.update_topology(|topology| {
            topology.brokers.insert(id, broker);
        });
        Ok(Effect::Applied { epoch })
    }

    fn remove_broker(&mut self, id: BrokerId, conditions: Option<&BrokerConditions>) -> Applied {
        let known = self.member(id)?;
        if known.leaving {
            return Ok(self.unchanged());
        }
        let mut others = self.brokers_for_moves();
        others.remove(&id);
        if others.is_empty() {
            return Err(refused(format!(
                "broker {id} cannot be removed: no other broker can take its partitions"
            )));
        }
        let mut placement = self.placement(others, conditions);
        let planned = self.each_assignment(|state, partition, assignment| {
            if let (0, Some(topic)) = (partition.id.get(), state.topology.topic(partition.topic)) {
                placement.begin_topic(&topic.partitions);
            }
            state.plan_without(id, &mut placement, partition, assignment)
        })?;
        // The broker may stay after all, so it must delete the replicas that it was still getting.
        for (partition, PlannedMove { to }) in &planned {
            let is_getting = |one: &Assignment| !one.holds(id) && one.can_be_replanned();
            if self.feature_level >= CANCEL_REMOVAL_LEVEL
                && self.topology.assignment(*partition).is_some_and(is_getting)
            {
                let reason = self.topology.move_reason(partition.group);
                self.replan(
                    *partition,
                    to.clone(),
                    reason.unwrap_or(MoveReason::REQUESTED),
                );
            }
        }
        let epoch = self.write_plans(planned, |topology| {
            if let Some(broker) = topology.get_mut(&id) {
                broker.leaving = true;
            }
        });
        Ok(Effect::Applied { epoch })
    }

    /// Plans to replace the replica of a partition on a broker that is being removed. From feature
    /// level 2 on, the partition continues with fewer replicas if fewer brokers remain than it has
    /// replicas.
    fn plan_without(
        &mut self,
        id: BrokerId,
        placement: &mut Placement,
        partition: PartitionRef,
        assignment: &Assignment,
    ) -> Result<Option<PlannedMove>, MetadataError> {
        let mut to = assignment.planned().to_vec();
        let stays = |held: &AssignedReplica| (held.broker != id).then_some(held.broker);
        let slots: Vec<_> = to.iter().map(stays).collect();
        if !slots.contains(&None) {
            return Ok(None);
        }
        let taken = self.brokers_of(assignment);
        let Some(brokers) = placement.place(assignment.group, &to, &slots, &taken) else {
            if self.feature_level > 1 && self.members_without(id) < to.len() && to.len() > 1 {
                to.retain(|replica| replica.broker != id);
                return Ok(Some(PlannedMove { to }));
            }
            let name = self.topology.label(partition);
            return Err(refused(format!(
                "{name} would lose a replica: it has {}, which need as many brokers, and no other has joined; add a \
                 broker, or delete the topic. A broker that still removes an earlier replica can take one shortly",
                counted(assignment.replicas.len(), "replica")
            )));
        };
        let to = self.replicas_on(&brokers, &to);
        Ok(Some(PlannedMove { to }))
    }

    /// The members that remain without a broker. One that has not joined yet counts: it will take replicas.
    pub(in crate::metadata) fn members_without(&self, id: BrokerId) -> usize {
        let brokers = self.topology.brokers.iter();
        let remaining = brokers.filter(|(other, broker)| **other != id && !broker.leaving);
        remaining.count()
    }

    fn replace_broker(&mut self, id: BrokerId) -> Applied {
        let known = self.member(id)?;
        if known.leaving {
            return Err(refused(format!(
                "broker {id} is being removed, so it cannot be replaced: run `quorate cluster remove {id} --cancel` first"
            )));
        }
        let planned = self.each_assignment(|state, partition, assignment| {
            let mut to = assignment.planned().to_vec();
            let Some(own) = to.iter_mut().find(|replica| replica.broker == id) else {
                return Ok(None);
            };
            if assignment.replicas.iter().all(|held| held.broker == id) {
                let name = state.topology.label(partition);
                return Err(refused(format!(
                    "{name} has its only replica on broker {id}: bring back its disk, or delete \
                     the topic"
                )));
            }
            *own = state.new_replica(id);
            Ok(Some(PlannedMove { to }))
        })?;
        let replica = self.next_replica_id();
        self.proposers.remove(&id);
        self.forget_deletions_of(id);
        let epoch = self.write_plans(planned, |brokers| {
            if let Some(broker) = brokers.get_mut(&id) {
                broker.storage = None;
                broker.replica = replica;
                broker.draining = false;
            }
        });
        Ok(Effect::Applied { epoch })
    }

    fn drain_broker(&mut self, id: BrokerId, draining: bool) -> Applied {
        if self.member(id)?.draining == draining {
            return Ok(self.unchanged());
        }
        let mut others = self
            .topology
            .brokers
            .iter()
            .filter(|(other, broker)| **other != id && broker.may_lead());
        if draining && others.next().is_none() {
            return Err(refused(format!(
                "broker {id} cannot be drained: no other broker may lead"
            )));
        }
        let epoch = self.update_topology(|topology| {
            if let Some(broker) = topology.brokers.get_mut(&id) {
                broker.draining = draining;
            }
        });
        Ok(Effect::Applied { epoch })
    }

    fn move_partition(&mut self, partition: PartitionRef, brokers: &[BrokerId]) -> Applied {
        let assignment = self.assignment_of(partition)?.clone();
        let label = self.topology.label(partition);
        if assignment.moving.is_some() {
            let cancel = self.topology.cancel_advice(partition);
            return Err(refused(format!(
                "{label} is already moving: wait until the move is complete{cancel}"
            )));
        }
        let distinct: BTreeSet<_> = brokers.iter().collect();
        let count = assignment.replicas.len();
        if distinct.len() != brokers.len() || brokers.len() != count {
            return Err(MetadataError::invalid(format!(
                "{label} has {}: name as many different brokers",
                counted(count, "replica")
            )));
        }
        let available = self.brokers_for_moves();
        let mut to = Vec::new();
        for broker in brokers {
            let held = assignment
                .replicas
                .iter()
                .find(|held| held.broker == *broker);
            match held {
                Some(held) => to.push(*held),
                None if !available.contains(broker) => {
                    return Err(cannot_take_replica(*broker));
                }
                None if self.topology.balancing.cordoned.contains(broker) => {
                    return Err(refused(format!(
                        "broker {broker} is cordoned: run `quorate cluster uncordon {broker}` first"
                    )));
                }
                None if self.is_deleting(&assignment, *broker) => {
                    return Err(refused(format!(
                        "broker {broker} has not removed its earlier replica of {label} yet"
                    )));
                }
                None => to.push(self.new_replica(*broker)),
            }
        }
        if brokers.iter().all(|broker| assignment.holds(*broker)) {
            return Ok(self.update_partition(partition, |assignment| assignment.replicas = to));
        }
        let epoch = self.write_plans(vec![(partition, PlannedMove { to })], |_| {});
        Ok(Effect::Applied { epoch })
    }

    pub(in crate::metadata) fn prefer_leader(
        &mut self,
        partition: PartitionRef,
        broker: BrokerId,
    ) -> Applied {
        let assignment = self.assignment_of(partition)?;
        if !assignment.holds(broker) {
            return Err(MetadataError::invalid(format!(
                "broker {broker} has no replica of {}",
                self.topology.label(partition)
            )));
        }
        if assignment
            .replicas
            .first()
            .is_some_and(|first| first.broker == broker)
        {
            return Ok(self.unchanged());
        }
        Ok(self.update_partition(partition, |assignment| {
            assignment
                .replicas
                .sort_by_key(|held| held.broker != broker);
            if let Some(moving) = &mut assignment.moving {
                moving.to.sort_by_key(|held| held.broker != broker);
            }
        }))
    }

    fn rebuild_replica(&mut self, partition: PartitionRef, replica: ReplicaId) -> Applied {
        let assignment = self.assignment_of(partition)?;
        let mut to = assignment.planned().to_vec();
        let Some(own) = to.iter_mut().find(|held| held.replica == replica) else {
            // The replica is already being replaced, or was removed.
            return Ok(self.unchanged());
        };
        let settled = assignment
            .replicas
            .iter()
            .any(|held| held.replica == replica);
        if settled && assignment.replicas.len() == 1 {
            return Err(refused(format!(
                "the only replica of {} cannot be rebuilt: restore it, or delete the topic",
                self.topology.label(partition)
            )));
        }
        // A cancelled move may wait for this very replica.
        let is_cancelled =
            self.topology.move_reason(partition.group) == Some(MoveReason::CANCELLED);
        if settled && assignment.moving.is_some() && !is_cancelled {
            return Err(refused(format!(
                "{} is moving: its replica {replica} can be rebuilt after the move",
                self.topology.label(partition)
            )));
        }
        let broker = own.broker;
        *own = self.new_replica(broker);
        let epoch = self.write_plans(vec![(partition, PlannedMove { to })], |_| {});
        Ok(Effect::Applied { epoch })
    }

    fn complete_move(&mut self, partition: PartitionRef, members: &[ReplicaId]) -> Applied {
        let assignment = self.assignment_of(partition)?;
        let reported: BTreeSet<_> = members.iter().copied().collect();
        let planned = assignment.moving.as_ref().map(|moving| &moving.to);
        let planned = planned.filter(|to| {
            to.len() == reported.len() && to.iter().all(|held| reported.contains(&held.replica))
        });
        let Some(to) = planned.cloned() else {
            let label = self.topology.label(partition);
            return Err(refused(format!("{label} has a newer plan")));
        };
        let group = assignment.group;
        let tag = assignment.tag;
        let gone = assignment.replicas.iter().filter(|held| {
            let stays = to.iter().any(|other| other.broker == held.broker);
            !stays && self.topology.brokers.contains_key(&held.broker)
        });
        let gone: Vec<_> = gone.map(|held| (held.broker, held.replica)).collect();
        if !gone.is_empty() {
            let holders = BTreeMap::new();
            let deleted = self
                .deleted
                .entry(group)
                .or_insert(DeletedGroup { tag, holders });
            deleted.holders.extend(gone);
        }
        self.forget_move(group);
        Ok(self.update_partition(partition, |assignment| {
            assignment.replicas = to;
            assignment.moving = None;
        }))
    }

    fn forget_broker(&mut self, id: BrokerId) -> Applied {
        let Some(known) = self.topology.brokers.get(&id) else {
            return Ok(self.unchanged());
        };
        let busy = self.topology.assignments().any(|(_, one)| one.involves(id));
        if !known.leaving || busy {
            return Err(refused(format!("broker {id} still has replicas")));
        }
        self.proposers.remove(&id);
        self.forget_deletions_of(id);
        self.forget_cordon(id);
        let epoch = self.update_topology(|topology| {
            topology.brokers.remove(&id);
            topology.zones.remove(&id);
        });
        Ok(Effect::Applied { epoch })
    }

    fn forget_deletions_of(&mut self, id: BrokerId) {
        self.deleted.retain(|_, deleted| {
            deleted.holders.remove(&id);
            !deleted.holders.is_empty()
        });
    }

    fn member(&self, id: BrokerId) -> Result<&BrokerRecord, MetadataError> {
        self.topology.brokers.get(&id).ok_or_else(|| not_member(id))
    }

    pub(crate) fn new_replica(&mut self, broker: BrokerId) -> AssignedReplica {
        AssignedReplica {
            broker,
            replica: self.next_replica_id(),
            created: false,
        }
    }

    /// The replicas on these brokers: those of `held`, and new ones on the others.
    pub(in crate::metadata) fn replicas_on(
        &mut self,
        brokers: &[BrokerId],
        held: &[AssignedReplica],
    ) -> Vec<AssignedReplica> {
        let replicas = brokers.iter().map(|broker| {
            let kept = held.iter().find(|held| held.broker == *broker);
            kept.copied().unwrap_or_else(|| self.new_replica(*broker))
        });
        replicas.collect()
    }

    /// The brokers that can take a replica of an existing partition.
    pub(crate) fn brokers_for_moves(&self) -> BTreeSet<BrokerId> {
        let mut brokers = self.brokers_for_new_replicas();
        brokers.retain(|id| {
            let broker = self.topology.brokers.get(id);
            broker.is_some_and(|broker| broker.storage.is_some())
        });
        brokers
    }

    /// The brokers that can take a replica of a new topic. A bootstrap broker that has not
    /// registered yet counts, and so does one that is being replaced.
    pub(crate) fn brokers_for_new_replicas(&self) -> BTreeSet<BrokerId> {
        let brokers = self.topology.brokers.iter().filter(|(id, broker)| {
            let initial = broker.replica == initial_replica(**id);
            !broker.leaving && (initial || broker.has_registered())
        });
        brokers.map(|(id, _)| *id).collect()
    }

    /// Every broker that has, had or will have a replica of a group.
    pub(crate) fn brokers_of(&self, assignment: &Assignment) -> BTreeSet<BrokerId> {
        let deleted = self.deleted.get(&assignment.group);
        let deleted = deleted
            .into_iter()
            .flat_map(|deleted| deleted.holders.keys().copied());
        let planned = assignment.planned().iter().map(|held| held.broker);
        let held = assignment.replicas.iter().map(|held| held.broker);
        held.chain(planned).chain(deleted).collect()
    }

    fn is_deleting(&self, assignment: &Assignment, broker: BrokerId) -> bool {
        let deleted = self.deleted.get(&assignment.group);
        deleted.is_some_and(|deleted| deleted.holders.contains_key(&broker))
    }

    fn assignment_of(&self, partition: PartitionRef) -> Result<&Assignment, MetadataError> {
        self.topology.assignment(partition).ok_or_else(|| {
            let detail = format!("{partition} does not exist any more");
            MetadataError::new(ErrorCode::UNKNOWN_PARTITION, detail)
        })
    }

    /// Collects new plans for all partitions. If one is refused, none is written.
    fn each_assignment(
        &mut self,
        mut plan: impl FnMut(
            &mut Self,
            PartitionRef,
            &Assignment,
        ) -> Result<Option<PlannedMove>, MetadataError>,
    ) -> Result<Vec<(PartitionRef, PlannedMove)>, MetadataError> {
        let topology = Arc::clone(&self.topology);
        let mut planned = Vec::new();
        for (partition, assignment) in topology.assignments() {
            if let Some(moving) = plan(self, partition, assignment)? {
                planned.push((partition, moving));
            }
        }
        Ok(planned)
    }

    /// Writes plans and edits brokers in one change. Clients see a plan only once it is carried
    /// out.
    fn write_plans(
        &mut self,
        planned: Vec<(PartitionRef, PlannedMove)>,
        edit: impl FnOnce(&mut BTreeMap<BrokerId, BrokerRecord>),
    ) -> u64 {
        self.update_topology(|topology| {
            for (partition, moving) in planned {
                if let Some(assignment) = topology.assignment_mut(partition) {
                    assignment.moving = Some(moving);
                }
            }
            edit(&mut topology.brokers);
        })
    }

    /// Changes what clients see of one partition.
    pub(in crate::metadata) fn update_partition(
        &mut self,
        partition: PartitionRef,
        edit: impl FnOnce(&mut Assignment),
    ) -> Effect {
        let epoch = self.update_topology(|topology| {
            let epoch = topology.epoch;
            if let Some(topic) = topology.topics.get_mut(&partition.topic) {
                Arc::make_mut(topic).epoch = epoch;
            }
            if let Some(assignment) = topology.assignment_mut(partition) {
                edit(assignment);
            }
        });
        Effect::Applied { epoch }
    }
}

fn refused(detail: String) -> MetadataError {
    MetadataError::new(ErrorCode::PRECONDITION_FAILED, detail)
}

fn cannot_take_replica(broker: BrokerId) -> MetadataError {
    refused(format!(
        "broker {broker} cannot take a replica: it is not a member, has not joined yet, or is \
         being removed"
    ))
}
