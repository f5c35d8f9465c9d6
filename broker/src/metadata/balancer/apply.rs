//! Applies the balancer's steps, and the commands that steer it.
//!
//! A replica that a new plan gives up may be a voter already. It is therefore appended to the
//! partition's current replicas, and like any of those it stays open until the group's leader has
//! reported the planned members.
//!
//! A step states the replicas that it expects, and pins, cordons and zones are checked again here.
//! So a step that was planned with an old state is skipped.

use std::sync::Arc;

use quorate_protocol::internal::levels::BALANCING_LEVEL;
use quorate_protocol::{BrokerId, ErrorCode, GroupId, MoveReason};

use crate::metadata::balancer::command::{AutomaticStep, BalanceCommand};
use crate::metadata::balancer::state::Balancing;
use crate::metadata::error::MetadataError;
use crate::metadata::state::apply::{State, not_member};
use crate::metadata::state::effect::Effect;
use crate::metadata::state::limits::{DELETED_MAX, REPLICAS_MAX, to_usize};
use crate::metadata::state::topology::{
    AssignedReplica, Assignment, PartitionRef, PlannedMove, Topology,
};

impl State {
    /// Applies one command. A refused command changes nothing.
    pub(crate) fn apply_balance(
        &mut self,
        command: BalanceCommand,
    ) -> Result<Effect, MetadataError> {
        if self.feature_level < BALANCING_LEVEL {
            return Err(MetadataError::needs_higher_level(self.feature_level));
        }
        match command {
            BalanceCommand::Set(change) => self.change_balancing(|all| all.change(change)),
            BalanceCommand::Cordon { id, .. } if !self.topology.brokers.contains_key(&id) => {
                return Err(not_member(id));
            }
            BalanceCommand::Cordon { id, cordoned } => self.change_balancing(|all| {
                all.cordoned.retain(|other| *other != id);
                all.cordoned.extend(cordoned.then_some(id));
            }),
            BalanceCommand::Unpin(partition) => self.change_balancing(|all| {
                all.pinned.remove(&partition.group);
            }),
            BalanceCommand::Cancel(partition) => {
                if self.cancel_move(partition)? {
                    // Otherwise the balancer would start the same move again.
                    self.pin(partition.group);
                }
            }
            BalanceCommand::Steps(steps) => {
                if steps.iter().filter(|step| self.take_step(step)).count() == 0 {
                    return Err(refused("none of the steps is possible any more".to_owned()));
                }
            }
        }
        Ok(self.unchanged())
    }

    fn change_balancing(&mut self, edit: impl FnOnce(&mut Balancing)) {
        let mut balancing = Balancing::clone(&self.topology.balancing);
        edit(&mut balancing);
        if balancing != *self.topology.balancing {
            self.update_topology(|topology| topology.balancing = Arc::new(balancing));
        }
    }

    /// For changes that accompany another one, which has raised the epoch.
    fn balancing_mut(&mut self) -> &mut Balancing {
        Arc::make_mut(&mut Arc::make_mut(&mut self.topology).balancing)
    }

    /// Lets the balancer move replicas if the cluster is about to get its feature level without
    /// having a topic.
    pub(in crate::metadata) fn enable_balancing(&mut self, level: u16) {
        let begins = self.feature_level < BALANCING_LEVEL && level >= BALANCING_LEVEL;
        if begins && self.topology.topics.is_empty() {
            self.balancing_mut().settings.replicas = true;
        }
    }

    /// Keeps the balancer away from a partition that an administrator has placed.
    pub(in crate::metadata) fn pin(&mut self, group: GroupId) {
        if self.feature_level >= BALANCING_LEVEL {
            self.balancing_mut().pinned.insert(group);
        }
    }

    pub(in crate::metadata) fn forget_move(&mut self, group: GroupId) {
        if self.topology.balancing.reasons.contains_key(&group) {
            self.balancing_mut().reasons.remove(&group);
        }
    }

    pub(in crate::metadata) fn forget_partitions(&mut self, partitions: &[Assignment]) {
        let balancing = self.balancing_mut();
        for assignment in partitions {
            balancing.pinned.remove(&assignment.group);
            balancing.reasons.remove(&assignment.group);
        }
    }

    pub(in crate::metadata) fn forget_cordon(&mut self, id: BrokerId) {
        self.balancing_mut().cordoned.remove(&id);
    }

    /// Returns whether there was a move to cancel.
    fn cancel_move(&mut self, partition: PartitionRef) -> Result<bool, MetadataError> {
        let Some(to) = self.topology.plan_after_cancel(partition)? else {
            return Ok(false);
        };
        self.replan(partition, to, MoveReason::CANCELLED);
        Ok(true)
    }

