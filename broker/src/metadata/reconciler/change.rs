//! Validates the cluster changes that administrators request, proposes them to group 0, and
//! describes their effect.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::quantity::{counted, rounded_size};
use quorate_protocol::{
    Body, BrokerId, ClusterChange, ClusterChangeKind, ClusterChanged, ErrorCode, GroupId,
    MoveReason, Op, PeerTransfer, Text, TopicName,
};

use crate::alarms::AlarmKind;
use crate::metadata::brokers::command::PlanCommand;
use crate::metadata::error::MetadataError;
use crate::metadata::history::state::HistoryEntry;
use crate::metadata::reconciler::context::ReconcilerContext;
use crate::metadata::reconciler::new_replicas::{CheckedCommand, DiskRooms, SpaceCheck};
use crate::metadata::reconciler::safety;
use crate::metadata::state::apply::State;
use crate::metadata::state::command::Command;
use crate::metadata::state::topology::{Assignment, PartitionRef, Topology};

/// The longest name of a broker.
const NAME_BYTES_MAX: usize = 128;
/// How long a request waits for a leadership transfer, which continues without it.
const TRANSFER_TIME_MAX: Duration = Duration::from_secs(2);
/// How long a request waits for partitions to elect their leaders.
const ELECTION_TIME_MAX: Duration = Duration::from_secs(2);
/// What a transfer to a broker in a crash loop adds to its reply.
const WAITS_TO_LEAD: &str =
    "that broker is in a crash loop, so it leads only after its wait or a planned restart";

impl ReconcilerContext {
    /// Makes a change, and records it in the history. A dry run only describes its effect.
    pub(crate) async fn change_cluster(
        &self,
        change: &ClusterChange,
        rooms: &DiskRooms,
        entry: Option<&HistoryEntry>,
    ) -> Result<ClusterChanged, MetadataError> {
        let before = self.topology();
        if change.kind == ClusterChangeKind::REMOVE && !before.brokers.contains_key(&change.broker)
        {
            let id = change.broker;
            return Ok(reply(false, &format!("broker {id} is not a member")));
        }
        let command = command_of(change, &before)?;
        let up = self.liveness.up();
        safety::check(&before, &command, &up)?;
        if let (PlanCommand::MovePartition { partition, to }, ClusterChangeKind::MOVE) =
            (&command, change.kind)
        {
            before.check_zones_of_move(*partition, to)?;
        }
        let mut plan = Command::Plan(command.clone());
        match command {
            PlanCommand::ReplaceBroker { id } => self.check_leaders(id).await?,
            PlanCommand::RemoveBroker { .. } => plan = self.placed(plan),
            _ => {}
        }
        let reason =
            if change.kind == ClusterChangeKind::FORCED_MOVE || is_repair(&command, &before, &up) {
                MoveReason::REPAIR
            } else {
                MoveReason::REQUESTED
            };
        let checked = self.check_new_replicas(plan, rooms, reason)?;
        let mut effect = describe_effect(&command, &checked);
        let mut notes = Vec::from_iter(checked.unchecked_disks(rooms, &up));
        if let PlanCommand::RemoveBroker { .. } = command {
            let [old, new] = [&checked.before, &checked.after]
                .map(|all| all.assignments().map(|(_, assignment)| assignment));
            notes.extend(safety::waits_for_brokers(old, new, &up));
        }
        let is_waiting = matches!(command, PlanCommand::PreferLeader { broker, .. } if self.is_in_crash_loop(broker));
        notes.extend(is_waiting.then(|| WAITS_TO_LEAD.to_owned()));
        effect.extend(notes.iter().map(|note| format!("; {note}")));
        let changed = checked.before.epoch != checked.after.epoch;
        if change.dry_run {
            return Ok(reply(changed, &effect));
        }
        if changed {
            self.proposer.propose(&checked.command.noted(entry)).await?;
        }
        if let PlanCommand::PreferLeader { partition, broker } = command
            && !is_waiting
        {
            self.request_transfer(partition.group, broker).await;
        }
        Ok(reply(changed, &effect))
    }

