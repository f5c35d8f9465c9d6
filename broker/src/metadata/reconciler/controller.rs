//! The controller: drives the replica sets and leaderships of the partitions that this broker leads
//! towards the state in the metadata.
//!
//! One task serves all Raft groups. A round gives leaderships away if this broker should not lead,
//! repairs damaged replicas, takes one step of each move, returns leaderships to preferred leaders,
//! and removes brokers that have left. A move has these steps, which [`next_step`] chooses:
//!
//! 1. Each new replica joins as a learner, catches up, and is read back by its broker. A damaged
//!    one waits for its rebuild.
//! 2. A leader that is to leave hands over to a voter that stays; if there is none yet, after 3.
//! 3. The learners become voters and the old replicas leave, in one change.
//! 4. The leader reports the move to the metadata as complete.
//!
//! No progress is stored. Each step follows from the plan and the current members, so after an
//! election the new leader continues, and a step that has failed is simply chosen again.
//!
//! Invariants:
//! * A leader neither removes itself nor transfers the leadership to itself.
//! * A move is reported as complete only when the voters are exactly the planned ones.
//! * Where moves can be cancelled, members change only for a plan that was confirmed just before.
//! * No partition moves in `settled`, so only topics that differ from it have to be searched.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_protocol::{GroupId, ReplicaId};
use tokio_util::sync::CancellationToken;

use crate::alarms::AlarmKind;
use crate::metadata::brokers::command::PlanCommand;
use crate::metadata::quorum::bootstrap::METADATA_GROUP;
use crate::metadata::reconciler::catch_up::{CatchUpTracker, complete_members};
use crate::metadata::reconciler::context::ReconcilerContext;
use crate::metadata::reconciler::liveness::steady_leaders;
use crate::metadata::reconciler::pending_moves::{PendingMove, pending_moves};
use crate::metadata::reconciler::repair::RepairState;
use crate::metadata::reconciler::slow_disks::SlowDisks;
use crate::metadata::reconciler::step::{GroupView, Step, TargetMembers, next_step};
use crate::metadata::reconciler::transfer::ANY_ELIGIBLE;
use crate::metadata::state::command::Command;
use crate::metadata::state::topology::{Assignment, PartitionRef, Topology};
use crate::partition::phase::BrokerPhase;
use crate::partition::{Partition, Registry};
use crate::replication::{Change, Inspection, RaftRole};

/// Interval between rounds.
const ROUND: Duration = Duration::from_secs(1);
/// While partitions move, their steps also run this many times between two rounds.
const STEPS_PER_ROUND: u32 = 10;
/// Rounds that a learner must keep up before it becomes a voter, unless it has every committed
/// entry.
const ROUNDS_TO_VOTE: u32 = 2;
/// Rounds that the preferred leader must keep up before it leads again.
const ROUNDS_TO_LEAD: u32 = 3;
/// Maximum number of leaderships returned to preferred leaders per round.
const RETURNED_PER_ROUND: usize = 64;
/// How long a round waits for a membership change, which continues without it.
const CHANGE_TIME_MAX: Duration = Duration::from_millis(500);

/// The reconciler with its state between two rounds.
pub(crate) struct Reconciler {
    context: ReconcilerContext,
    /// The moves to carry out.
    pending_moves: BTreeMap<GroupId, PendingMove>,
    /// The last topology in which no partition was to move.
    settled: Arc<Topology>,
    /// For how many rounds each replica has kept up. Only groups of the last round are in it, so
    /// the count begins again after a round without the leadership.
    catch_up: BTreeMap<GroupId, CatchUpTracker>,
    /// How often each damaged new replica of this broker has returned the leadership.
    returned: BTreeMap<ReplicaId, u32>,
    repairs: RepairState,
    slow_disks: SlowDisks,
}