    /// Returns whether the step was taken.
    fn take_step(&mut self, step: &AutomaticStep) -> bool {
        let Some(assignment) = self.topology.assignment(step.partition).cloned() else {
            return false;
        };
        let planned = assignment.planned().iter().map(|held| &held.replica);
        if !planned.eq(&step.expected) {
            return false;
        }
        if step.reason == MoveReason::CANCELLED {
            return self.cancel_move(step.partition) == Ok(true);
        }
        let balancing = &self.topology.balancing;
        let is_free = assignment.moving.is_none() && !balancing.pinned.contains(&assignment.group);
        let settings = &balancing.settings;
        if settings.paused || !(is_free || step.reason == MoveReason::REPAIR) {
            return false;
        }
        if step.reason == MoveReason::LEADERS {
            return settings.leaders && self.prefer_leader(step.partition, step.to).is_ok();
        }
        if !settings.replicas || !self.may_replace(&assignment, step) {
            return false;
        }
        let mut to = assignment.planned().to_vec();
        for held in to.iter_mut().filter(|held| held.broker == step.from) {
            *held = self.new_replica(step.to);
        }
        self.replan(step.partition, to, step.reason);
        true
    }

    /// The balancer has planned with an earlier state, so its rules are checked again.
    fn may_replace(&self, assignment: &Assignment, step: &AutomaticStep) -> bool {
        let before: Vec<_> = assignment
            .planned()
            .iter()
            .map(|held| held.broker)
            .collect();
        let replaced = |id: &BrokerId| if *id == step.from { step.to } else { *id };
        let after: Vec<_> = before.iter().map(replaced).collect();
        before != after
            && assignment.can_be_replanned()
            && self.deleted.len() + self.topology.balancing.reasons.len() < DELETED_MAX
            && self.brokers_for_moves().contains(&step.to)
            && !self.topology.balancing.cordoned.contains(&step.to)
            && !self.brokers_of(assignment).contains(&step.to)
            && self.topology.zone_layout().permits(&before, &after)
    }

    pub(in crate::metadata) fn replan(
        &mut self,
        partition: PartitionRef,
        to: Vec<AssignedReplica>,
        reason: MoveReason,
    ) {
        self.update_partition(partition, |assignment| {
            let is_given_up = |held: &&AssignedReplica| {
                let mut kept = to.iter().chain(&assignment.replicas);
                !kept.any(|other| other.replica == held.replica)
            };
            let given_up: Vec<_> = assignment
                .planned()
                .iter()
                .filter(is_given_up)
                .copied()
                .collect();
            assignment.replicas.extend(given_up);
            assignment.moving = Some(PlannedMove { to });
        });
        self.balancing_mut().reasons.insert(partition.group, reason);
    }
}

impl Assignment {
    /// Whether its plan can be replaced. A broker cannot keep two replicas open, as it would have
    /// to after a rebuild was given up.
    pub(in crate::metadata) fn can_be_replanned(&self) -> bool {
        let new = self
            .planned()
            .iter()
            .filter(|held| !self.holds(held.broker));
        self.replicas.len() + new.count() <= to_usize(REPLICAS_MAX)
            && !self
                .replicas
                .iter()
                .any(|held| self.is_being_replaced(held))
    }
}

impl Topology {
    /// Why a partition moves, if the balancer has started the move or it was cancelled.
    #[must_use]
    pub fn move_reason(&self, group: GroupId) -> Option<MoveReason> {
        self.balancing.reasons.get(&group).copied()
    }

    /// The plan that cancels a partition's move; `None` if there is nothing to cancel.
    pub(in crate::metadata) fn plan_after_cancel(
        &self,
        partition: PartitionRef,
    ) -> Result<Option<Vec<AssignedReplica>>, MetadataError> {
        let moving = self
            .assignment(partition)
            .filter(|assignment| assignment.moving.is_some());
        let reason = self.balancing.reasons.get(&partition.group);
        let Some(assignment) = moving.filter(|_| reason != Some(&MoveReason::CANCELLED)) else {
            return Ok(None);
        };
        let count = assignment.planned().len();
        let to: Vec<_> = assignment.replicas.iter().take(count).copied().collect();
        let leaves = |held: &&AssignedReplica| {
            self.brokers
                .get(&held.broker)
                .is_none_or(|broker| broker.leaving)
        };
        let why = if let Some(held) = assignment.replicas.iter().find(leaves) {
            format!(
                "broker {id} is being removed; `quorate cluster remove {id} --cancel` keeps it, and cancels all its moves",
                id = held.broker
            )
        } else if to.len() < count || (assignment.replicas.len() > count && reason.is_none()) {
            "it changes the number of replicas; when it is complete, `quorate topic set --replicas` changes that back".to_owned()
        } else if !assignment.can_be_replanned() {
            format!("it rebuilds a lost replica, or involves more than {REPLICAS_MAX} brokers")
        } else {
            return Ok(Some(to));
        };
        let label = self.label(partition);
        Err(refused(format!(
            "the move of {label} cannot be cancelled: {why}"
        )))
    }
}

fn refused(detail: String) -> MetadataError {
    MetadataError::new(ErrorCode::PRECONDITION_FAILED, detail)
}