    fn is_in_crash_loop(&self, broker: BrokerId) -> bool {
        if broker == self.own_id() {
            return self.own_state.has_alarm(AlarmKind::CrashLoop);
        }
        let alarms = self.liveness.leaders.alarms_of(|id| *id == broker);
        alarms
            .iter()
            .any(|alarm| AlarmKind::CrashLoop.matches(alarm))
    }

    /// Checks the replicas that a command would create. All brokers apply a command in the same
    /// way, so they are known in advance.
    pub(crate) fn check_new_replicas(
        &self,
        command: Command,
        rooms: &DiskRooms,
        reason: MoveReason,
    ) -> Result<CheckedCommand, MetadataError> {
        let state: State = self.applied.state.read().clone();
        let size = &|group| self.liveness.leaders.report(group).bytes;
        SpaceCheck {
            rooms,
            size,
            reason,
        }
        .run(&state, command)
    }

    /// The topology now, and after a command.
    pub(crate) fn simulate(
        &self,
        command: Command,
    ) -> Result<(Arc<Topology>, Arc<Topology>), MetadataError> {
        let mut state: State = self.applied.state.read().clone();
        let before = Arc::clone(&state.topology);
        state.apply(command)?;
        Ok((before, state.topology))
    }

    /// Checks that the partitions of a broker have leaders without it. Waits for the elections, if
    /// it has just failed.
    async fn check_leaders(&self, id: BrokerId) -> Result<(), MetadataError> {
        let is_led = |group| self.liveness.leader_of(group).is_some();
        let check = || safety::check_leaders(&self.topology(), id, is_led);
        let mut leaders = self.liveness.leaders.changed();
        let led = leaders.wait_for(|_| check().is_ok());
        match tokio::time::timeout(ELECTION_TIME_MAX, led).await {
            Ok(Ok(_)) => Ok(()),
            _ => check(),
        }
    }

    /// Asks the leader of a group to transfer its leadership to a broker. If that fails, the
    /// reconciler does it a few seconds later.
    async fn request_transfer(&self, group: GroupId, to: BrokerId) {
        let directory = self.proposer.directory();
        match self.liveness.leader_of(group) {
            Some(leader) if leader == directory.own_id => {
                let partition = self.registry.by_group(group);
                let Some(partition) = partition.filter(|_| to != directory.own_id) else {
                    return;
                };
                let members = partition.members();
                let successor = members.holders().find(|(_, holder)| *holder == to);
                if let Some((replica, _)) = successor {
                    self.liveness.leaders.request_transfer(&partition, replica);
                }
            }
            Some(leader) if leader != to => {
                let body = PeerTransfer { group, to }.to_bytes();
                let asked = directory.request(leader, Op::PEER_TRANSFER, body, TRANSFER_TIME_MAX);
                if let Err(error) = asked.await {
                    tracing::debug!(%group, detail = error.detail, "could not request the leadership transfer; the reconciler will do it");
                }
            }
            _ => {}
        }
    }
}

/// Whether a change replaces replicas of a broker that is down. Like the balancer's repairs, it may
/// use the reserves.
fn is_repair(command: &PlanCommand, topology: &Topology, up: &BTreeSet<BrokerId>) -> bool {
    match command {
        PlanCommand::RemoveBroker { id } => !up.contains(id),
        PlanCommand::MovePartition { partition, .. } => {
            let replicas = topology.assignment(*partition).map(Assignment::planned);
            replicas
                .into_iter()
                .flatten()
                .any(|held| !up.contains(&held.broker))
        }
        _ => false,
    }
}