impl Reconciler {
    pub(crate) fn new(context: ReconcilerContext) -> Self {
        let log = context.proposer.group().reader().clone();
        context.registry.add_checked_log(METADATA_GROUP, log);
        Self {
            context,
            pending_moves: BTreeMap::new(),
            settled: Arc::default(),
            catch_up: BTreeMap::new(),
            returned: BTreeMap::new(),
            repairs: RepairState::default(),
            slow_disks: SlowDisks::default(),
        }
    }

    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let rounds = async {
            loop {
                self.round().await;
                self.pause().await;
            }
        };
        stop.run_until_cancelled(rounds).await;
    }

    /// Waits for the next round. Meanwhile it takes the steps of moves, so that a small partition
    /// does not need a round for each.
    async fn pause(&mut self) {
        let mut stepping = true;
        for step in 0..STEPS_PER_ROUND {
            // After a failed step the next attempt waits for the round, so that it is not repeated
            // ten times a second.
            if !stepping || self.pending_moves.is_empty() {
                return tokio::time::sleep(ROUND / STEPS_PER_ROUND * (STEPS_PER_ROUND - step))
                    .await;
            }
            // The timer starts before the work, so that the work does not lengthen the round.
            let next = tokio::time::sleep(ROUND / STEPS_PER_ROUND);
            self.update_moves();
            let led = self.context.registry.led().into_iter();
            let moving =
                led.filter(|partition| self.pending_moves.contains_key(&partition.spec().group));
            stepping = self.advance_moves(&inspect(moving).await, false).await;
            next.await;
        }
    }

    fn update_moves(&mut self) {
        let topology = self.context.topology();
        let is_moving = topology
            .changed_assignments(&self.settled)
            .any(|(_, assignment)| assignment.moving.is_some());
        if !is_moving {
            debug_assert!(
                Arc::ptr_eq(&topology, &self.settled)
                    || topology
                        .assignments()
                        .all(|(_, assignment)| assignment.moving.is_none()),
                "a move is in a topic that has changed"
            );
            self.pending_moves.clear();
            self.returned.clear();
            self.settled = topology;
            return;
        }
        self.pending_moves = pending_moves(&topology, |group| {
            let report = self.context.liveness.leaders.report(group);
            report.leader.map(|_| report.bytes)
        });
    }

    async fn round(&mut self) {
        self.update_moves();
        let topology = self.context.topology();
        self.relieve_slow_disk(&topology).await;

        let own = topology.brokers.get(&self.context.own_id());
        // A broker that is behind does not learn of new topics and producers, but others may.
        // Slow disks apply changes seconds late, on one broker or another, so they get more time.
        let has_alarm = |kind| self.context.own_state.has_alarm(kind);
        let current = self.context.current.load(Ordering::Relaxed)
            || (has_alarm(AlarmKind::DiskSlow) && !has_alarm(AlarmKind::MetadataBehind));
        let unfit = self.context.local_status.borrow().is_unfit_to_lead()
            || self.context.own_state.waits_for_disk();

        if unfit || !current || own.is_some_and(|own| own.draining || own.leaving) {
            self.context.transfer_leaderships().await;
        } else if self.context.registry.phase() != BrokerPhase::Serving {
            // Clients reach the leader of group 0 through any broker.
            self.context
                .transfer_partitions(&ANY_ELIGIBLE, &BTreeSet::new())
                .await;
        } else if self.context.own_state.has_alarm(AlarmKind::CrashLoop) {
            // A move hands the leadership to a replica that stays. If that one gave it back, the
            // move would never end.
            let moving = self.pending_moves.keys().copied().collect();
            self.context.transfer_to(&[steady_leaders], &moving).await;
        }

        self.context.repair(&mut self.repairs).await;
        let catch_up = self.inspect_led_groups(&topology).await;
        self.advance_moves(&catch_up, true).await;
        if self.context.preferred_leader {
            self.return_leaderships(&topology, &catch_up);
        }
        self.forget_removed_brokers(&topology).await;
    }

    /// Notes which disks are slow, and gives leaderships away if that of this broker stays so.
    async fn relieve_slow_disk(&mut self, topology: &Topology) {
        let own_id = self.context.own_id();
        let mut alarmed = self.context.liveness.with_alarm(AlarmKind::DiskSlow);
        if self.context.own_state.has_alarm(AlarmKind::DiskSlow) {
            alarmed.insert(own_id);
        }

        let brokers = topology.brokers.keys().copied().collect();
        let due = self.slow_disks.record_round(&brokers, &alarmed);
        if due.contains(&own_id) {
            // A move chooses the leader of its partition, and could hand it straight back.
            let moving = self.pending_moves.keys().copied().collect();
            self.context
                .transfer_to_fast_disks(&self.slow_disks, &moving)
                .await;
        }
    }

    /// The Raft groups led by this broker that need a move or a transfer to their preferred leader.
    async fn inspect_led_groups(&mut self, topology: &Topology) -> Vec<(Partition, Inspection)> {
        let eligible = steady_leaders(topology, &self.context.liveness);
        let moving = self.pending_moves.keys().copied().collect();
        let led = self
            .context
            .registry
            .led_as_stand_in_or(&moving)
            .into_iter();
        // An inspection is a request to the shard, so the groups with nothing to do are left out.
        let concerned = led.filter(|partition| {
            let spec = partition.spec();
            let preferred = partition.members().holders().next();
            let elsewhere = preferred.is_some_and(|(replica, broker)| {
                replica != spec.replica && eligible.contains(&broker)
            });
            elsewhere || self.pending_moves.contains_key(&spec.group)
        });
        let inspected = inspect(concerned).await;
        let groups: BTreeSet<_> = inspected
            .iter()
            .map(|(partition, _)| partition.spec().group)
            .collect();
        self.catch_up.retain(|group, _| groups.contains(group));
        for (partition, seen) in &inspected {
            let catch_up = self.catch_up.entry(partition.spec().group).or_default();
            catch_up.record_round(seen.last, &seen.progress);
        }
        inspected
    }

    fn replicas_caught_up(&self, group: GroupId, rounds: u32) -> BTreeSet<ReplicaId> {
        let catch_up = self.catch_up.get(&group);
        catch_up
            .map(|catch_up| catch_up.caught_up_for(rounds))
            .unwrap_or_default()
    }

    /// The members of a moving group that may vote or lead.
    fn replicas_ready(&self, partition: PartitionRef, seen: &Inspection) -> BTreeSet<ReplicaId> {
        let mut ready = self.replicas_caught_up(partition.group, ROUNDS_TO_VOTE);
        let topology = self.context.topology();
        let planned = topology.assignment(partition).map(Assignment::planned);
        // Until its broker has reported a replica as created, the loss of its files would not be
        // noticed.
        let created = |replica: &ReplicaId| {
            let mut planned = planned.into_iter().flatten();
            planned.all(|held| held.replica != *replica || held.created)
        };
        ready.extend(complete_members(seen.commit, &seen.progress).filter(created));
        ready
    }

    /// Takes the next step of each move, and returns whether none has failed. A transfer blocks
    /// publishers until it ends, so it is tried once per round only.
    async fn advance_moves(
        &mut self,
        inspected: &[(Partition, Inspection)],
        may_transfer: bool,
    ) -> bool {
        let mut changes = Vec::new();
        let mut done = Vec::new();
        let topology = self.context.topology();
        let damaged = self.context.liveness.damaged_replicas();

        for (partition, seen) in inspected {
            let group = partition.spec().group;
            let Some(pending_move) = self.pending_moves.get(&group) else {
                continue;
            };

            let mut target = TargetMembers {
                voters: pending_move.to.clone(),
                learners: Vec::new(),
            };
            // A leader that leaves hands over to the first one that has caught up, so replicas with
            // damage come last, and after them those that would not keep the leadership.
            let last = damaged.among(&partition.spec().label(), &partition.members());
            let leaders = &self.context.liveness.leaders;
            let order =
                |id: &ReplicaId| (leaders.is_catching_up(partition, *id), last.contains(id));
            target.voters.sort_by_key(order);

            let own = partition.spec().replica;
            let returned = self.returned.get(&own).copied().unwrap_or(0);
            let is_damaged = |id: &ReplicaId| {
                if *id == own {
                    // A stalled disk may recover, so it is no reason to return the leadership.
                    partition.damage().is_some()
                } else {
                    last.contains(id)
                }
            };
            let assignment = topology.assignment(pending_move.partition);
            let arriving = assignment.into_iter().flat_map(Assignment::arriving);
            let view = GroupView {
                own,
                returned,
                damaged: &arriving
                    .map(|held| held.replica)
                    .filter(is_damaged)
                    .collect(),
                membership: &seen.membership,
                caught_up: &self.replicas_ready(pending_move.partition, seen),
            };

            let step = next_step(&target, &view);
            check_step(&step, &target, &view);
            match step {
                Step::Transfer(next) if may_transfer => {
                    if view.damaged.contains(&own) {
                        self.returned.insert(own, returned + 1);
                    }
                    leaders.request_transfer(partition, next);
                }
                Step::Wait | Step::Transfer(_) => {}
                Step::Change(step) => changes.push((partition.clone(), step, pending_move)),
                Step::Done => done.push((partition, seen, pending_move.clone())),
            }
        }

        let checks = changes.iter().map(|(_, step, pending_move)| {
            self.context.are_copies_intact(pending_move.partition, step)
        });
        let mut are_intact = join_all(checks).await.into_iter();
        changes.retain(|_| are_intact.next() == Some(true));
        if !changes.is_empty() && !self.context.confirm_plans().await {
            return false;
        }

        // Confirming has updated the metadata, in which a move may be cancelled by now.
        changes.retain(|(_, _, pending_move)| self.context.is_planned(pending_move));
        let changes = changes
            .into_iter()
            .map(|(partition, step, _)| change(&self.context.registry, partition, step));
        let mut succeeded = !join_all(changes).await.contains(&false);

        for (led, seen, PendingMove { partition, to }) in done {
            if !self.context.confirm_done(led, seen).await {
                succeeded = false;
                continue;
            }
            let label = self.context.topology().label(partition);
            let report = Command::Plan(PlanCommand::CompleteMove { partition, to });
            match self.context.proposer.propose(&report).await {
                Ok(_) => tracing::info!(partition = label, "partition move completed"),
                Err(error) => {
                    tracing::debug!(partition = label, %error, "could not record the completed move; will retry");
                    succeeded = false;
                }
            }
        }
        succeeded
    }

    /// Transfers each partition to its preferred leader once that replica has caught up.
    fn return_leaderships(&self, topology: &Topology, inspected: &[(Partition, Inspection)]) {
        let eligible = steady_leaders(topology, &self.context.liveness);
        let damaged = self.context.liveness.damaged_replicas();
        let settled = inspected
            .iter()
            .filter(|(partition, _)| !self.pending_moves.contains_key(&partition.spec().group));
        let returns = settled.filter_map(|(partition, seen)| {
            let (preferred, broker) = partition.members().holders().next()?;
            let keeps_up = self
                .replicas_caught_up(partition.spec().group, ROUNDS_TO_LEAD)
                .contains(&preferred);
            let votes = seen.membership.voters.contains(&preferred);
            let is_fit = eligible.contains(&broker)
                && self.slow_disks.may_lead(broker)
                && !damaged.may_contain(&partition.spec().label(), broker);
            (keeps_up && votes && is_fit).then_some((partition, preferred))
        });
        for (partition, preferred) in returns.take(RETURNED_PER_ROUND) {
            tracing::debug!(partition = %partition.spec().label(), "returning leadership to the preferred leader");
            partition.transfer(preferred);
        }
    }

    /// On the leader of group 0, removes the brokers that are leaving and have no replica left,
    /// neither of a partition nor of group 0.
    async fn forget_removed_brokers(&self, topology: &Topology) {
        let group = self.context.proposer.group();
        let empty: Vec<_> = topology
            .brokers
            .iter()
            .filter(|(id, _)| topology.has_left_all_partitions(**id))
            .collect();
        if empty.is_empty() || group.status().role != RaftRole::Leader {
            return;
        }
        let Some(seen) = group.inspect().await.filter(|seen| seen.ready) else {
            return;
        };
        for (&id, broker) in empty {
            if seen.membership.contains(broker.replica) {
                continue;
            }
            let command = Command::Plan(PlanCommand::ForgetBroker { id });
            match self.context.proposer.propose(&command).await {
                Ok(_) => {
                    tracing::info!(broker = %id, name = broker.name, "broker removed from the cluster")
                }
                Err(error) => {
                    tracing::debug!(broker = %id, %error, "could not remove the broker; will retry")
                }
            }
        }
    }
}