fn command_of(change: &ClusterChange, topology: &Topology) -> Result<PlanCommand, MetadataError> {
    let id = change.broker;
    Ok(match change.kind {
        ClusterChangeKind::ADD => add_command(change)?,
        ClusterChangeKind::REMOVE => PlanCommand::RemoveBroker { id },
        ClusterChangeKind::CANCEL_REMOVAL => PlanCommand::CancelRemoval { id },
        ClusterChangeKind::REPLACE => PlanCommand::ReplaceBroker { id },
        ClusterChangeKind::DRAIN => PlanCommand::DrainBroker { id, draining: true },
        ClusterChangeKind::UNDRAIN => PlanCommand::DrainBroker {
            id,
            draining: false,
        },
        ClusterChangeKind::TRANSFER => PlanCommand::PreferLeader {
            partition: partition_named(change, topology)?,
            broker: id,
        },
        ClusterChangeKind::MOVE | ClusterChangeKind::FORCED_MOVE => PlanCommand::MovePartition {
            partition: partition_named(change, topology)?,
            to: change.replicas.iter().copied().collect(),
        },
        kind => {
            let detail = format!("this broker does not support cluster changes of kind {kind:?}");
            return Err(MetadataError::invalid(detail));
        }
    })
}

fn add_command(change: &ClusterChange) -> Result<PlanCommand, MetadataError> {
    let id = change.broker;
    let name = change.name.as_str();
    let well_formed = name.len() <= NAME_BYTES_MAX
        && name.bytes().all(
            |byte| matches!(byte, b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'.' | b'_' | b'-'),
        );
    if id.get() == 0 || name.is_empty() || !well_formed {
        return Err(MetadataError::invalid(format!(
            "broker {id} with the name {name:?}: the number must be 1 to 65535, the name that of \
             the broker's certificate"
        )));
    }
    let address = change.address.as_str();
    let port = address
        .rsplit_once(':')
        .map(|(host, port)| (host, port.parse::<u16>()));
    if !matches!(port, Some((host, Ok(1..))) if quorate_certs::is_host(host)) {
        return Err(MetadataError::invalid(format!(
            "{address:?} is not an address for brokers: use HOST:PORT"
        )));
    }
    Ok(PlanCommand::AddBroker {
        id,
        name: name.to_owned(),
        address: address.to_owned(),
    })
}

pub(crate) fn partition_named(
    change: &ClusterChange,
    topology: &Topology,
) -> Result<PartitionRef, MetadataError> {
    let name = change.topic.as_str();
    let unknown = || MetadataError::unknown_topic(name);
    let topic = TopicName::try_from(name)
        .ok()
        .and_then(|name| topology.topic_named(&name));
    let topic = topic.ok_or_else(unknown)?;
    let mut assignments = topic.assignments().map(|(partition, _)| partition);
    assignments
        .find(|partition| partition.id == change.partition)
        .ok_or_else(|| {
            let detail = format!("topic {name} has no partition {}", change.partition);
            MetadataError::new(ErrorCode::UNKNOWN_PARTITION, detail)
        })
}

/// Describes the effect of a change in a sentence.
fn describe_effect(command: &PlanCommand, checked: &CheckedCommand) -> String {
    let before = &*checked.before;
    let after = &*checked.after;
    let changed = before.epoch != after.epoch;
    let name = |id: &BrokerId| match after.brokers.get(id) {
        Some(broker) => broker.name.clone(),
        None => format!("broker {id}"),
    };
    let moved = count_new_plans(before, after);
    match command {
        PlanCommand::DrainBroker {
            id,
            draining: false,
        } if after.is_leaving(*id) => format!(
            "{} leads no partition while it is being removed: to keep it, run `quorate cluster remove {id} --cancel`",
            name(id)
        ),
        PlanCommand::CancelRemoval { id } if !changed => {
            format!("{} is not being removed", name(id))
        }
        _ if !changed => "nothing to change".to_owned(),
        PlanCommand::CancelRemoval { id } => describe_cancel(&name(id), *id, after),
        PlanCommand::AddBroker { id, .. } => format!(
            "{} may join: start it with --init and the [[peers]] of this cluster",
            name(id)
        ),
        PlanCommand::RemoveBroker { id } if moved == 0 => {
            format!("{} has no replicas and is removed", name(id))
        }
        PlanCommand::RemoveBroker { id } => match count_fewer_replicas(after) {
            0 => format!(
                "moves {} of {} to other brokers; it is removed when that is done",
                counted(moved, "replica"),
                name(id)
            ),
            fewer => format!(
                "moves or gives up {} of {}; it is removed when that is done. Too few brokers remain to replace them all, so \
                 {fewer} of the partitions have fewer replicas afterwards",
                counted(moved, "replica"),
                name(id)
            ),
        },
        PlanCommand::ReplaceBroker { id } => format!(
            "rebuilds {} of {}: run `quorate cluster rejoin` on its host, with an empty data directory and room for {}",
            counted(moved, "replica"),
            name(id),
            rounded_size(checked.copied.get(id).copied().unwrap_or(0))
        ),
        PlanCommand::DrainBroker { id, draining: true } => describe_drain(&name(id), *id, after),
        PlanCommand::DrainBroker { id, .. } => format!("{} may lead again", name(id)),
        PlanCommand::PreferLeader { partition, broker } => {
            format!(
                "{} becomes the preferred leader of {}",
                name(broker),
                after.label(*partition)
            )
        }
        PlanCommand::MovePartition { partition, .. } if moved == 0 => {
            format!("{} has another preferred leader", after.label(*partition))
        }
        PlanCommand::MovePartition { partition, to } => {
            let names: Vec<_> = to.iter().map(name).collect();
            format!("{} moves to {}", after.label(*partition), names.join(", "))
        }
        _ => "done".to_owned(),
    }
}

/// Describes a broker that is drained, and the leaderships that no other broker can take.
fn describe_drain(name: &str, id: BrokerId, after: &Topology) -> String {
    let only = after
        .assignments()
        .filter(|(_, assignment)| assignment.only_holder() == Some(id));
    let except = match only.count() {
        0 => String::new(),
        count => format!(
            ", except for {} of which it has or is getting the only replica",
            counted(count, "partition")
        ),
    };
    format!("{name} transfers its leaderships and gets no new ones{except}")
}

/// Describes a broker whose removal is cancelled, and what the cancellation does not undo.
fn describe_cancel(name: &str, id: BrokerId, after: &Topology) -> String {
    let kept = after
        .assignments()
        .filter(|(_, assignment)| assignment.planned().iter().any(|held| held.broker == id));
    let mut text = format!(
        "{name} stays a member and keeps {}; those that it has given up do not return with this command",
        counted(kept.count(), "replica")
    );
    let others = after
        .brokers
        .iter()
        .filter(|(other, broker)| **other != id && !broker.leaving)
        .count();
    // A removal lowers the number of replicas to that of the remaining brokers.
    if after
        .assignments()
        .any(|(_, assignment)| assignment.planned().len() == others && !assignment.involves(id))
    {
        text.push_str(". If `quorate topic describe` shows too few replicas, run `quorate topic set TOPIC --replicas N`");
    }
    if after.brokers.get(&id).is_some_and(|broker| broker.draining) {
        text.push_str(". It stays drained until `quorate cluster undrain`");
    }
    text
}

/// The number of partitions that will have fewer replicas than now.
fn count_fewer_replicas(after: &Topology) -> usize {
    let assignments = after.assignments();
    // The replicas of a move that was planned again include those that it has given up.
    let fewer = assignments.filter(|(partition, assignment)| {
        assignment.planned().len() < assignment.replicas.len()
            && after.move_reason(partition.group).is_none()
    });
    fewer.count()
}

/// The number of partitions that got a new plan.
fn count_new_plans(before: &Topology, after: &Topology) -> usize {
    let plan = |topology: &Topology, partition| {
        let assignment: Option<&Assignment> = topology.assignment(partition);
        assignment.and_then(|assignment| assignment.moving.clone())
    };
    let assignments = after
        .assignments()
        .filter(|(_, assignment)| assignment.moving.is_some());
    assignments
        .filter(|(partition, assignment)| plan(before, *partition) != assignment.moving)
        .count()
}

fn reply(changed: bool, detail: &str) -> ClusterChanged {
    ClusterChanged {
        changed,
        detail: Text::clipped(detail),
    }
}