/// Checks a step before it is taken. The wrong one could leave a group without its leader, or let
/// brokers delete the files of a voter.
fn check_step(step: &Step, target: &TargetMembers, view: &GroupView<'_>) {
    match step {
        Step::Wait => {}
        Step::Transfer(next) => {
            assert_ne!(*next, view.own, "a leader hands over to another replica")
        }
        Step::Change(changes) => assert!(
            !changes.contains(&Change::Remove(view.own)),
            "a leader does not remove itself"
        ),
        Step::Done => assert_eq!(
            BTreeSet::from_iter(&view.membership.voters),
            BTreeSet::from_iter(&target.voters),
            "a complete move has the planned voters"
        ),
    }
}

/// The state of those partitions that this broker is ready to lead.
async fn inspect(partitions: impl Iterator<Item = Partition>) -> Vec<(Partition, Inspection)> {
    let inspections = partitions.map(|partition| async {
        let seen = partition.inspect().await.filter(|seen| seen.ready)?;
        Some((partition, seen))
    });
    join_all(inspections).await.into_iter().flatten().collect()
}

/// Returns whether the change was made in time.
async fn change(registry: &Registry, partition: Partition, step: Vec<Change>) -> bool {
    let label = partition.spec().label();
    tracing::info!(partition = label, ?step, "changing replica set");
    let changed = tokio::time::timeout(CHANGE_TIME_MAX, partition.change(step)).await;
    // With the report from before the change, the completed move would look like a missing replica.
    registry.report_soon(partition.spec().group);
    if let Ok(Err(failure)) = &changed {
        tracing::warn!(partition = label, %failure, "could not change the replica set; will retry");
    }
    matches!(changed, Ok(Ok(_)))
}
